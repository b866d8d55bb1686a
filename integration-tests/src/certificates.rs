//! Certificate files for tests and for clusters on this machine.

use std::fs;
use std::path::{Path, PathBuf};

use quorate_tls::{ClientTls, TlsOptions};
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, CertifiedIssuer, DnType,
    ExtendedKeyUsagePurpose, IsCa, KeyIdMethod, KeyPair, KeyUsagePurpose, RevokedCertParams,
    date_time_ymd,
};

use crate::{Failure, Outcome};

/// Names and addresses of servers on this machine.
const LOCAL_HOSTS: [&str; 3] = ["localhost", "127.0.0.1", "::1"];

/// A certificate authority whose files are in one directory.
pub struct Authority {
    dir: PathBuf,
    issuer: CertifiedIssuer<'static, KeyPair>,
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

    /// Returns the client side of TLS with these files, for one application protocol.
    ///
    /// # Errors
    /// If a file cannot be used.
    pub fn client(&self, protocol: &str) -> Outcome<ClientTls> {
        let mut options = TlsOptions::default();
        options.cert_file = Some(self.own.cert.clone());
        options.key_file = Some(self.own.key.clone());
        options.trusted_ca_file = Some(self.authority.clone());
        ClientTls::new(&options, &[protocol.as_bytes()]).map_err(|e| Failure::new(e.to_string()))
    }
}

impl Authority {
    /// Creates an authority, and writes its certificate to `ca.pem` in `dir`.
    ///
    /// # Errors
    /// If a file cannot be written.
    pub fn create(dir: &Path) -> Outcome<Authority> {
        fs::create_dir_all(dir)?;
        let mut params = CertificateParams::default();
        params
            .distinguished_name
            .push(DnType::CommonName, "Quorate local authority");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).map_err(failure)?;
        let issuer = CertifiedIssuer::self_signed(params, key).map_err(failure)?;
        let authority = Authority {
            dir: dir.to_owned(),
            issuer,
        };
        fs::write(authority.file(), authority.issuer.pem())?;
        Ok(authority)
    }

    /// Returns the path of the authority's certificate.
    pub fn file(&self) -> PathBuf {
        self.dir.join("ca.pem")
    }

    /// Issues a certificate for servers and clients on this machine, and writes it to `NAME.pem` and `NAME.key`.
    ///
    /// # Errors
    /// If a file cannot be written.
    pub fn issue(&self, name: &str, common_name: &str) -> Outcome<CertificateFiles> {
        Ok(self.issue_with(name, common_name, |_| {})?.own)
    }

    /// Issues a certificate as [`Authority::issue`] does, after `change` has changed it. Its owner trusts this authority.
    ///
    /// # Errors
    /// If a file cannot be written.
    pub fn issue_with(
        &self,
        name: &str,
        common_name: &str,
        change: impl FnOnce(&mut CertificateParams),
    ) -> Outcome<TlsFiles> {
        let mut params = CertificateParams::new(LOCAL_HOSTS.map(str::to_owned)).map_err(failure)?;
        params
            .distinguished_name
            .push(DnType::CommonName, common_name);
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![
            ExtendedKeyUsagePurpose::ServerAuth,
            ExtendedKeyUsagePurpose::ClientAuth,
        ];
        params.use_authority_key_identifier_extension = true;
        change(&mut params);
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).map_err(failure)?;
        let certificate = params.signed_by(&key, &self.issuer).map_err(failure)?;
        let files = CertificateFiles {
            cert: self.dir.join(format!("{name}.pem")),
            key: self.dir.join(format!("{name}.key")),
        };
        fs::write(&files.cert, certificate.pem())?;
        fs::write(&files.key, key.serialize_pem())?;
        Ok(TlsFiles {
            own: files,
            authority: self.file(),
        })
    }

    /// Returns a list of revoked serial numbers in DER.
    ///
    /// # Errors
    /// If it cannot be signed.
    pub fn revocation_list(&self, serials: &[u64]) -> Outcome<Vec<u8>> {
        let revoked = |serial: &u64| RevokedCertParams {
            serial_number: (*serial).into(),
            revocation_time: date_time_ymd(2020, 1, 1),
            reason_code: None,
            invalidity_date: None,
        };
        let params = CertificateRevocationListParams {
            this_update: date_time_ymd(2020, 1, 1),
            next_update: date_time_ymd(2020, 2, 1),
            crl_number: 1.into(),
            issuing_distribution_point: None,
            revoked_certs: serials.iter().map(revoked).collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        Ok(params
            .signed_by(&self.issuer)
            .map_err(failure)?
            .der()
            .to_vec())
    }
}

fn failure(error: rcgen::Error) -> Failure {
    Failure::new(format!("cannot create a certificate: {error}"))
}
