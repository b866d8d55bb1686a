//! Rotation of JWT keys: the current ones, and the next and former ones whose tokens are also accepted.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::RwLock;

use super::verified_tokens::{TokenHash, VerifiedTokens};
use super::{Claims, JwtKeys};
use crate::{Error, Identity};

/// Largest number of replaced keys whose tokens are still accepted.
const REPLACED_KEYS_MAX: usize = 4;

/// Time for which the tokens of announced keys are accepted if these never become the current ones, in milliseconds.
const ANNOUNCED_MS: u64 = 10_000;

/// Keys of a member for JWT tokens, which can be replaced while it runs.
///
/// Tokens of replaced keys stay valid until the last one expires that was signed before.
#[derive(Debug, Default)]
pub(crate) struct AcceptedKeys {
    /// The current keys, then the announced and the replaced ones, the newest first. Each has the time until which its tokens are accepted.
    keys: RwLock<Vec<(Arc<JwtKeys>, u64)>>,
    /// Unix time minus the time of the callers, in milliseconds. It wraps around.
    unix_offset_ms: AtomicU64,
    /// **Invariant:** each was verified since the last change of the current keys.
    verified: VerifiedTokens,
}

impl AcceptedKeys {
    /// Replaces the current keys. Tokens of the old ones are accepted for one more TTL. Does nothing if the keys are the same.
    /// Also drops the keys that are no longer accepted, and the oldest beyond `REPLACED_KEYS_MAX`.
    pub(crate) fn replace(&self, new: JwtKeys, now_ms: u64) {
        let mut keys = self.keys.write();
        if let Some((current, until_ms)) = keys.first_mut() {
            if current.options == new.options {
                return;
            }
            *until_ms = now_ms.saturating_add(current.options.ttl_ms);
        }
        // Cached tokens of the old keys have no time limit for their key, so they must be verified again.
        self.verified.clear();
        keys.retain(|(old, until_ms)| *until_ms > now_ms && old.options != new.options);
        keys.insert(0, (Arc::new(new), u64::MAX));
        keys.truncate(1 + REPLACED_KEYS_MAX);
    }

    /// Accepts for `ANNOUNCED_MS` the tokens of keys that will soon replace the current ones. Does nothing if there are no
    /// current keys.
    pub(crate) fn announce(&self, next: JwtKeys, now_ms: u64) {
        let mut keys = self.keys.write();
        if !keys.is_empty() {
            keys.insert(1, (Arc::new(next), now_ms.saturating_add(ANNOUNCED_MS)));
            keys.truncate(1 + REPLACED_KEYS_MAX);
        }
    }

    /// Records that the caller's time `now_ms` is the Unix time `unix_ms`.
    pub(crate) fn set_unix_time(&self, now_ms: u64, unix_ms: u64) {
        self.unix_offset_ms
            .store(unix_ms.wrapping_sub(now_ms), Ordering::Relaxed);
    }

    /// Converts the caller's time to Unix time, in milliseconds.
    fn unix_ms(&self, now_ms: u64) -> u64 {
        now_ms.wrapping_add(self.unix_offset_ms.load(Ordering::Relaxed))
    }

    /// Creates a token with the current keys. Fails with `MissingKey` if none are set yet.
    pub(crate) fn sign(&self, username: &str, revision: u64, now_ms: u64) -> Result<String, Error> {
        let current = self.keys.read().first().map(|(keys, _)| Arc::clone(keys));
        let current = current.ok_or(Error::MissingKey)?;
        current.sign(username, revision, self.unix_ms(now_ms))
    }

    /// Returns the identity in a token that any accepted key has signed. If none has, returns the error from the check
    /// with the current keys. The signature is not checked again while the token is in the cache of verified tokens.
    pub(crate) fn verify(&self, token: &str, now_ms: u64) -> Result<Identity, Error> {
        let unix_ms = self.unix_ms(now_ms);
        let keys = self.keys.read();
        let (current, _) = keys.first().ok_or(Error::MissingKey)?;
        let hash = TokenHash::of(token);
        if let Some(identity) = self.verified.find(&hash, now_ms, unix_ms) {
            return Ok(identity);
        }
        let (claims, until_ms) = match current.verify_claims(token, unix_ms) {
            Ok(claims) => (claims, u64::MAX),
            Err(error) => verify_with_any(&keys[1..], token, now_ms, unix_ms).ok_or(error)?,
        };
        let identity = claims.identity.clone();
        // The keys are still locked, so they cannot have been replaced since the check.
        self.verified.insert(hash, claims, until_ms);
        Ok(identity)
    }
}

/// Verifies a token with those of the announced or replaced keys that are still accepted. Returns its claims, and the time until
/// which the keys that have signed it are accepted.
fn verify_with_any(
    candidates: &[(Arc<JwtKeys>, u64)],
    token: &str,
    now_ms: u64,
    unix_ms: u64,
) -> Option<(Claims, u64)> {
    for (keys, until_ms) in candidates {
        if now_ms < *until_ms
            && let Ok(claims) = keys.verify_claims(token, unix_ms)
        {
            return Some((claims, *until_ms));
        }
    }
    None
}
