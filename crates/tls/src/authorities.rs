//! Trusted authorities, and the verification of a chain of certificates up to one of them.
//!
//! `webpki` verifies the chain. It rejects some leaves that Go accepts and that clusters use: those of X.509 version 1, those
//! that are authorities themselves, and those that are valid since before 1970. `PathSearch` verifies these.
use std::path::Path;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use rustls::DistinguishedName;
use rustls::pki_types::{CertificateDer, SignatureVerificationAlgorithm, TrustAnchor, UnixTime};
use webpki::{EndEntityCert, KeyUsage, VerifiedPath};

use crate::certificate::{Certificate, Usage};
use crate::error::Error;
use crate::files::Files;
use crate::reloading::Watched;
use crate::validity::Validity;

/// Largest number of signatures that are checked for one chain. Source: Go 1.26 crypto/x509/verify.go `maxChainSignatureChecks`.
const SIGNATURE_CHECKS_MAX: usize = 100;
/// Largest size of the names that a server sends as acceptable issuers, in bytes. With more it sends none, which means any.
const HINTS_BYTES_MAX: usize = 16 << 10;

static SYSTEM: LazyLock<Arc<Authorities>> = LazyLock::new(|| {
    let found = rustls_native_certs::load_native_certs().certs;
    let certificates = found.iter().filter_map(|der| Certificate::parse(der).ok());
    Arc::new(Authorities::from_certificates(certificates.collect(), None))
});

/// Reason why a chain is not trusted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ChainError {
    UnknownAuthority,
    /// A certificate has expired or is not yet valid; with its dates.
    Expired(String),
    /// Any other reason, in Go's words.
    Invalid(&'static str),
}

const WRONG_USAGE: ChainError =
    ChainError::Invalid("certificate specifies an incompatible key usage");
const NO_ISSUER: ChainError =
    ChainError::Invalid("certificate is not authorized to sign other certificates");
const TOO_LONG: ChainError =
    ChainError::Invalid("too many intermediates for path length constraint");
const WRONG_NAME: ChainError = ChainError::Invalid(
    "a root or intermediate certificate is not authorized to sign for this name",
);
const CONSTRAINED: ChainError = ChainError::Invalid(
    "an issuer has name constraints, so the certificate must be of version 3, no authority, and for specific key usages",
);

impl ChainError {
    /// Returns the reason in Go's words.
    pub(crate) fn text(&self) -> String {
        match self {
            Self::UnknownAuthority => "x509: certificate signed by unknown authority".to_owned(),
            Self::Expired(dates) => {
                format!("x509: certificate has expired or is not yet valid: {dates}")
            }
            Self::Invalid(reason) => format!("x509: {reason}"),
        }
    }
}

/// Certificates that the other side has sent, and what they must be valid for.
pub(crate) struct Chain<'a> {
    pub(crate) leaf: &'a Certificate,
    pub(crate) intermediates: &'a [Certificate],
    pub(crate) usage: Usage,
    /// Time since the Unix epoch.
    pub(crate) now: Duration,
    pub(crate) algorithms: &'a [&'a dyn SignatureVerificationAlgorithm],
}

/// Trusted authorities.
#[derive(Debug)]
pub(crate) struct Authorities {
    /// **Invariant:** `anchors[i]` is made of `certificates[i]`.
    certificates: Vec<Certificate>,
    anchors: Vec<TrustAnchor<'static>>,
    /// Subjects that a server names, so that a client can choose its certificate.
    pub(crate) hints: Vec<DistinguishedName>,
    /// `None` for the authorities of the system.
    pub(crate) validity: Option<Validity>,
}

/// Place from which the trusted authorities come.
#[derive(Debug)]
pub(crate) struct AuthoritySource(Option<Watched<Authorities>>);

impl AuthoritySource {
    /// Reads the file. Without one, the authorities are those of the system, which are read at their first use.
    pub(crate) fn new(file: Option<&Path>) -> Result<Self, Error> {
        let watch = |file: &Path| {
            let file = file.to_owned();
            Watched::new(vec![file.clone()], move |files| {
                Authorities::new(files, &file)
            })
        };
        file.map(watch).transpose().map(Self)
    }

    /// Returns the authorities in the file as it is now, or those of the system if there is no file.
    pub(crate) fn current(&self) -> Arc<Authorities> {
        let system = || Arc::clone(&SYSTEM);
        self.0.as_ref().map_or_else(system, Watched::current)
    }

    /// Returns the period in which the file's current certificates are valid; `None` for the authorities of the system.
    pub(crate) fn validity(&self) -> Option<Validity> {
        self.0.as_ref()?.current().validity.clone()
    }
}

impl Authorities {
    /// Parses the trusted authorities in the file `path` of `files`. Fails if no certificate can be used as one.
    pub(crate) fn new(files: &Files, path: &Path) -> Result<Self, Error> {
        let certificates = files.certificates(path)?;
        let validity = Validity::of(path, &certificates);
        let mut authorities = Self::from_certificates(certificates, Some(validity));
        if authorities.anchors.is_empty() {
            let reason = "x509: no certificate can be used as an authority; create it again";
            return Err(Error::of_file(path, reason));
        }
        let subjects = authorities.certificates.iter();
        let subjects: Vec<Vec<u8>> = subjects.flat_map(Certificate::subject_der).collect();
        if subjects.iter().map(Vec::len).sum::<usize>() <= HINTS_BYTES_MAX {
            authorities.hints = subjects.into_iter().map(Into::into).collect();
        }
        Ok(authorities)
    }

    /// Creates authorities without hints. Skips certificates that `webpki` cannot use as a trust anchor.
    fn from_certificates(certificates: Vec<Certificate>, validity: Option<Validity>) -> Self {
        let with_anchor = |certificate: Certificate| {
            let der = CertificateDer::from(&certificate.der[..]);
            let anchor = webpki::anchor_from_trusted_cert(&der).ok()?.to_owned();
            Some((certificate, anchor))
        };
        let (certificates, anchors) = certificates.into_iter().filter_map(with_anchor).unzip();
        Self {
            certificates,
            anchors,
            hints: Vec::new(),
            validity,
        }
    }

    /// Verifies that the leaf is valid, and that it is one of the authorities or its chain leads to one.
    ///
    /// Source: Go 1.26 crypto/x509/verify.go `Verify`.
    pub(crate) fn verify(&self, chain: &Chain<'_>) -> Result<(), ChainError> {
        check_certificate(chain.leaf, chain)?;
        if (self.certificates.iter()).any(|trusted| trusted.der == chain.leaf.der) {
            return Ok(());
        }
        let search = || {
            let mut search = PathSearch {
                trusted: &self.certificates,
                chain,
                checks_left: SIGNATURE_CHECKS_MAX,
            };
            search.extend(chain.leaf, 0)
        };
        match self.verify_with_webpki(chain) {
            Ok(()) => Ok(()),
            Err(
                webpki::Error::UnsupportedCertVersion
                | webpki::Error::BadDerTime
                | webpki::Error::CaUsedAsEndEntity
                | webpki::Error::UnsupportedCriticalExtension
                | webpki::Error::RequiredEkuNotFoundContext(_),
            ) => search(),
            Err(webpki::Error::NameConstraintViolation) => Err(WRONG_NAME),
            // The chain is rejected in any case. The search only finds Go's words for the reason.
            Err(_) => Err(search().err().unwrap_or(ChainError::UnknownAuthority)),
        }
    }

    /// Returns the earliest expiry, since the Unix epoch, of the leaf and of all unexpired intermediate and trusted
    /// certificates. A verified chain stays valid at least until then.
    pub(crate) fn next_expiry(&self, chain: &Chain<'_>) -> Duration {
        let issuers = chain.intermediates.iter().chain(&self.certificates);
        let ends = issuers.map(|issuer| issuer.validity().1);
        let ends = ends.filter(|end| *end >= chain.now);
        ends.fold(chain.leaf.validity().1, Duration::min)
    }

    /// Verifies the chain with `webpki`, and also checks that each authority in the path may issue certificates.
    fn verify_with_webpki(&self, chain: &Chain<'_>) -> Result<(), webpki::Error> {
        let leaf = CertificateDer::from(&chain.leaf.der[..]);
        let intermediates = chain.intermediates.iter();
        let intermediates: Vec<CertificateDer<'_>> =
            intermediates.map(|one| one.der[..].into()).collect();
        // `webpki` checks only the name, the key and the name constraints of a trusted authority, and ignores the key usage of
        // intermediate ones. This closure adds the missing checks.
        let check_authority = |path: &VerifiedPath<'_>| {
            let mut trusted = self.anchors.iter().zip(&self.certificates);
            let below = path.intermediate_certificates().count();
            let is_valid = trusted.any(|(anchor, certificate)| {
                anchor == path.anchor() && check_issuer(certificate, true, below, chain).is_ok()
            });
            let may_issue = path.intermediate_certificates().all(|used| {
                let mut sent = chain.intermediates.iter();
                sent.any(|one| one.der == *used.der() && one.may_issue(false))
            });
            (is_valid && may_issue)
                .then_some(())
                .ok_or(webpki::Error::UnknownIssuer)
        };
        let usage = match chain.usage {
            Usage::Server => KeyUsage::server_auth(),
            Usage::Client => KeyUsage::client_auth(),
        };
        EndEntityCert::try_from(&leaf)?
            .verify_for_usage(
                chain.algorithms,
                &self.anchors,
                &intermediates,
                UnixTime::since_unix_epoch(chain.now),
                usage,
                None,
                Some(&check_authority),
            )
            .map(drop)
    }
}

/// Search for a path from a leaf to a trusted authority. It accepts no issuer with name constraints.
struct PathSearch<'a> {
    trusted: &'a [Certificate],
    chain: &'a Chain<'a>,
    checks_left: usize,
}

impl PathSearch<'_> {
    /// Searches recursively for valid issuers from `child` up to a trusted authority. `intermediates` is the number of
    /// intermediate certificates in the path so far.
    fn extend(&mut self, child: &Certificate, intermediates: usize) -> Result<(), ChainError> {
        let chain = self.chain;
        let trusted = self.trusted.iter().map(|issuer| (issuer, true));
        let sent = chain.intermediates.iter().map(|issuer| (issuer, false));
        let mut result = Err(ChainError::UnknownAuthority);
        for (issuer, is_trusted) in trusted.chain(sent) {
            if !child.names_issuer(issuer) || std::ptr::eq(child, issuer) || self.checks_left == 0 {
                continue;
            }
            self.checks_left -= 1;
            if !child.is_signed_by(issuer, chain.algorithms) {
                continue;
            }
            result = match check_issuer(issuer, is_trusted, intermediates, chain) {
                Ok(()) if issuer.has_name_constraints() => Err(CONSTRAINED),
                Ok(()) if !is_trusted => self.extend(issuer, intermediates + 1),
                checked => checked,
            };
            if result.is_ok() {
                break;
            }
        }
        result
    }
}

/// Checks that a certificate is valid and may be an issuer in the chain. `intermediates` is the number of authorities
/// between it and the leaf; `is_trusted` is true for a trusted authority.
fn check_issuer(
    issuer: &Certificate,
    is_trusted: bool,
    intermediates: usize,
    chain: &Chain<'_>,
) -> Result<(), ChainError> {
    check_certificate(issuer, chain)?;
    if !issuer.may_issue(is_trusted) {
        return Err(NO_ISSUER);
    }
    if !issuer.allows_intermediates(intermediates) {
        return Err(TOO_LONG);
    }
    Ok(())
}

/// Checks the critical extensions, the dates and the extended key usage, as for every certificate of a path.
fn check_certificate(certificate: &Certificate, chain: &Chain<'_>) -> Result<(), ChainError> {
    if certificate.has_unknown_critical_extension() {
        return Err(ChainError::Invalid("unhandled critical extension"));
    }
    if let Some(dates) = certificate.invalidity(chain.now) {
        return Err(ChainError::Expired(dates));
    }
    if !chain.usage.is_among(&certificate.extended_usages) {
        return Err(WRONG_USAGE);
    }
    Ok(())
}
