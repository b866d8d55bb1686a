//! Extensions of a certificate.
//!
//! Source: RFC 5280, section 4.2; Go 1.26 crypto/x509/parser.go `processExtensions`.
use std::collections::BTreeSet;

use super::Malformed;
use super::alternative_names::{AlternativeNames, URI};
use super::name_constraints::NameConstraints;
use super::policies::Policies;
use quorate_go_std::der::{INTEGER, OCTET_STRING, Reader, SEQUENCE, constructed, primitive};

/// 2.5.29, which the number of a standard extension follows.
const STANDARD: &[u8] = &[0x55, 29];
const SUBJECT_KEY_ID: u8 = 14;
const KEY_USAGE: u8 = 15;
const ALTERNATIVE_NAMES: u8 = 17;
const BASIC_CONSTRAINTS: u8 = 19;
const NAME_CONSTRAINTS: u8 = 30;
const DISTRIBUTION_POINTS: u8 = 31;
const POLICIES: u8 = 32;
const POLICY_MAPPINGS: u8 = 33;
const AUTHORITY_KEY_ID: u8 = 35;
const POLICY_CONSTRAINTS: u8 = 36;
const EXTENDED_KEY_USAGE: u8 = 37;
const INHIBIT_ANY_POLICY: u8 = 54;
/// 1.3.6.1.5.5.7.1.1
const AUTHORITY_INFO_ACCESS: &[u8] = &[0x2b, 6, 1, 5, 5, 7, 1, 1];
/// 2.5.29.37.0
const ANY_USAGE: &[u8] = &[0x55, 29, 37, 0];
/// 1.3.6.1.5.5.7.3.1
const SERVER_AUTH: &[u8] = &[0x2b, 6, 1, 5, 5, 7, 3, 1];
/// 1.3.6.1.5.5.7.3.2
const CLIENT_AUTH: &[u8] = &[0x2b, 6, 1, 5, 5, 7, 3, 2];
/// Bit `decipherOnly`, the only known one in the second byte of a key usage.
const ONLY_DECIPHERS: u8 = 0x80;
/// Bit `keyCertSign` in the first byte of a key usage.
const SIGNS_CERTIFICATES: u8 = 0x04;

/// Use of a certificate in TLS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Usage {
    Server,
    Client,
}

/// Contents of the extensions that verification needs. The default is that of a certificate without extensions.
#[derive(Clone, Debug, Default)]
pub(crate) struct Extensions {
    pub(crate) names: AlternativeNames,
    pub(crate) name_constraints: Option<NameConstraints>,
    pub(super) policies: Policies,
    pub(super) is_authority: bool,
    /// Largest number of intermediate authorities below this one.
    pub(crate) intermediates_max: Option<u64>,
    /// True if the key usage says that the key does not sign certificates.
    pub(super) forbids_signing: bool,
    extended_usages: Vec<Vec<u8>>,
    /// Identifiers of this certificate's key and of its issuer's; empty if there is none.
    pub(crate) subject_key_id: Vec<u8>,
    pub(crate) authority_key_id: Vec<u8>,
    /// True if a critical extension, or a part of one, is unknown.
    pub(crate) has_unhandled_critical: bool,
}

impl Extensions {
    /// Parses the elements of the list of extensions.
    pub(super) fn parse(list: Reader<'_>) -> Result<Self, Malformed> {
        let list = list.all(|list| {
            let mut fields = list.enter(SEQUENCE)?;
            let oid = fields.oid()?;
            let is_critical = fields.flag()?;
            let value = fields.enter(OCTET_STRING)?;
            Some((oid, is_critical, value))
        });
        let list = list.ok_or("malformed extension, or an OID with a number above 2^31")?;
        let mut extensions = Self::default();
        let mut seen = BTreeSet::new();
        for (oid, is_critical, value) in list {
            if !seen.insert(oid) {
                return Err("certificate contains duplicate extension".into());
            }
            if is_critical {
                check_may_be_critical(oid)?;
            }
            let is_handled = extensions.add(oid, value)?;
            extensions.has_unhandled_critical |= is_critical && !is_handled;
        }
        Ok(extensions)
    }

    /// Returns true if the extended key usages allow this usage. An empty list allows all.
    pub(crate) fn allows(&self, usage: Usage) -> bool {
        let wanted = match usage {
            Usage::Server => SERVER_AUTH,
            Usage::Client => CLIENT_AUTH,
        };
        let usages = &self.extended_usages;
        usages.is_empty() || usages.iter().any(|oid| oid == ANY_USAGE || oid == wanted)
    }

    /// Parses one extension into `self`. Returns false if it is not fully understood, which matters for a critical one:
    /// it is unknown, has no alternative name of a known kind, or has a name constraint of an unknown kind.
    fn add(&mut self, oid: &[u8], value: Reader<'_>) -> Result<bool, Malformed> {
        let policies = &mut self.policies;
        let (parsed, name) = match oid.strip_prefix(STANDARD) {
            Some([ALTERNATIVE_NAMES]) => {
                self.names = AlternativeNames::parse(value)?;
                return Ok(!self.names.is_empty());
            }
            Some([NAME_CONSTRAINTS]) => {
                let constraints = self.name_constraints.insert(NameConstraints::parse(value)?);
                return Ok(!constraints.has_unknown_kind);
            }
            Some([KEY_USAGE]) => (self.read_key_usage(value), "key usage"),
            Some([EXTENDED_KEY_USAGE]) => (self.read_usages(value), "extended key usages"),
            Some([BASIC_CONSTRAINTS]) => (self.read_basic_constraints(value), "basic constraints"),
            Some([SUBJECT_KEY_ID]) => (self.read_subject_key_id(value), "subject key identifier"),
            Some([AUTHORITY_KEY_ID]) => {
                (self.read_issuer_key_id(value), "authority key identifier")
            }
            Some([POLICIES]) => (policies.read_list(value), "certificate policies"),
            Some([POLICY_MAPPINGS]) => (policies.read_mappings(value), "policy mappings"),
            Some([POLICY_CONSTRAINTS]) => (policies.read_constraints(value), "policy constraints"),
            Some([INHIBIT_ANY_POLICY]) => (policies.read_inhibit_any(value), "inhibit any policy"),
            Some([DISTRIBUTION_POINTS]) => (check_distribution(value), "CRL distribution points"),
            _ if oid == AUTHORITY_INFO_ACCESS => (check_access(value), "authority info access"),
            _ => return Ok(false),
        };
        parsed.ok_or_else(|| Malformed(format!("invalid {name}")))?;
        Ok(true)
    }

    /// Reads a key usage, and records whether it forbids signing certificates. One without any of the nine known bits
    /// allows everything. Returns `None` if the value is malformed.
    fn read_key_usage(&mut self, mut value: Reader<'_>) -> Option<()> {
        let (bytes, _) = value.bits()?;
        let first = bytes.first().copied().unwrap_or(0);
        let second = bytes.get(1).copied().unwrap_or(0);
        let has_known_bit = first != 0 || second & ONLY_DECIPHERS != 0;
        self.forbids_signing = has_known_bit && first & SIGNS_CERTIFICATES == 0;
        Some(())
    }

    fn read_usages(&mut self, mut value: Reader<'_>) -> Option<()> {
        self.extended_usages = value
            .enter(SEQUENCE)?
            .all(|list| Some(list.oid()?.to_vec()))?;
        Some(())
    }

    /// Reads whether the certificate is an authority, and its path length limit. Returns `None` if the value is malformed.
    fn read_basic_constraints(&mut self, mut value: Reader<'_>) -> Option<()> {
        let mut fields = value.enter(SEQUENCE)?;
        self.is_authority = fields.flag()?;
        if fields.is_at(INTEGER) {
            self.intermediates_max = Some(fields.i64(INTEGER)?.try_into().ok()?);
        }
        Some(())
    }

    fn read_subject_key_id(&mut self, mut value: Reader<'_>) -> Option<()> {
        self.subject_key_id = value.read(OCTET_STRING)?.to_vec();
        Some(())
    }

    /// Reads the key id in an authority key identifier, which may lack one. Returns `None` if the value is malformed.
    fn read_issuer_key_id(&mut self, mut value: Reader<'_>) -> Option<()> {
        let id = value
            .enter(SEQUENCE)?
            .optional(primitive(0), &[][..], Reader::read)?;
        self.authority_key_id = id.to_vec();
        Some(())
    }
}

/// Fails for the extensions that RFC 5280 forbids to be critical.
fn check_may_be_critical(oid: &[u8]) -> Result<(), Malformed> {
    let name = match oid.strip_prefix(STANDARD) {
        Some([SUBJECT_KEY_ID]) => "subject key identifier",
        Some([AUTHORITY_KEY_ID]) => "authority key identifier",
        _ if oid == AUTHORITY_INFO_ACCESS => "authority info access",
        _ => return Ok(()),
    };
    Err(Malformed(format!("{name} incorrectly marked critical")))
}

/// Checks the form of CRL distribution points, as far as Go reads them. Their contents are not used.
fn check_distribution(mut value: Reader<'_>) -> Option<()> {
    let points = value.enter(SEQUENCE)?.all(|points| {
        let mut point = points.enter(SEQUENCE)?;
        point.optional(constructed(0), (), |point, tag| {
            // The first field is the name of the point, and its alternative 0 is a list of general names.
            let mut names = point.enter(tag)?.enter(constructed(0))?;
            while names.is_at(URI) {
                names.read(URI)?;
            }
            Some(())
        })
    });
    points.map(drop)
}

/// Checks the form of an authority information access, as far as Go reads it. Its contents are not used.
fn check_access(mut value: Reader<'_>) -> Option<()> {
    let entries = value.enter(SEQUENCE)?.all(|entries| {
        let mut entry = entries.enter(SEQUENCE)?;
        entry.oid()?;
        entry.optional(URI, &[][..], Reader::read)
    });
    entries.map(drop)
}
