//! Protobuf encoding of watch events in batches, and the splitting of a batch into fragments.

use std::sync::{Arc, OnceLock};

use bytes::{BufMut, Bytes, BytesMut};
use prost::encoding::{decode_varint, encode_varint, encoded_len_varint};

use super::deferred::DeferredEvents;
use super::history::History;
use crate::{Error, EventKind, EventRecord};

/// Encoded events, shared by all watchers that get the same ones. Cheap to clone.
///
/// **Shape**: the `events` fields of an `etcdserverpb.WatchResponse`, one after another, each with its tag and length. They can
/// be appended unchanged to the other fields of the response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EventBatch(Content);

#[derive(Clone, Debug, PartialEq, Eq)]
enum Content {
    Encoded {
        bytes: Bytes,
        count: u32,
    },
    /// Events that are not read yet.
    Deferred(Arc<DeferredEvents>),
    /// Events that stay in the queue of their stream until they are complete.
    Incomplete(Arc<IncompleteBatch>),
}

/// Events some of whose previous key-values are only in the file.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct IncompleteBatch {
    builder: BatchBuilder,
    /// Set by the first stream that requests the read.
    pub(super) claim: OnceLock<()>,
    pub(super) completed: OnceLock<EventBatch>,
}

impl IncompleteBatch {
    /// Reads the missing previous key-values, and stores the whole batch in `completed`. A *gap* is an event that was
    /// left out of the encoded bytes; it is now encoded at its offset.
    pub(super) fn complete(&self, source: &impl History) -> Result<(), Error> {
        let mut whole = BatchBuilder::with_capacity(self.builder.len_bytes());
        let mut copied = 0;
        for &(offset, ref event) in &self.builder.gaps {
            whole.bytes.put_slice(&self.builder.bytes[copied..offset]);
            let prev = source.value_before(&event.key, event.revision.main)?;
            whole.push(event, prev.as_ref());
            copied = offset;
        }
        whole.bytes.put_slice(&self.builder.bytes[copied..]);
        whole.count = self.builder.count;
        self.completed.get_or_init(|| whole.finish());
        Ok(())
    }
}

impl Default for EventBatch {
    fn default() -> Self {
        EventBatch::encoded(Bytes::new(), 0)
    }
}

/// `WatchResponse.events`, number 11, length-delimited.
const EVENTS: u8 = 11 << 3 | 2;
/// `Event.type`, number 1, varint.
const EVENT_TYPE: u8 = 1 << 3;
/// `Event.EventType.DELETE`.
const DELETE: u8 = 1;
/// `Event.kv`, number 2, length-delimited.
const EVENT_KV: u8 = 2 << 3 | 2;
/// `Event.prev_kv`, number 3, length-delimited.
const EVENT_PREV_KV: u8 = 3 << 3 | 2;
/// `KeyValue.key`, number 1, length-delimited.
const KV_KEY: u8 = 1 << 3 | 2;
/// `KeyValue.mod_revision`, number 3, varint.
const KV_MOD_REVISION: u8 = 3 << 3;
/// Length of the field `Event.type` of a deletion. That of a put has the default value, and is left out.
const DELETE_TYPE_BYTES: usize = 2;
/// Most bytes of the field `KeyValue.mod_revision`: its tag and a varint.
const MOD_REVISION_BYTES_MAX: usize = 1 + 10;
/// Most bytes of a response without its events: a header with four numbers, the watch id and flags.
const RESPONSE_FIXED_BYTES_MAX: usize = 64;

impl EventBatch {
    /// Returns the encoded `events` fields of a response. Empty for a deferred batch.
    pub fn bytes(&self) -> &Bytes {
        static NONE: Bytes = Bytes::new();
        match &self.0 {
            Content::Encoded { bytes, .. } => bytes,
            Content::Deferred(_) | Content::Incomplete(_) => &NONE,
        }
    }

    /// Returns the number of events, or 0 for a deferred batch.
    pub fn len(&self) -> usize {
        self.count() as usize
    }

    /// Returns true if there are no events. A deferred batch is never empty, although its length is 0.
    pub fn is_empty(&self) -> bool {
        matches!(self.0, Content::Encoded { count: 0, .. })
    }

    /// Returns true if the events must still be read: see [`WatchHub::with_deferred_events`](crate::WatchHub::with_deferred_events).
    /// The batch then has no bytes, and its length is 0.
    pub fn is_deferred(&self) -> bool {
        matches!(self.0, Content::Deferred(_))
    }

    fn encoded(bytes: Bytes, count: u32) -> EventBatch {
        EventBatch(Content::Encoded { bytes, count })
    }

    pub(super) fn deferred(events: DeferredEvents) -> EventBatch {
        EventBatch(Content::Deferred(Arc::new(events)))
    }

    pub(super) fn into_deferred(self) -> Option<Arc<DeferredEvents>> {
        match self.0 {
            Content::Encoded { .. } | Content::Incomplete(_) => None,
            Content::Deferred(events) => Some(events),
        }
    }

    pub(super) fn as_incomplete(&self) -> Option<&Arc<IncompleteBatch>> {
        match &self.0 {
            Content::Encoded { .. } | Content::Deferred(_) => None,
            Content::Incomplete(batch) => Some(batch),
        }
    }

    fn count(&self) -> u32 {
        match self.0 {
            Content::Incomplete(ref batch) => batch.builder.count,
            Content::Encoded { count, .. } => count,
            Content::Deferred(_) => 0,
        }
    }

    /// Returns the memory of the events in a queue, in bytes.
    pub(super) fn queued_bytes(&self) -> usize {
        match &self.0 {
            Content::Encoded { bytes, .. } => bytes.len(),
            Content::Incomplete(batch) => batch.builder.len_bytes(),
            Content::Deferred(events) => size_of::<DeferredEvents>() + events.range.len_bytes(),
        }
    }

    /// Iterates over the events. Each item is an encoded `mvccpb.Event`.
    pub fn iter(&self) -> impl Iterator<Item = Bytes> + '_ {
        let mut rest = self.bytes().clone();
        std::iter::from_fn(move || {
            let (start, end) = next_field(&rest)?;
            let event = rest.slice(start..end);
            rest = rest.slice(end..);
            Some(event)
        })
    }

    /// Splits the events into several batches if their response would reach the limit, so that each response stays below it.
    /// Every batch has at least one event.
    ///
    /// Source: etcd v3.7.1 `server/etcdserver/api/v3rpc/watch.go` `sendFragments`.
    pub(super) fn fragments(&self, limit_bytes: usize) -> Vec<EventBatch> {
        if self.count() < 2 || !self.is_larger_than(limit_bytes) {
            return vec![self.clone()];
        }
        let events_bytes_max = limit_bytes.saturating_sub(RESPONSE_FIXED_BYTES_MAX + 1);
        let mut fragments = Vec::new();
        // The current fragment has `count` events, at `start..end`.
        let mut start = 0;
        let mut end = 0;
        let mut count = 0;
        while let Some((_, event_len)) = next_field(&self.bytes()[end..]) {
            let len_with_event = end + event_len - start;
            if count > 0 && len_with_event > events_bytes_max {
                fragments.push(EventBatch::encoded(self.bytes().slice(start..end), count));
                start = end;
                count = 0;
            }
            end += event_len;
            count += 1;
        }
        fragments.push(EventBatch::encoded(self.bytes().slice(start..), count));
        fragments
    }

    /// Returns true if a response with these events and the largest possible header has at least `limit_bytes` bytes.
    fn is_larger_than(&self, limit_bytes: usize) -> bool {
        self.bytes().len() + RESPONSE_FIXED_BYTES_MAX >= limit_bytes
    }
}

/// Encodes events into a batch.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct BatchBuilder {
    bytes: BytesMut,
    count: u32,
    /// Events that are left out, each after its offset in `bytes`.
    gaps: Vec<(usize, EventRecord)>,
    gap_bytes: usize,
}

impl BatchBuilder {
    pub(super) fn with_capacity(bytes: usize) -> BatchBuilder {
        BatchBuilder {
            bytes: BytesMut::with_capacity(bytes),
            ..BatchBuilder::default()
        }
    }

    /// Returns the most bytes that an event takes without its previous key-value.
    pub(super) fn event_bytes_max(event: &EventRecord) -> usize {
        // The event of a deletion has a type and a revision that its record does not have.
        let added = match event.kind {
            EventKind::Put => 0,
            EventKind::Delete => DELETE_TYPE_BYTES + MOD_REVISION_BYTES_MAX,
        };
        field_len(field_len(event.record.len() + added))
    }

    /// Adds encoded events.
    pub(super) fn extend(&mut self, events: &EventBatch) {
        self.bytes.put_slice(events.bytes());
        self.count += events.count();
    }

    /// Encodes an event as one `events` field of a response. `prev` is the encoded previous key-value, if the watcher
    /// wants it and it is known. The key-value of a deletion has only the key and the revision of the deletion.
    pub(super) fn push(&mut self, event: &EventRecord, prev: Option<&Bytes>) {
        let kv_len = match event.kind {
            EventKind::Put => event.record.len(),
            EventKind::Delete => {
                let mod_revision_len = 1 + encoded_len_varint(event.revision.main.cast_unsigned());
                field_len(event.key.len()) + mod_revision_len
            }
        };
        let type_len = match event.kind {
            EventKind::Put => 0,
            EventKind::Delete => DELETE_TYPE_BYTES,
        };
        let event_len = type_len + field_len(kv_len) + prev.map_or(0, |prev| field_len(prev.len()));
        self.bytes.reserve(field_len(event_len));
        put_len(&mut self.bytes, EVENTS, event_len);
        match event.kind {
            EventKind::Put => {
                put_len(&mut self.bytes, EVENT_KV, kv_len);
                self.bytes.put_slice(&event.record);
            }
            EventKind::Delete => {
                self.bytes.put_slice(&[EVENT_TYPE, DELETE]);
                put_len(&mut self.bytes, EVENT_KV, kv_len);
                put_len(&mut self.bytes, KV_KEY, event.key.len());
                self.bytes.put_slice(&event.key);
                self.bytes.put_u8(KV_MOD_REVISION);
                encode_varint(event.revision.main.cast_unsigned(), &mut self.bytes);
            }
        }
        if let Some(prev) = prev {
            put_len(&mut self.bytes, EVENT_PREV_KV, prev.len());
            self.bytes.put_slice(prev);
        }
        self.count += 1;
    }

    /// Adds an event whose previous key-value, of `prev_bytes` bytes, is read later.
    pub(super) fn push_gap(&mut self, event: &EventRecord, prev_bytes: usize) {
        self.gaps.push((self.bytes.len(), event.clone()));
        self.gap_bytes += Self::event_bytes_max(event) + field_len(field_len(prev_bytes));
        self.count += 1;
    }

    pub(super) fn len_bytes(&self) -> usize {
        self.bytes.len() + self.gap_bytes
    }

    /// Returns the batch, which is incomplete if it has gaps.
    pub(super) fn finish(self) -> EventBatch {
        if self.gaps.is_empty() {
            return EventBatch::encoded(self.bytes.freeze(), self.count);
        }
        EventBatch(Content::Incomplete(Arc::new(IncompleteBatch {
            builder: self,
            claim: OnceLock::new(),
            completed: OnceLock::new(),
        })))
    }
}

/// Returns the start and the end of the content of the first length-delimited field, or `None` if `bytes` is empty.
fn next_field(bytes: &[u8]) -> Option<(usize, usize)> {
    // The length is a varint after the one-byte tag.
    let mut rest = bytes.get(1..)?;
    let len = usize::try_from(decode_varint(&mut rest).ok()?).ok()?;
    let at = bytes.len() - rest.len();
    Some((at, at + len))
}

/// Returns the length of a length-delimited field with a one-byte tag.
fn field_len(content_len: usize) -> usize {
    1 + encoded_len_varint(content_len as u64) + content_len
}

/// Appends the tag and the length of a length-delimited field.
fn put_len(bytes: &mut BytesMut, tag: u8, len: usize) {
    bytes.put_u8(tag);
    encode_varint(len as u64, bytes);
}

#[cfg(test)]
mod tests {
    use prost::Message;
    use quorate_backend::Revision;
    use quorate_proto::etcdserverpb::WatchResponse;
    use quorate_proto::mvccpb::{Event, KeyValue, event::EventType};

    use super::*;

    fn put(main: i64, value_len: usize) -> EventRecord {
        let kv = KeyValue {
            key: "key".into(),
            create_revision: 2,
            mod_revision: main,
            version: 1,
            value: vec![b'v'; value_len].into(),
            lease: 7,
        };
        EventRecord {
            kind: EventKind::Put,
            key: kv.key.clone(),
            record: kv.encode_to_vec().into(),
            revision: Revision { main, sub: 0 },
            create_revision: 2,
        }
    }

    fn decode(batch: &EventBatch) -> Vec<Event> {
        WatchResponse::decode(batch.bytes().clone()).unwrap().events
    }

    #[test]
    fn encoded_batch_equals_events_field_of_response() {
        let old = put(5, 3);
        let new = put(1 << 40, 200);
        let gone = EventRecord {
            kind: EventKind::Delete,
            record: KeyValue {
                key: "key".into(),
                ..Default::default()
            }
            .encode_to_vec()
            .into(),
            revision: Revision {
                main: 1 << 50,
                sub: 3,
            },
            create_revision: 0,
            ..new.clone()
        };
        let mut builder = BatchBuilder::default();
        builder.push(&new, Some(&old.record));
        builder.push(&gone, Some(&new.record));
        builder.push(&gone, None);
        let batch = builder.finish();
        let pair = |event: &EventRecord| KeyValue::decode(event.record.clone()).unwrap();
        let tombstone = KeyValue {
            key: "key".into(),
            mod_revision: 1 << 50,
            ..Default::default()
        };
        let want = vec![
            Event {
                r#type: EventType::Put.into(),
                kv: Some(pair(&new)),
                prev_kv: Some(pair(&old)),
            },
            Event {
                r#type: EventType::Delete.into(),
                kv: Some(tombstone.clone()),
                prev_kv: Some(pair(&new)),
            },
            Event {
                r#type: EventType::Delete.into(),
                kv: Some(tombstone),
                prev_kv: None,
            },
        ];
        assert_eq!(decode(&batch), want);
        assert_eq!(batch.len(), 3);
        let one_by_one: Vec<Event> = batch
            .iter()
            .map(|event| Event::decode(event).unwrap())
            .collect();
        assert_eq!(one_by_one, want);
    }

    #[test]
    fn fragments_stay_within_limit_but_have_at_least_one_event() {
        let mut builder = BatchBuilder::default();
        for (main, len) in [(2, 100), (3, 100), (4, 5000), (5, 100), (6, 100), (7, 100)] {
            builder.push(&put(main, len), None);
        }
        let batch = builder.finish();
        let revisions = |limit| -> Vec<Vec<i64>> {
            let mod_revisions = |part: &EventBatch| {
                let revisions: Vec<i64> = decode(part)
                    .iter()
                    .map(|event| event.kv.as_ref().unwrap().mod_revision)
                    .collect();
                assert_eq!(revisions.len(), part.len());
                revisions
            };
            batch.fragments(limit).iter().map(mod_revisions).collect()
        };
        assert_eq!(revisions(1 << 20), vec![vec![2, 3, 4, 5, 6, 7]]);
        assert_eq!(
            revisions(400),
            vec![vec![2, 3], vec![4], vec![5, 6], vec![7]]
        );
        assert_eq!(
            revisions(1),
            vec![vec![2], vec![3], vec![4], vec![5], vec![6], vec![7]]
        );
    }
}
