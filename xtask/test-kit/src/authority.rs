//! Certificate files for tests and for clusters on this machine.

use std::net::Ipv6Addr;
use std::path::{Path, PathBuf};
use std::{fs, io};

use rcgen::{CertificateParams, ExtendedKeyUsagePurpose, KeyUsagePurpose, SanType};

use crate::certificates::{Issued, authority, issue, leaf, revoke, self_signed};

/// A certificate authority whose files are in one directory.
pub struct Authority {
    dir: PathBuf,
    issuer: Issued,
}

/// A certificate and its private key, both in PEM.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertificateFiles {
    /// File of the certificate.
    pub cert: PathBuf,
    /// File of the private key.
    pub key: PathBuf,
}

/// Files of one side of a connection: its certificate, and the authority that it trusts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsFiles {
    /// The certificate of this side.
    pub own: CertificateFiles,
    /// File of the trusted authorities.
    pub authority: PathBuf,
}

impl TlsFiles {
    /// Returns the flags of a server. `prefix` is empty for clients, or `peer-`.
    #[must_use]
    pub fn args(&self, prefix: &str) -> Vec<String> {
        let flag = |name: &str, path: &Path| format!("--{prefix}{name}={}", path.display());
        vec![
            flag("cert-file", &self.own.cert),
            flag("key-file", &self.own.key),
            flag("trusted-ca-file", &self.authority),
        ]
    }
}

impl Authority {
    /// Creates an authority, and writes its certificate to `ca.pem` in `dir`.
    ///
    /// # Errors
    /// If a file cannot be written.
    pub fn create(dir: &Path) -> io::Result<Authority> {
        fs::create_dir_all(dir)?;
        let mut params = authority("Quorate local authority");
        params.subject_alt_names.clear();
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let authority = Authority {
            dir: dir.to_owned(),
            issuer: self_signed(params),
        };
        fs::write(authority.file(), authority.issuer.pem())?;
        Ok(authority)
    }

    /// Returns the path of the authority's certificate.
    pub fn file(&self) -> PathBuf {
        self.dir.join("ca.pem")
    }

    /// Issues a certificate with this common name for servers and clients on this machine, and writes it to `NAME.pem` and
    /// `NAME.key`. Its owner trusts this authority.
    ///
    /// # Errors
    /// If a file cannot be written.
    pub fn issue(&self, name: &str) -> io::Result<TlsFiles> {
        self.issue_with(name, name, |_| {})
    }

    /// Issues a certificate as [`Authority::issue`] does, with `common_name` and after `change` has changed it.
    ///
    /// # Errors
    /// If a file cannot be written.
    pub fn issue_with(
        &self,
        name: &str,
        common_name: &str,
        change: impl FnOnce(&mut CertificateParams),
    ) -> io::Result<TlsFiles> {
        let mut params = leaf(common_name);
        let ipv6 = SanType::IpAddress(Ipv6Addr::LOCALHOST.into());
        params.subject_alt_names.push(ipv6);
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![
            ExtendedKeyUsagePurpose::ServerAuth,
            ExtendedKeyUsagePurpose::ClientAuth,
        ];
        params.use_authority_key_identifier_extension = true;
        change(&mut params);
        let certificate = issue(params, &self.issuer);
        let files = CertificateFiles {
            cert: self.dir.join(format!("{name}.pem")),
            key: self.dir.join(format!("{name}.key")),
        };
        fs::write(&files.cert, certificate.pem())?;
        fs::write(&files.key, certificate.key().serialize_pem())?;
        Ok(TlsFiles {
            own: files,
            authority: self.file(),
        })
    }

    /// Returns a list of revoked serial numbers in DER.
    pub fn revocation_list(&self, serials: &[u64]) -> Vec<u8> {
        revoke(&self.issuer, serials).der().to_vec()
    }
}
