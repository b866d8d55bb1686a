//! Reading of a range in chunks, for `RangeStream`.

use bytes::Bytes;
use prost::encoding::encoded_len_varint;
use quorate_proto::etcdserverpb::RangeRequest;

use crate::range::{CountMode, RangeResult};
use crate::record::{Record, number_len};
use crate::view::ReadLimit;
use crate::{Error, Reader, Revision};

/// Options of a streamed range.
#[derive(Clone, Copy, Debug)]
pub struct RangeStreamOptions {
    /// Target size of a chunk in bytes. The default is the largest request size.
    pub chunk_bytes: usize,
}

impl Default for RangeStreamOptions {
    fn default() -> Self {
        RangeStreamOptions {
            chunk_bytes: 3 << 19,
        }
    }
}

/// A range that is read in chunks, in key order, at one revision. Between chunks it holds neither a lock nor a pin.
#[derive(Debug)]
pub struct RangeStream {
    reader: Reader,
    /// Request for the next chunk.
    request: RangeRequest,
    options: RangeStreamOptions,
    /// Limit of the original request.
    total_max: i64,
    /// Number of keys returned so far.
    count: i64,
    /// Revision of the store at the first chunk; 0 before it.
    revision: i64,
    ended: bool,
}

/// A chunk of a streamed range.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RangeChunk {
    /// Encoded `mvccpb.KeyValue` messages.
    pub kvs: Vec<Bytes>,
    /// Summary of the whole range; only in the last chunk.
    pub end: Option<RangeSummary>,
}

/// Summary of a streamed range.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RangeSummary {
    /// Revision of the store at the first chunk.
    pub revision: i64,
    /// True if keys were left out because of the limit.
    pub more: bool,
    /// Number of keys in the range, including those that were left out.
    pub count: i64,
}

/// Most keys in the first chunk.
///
/// Source: etcd v3.7.1 `server/etcdserver/v3_server.go` `initialStreamChunkLimit`.
const FIRST_CHUNK_KEYS: i64 = 10;

impl RangeStream {
    /// Begins a stream. A limit of 0 or less means no limit. Fails if the requested revision is compacted or in the future.
    ///
    /// Keys are returned in key order. But if the whole range fits in the first chunk, that chunk is sorted by the sort target,
    /// as in etcd. Differs from etcd: there a longer range with a sort target is sorted within each chunk, and keys between
    /// chunks are lost.
    pub(crate) fn open(
        reader: Reader,
        request: &RangeRequest,
        options: RangeStreamOptions,
    ) -> Result<RangeStream, Error> {
        let total_max = if request.limit > 0 {
            request.limit
        } else {
            i64::MAX
        };
        let mut request = request.clone();
        request.limit = FIRST_CHUNK_KEYS.min(total_max);
        // Ascending order by key is the order in which keys are stored.
        request.sort_order = 0;
        // A revision that cannot be read fails at once.
        crate::range::resolve_revision(
            request.revision,
            reader.current_revision(),
            reader.compact_revision(),
        )?;
        Ok(RangeStream {
            reader,
            request,
            options,
            total_max,
            count: 0,
            revision: 0,
            ended: false,
        })
    }

    /// Lets the next chunks wait for the disk, even if a memory-only reader has opened the stream.
    #[must_use]
    pub fn into_blocking(mut self) -> RangeStream {
        self.reader = self.reader.blocking();
        self
    }

    /// Returns true if the last chunk was returned.
    pub fn has_ended(&self) -> bool {
        self.ended
    }

    /// Returns the next chunk, or `None` after the last one. The last chunk has the summary of the range. After any
    /// other, the request moves on to the next key, with a limit of keys that is adjusted to the size of this chunk.
    ///
    /// # Errors
    /// [`Error::Compacted`] if a compaction above the stream's revision happened between two chunks.
    pub fn next_chunk(&mut self) -> Result<Option<RangeChunk>, Error> {
        if self.ended {
            return Ok(None);
        }
        let mut result = self.read()?;
        let needs_more_chunks = result.more && self.request.limit < self.total_max;
        // A sort target of 0 is the key, so any other number means a custom sort.
        if needs_more_chunks && self.request.sort_target != 0 {
            // Only a result of a single chunk is sorted. This one is read again in key order, at the same revision.
            self.request.sort_target = 0;
            if self.request.revision <= 0 {
                self.request.revision = result.revision;
            }
            result = self.read()?;
        }
        if self.revision == 0 {
            // The first chunk fixes the revision of all later ones.
            self.revision = result.revision;
            if self.request.revision <= 0 {
                self.request.revision = result.revision;
            }
        }
        if self.request.count_only {
            self.ended = true;
            let end = RangeSummary {
                revision: self.revision,
                more: false,
                count: result.count,
            };
            return Ok(Some(RangeChunk {
                kvs: Vec::new(),
                end: Some(end),
            }));
        }
        self.count += crate::range::to_i64(result.kvs.len());
        let bytes = response_bytes(&result);
        let next_key = if result.more {
            Some(key_after(&result)?)
        } else {
            None
        };
        let done = next_key.is_none() || self.count == self.total_max;
        let mut end = None;
        if done {
            self.ended = true;
            let count = match &next_key {
                None => self.count,
                // With a sort target, the last key is not the greatest one. Only the first chunk can have a sort target, so all
                // keys of the range are counted.
                Some(_) if self.request.sort_target != 0 => self.count_from(&self.request.key)?,
                Some(next_key) => self.count + self.count_from(next_key)?,
            };
            end = Some(RangeSummary {
                revision: self.revision,
                more: result.more,
                count,
            });
        } else if let Some(next_key) = next_key {
            self.request.key = next_key;
            let limit = next_limit(self.request.limit, bytes, self.options.chunk_bytes);
            self.request.limit = limit.min(self.total_max - self.count);
        }
        Ok(Some(RangeChunk {
            kvs: result.kvs,
            end,
        }))
    }

    /// Reads the next chunk. If it would be far larger than the target size, it reads again with half the number of
    /// keys. A single key, and a first chunk with a sort target, are read whatever their size is.
    ///
    /// Differs from etcd: there the number of keys depends only on the sizes of the previous chunks, however large the next keys
    /// are.
    fn read(&mut self) -> Result<RangeResult, Error> {
        let bytes_max = self.options.chunk_bytes.saturating_mul(2);
        loop {
            let limit = if self.request.limit > 1 && self.request.sort_target == 0 {
                ReadLimit {
                    keys_max: usize::MAX,
                    bytes_max,
                }
            } else {
                ReadLimit::NONE
            };
            match self
                .reader
                .range_with_count_mode(&self.request, CountMode::Fetched, limit)
            {
                Err(Error::TooLarge) => self.request.limit /= 2,
                other => return other,
            }
        }
    }

    /// Counts the keys from `key` to the end of the requested range, at the stream's revision.
    fn count_from(&self, key: &Bytes) -> Result<i64, Error> {
        let request = RangeRequest {
            key: key.clone(),
            range_end: self.request.range_end.clone(),
            revision: self.request.revision,
            count_only: true,
            ..RangeRequest::default()
        };
        Ok(self.reader.range(&request)?.count)
    }
}

/// Returns the first possible key after the last key of a result.
fn key_after(result: &RangeResult) -> Result<Bytes, Error> {
    let last = result.kvs.last().expect("a result with more keys has some");
    let record = Record::parse_stored(
        last,
        Revision {
            main: result.revision,
            sub: 0,
        },
    )?;
    let mut key = last[record.key].to_vec();
    key.push(0);
    Ok(key.into())
}

/// Returns the limit of keys for the next chunk: twice `limit` if the last chunk had less than half of `target_bytes`, half of
/// it if the chunk had more than twice as many, and at least 1.
///
/// Source: etcd v3.7.1 `server/etcdserver/v3_server.go` `adjustChunkLimit`.
fn next_limit(limit: i64, bytes: usize, target_bytes: usize) -> i64 {
    let limit = if bytes < target_bytes / 2 {
        limit.saturating_mul(2)
    } else if bytes > target_bytes * 2 {
        limit / 2
    } else {
        limit
    };
    limit.max(1)
}

/// Returns the size of the message that etcd would send for a result. etcd uses this size to adjust the limit.
fn response_bytes(result: &RangeResult) -> usize {
    let header_len = number_len(result.revision);
    let kvs_len: usize = result.kvs.iter().map(|kv| field_len(kv.len())).sum();
    field_len(header_len) + kvs_len + number_len(i64::from(result.more)) + number_len(result.count)
}

/// Returns the encoded length of a field with a message of `len` bytes: its tag, its length and the message.
fn field_len(len: usize) -> usize {
    1 + encoded_len_varint(len as u64) + len
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chunk_limit_grows_after_small_and_shrinks_after_large_chunks() {
        assert_eq!(next_limit(10, 0, 1000), 20);
        assert_eq!(next_limit(10, 500, 1000), 10);
        assert_eq!(next_limit(10, 2000, 1000), 10);
        assert_eq!(next_limit(10, 2001, 1000), 5);
        assert_eq!(next_limit(1, 2001, 1000), 1);
        assert_eq!(next_limit(i64::MAX, 0, 1000), i64::MAX);
    }
}
