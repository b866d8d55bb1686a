//! Prefixes with wildcards, as `du` prints them and the limits file has them.
use crate::text::{escape, prefix_end, unescape};

/// A prefix in which each `*` stands for the bytes up to the first occurrence of the byte after it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pattern {
    /// The bytes before the first `*`.
    head: Vec<u8>,
    /// The bytes after each `*`. **Invariant:** none is empty.
    tails: Vec<Vec<u8>>,
}

/// Returns the length of the prefix of `key` that matches `head`, and then a `*` before each of the `tails`.
#[must_use]
pub fn matched_len(head: &[u8], tails: &[Vec<u8>], key: &[u8]) -> Option<usize> {
    let mut rest = key.strip_prefix(head)?;
    for tail in tails {
        let child_len = rest.iter().position(|byte| tail.first() == Some(byte))?;
        rest = rest[child_len..].strip_prefix(&tail[..])?;
    }
    Some(key.len() - rest.len())
}

impl Pattern {
    /// Reads a pattern whose other bytes are [escaped](escape). A `*` at its end changes nothing.
    #[must_use]
    pub fn parse(text: &str) -> Self {
        let mut parts = text.split('*').map(unescape);
        Self {
            head: parts.next().unwrap_or_default(),
            tails: parts.filter(|tail| !tail.is_empty()).collect(),
        }
    }

    /// Returns the prefix that all its keys have.
    #[must_use]
    pub fn head(&self) -> &[u8] {
        &self.head
    }

    /// Returns true if it matches all keys with that prefix.
    #[must_use]
    pub fn is_plain(&self) -> bool {
        self.tails.is_empty()
    }

    /// Returns true if a key begins with a match.
    #[must_use]
    pub fn matches(&self, key: &[u8]) -> bool {
        matched_len(&self.head, &self.tails, key).is_some()
    }

    /// Returns a key after `key`, such that no key between the two matches.
    #[must_use]
    pub fn skip_to(&self, key: &[u8]) -> Vec<u8> {
        let next = [key, b"\0"].concat();
        let mut matched = self.head.len();
        for tail in &self.tails {
            let rest = key.get(matched..).unwrap_or_default();
            let Some(child_len) = rest.iter().position(|byte| *byte == tail[0]) else {
                break;
            };
            let child_end = matched + child_len;
            let candidate = [&key[..child_end], tail].concat();
            if !key.starts_with(&candidate) {
                return match *candidate > *key {
                    true => candidate,
                    false => prefix_end(&key[..=child_end]).max(next),
                };
            }
            matched = candidate.len();
        }
        next
    }

    /// Returns a text that [`Self::parse`] reads as this pattern. It has no quote, and does not begin like a flag.
    #[must_use]
    pub fn text(&self) -> String {
        let quote = |part: &Vec<u8>| escape(part).replace('*', r"\x2a").replace('\'', r"\x27");
        let parts = Vec::from_iter([&self.head].into_iter().chain(&self.tails).map(quote));
        let text = parts.join("*") + if self.is_plain() { "*" } else { "" };
        match text.strip_prefix('-') {
            Some(rest) => format!(r"\x2d{rest}"),
            None => text,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns all keys of up to five bytes from a small alphabet.
    fn keys() -> Vec<Vec<u8>> {
        let mut keys = vec![Vec::new()];
        for at in 0.. {
            let Some(shorter) = keys.get(at).filter(|key| key.len() < 5).cloned() else {
                break;
            };
            keys.extend(b"-/a\xff".map(|byte| [&shorter[..], &[byte]].concat()));
        }
        keys
    }

    #[test]
    fn skipping_misses_no_match() {
        let keys = keys();
        for text in ["*/a", "/*/", "*/a*/", r"*\xffa", "a*"] {
            let pattern = Pattern::parse(text);
            let matches = Vec::from_iter(keys.iter().filter(|key| pattern.matches(key)));
            assert!(!matches.is_empty());
            for key in keys.iter().filter(|key| key.starts_with(pattern.head())) {
                let next = pattern.skip_to(key);
                assert!(next > *key, "{text} after {key:?}");
                let is_missed = |other: &&Vec<u8>| key < *other && **other < next;
                assert!(!matches.iter().any(is_missed), "{text} after {key:?}");
            }
        }
    }

    #[test]
    fn wildcard_stands_for_one_child() {
        let pattern = Pattern::parse("/r/*/shop/*");
        assert!(pattern.matches(b"/r/pods/shop/p"));
        assert!(!pattern.matches(b"/r/services/specs/shop/s"));
        assert_eq!(pattern.skip_to(b"/r/pods/a/p"), b"/r/pods/shop/");
    }

    #[test]
    fn text_is_read_as_the_same_pattern() {
        for text in ["/a/*", "/a/*/b", r"-'\x2a*\\\x0a", "**"] {
            let pattern = Pattern::parse(text);
            assert_eq!(Pattern::parse(&pattern.text()), pattern);
            assert!(!pattern.text().contains(['\'', '\n']) && !pattern.text().starts_with('-'));
        }
    }
}
