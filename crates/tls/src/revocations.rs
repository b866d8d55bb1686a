//! Lists of revoked certificates (CRL).
use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::path::Path;

use x509_cert::der::asn1::AnyRef;
use x509_cert::der::{self, Decode as _, Tag, Tagged as _};

use crate::certificate::{Certificate, elements};
use crate::error::Error;
use crate::files::Files;
use crate::reloading::Watched;

/// Serial numbers of revoked certificates, without leading zeros. As in etcd, the issuer, the signature and the dates of a list do
/// not count.
///
/// Source: etcd v3.7.1 client/pkg/transport/listener_tls.go `checkCRL`. Differs from etcd, which reads neither PEM nor version 1.
#[derive(Debug)]
pub(crate) struct Revocations(BTreeSet<Vec<u8>>);

impl Revocations {
    /// Parses the file `path` of `files`: one revocation list in DER, or several in PEM.
    pub(crate) fn new(files: &Files, path: &Path) -> Result<Self, Error> {
        let mut serials = BTreeSet::new();
        if read_serials(files.bytes(path), &mut serials).is_ok() {
            return Ok(Self(serials));
        }
        let blocks = files.blocks(path)?;
        let mut lists = blocks.iter().filter(|b| b.label == "X509 CRL").peekable();
        if lists.peek().is_some() && lists.all(|b| read_serials(&b.der, &mut serials).is_ok()) {
            return Ok(Self(serials));
        }
        let reason = "x509: malformed crl; name a whole revocation list in DER or PEM";
        Err(Error::of_file(path, reason))
    }

    /// Loads the revocation lists, and returns a value that reloads them whenever the file changes.
    pub(crate) fn watch(file: &Path) -> Result<Watched<Self>, Error> {
        let file = file.to_owned();
        Watched::new(vec![file.clone()], move |files| Self::new(files, &file))
    }

    /// Fails with etcd's text if the certificate is revoked.
    pub(crate) fn check(&self, certificate: &Certificate) -> Result<(), String> {
        let serial = without_leading_zeros(certificate.serial_number());
        if !self.0.contains(serial) {
            return Ok(());
        }
        let hex = serial.iter().fold(String::new(), |mut hex, byte| {
            let _ = write!(hex, "{byte:02x}");
            hex
        });
        Err(format!("transport: certificate serial {hex} revoked"))
    }
}

/// Adds the revoked serial numbers of a DER `CertificateList` to `serials`. Its entries are the sequence that follows
/// its update times.
///
/// Source: RFC 5280, section 5.1.
fn read_serials(list: &[u8], serials: &mut BTreeSet<Vec<u8>>) -> der::Result<()> {
    let is_time = |field: &AnyRef<'_>| matches!(field.tag(), Tag::UtcTime | Tag::GeneralizedTime);
    let incomplete = || der::Error::from(der::ErrorKind::Failed);
    let parts = elements(AnyRef::from_der(list)?)?;
    let fields = elements(*parts.first().ok_or_else(incomplete)?)?;
    let time = fields.iter().position(is_time).ok_or_else(incomplete)?;
    let after_times = fields.iter().skip(time).find(|field| !is_time(field));
    let Some(entries) = after_times.filter(|field| field.tag() == Tag::Sequence) else {
        return Ok(());
    };
    for entry in elements(*entries)? {
        let serial = *elements(entry)?.first().ok_or_else(incomplete)?;
        serial.tag().assert_eq(Tag::Integer)?;
        serials.insert(without_leading_zeros(serial.value()).to_vec());
    }
    Ok(())
}

fn without_leading_zeros(number: &[u8]) -> &[u8] {
    &number[number.iter().take_while(|byte| **byte == 0).count()..]
}
