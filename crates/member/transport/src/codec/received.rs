//! Received bytes that are not decoded yet.
use bytes::{Bytes, BytesMut};

/// Appends `more` to `buffer`. The bytes are copied only if the buffer is not empty.
pub(super) fn append(buffer: &mut Bytes, more: Bytes) {
    if buffer.is_empty() {
        *buffer = more;
    } else {
        // From the second time on the buffer is not shared, and grows in place.
        let mut joined = BytesMut::from(std::mem::take(buffer));
        joined.extend_from_slice(&more);
        *buffer = joined.freeze();
    }
}

/// Lets go of the memory behind an empty buffer, so that the connection can read into it again.
pub(super) fn release_if_empty(buffer: &mut Bytes) {
    if buffer.is_empty() {
        *buffer = Bytes::new();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_are_copied_only_to_join_them() {
        let mut buffer = Bytes::new();
        let first = Bytes::from(b"ab".to_vec());
        append(&mut buffer, first.clone());
        assert_eq!(buffer.as_ptr(), first.as_ptr());
        append(&mut buffer, "c".into());
        assert_eq!((&buffer[..], &first[..]), (&b"abc"[..], &b"ab"[..]));
    }

    #[test]
    fn many_small_pieces_move_the_buffer_seldom() {
        let mut buffer = Bytes::new();
        let mut moves = 0;
        for _ in 0..10_000 {
            let before = buffer.as_ptr();
            append(&mut buffer, "x".into());
            moves += usize::from(buffer.as_ptr() != before);
        }
        assert!(moves < 30, "{moves}");
    }
}
