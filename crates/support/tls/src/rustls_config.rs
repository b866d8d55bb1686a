//! Configuration of `rustls` that follows the files of certificates, keys, authorities and revocations.
use std::sync::Arc;

use parking_lot::Mutex;
use rustls::crypto::CryptoProvider;

use crate::authorities::{Authorities, AuthoritySource};
use crate::cipher_suites::provider;
use crate::error::Error;
use crate::identity::Identity;
use crate::options::TlsOptions;
use crate::reloading::Watched;
use crate::revocations::Revocations;
use crate::validity::Validity;
use crate::verified_chains::VerifiedChains;
use crate::verifier::Verifier;

/// Contents of the files at one moment. Each part is reloaded by itself, so a broken one does not hold back the others.
#[derive(Debug)]
pub(crate) struct Credentials {
    pub(crate) identity: Option<Arc<Identity>>,
    pub(crate) authorities: Option<Arc<Authorities>>,
    revocations: Option<Arc<Revocations>>,
}

impl Credentials {
    /// Returns true if both share the same allocations, which means that no file was reloaded in between.
    fn is_same(&self, other: &Self) -> bool {
        fn same<T>(a: Option<&Arc<T>>, b: Option<&Arc<T>>) -> bool {
            a.map(Arc::as_ptr) == b.map(Arc::as_ptr)
        }
        same(self.identity.as_ref(), other.identity.as_ref())
            && same(self.authorities.as_ref(), other.authorities.as_ref())
            && same(self.revocations.as_ref(), other.revocations.as_ref())
    }
}

type Build<C> = fn(&ConfigCache<C>, &Credentials) -> Result<C, Error>;

/// A configuration of `rustls` that is built again when a file has changed.
#[derive(Debug)]
pub(crate) struct ConfigCache<C> {
    pub(crate) options: Arc<TlsOptions>,
    pub(crate) alpn: Vec<Vec<u8>>,
    pub(crate) provider: Arc<CryptoProvider>,
    pub(crate) identity: Option<Watched<Identity>>,
    /// `None` if the other side is not verified.
    pub(crate) authorities: Option<AuthoritySource>,
    pub(crate) revocations: Option<Watched<Revocations>>,
    build: Build<C>,
    cached: Mutex<Option<(Credentials, Arc<C>)>>,
}

impl<C> ConfigCache<C> {
    /// Checks the options and creates a cache that watches no files yet; the caller sets those that it needs. `build`
    /// creates the configuration from their contents.
    pub(crate) fn new(
        options: &TlsOptions,
        alpn: &[&[u8]],
        build: Build<C>,
    ) -> Result<Self, Error> {
        options.check()?;
        Ok(Self {
            options: Arc::new(options.clone()),
            alpn: alpn.iter().map(|protocol| protocol.to_vec()).collect(),
            provider: provider(&options.cipher_suites)?,
            identity: None,
            authorities: None,
            revocations: None,
            build,
            cached: Mutex::new(None),
        })
    }

    /// Returns the configuration for the files as they are now. It is built again only if a file was reloaded.
    pub(crate) fn config(&self) -> Result<Arc<C>, Error> {
        let credentials = Credentials {
            identity: self.identity.as_ref().map(Watched::current),
            authorities: self.authorities.as_ref().map(AuthoritySource::current),
            revocations: self.revocations.as_ref().map(Watched::current),
        };
        let mut cached = self.cached.lock();
        if let Some((known, config)) = &*cached
            && known.is_same(&credentials)
        {
            return Ok(Arc::clone(config));
        }
        let config = Arc::new((self.build)(self, &credentials)?);
        *cached = Some((credentials, Arc::clone(&config)));
        Ok(config)
    }

    /// Reloads changed files, and returns the validity period of each certificate file.
    pub(crate) fn refresh(&self) -> Vec<Validity> {
        if let Some(revocations) = &self.revocations {
            // The call reloads a changed file. Revocation lists have no period to report.
            revocations.current();
        }
        let mut periods = Vec::new();
        if let Some(identity) = &self.identity {
            periods.push(identity.current().validity.clone());
        }
        if let Some(authorities) = &self.authorities {
            periods.extend(authorities.validity());
        }
        periods
    }

    /// Returns the verifier for the certificates of the other side.
    pub(crate) fn verifier(&self, credentials: &Credentials) -> Arc<Verifier> {
        Arc::new(Verifier {
            authorities: credentials.authorities.clone(),
            revocations: credentials.revocations.clone(),
            options: Arc::clone(&self.options),
            algorithms: self.provider.signature_verification_algorithms,
            host: None,
            verified: VerifiedChains::default(),
        })
    }
}
