//! A certificate with the parts that verification needs.
use std::net::IpAddr;
use std::time::Duration;

use rustls::pki_types::SignatureVerificationAlgorithm;
use x509_cert::certificate::{CertificateInner, Raw, Version};
use x509_cert::der::asn1::{AnyRef, ObjectIdentifier};
use x509_cert::der::{
    self, DateTime, Decode as _, Encode as _, Reader as _, SliceReader, Tag, Tagged as _,
};
use x509_cert::ext::pkix::name::GeneralName;
use x509_cert::ext::pkix::{ExtendedKeyUsage, KeyUsage, SubjectAltName};

const COMMON_NAME: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.5.4.3");
const BASIC_CONSTRAINTS: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.5.29.19");
const NAME_CONSTRAINTS: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.5.29.30");
const ANY_USAGE: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.5.29.37.0");

/// Extensions that a certificate may mark as critical: key identifiers, key usages, names, constraints, and policies.
///
/// Source: Go 1.26 crypto/x509/parser.go `processExtensions`.
const KNOWN_EXTENSIONS: [ObjectIdentifier; 9] = [
    NAME_CONSTRAINTS,
    ObjectIdentifier::new_unwrap("2.5.29.14"),
    ObjectIdentifier::new_unwrap("2.5.29.15"),
    ObjectIdentifier::new_unwrap("2.5.29.17"),
    BASIC_CONSTRAINTS,
    ObjectIdentifier::new_unwrap("2.5.29.31"),
    ObjectIdentifier::new_unwrap("2.5.29.32"),
    ObjectIdentifier::new_unwrap("2.5.29.35"),
    ObjectIdentifier::new_unwrap("2.5.29.37"),
];

/// Use of a certificate in TLS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Usage {
    Server,
    Client,
}

impl Usage {
    fn oid(self) -> ObjectIdentifier {
        ObjectIdentifier::new_unwrap(match self {
            Self::Server => "1.3.6.1.5.5.7.3.1",
            Self::Client => "1.3.6.1.5.5.7.3.2",
        })
    }

    /// Returns true if a certificate with these extended key usages allows this usage. An empty list allows all.
    pub(crate) fn is_among(self, usages: &[ObjectIdentifier]) -> bool {
        usages.is_empty() || usages.contains(&ANY_USAGE) || usages.contains(&self.oid())
    }
}

/// A parsed certificate.
#[derive(Clone, Debug)]
pub(crate) struct Certificate {
    inner: CertificateInner<Raw>,
    pub(crate) der: Vec<u8>,
    /// The last common name of the subject, as in Go; empty if there is none.
    pub(crate) common_name: String,
    /// True if there is an extension with alternative names of the subject.
    pub(crate) has_alternative_names: bool,
    pub(crate) dns_names: Vec<String>,
    pub(crate) addresses: Vec<IpAddr>,
    pub(crate) extended_usages: Vec<ObjectIdentifier>,
    constraints: Option<Constraints>,
    /// False if the key usage says that the key does not sign certificates.
    may_sign: bool,
}

impl Certificate {
    /// Parses the DER form.
    pub(crate) fn parse(der: &[u8]) -> der::Result<Self> {
        let inner = CertificateInner::<Raw>::from_der(&with_begin_from_1970(der)?)?;
        let body = inner.tbs_certificate();
        let names = body.get_extension::<SubjectAltName>()?;
        let mut dns_names = Vec::new();
        let mut addresses = Vec::new();
        for name in names.iter().flat_map(|(_, names)| &names.0) {
            match name {
                GeneralName::DnsName(name) => dns_names.push(name.to_string()),
                GeneralName::IpAddress(address) => addresses.extend(address_of(address.as_bytes())),
                _ => {}
            }
        }
        let common_names = body.subject().iter().filter(|part| part.oid == COMMON_NAME);
        let common_name = common_names.last().map(|part| part.value.value());
        let mut extensions = body.extensions().into_iter().flatten();
        let constraints = extensions.find(|one| one.extn_id == BASIC_CONSTRAINTS);
        let usages = body.get_extension::<ExtendedKeyUsage>()?;
        let key_usage = body.get_extension::<KeyUsage>()?;
        Ok(Self {
            common_name: String::from_utf8_lossy(common_name.unwrap_or_default()).into_owned(),
            has_alternative_names: names.is_some(),
            dns_names,
            addresses,
            extended_usages: usages.map(|(_, usages)| usages.0).unwrap_or_default(),
            constraints: constraints
                .map(|one| Constraints::parse(one.extn_value.as_bytes()))
                .transpose()?,
            may_sign: key_usage
                .is_none_or(|(_, usage)| usage.0.is_empty() || usage.key_cert_sign()),
            der: der.to_vec(),
            inner,
        })
    }

    /// Returns the first and the last moment of the validity, since the Unix epoch.
    pub(crate) fn validity(&self) -> (Duration, Duration) {
        let validity = self.inner.tbs_certificate().validity();
        let (begin, end) = (validity.not_before, validity.not_after);
        (begin.to_unix_duration(), end.to_unix_duration())
    }

    /// Returns an explanation in Go's words if the certificate is not valid at this moment, given since the Unix epoch.
    pub(crate) fn invalidity(&self, now: Duration) -> Option<String> {
        let (begin, end) = self.validity();
        let (relation, limit) = if now < begin {
            ("before", begin)
        } else if now > end {
            ("after", end)
        } else {
            return None;
        };
        let (now, limit) = (date_text(now), date_text(limit));
        Some(format!("current time {now} is {relation} {limit}"))
    }

    /// Returns the bits of the public key.
    pub(crate) fn public_key(&self) -> &[u8] {
        let info = self.inner.tbs_certificate().subject_public_key_info();
        info.subject_public_key.raw_bytes()
    }

    /// Returns true if this certificate's issuer name equals the subject of `issuer`. The signature is not checked.
    pub(crate) fn names_issuer(&self, issuer: &Self) -> bool {
        self.inner.tbs_certificate().issuer() == issuer.inner.tbs_certificate().subject()
    }

    /// Returns the DER form of the subject.
    pub(crate) fn subject_der(&self) -> der::Result<Vec<u8>> {
        self.inner.tbs_certificate().subject().to_der()
    }

    /// Returns the DER form of the public key with its algorithm.
    pub(crate) fn public_key_der(&self) -> der::Result<Vec<u8>> {
        let body = self.inner.tbs_certificate();
        body.subject_public_key_info().to_der()
    }

    /// Returns the bytes of the serial number.
    pub(crate) fn serial_number(&self) -> &[u8] {
        self.inner.tbs_certificate().serial_number().as_bytes()
    }

    /// Returns true if the key of `issuer` has signed this certificate with one of the algorithms.
    pub(crate) fn is_signed_by(
        &self,
        issuer: &Self,
        algorithms: &[&dyn SignatureVerificationAlgorithm],
    ) -> bool {
        let verify = || -> der::Result<bool> {
            let mut parts = SliceReader::new(AnyRef::from_der(&self.der)?.value())?;
            let signed = parts.tlv_bytes()?;
            let signature_id = AnyRef::decode(&mut parts)?;
            let key_info = issuer.inner.tbs_certificate().subject_public_key_info();
            let key_id = key_info.algorithm.to_der()?;
            let key_id = AnyRef::from_der(&key_id)?;
            let signature = self.inner.signature().as_bytes().unwrap_or_default();
            Ok(algorithms.iter().any(|algorithm| {
                *algorithm.signature_alg_id() == *signature_id.value()
                    && *algorithm.public_key_alg_id() == *key_id.value()
                    && (algorithm.verify_signature(issuer.public_key(), signed, signature)).is_ok()
            }))
        };
        verify().unwrap_or(false)
    }

    /// Returns true if this certificate may issue others. One before version 3 has no extension that says so, and may
    /// only if it is a trusted authority (`is_trusted`).
    pub(crate) fn may_issue(&self, is_trusted: bool) -> bool {
        let is_old = self.inner.tbs_certificate().version() != Version::V3;
        let constraints = self.constraints.as_ref();
        self.may_sign
            && constraints.map_or(is_trusted && is_old, |constraints| constraints.is_authority)
    }

    /// Returns true if this authority's path length constraint allows `count` intermediate authorities below it.
    pub(crate) fn allows_intermediates(&self, count: usize) -> bool {
        let constraints = self.constraints.as_ref();
        let limit = constraints.and_then(|constraints| constraints.intermediates_max);
        limit.is_none_or(|limit| count as u64 <= limit)
    }

    /// Returns true if it restricts the names of the certificates that it issues.
    pub(crate) fn has_name_constraints(&self) -> bool {
        self.extensions().any(|one| one.extn_id == NAME_CONSTRAINTS)
    }

    /// Returns true if it has a critical extension that verification does not know.
    pub(crate) fn has_unknown_critical_extension(&self) -> bool {
        let mut critical = self.extensions().filter(|one| one.critical);
        critical.any(|one| !KNOWN_EXTENSIONS.contains(&one.extn_id))
    }

    fn extensions(&self) -> impl Iterator<Item = &x509_cert::ext::Extension> {
        let extensions = self.inner.tbs_certificate().extensions();
        extensions.into_iter().flatten()
    }
}

/// Basic constraints of a certificate. The type of `x509_cert` rejects a limit above 255, which Java's tools write for "none".
#[derive(Clone, Copy, Debug)]
struct Constraints {
    is_authority: bool,
    intermediates_max: Option<u64>,
}

impl Constraints {
    fn parse(der: &[u8]) -> der::Result<Self> {
        AnyRef::from_der(der)?.sequence(|fields| {
            Ok(Self {
                is_authority: Option::decode(fields)?.unwrap_or(false),
                intermediates_max: Option::decode(fields)?,
            })
        })
    }
}

/// Returns a copy of a DER certificate whose validity begins in 1970 at the earliest, since `x509_cert` rejects earlier
/// dates. Go writes the year 1 if a program sets none.
fn with_begin_from_1970(der: &[u8]) -> der::Result<Vec<u8>> {
    let parts = elements(AnyRef::from_der(der)?)?;
    let body = parts
        .first()
        .map_or(Ok(Vec::new()), |body| elements(*body))?;
    let mut sequences = body
        .into_iter()
        .filter(|field| field.tag() == Tag::Sequence);
    // The algorithm and the issuer come before the validity.
    let validity = sequences.nth(2).map_or(Ok(Vec::new()), elements)?;
    let mut copy = der.to_vec();
    let (text, first): (_, &[u8]) = match validity.first().map(|time| (time.tag(), time.value())) {
        Some((Tag::UtcTime, text @ [b'5' | b'6', ..])) => (text, b"700101000000Z"),
        Some((Tag::GeneralizedTime, text)) if text < &b"1970"[..] => (text, b"19700101000000Z"),
        _ => return Ok(copy),
    };
    if text.len() == first.len() {
        let at = text.as_ptr().addr() - der.as_ptr().addr();
        copy[at..at + first.len()].copy_from_slice(first);
    }
    Ok(copy)
}

/// Returns the elements of a sequence.
pub(crate) fn elements(sequence: AnyRef<'_>) -> der::Result<Vec<AnyRef<'_>>> {
    sequence.tag().assert_eq(Tag::Sequence)?;
    let mut reader = SliceReader::new(sequence.value())?;
    let mut elements = Vec::new();
    while !reader.is_finished() {
        elements.push(AnyRef::decode(&mut reader)?);
    }
    Ok(elements)
}

/// Converts 4 or 16 bytes into an IP address. An IPv4-mapped address becomes IPv4.
fn address_of(bytes: &[u8]) -> Option<IpAddr> {
    <[u8; 4]>::try_from(bytes)
        .map(IpAddr::from)
        .or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from))
        .ok()
        .map(|address| address.to_canonical())
}

/// Returns a moment since the Unix epoch in the form of RFC 3339.
pub(crate) fn date_text(moment: Duration) -> String {
    let seconds = Duration::from_secs(moment.as_secs());
    DateTime::from_unix_duration(seconds).map_or_else(
        |_| format!("{} seconds after 1970", seconds.as_secs()),
        |date| date.to_string(),
    )
}
