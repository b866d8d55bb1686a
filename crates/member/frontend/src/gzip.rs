//! Gzip, the only compression that etcd's server supports.
use std::io::{self, Read as _, Write as _};

use bytes::Bytes;
use flate2::Compression;
use flate2::read::MultiGzDecoder;
use flate2::write::GzEncoder;

/// Name of gzip in headers.
pub(crate) const NAME: &str = "gzip";

/// Decompresses all members of a gzip stream. Returns `None` if the result is longer than `max_bytes`.
///
/// # Errors
///
/// If the input is not a gzip stream or is truncated.
pub(crate) fn decompress(compressed: &[u8], max_bytes: usize) -> io::Result<Option<Bytes>> {
    let mut plain = Vec::new();
    let limit = u64::try_from(max_bytes).unwrap_or(u64::MAX);
    MultiGzDecoder::new(compressed)
        .take(limit.saturating_add(1))
        .read_to_end(&mut plain)?;
    Ok((plain.len() <= max_bytes).then(|| plain.into()))
}

/// Compresses bytes with gzip.
pub(crate) fn compress(plain: &[u8]) -> Bytes {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
    let compressed = encoder.write_all(plain).and_then(|()| encoder.finish());
    compressed.expect("a vector takes what is written").into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_or_more_gzip_members_are_decompressed() {
        for plain in [&b""[..], b"x", &[7; 100_000]] {
            let packed = compress(plain);
            assert_eq!(decompress(&packed, plain.len()).unwrap().unwrap(), plain);
            let twice = [&packed[..], &packed].concat();
            let all = decompress(&twice, 1 << 20).unwrap().unwrap();
            assert_eq!(all, [plain, plain].concat());
        }
    }

    #[test]
    fn decompression_stops_at_size_limit_and_rejects_invalid_data() {
        let bomb = compress(&vec![0; 50_000_000]);
        assert!(bomb.len() < 100_000);
        assert_eq!(decompress(&bomb, 1_000).unwrap(), None);
        assert!(decompress(b"garbage", 1_000).is_err());
        assert!(decompress(&compress(b"cut")[..15], 1_000).is_err());
    }
}
