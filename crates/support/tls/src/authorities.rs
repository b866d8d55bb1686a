//! Trusted authorities.
use std::path::Path;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use rustls::DistinguishedName;

use crate::certificate::Certificate;
use crate::error::Error;
use crate::files::{Files, is_key_material, malformed, no_certificate, unreadable, warn_unused};
use crate::path_search::{self, Chain, ChainError};
use crate::reloading::Watched;
use crate::validity::Validity;

/// Largest size of the names that a server sends as acceptable issuers, in bytes. With more it sends none, which means any.
const HINTS_BYTES_MAX: usize = 16 << 10;

static SYSTEM: LazyLock<Arc<Authorities>> = LazyLock::new(|| {
    let found = rustls_native_certs::load_native_certs().certs;
    let certificates = found.iter().filter_map(|der| Certificate::parse(der).ok());
    Arc::new(certificates.collect::<Vec<_>>().into())
});

/// Trusted authorities.
#[derive(Debug)]
pub(crate) struct Authorities {
    certificates: Vec<Certificate>,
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
        let Some(file) = file else {
            return Ok(Self(None));
        };
        let file = file.to_owned();
        let watched = Watched::new(vec![file.clone()], move |files| {
            Authorities::new(files, &file)
        })?;
        Ok(Self(Some(watched)))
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

impl From<Vec<Certificate>> for Authorities {
    /// Creates authorities without hints that come from no file.
    fn from(certificates: Vec<Certificate>) -> Self {
        Self {
            certificates,
            hints: Vec::new(),
            validity: None,
        }
    }
}

impl Authorities {
    /// Parses the trusted authorities in the file `path` of `files`.
    pub(crate) fn new(files: &Files, path: &Path) -> Result<Self, Error> {
        let certificates = read_authorities(files, path)?;
        let subjects = || certificates.iter().map(|certificate| &certificate.subject);
        let hints_bytes: usize = subjects().map(Vec::len).sum();
        let hints = if hints_bytes <= HINTS_BYTES_MAX {
            subjects().cloned().map(Into::into).collect()
        } else {
            Vec::new()
        };
        Ok(Self {
            hints,
            validity: Some(Validity::of(path, &certificates)),
            certificates,
        })
    }

    /// Verifies that the leaf is valid, and that it is one of the authorities or its chain leads to one.
    pub(crate) fn verify(&self, chain: &Chain<'_>) -> Result<(), ChainError> {
        path_search::verify(chain, &self.certificates)
    }

    /// Returns the earliest expiry, since the Unix epoch, of the leaf and of all unexpired intermediate and trusted
    /// certificates. A verified chain stays valid at least until then.
    pub(crate) fn next_expiry(&self, chain: &Chain<'_>) -> Duration {
        let (_, mut earliest) = chain.leaf.validity();
        for issuer in chain.intermediates.iter().chain(&self.certificates) {
            let (_, not_after) = issuer.validity();
            if not_after >= chain.now {
                earliest = earliest.min(not_after);
            }
        }
        earliest
    }
}

/// Parses all certificates of a file. Fails if there is none, or if a block may be meant as an authority and cannot be read.
/// Keys and revocation lists are skipped with a warning.
///
/// Source: etcd v3.7.1 client/pkg/tlsutil/tlsutil.go `NewCertPool`, for which labels do not count. Differs from etcd, which fails
/// for a key or a revocation list in the file.
fn read_authorities(files: &Files, path: &Path) -> Result<Vec<Certificate>, Error> {
    let blocks = files.blocks(path)?;
    let mut certificates = Vec::new();
    let mut others = Vec::new();
    for block in &blocks {
        match Certificate::parse(&block.der) {
            Ok(certificate) => certificates.push(certificate),
            Err(error) if block.label == "CERTIFICATE" => {
                return Err(malformed(path, block, &error));
            }
            Err(_) if is_key_material(block) || block.label == "X509 CRL" => others.push(block),
            Err(_) => return Err(unreadable(path, block, "CERTIFICATE")),
        }
    }
    if certificates.is_empty() {
        return Err(no_certificate(path, &blocks));
    }
    for block in others {
        warn_unused(path, block);
    }
    Ok(certificates)
}
