//! The secret by which a member shows its peers that it has the root password, or a copy of the users.
use aws_lc_rs::hmac;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use crate::password;

/// The subject of the proof that is the token of the v2 API's user `root`.
const V2_TOPIC: &str = "v2 root";

/// A key for HMAC-SHA256 that consists of the digest in the bcrypt hash of the root password.
#[derive(Debug)]
pub struct RootKey {
    settings: Vec<u8>,
    key: hmac::Key,
}

impl RootKey {
    /// Takes the key from a stored hash. Returns `None` if that is no bcrypt hash.
    #[must_use]
    pub fn of_hash(hash: &[u8]) -> Option<Self> {
        let (settings, digest) = password::split(hash)?;
        Some(Self {
            settings: settings.to_vec(),
            key: hmac::Key::new(hmac::HMAC_SHA256, digest),
        })
    }

    /// Derives the key from a password and the [`settings`](Self::settings) of the stored hash. Returns `None` if these are
    /// malformed. Takes as long as bcrypt.
    #[must_use]
    pub fn of_password(password: &str, settings: &[u8]) -> Option<Self> {
        Self::of_hash(&password::hash_with(password, settings)?)
    }

    /// Returns the part of the hash that is no secret: its version, cost and salt.
    #[must_use]
    pub fn settings(&self) -> &[u8] {
        &self.settings
    }

    /// Returns the proof that the sender of a request has this key.
    #[must_use]
    pub fn prove(&self, topic: &str, body: &[u8]) -> String {
        STANDARD.encode(hmac::sign(&self.key, &message(topic, body)))
    }

    /// Returns true if `proof` was made for this request with this key.
    #[must_use]
    pub fn verify(&self, topic: &str, body: &[u8], proof: &str) -> bool {
        let is_valid = |tag: Vec<u8>| hmac::verify(&self.key, &message(topic, body), &tag).is_ok();
        STANDARD.decode(proof).is_ok_and(is_valid)
    }

    /// Returns the token by which a v3 client shows that it has this key of the v2 API's user `root`.
    #[must_use]
    pub fn v2_token(&self) -> String {
        self.prove(V2_TOPIC, &[])
    }

    /// Returns true for the [`v2_token`](Self::v2_token) of this key.
    #[must_use]
    pub fn is_v2_token(&self, token: &str) -> bool {
        self.verify(V2_TOPIC, &[], token)
    }
}

fn message(topic: &str, body: &[u8]) -> Vec<u8> {
    [topic.as_bytes(), b"\0", body].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn proof_holds_only_for_its_password_and_its_request() {
        let hash = password::hash("secret", 4, *b"0123456789abcdef").unwrap();
        let stored = RootKey::of_hash(hash.as_bytes()).unwrap();
        let proof = |password| {
            let key = RootKey::of_password(password, stored.settings()).unwrap();
            key.prove("join", b"a")
        };
        assert!(stored.verify("join", b"a", &proof("secret")));
        assert!(!stored.verify("join", b"a", &proof("other")));
        assert!(!stored.verify("join", b"b", &proof("secret")));
        assert!(!stored.verify("rejoin", b"a", &proof("secret")));
        assert!(!stored.verify("join", b"a", ""));
    }

    #[test]
    fn settings_alone_are_no_key() {
        let hash = password::hash("secret", 4, *b"0123456789abcdef").unwrap();
        let stored = RootKey::of_hash(hash.as_bytes()).unwrap();
        assert!(RootKey::of_hash(stored.settings()).is_none());
        assert!(RootKey::of_hash(b"").is_none());
        assert!(RootKey::of_password("secret", b"").is_none());
    }
}
