//! Options of a log.

use crate::Identity;

/// Default size of a preallocated segment in bytes. Source: etcd 3.7.1 `server/storage/wal/wal.go` `SegmentSizeBytes` is
/// 64,000,000. Differs from etcd: this is a whole number of blocks.
const SEGMENT_BYTES: u64 = 64 << 20;

/// Options of a log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Options {
    /// Size of a segment in bytes, at most 1 GiB. An append that is larger gets a larger segment. A new log starts with a segment
    /// of at most 8 MiB. Each preallocated segment is twice as large as the active one, up to this size.
    pub segment_bytes: u64,
    /// Expected owner. Opening a log with another owner fails.
    pub identity: Option<Identity>,
}

impl Default for Options {
    fn default() -> Options {
        Options {
            segment_bytes: SEGMENT_BYTES,
            identity: None,
        }
    }
}

/// Size in bytes of a segment that is created while an append waits. It is small, because filling it with zeros takes
/// milliseconds.
const INLINE_SEGMENT_BYTES: u64 = 8 << 20;

/// Returns the size of a segment that is created while an append waits.
pub(crate) fn inline_len(options: &Options) -> u64 {
    options.segment_bytes.min(INLINE_SEGMENT_BYTES)
}
