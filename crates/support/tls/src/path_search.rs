//! Search for a valid path from a certificate to a trusted authority.
//!
//! Source: Go 1.26 crypto/x509/verify.go `Verify`, `buildChains`.
use std::collections::BTreeSet;
use std::time::Duration;

use crate::certificate::{Certificate, SignatureError, Usage, has_valid_policies};

/// Largest number of issuers that are tried for one chain. Source: Go 1.26 crypto/x509/verify.go `maxChainSignatureChecks`.
const SIGNATURE_CHECKS_MAX: usize = 100;

/// Certificates that the other side has sent, and what they must be valid for.
pub(crate) struct Chain<'a> {
    pub(crate) leaf: &'a Certificate,
    pub(crate) intermediates: &'a [Certificate],
    pub(crate) usage: Usage,
    /// Time since the Unix epoch.
    pub(crate) now: Duration,
}

/// Reason why a chain is not trusted. Later variants are more informative, so the greatest of several reasons is
/// reported.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ChainError {
    /// No trusted authority has issued it. With a hint if one has the name of the issuer.
    UnknownAuthority(String),
    /// A signature has an algorithm or a key that Go rejects; with a hint.
    RejectedSignature(String),
    /// A certificate has expired or is not yet valid; with its dates.
    Expired(String),
    /// Any other reason.
    Invalid(String),
}

impl ChainError {
    /// Returns the reason in Go's words.
    pub(crate) fn text(&self) -> String {
        match self {
            Self::UnknownAuthority(hint) | Self::RejectedSignature(hint) => {
                format!("x509: certificate signed by unknown authority{hint}")
            }
            Self::Expired(dates) => {
                format!("x509: certificate has expired or is not yet valid: {dates}")
            }
            Self::Invalid(reason) => format!("x509: {reason}"),
        }
    }

    /// Converts the error of a signature check against `issuer`.
    fn of_signature(error: SignatureError, issuer: &Certificate) -> Self {
        let name = &issuer.common_name;
        let hint = |reason: &str| {
            format!(
                " (possibly because of {reason:?} while trying to verify candidate authority certificate {name:?})"
            )
        };
        match error {
            SignatureError::Wrong(reason) => Self::UnknownAuthority(hint(reason)),
            SignatureError::Rejected(reason) => Self::RejectedSignature(hint(&reason)),
            SignatureError::Unsupported(reason) => Self::Invalid(format!(
                "cannot verify a signature from CA {name:?}: {reason}"
            )),
        }
    }
}

fn invalid<T>(reason: &str) -> Result<T, ChainError> {
    Err(ChainError::Invalid(reason.to_owned()))
}

/// Verifies that the leaf is valid, and that it is one of the `trusted` authorities or its chain leads to one.
pub(crate) fn verify(chain: &Chain<'_>, trusted: &[Certificate]) -> Result<(), ChainError> {
    check_certificate(chain.leaf, chain.now)?;
    let mut search = PathSearch {
        trusted,
        chain,
        path: vec![chain.leaf],
        name_verdicts: Vec::new(),
        checks_left: SIGNATURE_CHECKS_MAX,
    };
    if trusted
        .iter()
        .any(|authority| authority.der == chain.leaf.der)
    {
        return search.check_path();
    }
    search.extend(chain.leaf)
}

/// Depth-first search among the trusted and the sent certificates.
struct PathSearch<'a> {
    trusted: &'a [Certificate],
    chain: &'a Chain<'a>,
    /// The leaf, then each issuer in turn.
    path: Vec<&'a Certificate>,
    /// Verdicts of the name constraints of the first certificates of `path` on those before them. Paths with the same beginning
    /// share them, so that constraints are evaluated at most once for each signature check.
    name_verdicts: Vec<Result<(), String>>,
    checks_left: usize,
}

impl<'a> PathSearch<'a> {
    /// Tries all issuers of `child`, which is the end of the path, until one leads to a valid path. Trusted authorities
    /// come first. If none does, returns the most informative error.
    fn extend(&mut self, child: &Certificate) -> Result<(), ChainError> {
        let trusted = candidates(child, self.trusted).map(|issuer| (issuer, true));
        let sent = candidates(child, self.chain.intermediates).map(|issuer| (issuer, false));
        let mut error = ChainError::UnknownAuthority(String::new());
        for (issuer, is_trusted) in trusted.chain(sent) {
            let Some(checks_left) = self.checks_left.checked_sub(1) else {
                return invalid(
                    "signature check attempts limit reached while verifying certificate chain",
                );
            };
            self.checks_left = checks_left;
            let is_loop = self
                .path
                .iter()
                .any(|on_path| on_path.has_same_holder(issuer));
            if is_loop {
                continue;
            }
            match self.try_issuer(child, issuer, is_trusted) {
                Ok(()) => return Ok(()),
                Err(reason) => error = error.max(reason),
            }
        }
        Err(error)
    }

    /// Checks that `issuer` has signed `child` and was allowed to. If `issuer` is a trusted authority (`is_trusted`),
    /// the path is complete and is checked as a whole; otherwise the search continues from `issuer`. The path is
    /// restored afterwards.
    fn try_issuer(
        &mut self,
        child: &Certificate,
        issuer: &'a Certificate,
        is_trusted: bool,
    ) -> Result<(), ChainError> {
        child
            .check_signature(issuer)
            .map_err(|error| ChainError::of_signature(error, issuer))?;
        check_certificate(issuer, self.chain.now)?;
        if !issuer.may_issue(is_trusted) {
            return invalid("certificate is not authorized to sign other certificates");
        }
        // The leaf does not count.
        let intermediates = self.path.len() as u64 - 1;
        if let Some(limit) = issuer.extensions.intermediates_max
            && intermediates > limit
        {
            return invalid("too many intermediates for path length constraint");
        }
        self.path.push(issuer);
        let result = if is_trusted {
            self.check_path()
        } else {
            self.extend(issuer)
        };
        self.path.pop();
        self.name_verdicts.truncate(self.path.len());
        result
    }

    /// Checks the policies, the extended key usages and the name constraints of a path that ends with a trusted authority.
    fn check_path(&mut self) -> Result<(), ChainError> {
        if !has_valid_policies(&self.path) {
            return invalid("no valid chains built: candidate chains with invalid policies");
        }
        let allows_usage =
            |certificate: &&Certificate| certificate.extensions.allows(self.chain.usage);
        if !self.path.iter().all(allows_usage) {
            return invalid("certificate specifies an incompatible key usage");
        }
        // The verdicts for the beginning of the path may be known from an earlier one.
        for index in self.name_verdicts.len()..self.path.len() {
            let verdict = check_names(self.path[index], &self.path[..index]);
            self.name_verdicts.push(verdict);
        }
        for verdict in &self.name_verdicts {
            if let Err(reason) = verdict {
                return invalid(&format!(
                    "a root or intermediate certificate is not authorized to sign for this name: {reason}"
                ));
            }
        }
        Ok(())
    }
}

/// Checks the names of the certificates `below` an issuer against its name constraints, if it has any.
fn check_names(issuer: &Certificate, below: &[&Certificate]) -> Result<(), String> {
    if let Some(constraints) = &issuer.extensions.name_constraints {
        for certificate in below {
            constraints.check(&certificate.extensions.names)?;
        }
    }
    Ok(())
}

/// Returns the different certificates of `pool` that have the name of the issuer of `child`. Those with the key id that it names
/// come first, and those with another one last.
fn candidates<'a>(
    child: &Certificate,
    pool: &'a [Certificate],
) -> impl Iterator<Item = &'a Certificate> + use<'a> {
    let mut seen = BTreeSet::new();
    let mut candidates = Vec::new();
    for certificate in pool {
        if child.names_issuer(certificate) && seen.insert(&certificate.der) {
            candidates.push(certificate);
        }
    }
    let wanted_id = &child.extensions.authority_key_id;
    candidates.sort_by_key(|candidate| {
        let id = &candidate.extensions.subject_key_id;
        let differs = id != wanted_id;
        let are_both_known = !id.is_empty() && !wanted_id.is_empty();
        // Among those that differ, a missing id comes before a conflicting one.
        (differs, are_both_known)
    });
    candidates.into_iter()
}

/// Checks the critical extensions and the dates, as for every certificate of a path.
fn check_certificate(certificate: &Certificate, now: Duration) -> Result<(), ChainError> {
    if certificate.extensions.has_unhandled_critical {
        return invalid("unhandled critical extension");
    }
    match certificate.invalidity(now) {
        Some(dates) => Err(ChainError::Expired(dates)),
        None => Ok(()),
    }
}
