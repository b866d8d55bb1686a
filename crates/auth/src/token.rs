//! Kinds of tokens, and the format and the table of simple tokens.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use aws_lc_rs::digest;
use hashbrown::HashMap;
use parking_lot::RwLock;

/// Kind of the tokens that clients get at a login.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum TokenProvider {
    /// Random letters and the log index of the login. Every member keeps the tokens in memory.
    Simple {
        /// Time in milliseconds after its last use for which a token is valid. 0 means [`TOKEN_TTL_MS_DEFAULT`].
        ttl_ms: u64,
        /// Largest number of tokens. If it is exceeded, the tokens that expire first are removed.
        tokens_max: usize,
    },
    /// Signed tokens, which every member with the key accepts.
    /// [`AuthReader::set_jwt_keys`](crate::AuthReader::set_jwt_keys) provides the keys; nobody can log in before.
    Jwt,
    /// No tokens: nobody can log in.
    Noop,
}

/// Default time for which an unused simple token is valid, in milliseconds.
///
/// Source: etcd v3.7.1 `server/auth/simple_token.go` `simpleTokenTTLDefault`.
pub const TOKEN_TTL_MS_DEFAULT: u64 = 300_000;
/// Default for the largest number of simple tokens. Each needs about 150 bytes. Differs from etcd: it has no limit.
pub const TOKENS_MAX_DEFAULT: usize = 1 << 18;
/// Number of letters before the dot of a simple token.
pub const TOKEN_LETTERS: usize = 16;

const ALPHABET: &[u8; 52] = b"abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ";

impl Default for TokenProvider {
    fn default() -> Self {
        Self::Simple {
            ttl_ms: TOKEN_TTL_MS_DEFAULT,
            tokens_max: TOKENS_MAX_DEFAULT,
        }
    }
}

/// Converts random numbers to the letters of a simple token. The numbers must come from a cryptographic generator.
pub fn token_letters(random: &[u32; TOKEN_LETTERS]) -> String {
    let letter = |&number: &u32| {
        // The product scales the number to the length of the alphabet. The mask only shows that the cast loses nothing.
        let scaled = (u64::from(number) * ALPHABET.len() as u64) >> u32::BITS;
        char::from(ALPHABET[(scaled & 0x3f) as usize])
    };
    random.iter().map(letter).collect()
}

/// Returns the first six bytes of a token's SHA-256 in hexadecimal, which log lines show instead of the token.
///
/// Source: etcd v3.7.1 `server/auth/store.go` `redactToken`.
pub fn token_fingerprint(token: &str) -> String {
    let hash = digest::digest(&digest::SHA256, token.as_bytes());
    let begin = hash.as_ref().iter().take(6);
    begin.map(|byte| format!("{byte:02x}")).collect()
}

/// Returns the log index in a simple token, or `None` if the text is not a simple token. A member can check the token once it has
/// applied this index.
///
/// Source: etcd v3.7.1 `server/auth/simple_token.go` `isValidSimpleToken`.
pub fn token_index(token: &str) -> Option<u64> {
    let (_, index) = token.split_once('.')?;
    let digits = !index.is_empty() && index.bytes().all(|b| b.is_ascii_digit());
    if digits { index.parse().ok() } else { None }
}

/// The simple tokens of a member with their users, shared between threads.
///
/// A use of a token extends its validity, and needs only the read lock.
pub(crate) struct TokenTable {
    ttl_ms: u64,
    tokens_max: usize,
    /// The order of iteration never affects a result.
    tokens: RwLock<HashMap<Box<str>, Token>>,
}

struct Token {
    user: Arc<str>,
    valid_until_ms: AtomicU64,
}

impl TokenTable {
    pub(crate) fn new(ttl_ms: u64, tokens_max: usize) -> Self {
        Self {
            ttl_ms: if ttl_ms == 0 {
                TOKEN_TTL_MS_DEFAULT
            } else {
                ttl_ms
            },
            tokens_max: tokens_max.max(1),
            tokens: RwLock::new(HashMap::new()),
        }
    }

    /// Adds a token for a user. If the table is full, removes all expired tokens. If there are none, removes the sixteenth of all
    /// tokens that expires first, so that the next logins need no further scan.
    pub(crate) fn assign(&self, token: &str, user: &str, now_ms: u64) {
        let mut tokens = self.tokens.write();
        let expiry_ms = |token: &Token| token.valid_until_ms.load(Ordering::Relaxed);
        if tokens.len() >= self.tokens_max {
            tokens.retain(|_, token| expiry_ms(token) >= now_ms);
        }
        if tokens.len() >= self.tokens_max {
            let mut expiry_times: Vec<u64> = tokens.values().map(expiry_ms).collect();
            let (_, &mut cutoff_ms, _) = expiry_times.select_nth_unstable(self.tokens_max / 16);
            tokens.retain(|_, token| expiry_ms(token) > cutoff_ms);
        }
        let entry = Token {
            user: user.into(),
            valid_until_ms: AtomicU64::new(now_ms.saturating_add(self.ttl_ms)),
        };
        tokens.insert(token.into(), entry);
    }

    /// Returns the user of a token, and extends the token's validity. `None` if the token is unknown or expired.
    pub(crate) fn user_of(&self, token: &str, now_ms: u64) -> Option<Arc<str>> {
        let tokens = self.tokens.read();
        let entry = tokens.get(token)?;
        if entry.valid_until_ms.load(Ordering::Relaxed) < now_ms {
            return None;
        }
        entry
            .valid_until_ms
            .fetch_max(now_ms.saturating_add(self.ttl_ms), Ordering::Relaxed);
        Some(Arc::clone(&entry.user))
    }

    /// Removes all tokens of a user.
    pub(crate) fn invalidate_user(&self, user: &str) {
        self.tokens.write().retain(|_, t| *t.user != *user);
    }

    /// Removes all tokens.
    pub(crate) fn invalidate_all(&self) {
        self.tokens.write().clear();
    }

    /// Removes expired tokens, and returns their number.
    pub(crate) fn sweep(&self, now_ms: u64) -> usize {
        let is_expired = |token: &Token| token.valid_until_ms.load(Ordering::Relaxed) < now_ms;
        // The write lock is taken only if there is something to remove.
        if !self.tokens.read().values().any(is_expired) {
            return 0;
        }
        let mut tokens = self.tokens.write();
        let before = tokens.len();
        tokens.retain(|_, token| !is_expired(token));
        before - tokens.len()
    }
}

impl fmt::Debug for TokenTable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TokenTable")
            .field("len", &self.tokens.read().len())
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn user(table: &TokenTable, token: &str, now_ms: u64) -> Option<String> {
        table.user_of(token, now_ms).map(|user| user.to_string())
    }

    #[test]
    fn each_use_extends_token_lifetime() {
        let table = TokenTable::new(1_000, 10);
        table.assign("a.1", "u", 0);
        assert_eq!(user(&table, "a.1", 900).as_deref(), Some("u"));
        assert_eq!(user(&table, "a.1", 1_900).as_deref(), Some("u"));
        assert_eq!(
            user(&table, "a.1", 100).as_deref(),
            Some("u"),
            "a use never shortens it"
        );
        assert_eq!(table.sweep(2_900), 0);
        assert_eq!(user(&table, "a.1", 2_901), None);
        assert_eq!(table.sweep(2_901), 1);
        assert_eq!(user(&table, "a.1", 0), None);
    }

    #[test]
    fn tokens_are_invalidated_by_user_or_all_at_once() {
        let table = TokenTable::new(0, 10);
        table.assign("a.1", "u", 0);
        table.assign("b.2", "v", 0);
        table.assign("c.3", "u", 0);
        table.invalidate_user("u");
        assert_eq!(
            [user(&table, "a.1", 0), user(&table, "c.3", 0)],
            [None, None]
        );
        assert_eq!(
            user(&table, "b.2", TOKEN_TTL_MS_DEFAULT).as_deref(),
            Some("v")
        );
        table.invalidate_all();
        assert_eq!(user(&table, "b.2", 0), None);
    }

    #[test]
    fn token_table_never_exceeds_its_limit() {
        let table = TokenTable::new(1_000_000, 64);
        for n in 0..1_000u64 {
            table.assign(&format!("x.{n}"), "u", n);
            assert!(table.tokens.read().len() <= 64);
            assert!(user(&table, &format!("x.{n}"), n).is_some());
        }
        assert!(
            user(&table, "x.0", 1_000).is_none(),
            "the oldest went first"
        );
        for n in 0..100 {
            table.assign(&format!("y.{n}"), "u", 5_000);
        }
        assert!(table.tokens.read().len() <= 64);
    }

    #[test]
    fn index_is_parsed_only_from_valid_simple_token() {
        assert_eq!(token_index("abcdefghijklmnop.12"), Some(12));
        assert_eq!(token_index(".0"), Some(0));
        assert_eq!(token_index(&format!("a.{}", u64::MAX)), Some(u64::MAX));
        for bad in [
            "",
            "abc",
            "a.",
            "a.b",
            "a.1.2",
            "a.+1",
            "a.-1",
            "a. 1",
            "a.0x1",
            "a.1_0",
            "a.18446744073709551616",
        ] {
            assert_eq!(token_index(bad), None, "{bad}");
        }
    }

    #[test]
    fn token_letters_cover_whole_alphabet() {
        let lowest = token_letters(&[0; TOKEN_LETTERS]);
        let highest = token_letters(&[u32::MAX; TOKEN_LETTERS]);
        assert_eq!(
            (&*lowest, &*highest),
            ("aaaaaaaaaaaaaaaa", "ZZZZZZZZZZZZZZZZ")
        );
        let step = (1u64 << 32) / 52 + 1;
        for (n, &letter) in ALPHABET.iter().enumerate() {
            let r = u32::try_from(n as u64 * step).unwrap();
            assert!(
                token_letters(&[r; TOKEN_LETTERS])
                    .bytes()
                    .all(|b| b == letter)
            );
        }
    }

    #[test]
    fn fingerprint_is_that_of_etcd() {
        assert_eq!(token_fingerprint("x.y.z"), "f7304f12be67");
    }

    #[test]
    fn debug_shows_no_token() {
        let table = TokenTable::new(0, 10);
        table.assign("secret.1", "u", 0);
        assert_eq!(format!("{table:?}"), "TokenTable { len: 1, .. }");
    }
}
