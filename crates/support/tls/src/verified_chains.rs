//! Cache of the chains of certificates that have passed verification.
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use parking_lot::Mutex;
use rustls::pki_types::CertificateDer;

/// Largest total size of the cached chains, in bytes. One more chain empties the cache.
const CACHED_BYTES_MAX: usize = 2 << 20;
/// Largest size of a cached chain, in bytes.
const CHAIN_BYTES_MAX: usize = 16 << 10;

/// Chains that need no further verification for some time. The other side still proves in every handshake that it has the key.
///
/// The cache belongs to one verifier, which is replaced when the authorities or the revocations change.
#[derive(Debug, Default)]
pub(crate) struct VerifiedChains(Mutex<Cached>);

#[derive(Debug, Default)]
struct Cached {
    /// Time since the Unix epoch in which each chain is valid.
    validity: BTreeMap<ChainKey, Range<Duration>>,
    bytes: usize,
}

/// All input of a verification except the time.
///
/// **Shape**: the name of the server or nothing, then the certificates; each after its length (8 bytes, big endian).
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ChainKey(Box<[u8]>);

impl ChainKey {
    pub(crate) fn new(
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: Option<&str>,
    ) -> Self {
        let mut key = Vec::new();
        let mut append = |part: &[u8]| {
            key.extend_from_slice(&(part.len() as u64).to_be_bytes());
            key.extend_from_slice(part);
        };
        append(server_name.unwrap_or("").as_bytes());
        append(leaf);
        for intermediate in intermediates {
            append(intermediate);
        }
        Self(key.into())
    }
}

impl VerifiedChains {
    /// Returns the end of a chain's validity if it is known to be valid now.
    pub(crate) fn expiry(&self, key: &ChainKey, now: Duration) -> Option<Duration> {
        let cached = self.0.lock();
        let validity = cached.validity.get(key)?;
        validity.contains(&now).then_some(validity.end)
    }

    /// Caches that a chain is valid in this period. A very large chain is not cached, and a full cache is emptied first.
    pub(crate) fn insert(&self, key: ChainKey, validity: Range<Duration>) {
        let bytes = key.0.len();
        if bytes > CHAIN_BYTES_MAX {
            return;
        }
        let mut cached = self.0.lock();
        if cached.bytes + bytes > CACHED_BYTES_MAX {
            *cached = Cached::default();
        }
        if cached.validity.insert(key, validity).is_none() {
            cached.bytes += bytes;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALWAYS: Range<Duration> = Duration::ZERO..Duration::MAX;

    fn key(leaf: &[u8], intermediate: &[u8], name: Option<&str>) -> ChainKey {
        ChainKey::new(&leaf.into(), &[intermediate.into()], name)
    }

    #[test]
    fn chain_is_known_only_with_same_certificates_and_name() {
        let chains = VerifiedChains::default();
        chains.insert(key(b"ab", b"c", Some("host")), ALWAYS);
        let is_known = |key| chains.expiry(&key, Duration::ZERO).is_some();
        assert!(is_known(key(b"ab", b"c", Some("host"))));
        assert!(!is_known(key(b"ab", b"c", Some("other"))));
        assert!(!is_known(key(b"ab", b"d", Some("host"))));
        assert!(!is_known(key(b"a", b"bc", Some("host"))));
    }

    #[test]
    fn cached_bytes_are_limited() {
        let chains = VerifiedChains::default();
        for number in 0..500_u32 {
            chains.insert(key(&number.to_be_bytes(), &[0; 10_000], None), ALWAYS);
            assert!(chains.0.lock().validity.len() * 10_000 <= CACHED_BYTES_MAX);
        }
        let large = || key(b"a", &[0; CHAIN_BYTES_MAX], None);
        chains.insert(large(), ALWAYS);
        assert_eq!(chains.expiry(&large(), Duration::ZERO), None);
    }
}
