//! Ends of key ranges.

use bytes::Bytes;

pub(crate) use quorate_insight::text::prefix_end;

/// Returns the key and the range end for all keys with a prefix, which may be empty.
pub(crate) fn prefix_range(prefix: &[u8]) -> (Bytes, Bytes) {
    let key = if prefix.is_empty() { OPEN_END } else { prefix };
    (key.to_vec().into(), prefix_end(prefix).into())
}

/// Range end for all keys from the first one on.
pub(crate) const OPEN_END: &[u8] = b"\0";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefix_range_ends_at_next_prefix() {
        assert_eq!(prefix_end(b"a"), b"b");
        assert_eq!(prefix_end(b"a\xff"), b"b");
        assert_eq!(prefix_end(b"\xff\xff"), b"\0");
        assert_eq!(prefix_end(b""), b"\0");
    }
}
