//! Events of one response of a member, encoded once for all watchers.
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use quorate_proto::etcdserverpb::ResponseHeader;
use quorate_proto::mvccpb::Event;

/// Number of the field `events` in `WatchResponse`.
const EVENTS_FIELD: u32 = 11;

#[derive(Debug)]
pub(super) struct Batch {
    pub(super) header: ResponseHeader,
    /// The events as fields of a `WatchResponse`.
    encoded: Vec<u8>,
    /// Revision of each event and its end in `encoded`, in order.
    ends: Vec<(i64, usize)>,
    /// Size of all batches that exist.
    total_bytes: Arc<AtomicUsize>,
}

impl Batch {
    /// Encodes the events, and adds their size to `total_bytes` until the batch is dropped.
    pub(super) fn new(
        header: ResponseHeader,
        events: &[Event],
        total_bytes: Arc<AtomicUsize>,
    ) -> Self {
        let mut encoded = Vec::with_capacity(prost::encoding::message::encoded_len_repeated(
            EVENTS_FIELD,
            events,
        ));
        let mut ends = Vec::with_capacity(events.len());
        for event in events {
            prost::encoding::message::encode(EVENTS_FIELD, event, &mut encoded);
            ends.push((
                event.kv.as_ref().map_or(0, |kv| kv.mod_revision),
                encoded.len(),
            ));
        }
        total_bytes.fetch_add(encoded.len(), Ordering::Relaxed);
        Self {
            header,
            encoded,
            ends,
            total_bytes,
        }
    }

    /// Returns the size of the encoded events.
    pub(super) fn bytes(&self) -> usize {
        self.encoded.len()
    }

    pub(super) fn last_revision(&self) -> i64 {
        self.ends.last().map_or(0, |&(revision, _)| revision)
    }

    /// Returns the encoded events from `from_revision` on, split into fragments of at most `max_bytes`. A single larger
    /// event is a fragment of its own.
    pub(super) fn parts(&self, from_revision: i64, max_bytes: usize) -> Vec<&[u8]> {
        let mut parts = Vec::new();
        // `start..end` is the fragment that is being filled.
        let mut start = 0;
        let mut end = 0;
        for &(revision, event_end) in &self.ends {
            if revision < from_revision {
                start = event_end;
            } else if start < end && event_end - start > max_bytes {
                parts.push(&self.encoded[start..end]);
                start = end;
            }
            end = event_end;
        }
        if start < end {
            parts.push(&self.encoded[start..end]);
        }
        parts
    }
}

impl Drop for Batch {
    fn drop(&mut self) {
        self.total_bytes
            .fetch_sub(self.encoded.len(), Ordering::Relaxed);
    }
}
