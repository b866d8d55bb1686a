//! Cache of verified tokens. A client sends the same token with every call, and checking its signature takes longer than
//! most calls.
use std::fmt;

use aws_lc_rs::digest;
use hashbrown::HashMap;
use parking_lot::RwLock;

use super::Claims;
use crate::Identity;

/// Largest number of cached tokens. Each needs about 150 bytes. A full cache is emptied.
const TOKENS_MAX: usize = 32_768;

/// Longest user name of a cached token, in bytes.
const USERNAME_BYTES_MAX: usize = 256;

/// SHA-256 of a token. Unlike tokens, hashes have one size, and the time to compare them reveals nothing.
#[derive(PartialEq, Eq, Hash)]
pub(super) struct TokenHash([u8; digest::SHA256_OUTPUT_LEN]);

impl TokenHash {
    pub(super) fn of(token: &str) -> Self {
        let mut hash = [0; digest::SHA256_OUTPUT_LEN];
        hash.copy_from_slice(digest::digest(&digest::SHA256, token.as_bytes()).as_ref());
        Self(hash)
    }
}

/// Claims of tokens with a correct signature, each with the time until which its key is accepted. Permissions are not
/// cached.
#[derive(Default)]
pub(super) struct VerifiedTokens(RwLock<HashMap<TokenHash, (Claims, u64)>>);

impl VerifiedTokens {
    /// Returns the identity in a token that was verified before, and is valid now.
    pub(super) fn find(&self, hash: &TokenHash, now_ms: u64, unix_ms: u64) -> Option<Identity> {
        let tokens = self.0.read();
        let (claims, until_ms) = tokens.get(hash)?;
        let is_valid = now_ms < *until_ms && claims.valid_s.contains(&(unix_ms / 1_000));
        is_valid.then(|| claims.identity.clone())
    }

    /// Caches the claims of a verified token whose key is accepted until `until_ms`. Skips very long user names.
    pub(super) fn insert(&self, hash: TokenHash, claims: Claims, until_ms: u64) {
        if claims.identity.username.len() > USERNAME_BYTES_MAX {
            return;
        }
        let mut tokens = self.0.write();
        if tokens.len() >= TOKENS_MAX {
            tokens.clear();
        }
        tokens.insert(hash, (claims, until_ms));
    }

    pub(super) fn clear(&self) {
        self.0.write().clear();
    }
}

impl fmt::Debug for VerifiedTokens {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("VerifiedTokens").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn claims(username: String) -> Claims {
        Claims {
            identity: Identity {
                username,
                revision: 1,
            },
            valid_s: 10..20,
        }
    }

    #[test]
    fn token_is_found_only_while_it_and_its_key_are_valid() {
        let tokens = VerifiedTokens::default();
        tokens.insert(TokenHash::of("a"), claims("alice".into()), 500);
        let is_found = |token, now_ms, unix_ms| {
            tokens
                .find(&TokenHash::of(token), now_ms, unix_ms)
                .is_some()
        };
        assert!(is_found("a", 0, 10_000) && is_found("a", 499, 19_999));
        assert!(!is_found("a", 0, 9_999) && !is_found("a", 0, 20_000));
        assert!(!is_found("a", 500, 10_000) && !is_found("b", 0, 10_000));
    }

    #[test]
    fn number_and_size_of_entries_are_limited() {
        let tokens = VerifiedTokens::default();
        tokens.insert(
            TokenHash::of(""),
            claims("a".repeat(USERNAME_BYTES_MAX + 1)),
            1,
        );
        assert!(tokens.0.read().is_empty());
        for number in 0..=TOKENS_MAX {
            tokens.insert(TokenHash::of(&number.to_string()), claims(String::new()), 1);
        }
        assert_eq!(tokens.0.read().len(), 1);
    }
}
