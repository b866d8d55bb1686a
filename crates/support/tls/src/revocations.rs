//! Lists of revoked certificates (CRL).
use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::path::Path;

use crate::certificate::Certificate;
use crate::error::Error;
use crate::files::{Files, is_key_material, unreadable, warn_unused};
use crate::reloading::Watched;
use quorate_go_std::der::{GENERALIZED_TIME, INTEGER, Reader, SEQUENCE, UTC_TIME};

/// Serial numbers of revoked certificates, without leading zeros. As in etcd, the issuer, the signature and the dates of a list do
/// not count.
///
/// Source: etcd v3.7.1 client/pkg/transport/listener_tls.go `checkCRL`. Differs from etcd, which reads neither PEM nor version 1.
#[derive(Debug)]
pub(crate) struct Revocations(BTreeSet<Vec<u8>>);

impl Revocations {
    /// Parses the file `path` of `files`: revocation lists that are all in DER, or all in PEM.
    pub(crate) fn new(files: &Files, path: &Path) -> Result<Self, Error> {
        let malformed = |place: &str| {
            let remedy = "specify a file of complete revocation lists, all in DER or all in PEM";
            Error::of_file(path, format!("x509: malformed crl{place}; {remedy}"))
        };
        // The file is tried as DER first, and otherwise as PEM.
        if let Some(serials) = read_lists(files.bytes(path)) {
            return Ok(Self(serials.into_iter().collect()));
        }
        let mut lists = Vec::new();
        for block in &files.blocks(path)? {
            match read_lists(&block.der) {
                Some(serials) => lists.push(serials),
                None if block.label == "X509 CRL" => {
                    return Err(malformed(&format!(" (line {})", block.line)));
                }
                None if block.is_certificate() || is_key_material(block) => {
                    warn_unused(path, block)
                }
                None => return Err(unreadable(path, block, "X509 CRL")),
            }
        }
        if lists.is_empty() {
            return Err(malformed(""));
        }
        Ok(Self(lists.into_iter().flatten().collect()))
    }

    /// Loads the revocation lists, and returns a value that reloads them whenever the file changes.
    pub(crate) fn watch(file: &Path) -> Result<Watched<Self>, Error> {
        let file = file.to_owned();
        Watched::new(vec![file.clone()], move |files| Self::new(files, &file))
    }

    /// Fails with etcd's text if the certificate is revoked.
    pub(crate) fn check(&self, certificate: &Certificate) -> Result<(), String> {
        self.check_serial(&certificate.serial_number)
    }

    /// Fails with etcd's text if the certificate with this serial number is revoked.
    pub(crate) fn check_serial(&self, serial: &[u8]) -> Result<(), String> {
        let serial = without_leading_zeros(serial);
        if !self.0.contains(serial) {
            return Ok(());
        }
        let mut hex = String::new();
        for byte in serial {
            // Writing to a string cannot fail.
            let _ = write!(hex, "{byte:02x}");
        }
        Err(format!("transport: certificate serial {hex} revoked"))
    }
}

/// Returns the revoked serial numbers of one or more lists in DER. White space may follow each list.
fn read_lists(der: &[u8]) -> Option<Vec<Vec<u8>>> {
    let mut input = Reader(der);
    let mut serials = Vec::new();
    loop {
        serials.extend(read_serials(&mut input)?);
        input = Reader(input.0.trim_ascii_start());
        if input.is_empty() {
            return Some(serials);
        }
    }
}

/// Reads a `CertificateList`, and returns its revoked serial numbers. Its entries are the sequence that follows its update times.
///
/// Source: RFC 5280, section 5.1.
fn read_serials(input: &mut Reader<'_>) -> Option<Vec<Vec<u8>>> {
    let is_time = |tag: u8| matches!(tag, UTC_TIME | GENERALIZED_TIME);
    let mut parts = input.enter(SEQUENCE)?;
    let fields = parts.enter(SEQUENCE)?.all(Reader::any)?;
    // The signature and its algorithm are only checked for their form.
    parts.algorithm()?;
    parts.bits()?;
    if !parts.is_empty() {
        return None;
    }
    let first_time = fields.iter().position(|(tag, _)| is_time(*tag))?;
    let after_times = fields
        .iter()
        .skip(first_time)
        .find(|(tag, _)| !is_time(*tag));
    let Some((SEQUENCE, entries)) = after_times else {
        // A list without revoked certificates omits the sequence.
        return Some(Vec::new());
    };
    Reader(entries).all(|entries| {
        let serial = entries.enter(SEQUENCE)?.read(INTEGER)?;
        Some(without_leading_zeros(serial).to_vec())
    })
}

fn without_leading_zeros(number: &[u8]) -> &[u8] {
    &number[number.iter().take_while(|byte| **byte == 0).count()..]
}
