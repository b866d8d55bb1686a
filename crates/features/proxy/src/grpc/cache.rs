//! Responses to serializable reads.
//!
//! Differs from etcd, whose cache serves all users alike and never notices a write that bypasses the proxy. Here an entry
//! belongs to one token and expires.
use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;

/// Time from the start of a read for which its response is served.
pub(super) const AGE_MAX: Duration = Duration::from_secs(1);
/// Largest number of entries. Source: etcd v3.7.1 server/proxy/grpcproxy/cache/store.go `DefaultMaxEntries`.
const ENTRIES_MAX: usize = 2048;
/// Largest size of all entries.
const BYTES_MAX: usize = 64 << 20;

/// Token of the caller, and its encoded request.
pub(super) type Key = (Option<Box<str>>, Bytes);

/// Keys from `start` on, and before `end` if there is one.
#[derive(Debug)]
pub(super) struct KeyRange {
    start: Vec<u8>,
    end: Option<Vec<u8>>,
}

impl KeyRange {
    /// Converts `key` and `range_end` of a request: an empty end means one key, and a zero byte means no upper bound.
    pub(super) fn new(key: &[u8], range_end: &[u8]) -> Self {
        let end = match range_end {
            [] => Some([key, &[0]].concat()),
            [0] => None,
            end => Some(end.to_vec()),
        };
        Self {
            start: key.to_vec(),
            end,
        }
    }

    fn overlaps(&self, other: &Self) -> bool {
        let starts_before_end =
            |a: &Self, b: &Self| b.end.as_ref().is_none_or(|end| a.start < *end);
        starts_before_end(self, other) && starts_before_end(other, self)
    }
}

/// State at the start of a read that has missed the cache.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Miss {
    started: Instant,
    generation: u64,
}

#[derive(Debug)]
struct Entry {
    range: KeyRange,
    response: Bytes,
    started: Instant,
    bytes: usize,
}

#[derive(Debug, Default)]
pub(super) struct Cache {
    entries: BTreeMap<Key, Entry>,
    /// **Invariant:** the sum of the entries' bytes, at most [`BYTES_MAX`].
    bytes: usize,
    /// Highest revision of a write through this proxy. An older response may lack that write.
    written_revision: i64,
    /// Number of times that the cache was cleared.
    generation: u64,
    pub(super) hits: u64,
    pub(super) misses: u64,
}

impl Cache {
    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    /// Returns a cached response that has not expired. The error is the `Miss` that `insert` needs to store the
    /// response.
    pub(super) fn lookup(&mut self, now: Instant, key: &Key) -> Result<Bytes, Miss> {
        if let Some(entry) = self
            .entries
            .get(key)
            .filter(|entry| now < entry.started + AGE_MAX)
        {
            self.hits += 1;
            return Ok(entry.response.clone());
        }
        self.misses += 1;
        Err(Miss {
            started: now,
            generation: self.generation,
        })
    }

    /// Stores the response to the read of `range` at `revision` that began with `miss`, and replaces any earlier one.
    /// Stores nothing if the cache is full, or if the response may be outdated already: the cache was cleared during
    /// the read, or a write through this proxy has a higher revision.
    pub(super) fn insert(
        &mut self,
        miss: Miss,
        key: Key,
        range: KeyRange,
        revision: i64,
        response: &[u8],
    ) {
        self.remove(&key);
        let (token, request) = &key;
        let token_bytes = token.as_deref().map_or(0, str::len);
        // The range holds a second copy of most of the request.
        let bytes = token_bytes + 2 * request.len() + response.len();
        let is_current = miss.generation == self.generation && revision >= self.written_revision;
        if is_current && self.entries.len() < ENTRIES_MAX && self.bytes + bytes <= BYTES_MAX {
            self.bytes += bytes;
            let response = Bytes::copy_from_slice(response);
            self.entries.insert(
                key,
                Entry {
                    range,
                    response,
                    started: miss.started,
                    bytes,
                },
            );
        }
    }

    /// Removes the response to one request of one token, if it is cached.
    pub(super) fn remove(&mut self, key: &Key) {
        self.bytes -= self.entries.remove(key).map_or(0, |entry| entry.bytes);
    }

    /// Removes the entries that overlap the `written` ranges, and stops storing responses older than the write's
    /// `revision`. `None` removes all entries, and also keeps the responses of reads in flight from being stored.
    pub(super) fn invalidate(&mut self, written: Option<&[KeyRange]>, revision: i64) {
        self.written_revision = self.written_revision.max(revision);
        match written {
            Some(ranges) => {
                self.retain(|entry| !ranges.iter().any(|range| range.overlaps(&entry.range)))
            }
            None => {
                self.generation += 1;
                self.retain(|_| false);
            }
        }
    }

    pub(super) fn remove_expired(&mut self, now: Instant) {
        self.retain(|entry| now < entry.started + AGE_MAX);
    }

    /// Removes the entries for which `keeps` is false, and subtracts their size.
    fn retain(&mut self, keeps: impl Fn(&Entry) -> bool) {
        self.entries.retain(|_, entry| {
            let is_kept = keeps(entry);
            if !is_kept {
                self.bytes -= entry.bytes;
            }
            is_kept
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads the keys from `b` to `d`, and runs `meanwhile` before the response is stored. Returns true for a hit.
    fn read(
        cache: &mut Cache,
        now: Instant,
        token: &str,
        meanwhile: impl FnOnce(&mut Cache),
    ) -> bool {
        let key = (Some(token.into()), Bytes::from("request"));
        let Err(miss) = cache.lookup(now, &key) else {
            return true;
        };
        meanwhile(cache);
        cache.insert(miss, key, KeyRange::new(b"b", b"d"), 5, b"response");
        false
    }

    #[test]
    fn entry_serves_one_token_until_it_expires_or_its_keys_change() {
        let mut cache = Cache::default();
        let now = Instant::now();
        assert!(!read(&mut cache, now, "alice", |_| {}));
        assert!(!read(&mut cache, now, "bob", |_| {}));
        cache.invalidate(
            Some(&[KeyRange::new(b"a", b""), KeyRange::new(b"d", &[0])]),
            5,
        );
        assert!(read(&mut cache, now, "alice", |_| {}));
        assert!(!read(&mut cache, now + AGE_MAX, "alice", |_| {}));
        cache.invalidate(Some(&[KeyRange::new(b"c", b"")]), 5);
        assert_eq!((cache.len(), cache.bytes), (0, 0));
    }

    #[test]
    fn response_that_a_write_has_overtaken_is_not_stored() {
        let mut cache = Cache::default();
        let now = Instant::now();
        read(&mut cache, now, "alice", |cache| cache.invalidate(None, 0));
        assert_eq!(cache.len(), 0);
        read(&mut cache, now, "alice", |cache| {
            cache.invalidate(Some(&[KeyRange::new(b"c", b"")]), 6)
        });
        assert_eq!(cache.len(), 0);
    }

    #[test]
    fn full_cache_stores_nothing_until_entries_expire() {
        let mut cache = Cache::default();
        let now = Instant::now();
        for token in 0..=ENTRIES_MAX {
            read(&mut cache, now, &token.to_string(), |_| {});
        }
        assert_eq!(cache.len(), ENTRIES_MAX);
        cache.remove_expired(now + AGE_MAX);
        assert_eq!((cache.len(), cache.bytes), (0, 0));
    }
}
