//! Key ranges of requests and permissions, and the order of their bounds.

use std::borrow::Cow;

/// A range of keys, as in requests and permissions.
///
/// | `range_end` | keys in the range |
/// |---|---|
/// | empty | `key` alone |
/// | one zero byte | all keys from `key` on |
/// | any other | from `key` up to `range_end`, exclusive |
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyRange<'a> {
    /// First key.
    pub key: &'a [u8],
    /// End of the range, see the table above.
    pub range_end: &'a [u8],
}

/// `range_end` of a range without an end.
const OPEN_END: &[u8] = &[0];

/// A bound of a range that can be compared. The first field is true for the end of all keys, which is greater than every key.
pub(crate) type RangeBound<'a> = (bool, &'a [u8]);

/// Returns a key as a bound that can be compared. The empty key stands for "no end" and is greater than all others.
pub(crate) fn range_bound(key: &[u8]) -> RangeBound<'_> {
    (key.is_empty(), key)
}

impl<'a> KeyRange<'a> {
    pub(crate) fn new(key: &'a [u8], range_end: &'a [u8]) -> Self {
        KeyRange { key, range_end }
    }

    /// Returns the range of a single key.
    pub fn single(key: &'a [u8]) -> Self {
        KeyRange {
            key,
            range_end: &[],
        }
    }

    /// Returns the exclusive end of the range. Empty if the range has no end.
    pub(crate) fn end(self) -> Cow<'a, [u8]> {
        match self.range_end {
            [] => [self.key, &[0]].concat().into(),
            OPEN_END => Cow::Borrowed(&[]),
            end => end.into(),
        }
    }

    /// Returns true if a permission may be granted on the range: its key is not empty, and it contains at least one key.
    ///
    /// Source: etcd v3.7.1 `server/auth/range_perm_cache.go` `isValidPermissionRange`.
    pub(crate) fn is_grantable(self) -> bool {
        let KeyRange { key, range_end } = self;
        !key.is_empty() && (range_end.is_empty() || range_end == OPEN_END || key < range_end)
    }
}
