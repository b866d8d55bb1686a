//! The model's own key ranges, with etcd's rules for `range_end`.

use bytes::Bytes;

/// Key range of a request: one key, all keys up to an end, or all keys from one on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyRange {
    first: Bytes,
    end: Bytes,
}

impl KeyRange {
    /// Creates the range from the fields `key` and `range_end`.
    pub fn new(key: &Bytes, range_end: &Bytes) -> Self {
        Self {
            first: key.clone(),
            end: range_end.clone(),
        }
    }

    /// Creates the range of one key.
    pub fn single(key: &Bytes) -> Self {
        Self::new(key, &Bytes::new())
    }

    /// Returns the first key.
    pub fn first(&self) -> &Bytes {
        &self.first
    }

    /// Returns the first key after the range, or `None` if it has no end.
    pub fn end_exclusive(&self) -> Option<Bytes> {
        match &self.end[..] {
            [0] => None,
            [] => Some([&self.first[..], &[0]].concat().into()),
            _ => Some(self.end.clone()),
        }
    }

    /// Returns true if the range contains a key.
    pub fn contains(&self, key: &[u8]) -> bool {
        match &self.end[..] {
            [] => key == self.first,
            [0] => key >= &self.first[..],
            end => key >= &self.first[..] && key < end,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn single_bounded_and_open_ranges_contain_same_keys_as_in_etcd() {
        let span = |key: &'static str, end: &'static str| KeyRange::new(&key.into(), &end.into());
        assert!(span("b", "").contains(b"b") && !span("b", "").contains(b"b\0"));
        assert!(span("b", "d").contains(b"c") && !span("b", "d").contains(b"d"));
        assert!(span("b", "\0").contains(b"\xff") && !span("b", "\0").contains(b"a"));
        assert!(!span("b", "a").contains(b"a") && !span("b", "a").contains(b"b"));
        assert_eq!(span("b", "\0").end_exclusive(), None);
        assert_eq!(span("b", "").end_exclusive(), Some("b\0".into()));
    }
}
