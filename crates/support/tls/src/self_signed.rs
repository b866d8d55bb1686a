//! Certificates that a member makes for itself (`auto-tls`, `peer-auto-tls`).
use std::fs::{self, DirBuilder, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    KeyPair, KeyUsagePurpose,
};

use crate::certificate::date_text;
use crate::error::Error;
use crate::files::Files;
use crate::identity::Identity;
use crate::validity::since_epoch;

const YEAR: Duration = Duration::from_hours(365 * 24);
/// Longest validity in years. Dates of certificates end with the year 9999.
const YEARS_MAX: u32 = 7_000;

/// Returns the paths of `cert.pem` and `key.pem` in the directory. Creates both for the hosts, which are names or addresses, if
/// one is missing or if the certificate has expired.
///
/// Source: etcd v3.7.1 client/pkg/transport/listener.go `SelfCert`. Differs from etcd, which keeps an expired certificate, and
/// whose keys are on P-521: handshakes with P-256 are many times faster.
///
/// # Errors
///
/// If `years` is 0, if the existing files cannot be used, or if new ones cannot be generated or written.
pub fn self_signed(dir: &Path, hosts: &[String], years: u64) -> Result<(PathBuf, PathBuf), Error> {
    if years == 0 {
        return Err(Error::new(
            "selfSignedCertValidity is invalid,it should be greater than 0",
        ));
    }
    let cannot_write = |error| Error::of_file(dir, format!("cannot be written: {error}"));
    let dir = std::path::absolute(dir).map_err(cannot_write)?;
    let cert_file = dir.join("cert.pem");
    let key_file = dir.join("key.pem");
    let now = SystemTime::now();
    if cert_file.exists() && key_file.exists() {
        let files = Files::read(&[cert_file.clone(), key_file.clone()])?;
        let identity = Identity::new(&files, &cert_file, &key_file)?;
        if identity.validity.days_left(now) > 0.0 {
            return Ok((cert_file, key_file));
        }
    }
    let not_before = since_epoch(now);
    let years = u32::try_from(years).unwrap_or(u32::MAX).min(YEARS_MAX);
    let not_after = not_before + YEAR * years;
    tracing::warn!(
        "certificate-validity-bound-not-after" = date_text(not_after),
        "automatically generate certificates"
    );
    let (certificate, key) = generate(hosts, not_before, not_after)
        .map_err(|error| Error::new(format!("cannot generate x509 certificate: {error}")))?;
    let write = || {
        DirBuilder::new().recursive(true).mode(0o700).create(&dir)?;
        // The certificate is removed first and written last, so that a crash never leaves it with the wrong key.
        fs::remove_file(&cert_file).or_else(ignore_not_found)?;
        write_whole(&key_file, &key, 0o600)?;
        write_whole(&cert_file, &certificate, 0o644)
    };
    write().map_err(cannot_write)?;
    tracing::info!(path = %cert_file.display(), "created cert file");
    tracing::info!(path = %key_file.display(), "created key file");
    Ok((cert_file, key_file))
}

/// Generates a self-signed certificate and its key, both in PEM. The times count from the Unix epoch.
fn generate(
    hosts: &[String],
    not_before: Duration,
    not_after: Duration,
) -> Result<(String, String), rcgen::Error> {
    let mut params = CertificateParams::new(hosts)?;
    let epoch = rcgen::date_time_ymd(1970, 1, 1);
    params.not_before = epoch + not_before;
    params.not_after = epoch + not_after;
    params.distinguished_name = DistinguishedName::new();
    params
        .distinguished_name
        .push(DnType::OrganizationName, "etcd");
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature, KeyUsagePurpose::CrlSign];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
    Ok((params.self_signed(&key)?.pem(), key.serialize_pem()))
}

/// Writes a file through a synced temporary file and a rename, so that a crash leaves no partial file at `path`.
fn write_whole(path: &Path, text: &str, mode: u32) -> io::Result<()> {
    let temporary = path.with_extension("tmp");
    fs::remove_file(&temporary).or_else(ignore_not_found)?;
    let mut options = OpenOptions::new();
    let mut file = options
        .write(true)
        .create_new(true)
        .mode(mode)
        .open(&temporary)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()?;
    fs::rename(temporary, path)
}

fn ignore_not_found(error: io::Error) -> io::Result<()> {
    match error.kind() {
        io::ErrorKind::NotFound => Ok(()),
        _ => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn certificate_is_kept_until_it_has_expired() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path().join("fixtures/peer");
        let hosts = ["localhost".to_owned(), "127.0.0.1".to_owned()];
        assert!(self_signed(&dir, &hosts, 0).is_err());
        let (cert, key) = self_signed(&dir, &hosts, 2).unwrap();
        assert_eq!(
            fs::metadata(&key).unwrap().permissions().mode() & 0o777,
            0o600
        );
        let days_left = || {
            let (cert, key) = self_signed(&dir, &hosts, u64::MAX).unwrap();
            let identity = Identity::watch(&cert, &key).unwrap().last();
            identity.validity.days_left(SystemTime::now()).round()
        };
        assert!((days_left() - 730.0).abs() < 0.5);
        let (expired, its_key) = generate(&hosts, YEAR, YEAR * 2).unwrap();
        fs::write(cert, expired).unwrap();
        fs::write(key, its_key).unwrap();
        assert!(days_left() > 1e6);
    }
}
