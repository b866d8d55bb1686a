//! A certificate with the parts that verification needs.
//!
//! A certificate is parsed if and only if Go parses it.
//!
//! Source: RFC 5280, section 4; Go 1.26 crypto/x509/parser.go `ParseCertificate`, also for the texts of errors.
mod alternative_names;
mod distinguished_name;
mod extensions;
mod mailbox;
mod name_constraints;
mod policies;
mod public_key;
mod signature;
mod time;

use std::fmt;
use std::time::Duration;

pub(crate) use extensions::{Extensions, Usage};
pub(crate) use policies::has_valid_policies;
pub(crate) use public_key::{KEY_REMEDY, PublicKey, RSA_BITS};
pub(crate) use signature::SignatureError;
pub(crate) use time::date_text;

use quorate_go_std::der::{INTEGER, Reader, SEQUENCE, constructed, primitive};
use signature::Signature;

/// Value of the field `version` in X.509 version 3.
const VERSION_3: i64 = 2;

/// Reason why a certificate cannot be parsed, in Go's words.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Malformed(String);

impl From<&str> for Malformed {
    fn from(reason: &str) -> Self {
        Self(reason.to_owned())
    }
}

impl fmt::Display for Malformed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "x509: {}", self.0)
    }
}

/// A parsed certificate.
#[derive(Clone, Debug)]
pub(crate) struct Certificate {
    pub(crate) der: Vec<u8>,
    /// The last common name of the subject, as in Go; empty if there is none.
    pub(crate) common_name: String,
    /// DER form of the subject. As in Go, names are equal only if their bytes are.
    pub(crate) subject: Vec<u8>,
    issuer: Vec<u8>,
    pub(crate) serial_number: Vec<u8>,
    /// First and last moment of the validity, in seconds since the Unix epoch.
    validity: (i64, i64),
    pub(crate) key: PublicKey,
    signature: Signature,
    is_version_3: bool,
    pub(crate) extensions: Extensions,
}

impl Certificate {
    /// Parses the DER form.
    pub(crate) fn parse(der: &[u8]) -> Result<Self, Malformed> {
        let mut input = Reader(der);
        let mut parts = input.enter(SEQUENCE).ok_or("malformed certificate")?;
        let signed = parts.whole().ok_or("malformed tbs certificate")?;
        let mut fields = Reader(signed)
            .enter(SEQUENCE)
            .ok_or("malformed tbs certificate")?;
        let version = fields.optional(constructed(0), 0, |fields, tag| {
            fields.enter(tag)?.i64(INTEGER)
        });
        let version = version.filter(|version| (0..=VERSION_3).contains(version));
        let version = version.ok_or("invalid version")?;
        let serial_number = fields.integer(INTEGER).ok_or("malformed serial number")?;
        let is_negative = serial_number.first().is_some_and(|first| first & 0x80 != 0);
        if is_negative {
            return Err("negative serial number".into());
        }
        let algorithm = fields
            .whole()
            .ok_or("malformed signature algorithm identifier")?;
        let signature = Signature::parse(signed, algorithm, parts)?;
        let issuer = fields.whole().ok_or("malformed issuer")?;
        // This only validates the issuer's name.
        distinguished_name::common_name(issuer)?;
        let mut times = fields.enter(SEQUENCE).ok_or("malformed validity")?;
        let validity = (time::read(&mut times)?, time::read(&mut times)?);
        let subject = fields.whole().ok_or("malformed subject")?;
        let key = PublicKey::parse(fields.whole().ok_or("malformed spki")?)?;
        let extensions = read_extensions(fields, version).ok_or("malformed extensions")?;
        let certificate = Self {
            der: der.to_vec(),
            common_name: distinguished_name::common_name(subject)?,
            subject: subject.to_vec(),
            issuer: issuer.to_vec(),
            serial_number: serial_number.to_vec(),
            validity,
            key,
            signature,
            is_version_3: version == VERSION_3,
            extensions: Extensions::parse(extensions)?,
        };
        if !input.is_empty() {
            return Err("trailing data".into());
        }
        Ok(certificate)
    }

    /// Returns the first and the last moment of the validity, since the Unix epoch. Earlier moments become the epoch.
    pub(crate) fn validity(&self) -> (Duration, Duration) {
        let moment = |seconds: i64| Duration::from_secs(seconds.try_into().unwrap_or(0));
        (moment(self.validity.0), moment(self.validity.1))
    }

    /// Returns an explanation in Go's words if the certificate is not valid at this moment, given since the Unix epoch.
    pub(crate) fn invalidity(&self, now: Duration) -> Option<String> {
        let (begin, end) = self.validity();
        // The time of a handshake is rounded down to seconds, so at `end` it is already later.
        let (relation, limit) = if now < begin {
            ("before", begin)
        } else if now >= end {
            ("after", end)
        } else {
            return None;
        };
        let now = date_text(now);
        let limit = date_text(limit);
        Some(format!("current time {now} is {relation} {limit}"))
    }

    /// Returns true if this certificate's issuer name equals the subject of `issuer`. The signature is not checked.
    pub(crate) fn names_issuer(&self, issuer: &Self) -> bool {
        self.issuer == issuer.subject
    }

    /// Checks that the key of `issuer` has signed this certificate.
    pub(crate) fn check_signature(&self, issuer: &Self) -> Result<(), SignatureError> {
        self.signature.verify(&issuer.key)
    }

    /// Returns the name of the signature's algorithm if it has MD5 or SHA-1, and so cannot be verified with any issuer.
    pub(crate) fn insecure_algorithm(&self) -> Option<&'static str> {
        self.signature.insecure_scheme()
    }

    /// Returns true if this certificate may issue others. A certificate before X.509 version 3 has no extension that
    /// says so, and may issue only if it is a trusted authority (`is_trusted`).
    pub(crate) fn may_issue(&self, is_trusted: bool) -> bool {
        let is_authority = self.extensions.is_authority || (is_trusted && !self.is_version_3);
        is_authority && !self.extensions.forbids_signing
    }

    /// Returns true if both have the same subject, key and alternative names, so that a path with both would be a loop.
    pub(crate) fn has_same_holder(&self, other: &Self) -> bool {
        self.subject == other.subject
            && self.key.der == other.key.der
            && self.extensions.names.der == other.extensions.names.der
    }
}

/// Returns the list of extensions from the fields after the public key. Go ignores the fields that a version does not have.
fn read_extensions(mut fields: Reader<'_>, version: i64) -> Option<Reader<'_>> {
    // From version 2 on, the unique ids of the issuer and the subject may come first. They are skipped.
    if version > 0 {
        for unique_id in [primitive(1), primitive(2)] {
            fields.optional(unique_id, Reader::default(), Reader::enter)?;
        }
    }
    if version == VERSION_3 && fields.is_at(constructed(3)) {
        return fields.enter(constructed(3))?.enter(SEQUENCE);
    }
    Some(Reader::default())
}
