//! Certificate policies, and their validation along a path.
//!
//! No particular policy is demanded, so the only question is whether any policy is left at the leaf when an authority requires
//! one. That needs only the last level of the RFC's policy tree.
//!
//! Source: RFC 5280, section 6.1; RFC 9618; Go 1.26 crypto/x509/verify.go `policiesValid`.
use std::collections::BTreeSet;

use super::Certificate;
use quorate_go_std::der::{INTEGER, OID, Reader, SEQUENCE, primitive};

/// 2.5.29.32.0
const ANY_POLICY: &[u8] = &[0x55, 29, 32, 0];

/// The extensions of a certificate that concern policies.
#[derive(Clone, Debug, Default)]
pub(super) struct Policies {
    list: BTreeSet<Vec<u8>>,
    /// Policies of the issuer, each with one that stands for it below this certificate.
    mappings: Vec<(Vec<u8>, Vec<u8>)>,
    limits: Limits,
}

/// Numbers of further certificates after which a rule begins to hold; `None` for never.
#[derive(Clone, Copy, Debug, Default)]
struct Limits {
    require_explicit: Option<u64>,
    inhibit_mapping: Option<u64>,
    inhibit_any: Option<u64>,
}

impl Policies {
    /// Reads the list of policies. Returns `None` if it is malformed or has a duplicate.
    pub(super) fn read_list(&mut self, mut value: Reader<'_>) -> Option<()> {
        let list = value
            .enter(SEQUENCE)?
            .all(|list| list.enter(SEQUENCE)?.long_oid())?;
        self.list = list.iter().map(|oid| oid.to_vec()).collect();
        (self.list.len() == list.len()).then_some(())
    }

    /// Reads the policy mappings. Returns `None` if they are malformed.
    pub(super) fn read_mappings(&mut self, mut value: Reader<'_>) -> Option<()> {
        self.mappings = value.enter(SEQUENCE)?.all(|list| {
            let mut pair = list.enter(SEQUENCE)?;
            Some((pair.read(OID)?.to_vec(), pair.read(OID)?.to_vec()))
        })?;
        Some(())
    }

    /// Reads policy constraints. As in Go, a negative number is the same as none.
    pub(super) fn read_constraints(&mut self, mut value: Reader<'_>) -> Option<()> {
        let mut fields = value.enter(SEQUENCE)?;
        let mut number = |tag| fields.optional(primitive(tag), -1, Reader::i64);
        self.limits.require_explicit = number(0)?.try_into().ok();
        self.limits.inhibit_mapping = number(1)?.try_into().ok();
        Some(())
    }

    pub(super) fn read_inhibit_any(&mut self, mut value: Reader<'_>) -> Option<()> {
        self.limits.inhibit_any = value.i64(INTEGER)?.try_into().ok();
        Some(())
    }
}

impl Limits {
    /// Returns the limits below a certificate that has the limits `own`, and that counts as `steps` certificates.
    fn below(self, own: Self, steps: u64) -> Self {
        // The inherited limit counts down, and the stricter of the two applies.
        let next = |inherited: Option<u64>, own: Option<u64>| {
            let inherited = inherited.map(|left| left.saturating_sub(steps));
            [inherited, own].into_iter().flatten().min()
        };
        Self {
            require_explicit: next(self.require_explicit, own.require_explicit),
            inhibit_mapping: next(self.inhibit_mapping, own.inhibit_mapping),
            inhibit_any: next(self.inhibit_any, own.inhibit_any),
        }
    }
}

/// Policies that are valid for a certificate; `None` from the first certificate without policies on.
type Valid<'a> = Option<BTreeSet<&'a [u8]>>;

/// Returns true if the policies of a path allow its leaf. `path` begins with the leaf, and ends with the trusted authority, whose
/// own policies and constraints do not count.
///
/// It walks from the authority down to the leaf, and at each certificate narrows the set of valid policies and applies
/// the certificate's mappings. The path fails if a policy is required at the leaf and none is left, or if a mapping is
/// invalid.
pub(crate) fn has_valid_policies(path: &[&Certificate]) -> bool {
    let [leaf, intermediates @ .., _] = path else {
        return true;
    };
    let mut valid = Some(BTreeSet::from([ANY_POLICY]));
    let mut limits = Limits::default();
    for certificate in intermediates.iter().rev() {
        let policies = &certificate.extensions.policies;
        let is_self_issued = certificate.names_issuer(certificate);
        let may_use_any = limits.inhibit_any != Some(0) || is_self_issued;
        valid = narrow(valid, policies, may_use_any);
        if let Some(valid) = &mut valid {
            let may_map = limits.inhibit_mapping != Some(0);
            let are_mappings_valid = apply_mappings(valid, policies, may_map);
            if !are_mappings_valid {
                return false;
            }
        }
        // A self-issued certificate does not count towards the limits.
        let steps = u64::from(!is_self_issued);
        limits = limits.below(policies.limits, steps);
    }
    let policies = &leaf.extensions.policies;
    // The leaf counts as one more step, so an inherited limit of 1 ends here too.
    let is_policy_required = matches!(limits.require_explicit, Some(0 | 1))
        || policies.limits.require_explicit == Some(0);
    let valid = narrow(valid, policies, limits.inhibit_any != Some(0));
    !is_policy_required || valid.is_some_and(|valid| !valid.is_empty())
}

/// Returns the policies that are valid for a certificate: those of its own `policies` that its issuer has `allowed`.
/// If it lists `anyPolicy` and `may_use_any` is true, all allowed policies stay valid.
fn narrow<'a>(allowed: Valid<'a>, policies: &'a Policies, may_use_any: bool) -> Valid<'a> {
    if policies.list.is_empty() {
        return None;
    }
    let mut allowed = allowed?;
    let allows_any = allowed.contains(ANY_POLICY);
    let mut listed = BTreeSet::new();
    for oid in policies.list.iter().map(Vec::as_slice) {
        if oid != ANY_POLICY && (allows_any || allowed.contains(oid)) {
            listed.insert(oid);
        }
    }
    // With `anyPolicy`, the certificate also keeps all policies of its issuer.
    if may_use_any && policies.list.contains(ANY_POLICY) {
        allowed.extend(listed);
        return Some(allowed);
    }
    Some(listed)
}

/// Replaces each mapped policy by those that stand for it, or only removes it if mapping is inhibited. Returns false if a mapping
/// names `anyPolicy`.
fn apply_mappings<'a>(
    valid: &mut BTreeSet<&'a [u8]>,
    policies: &'a Policies,
    may_map: bool,
) -> bool {
    let mut mapped = Vec::new();
    if may_map {
        for (from, to) in &policies.mappings {
            if from == ANY_POLICY || to == ANY_POLICY {
                return false;
            }
            if valid.contains(from.as_slice()) || valid.contains(ANY_POLICY) {
                mapped.push(to.as_slice());
            }
        }
    }
    for (from, _) in &policies.mappings {
        valid.remove(from.as_slice());
    }
    valid.extend(mapped);
    true
}
