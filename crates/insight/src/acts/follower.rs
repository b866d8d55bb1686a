//! Finds the deletions in a store while that applies its revisions.
use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use prost::Message as _;
use quorate_core::quorate_mvcc::{Error, EventKind, EventRecord, LogRead, Reader, RevisionEvents};
use quorate_kubernetes::{Registry, is_terminating};
use quorate_proto::mvccpb::KeyValue;

use super::{Change, Deletion, Deletions, LARGE_KEYS, PAUSE_MS_MAX, parent_of};

/// Most revisions, and most bytes, that one step reads.
const STEP_REVISIONS_MAX: usize = 2_000;
const STEP_BYTES_MAX: usize = 16 << 20;

/// The time of a revision, as far as a member knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Moment {
    /// It was at about this time, in milliseconds since 1970.
    At(u64),
    /// The member has applied it much later.
    Unknown,
    /// The member has applied it much later, and leaves it to the others.
    Missed,
}

/// The deletions of a store that may still grow.
#[derive(Debug)]
pub struct Follower {
    next_revision: i64,
    /// Newest revision of the store at the beginning of the last step.
    seen_revision: i64,
    /// Number of keys in the store when it had last read all revisions.
    keys_total: usize,
    /// Keys that belong to no API server count as those of the default one.
    by_registry: BTreeMap<Registry, Deletions>,
}

impl Follower {
    /// Begins after a revision.
    #[must_use]
    pub fn new(reader: &Reader, revision: i64) -> Self {
        Self {
            next_revision: revision + 1,
            seen_revision: revision,
            keys_total: reader.keys_total(),
            by_registry: BTreeMap::new(),
        }
    }

    /// Returns true if it has read exactly the revisions of a store.
    #[must_use]
    pub fn is_current(&self, reader: &Reader) -> bool {
        self.next_revision == reader.event_log().last_revision() + 1
    }

    /// Returns true if the last step has left revisions that the store had before it.
    #[must_use]
    pub fn has_more(&self) -> bool {
        self.next_revision <= self.seen_revision
    }

    /// Reads some more revisions, and returns the deletions that they have begun or extended. It may wait for the disk.
    ///
    /// # Errors
    /// The database fails. The revisions of this step are then skipped.
    pub fn step(
        &mut self,
        reader: &Reader,
        moment_of: &dyn Fn(i64) -> Moment,
    ) -> Result<Vec<Deletion>, Error> {
        let last_revision = reader.event_log().last_revision();
        // A shadow goes back to an earlier revision if its source was restored.
        if self.next_revision > last_revision + 1 {
            *self = Self::new(reader, last_revision);
        }
        self.seen_revision = last_revision;
        let first_revision = self.next_revision;
        let mut found = Vec::new();
        for revision in self.read(reader, moment_of)? {
            found.extend(self.add(reader, &revision, moment_of)?);
        }
        for deletions in self.by_registry.values() {
            let open = deletions.open();
            let extended = open.filter(|open| open.last_revision >= first_revision);
            found.extend(extended.cloned());
        }
        found.retain(|deletion| deletion.last_revision >= first_revision);
        if let Moment::At(now_ms) = moment_of(self.next_revision - 1) {
            self.forget_ended(now_ms);
        }
        Ok(found)
    }

    /// Returns the next revisions, and moves past them.
    ///
    /// Those that have left the event log are skipped, because reading all large values again would double the work of a busy member.
    /// But a huge deletion leaves the log at once, so they are read from the database if the store has lost many keys.
    fn read(
        &mut self,
        reader: &Reader,
        moment_of: &dyn Fn(i64) -> Moment,
    ) -> Result<Vec<Arc<RevisionEvents>>, Error> {
        let log = reader.event_log();
        let keys_total = reader.keys_total();
        let from = self.next_revision;
        let mut revisions = Vec::new();
        let read = log.read(
            from,
            i64::MAX,
            STEP_REVISIONS_MAX,
            usize::MAX,
            &mut revisions,
        );
        if read == LogRead::Forgotten {
            self.next_revision = log.first_revision();
            let has_lost_keys = keys_total + LARGE_KEYS <= self.keys_total;
            if has_lost_keys && moment_of(from) != Moment::Missed {
                let from = from.max(reader.compact_revision());
                let to = self.next_revision;
                revisions = reader.history(from, to, STEP_REVISIONS_MAX, STEP_BYTES_MAX)?;
            }
        }
        if let Some(last) = revisions.last() {
            self.next_revision = last.main + 1;
        }
        if !self.has_more() {
            self.keys_total = keys_total;
        }
        Ok(revisions)
    }

    /// Takes in a revision, and returns the deletions that it has ended.
    fn add(
        &mut self,
        reader: &Reader,
        revision: &RevisionEvents,
        moment_of: &dyn Fn(i64) -> Moment,
    ) -> Result<Vec<Deletion>, Error> {
        let events = revision.events.iter();
        let events = Vec::from_iter(events.filter(|event| self.is_relevant(event)));
        let Some(first) = events.first() else {
            return Ok(Vec::new());
        };
        let unix_ms = match moment_of(revision.main) {
            Moment::At(unix_ms) => Some(unix_ms),
            Moment::Unknown => None,
            Moment::Missed => return Ok(Vec::new()),
        };
        let deletions = self.deletions_of(reader, &first.key);
        let like_first = Change {
            is_bulk: events.len() > 1,
            ..change_of(first, None, unix_ms)
        };
        let needs_previous = deletions.needs_previous(&like_first);
        // Of a large revision, an even sample tells whether it is the end of a lease.
        let stride = events.len().div_ceil(LARGE_KEYS);
        let mut sample = Vec::new();
        for event in events.iter().step_by(stride) {
            let previous = needs_previous.then(|| reader.value_before(&event.key, revision.main));
            sample.push(change_of(event, previous.transpose()?.flatten(), unix_ms));
        }
        Change::mark_bulk(&mut sample);
        if stride == 1 {
            return Ok(sample
                .iter()
                .filter_map(|change| deletions.add(change))
                .collect());
        }
        if !sample[0].is_bulk {
            return Ok(Vec::new());
        }
        let are_siblings = |a: &&EventRecord, b: &&EventRecord| {
            a.kind == b.kind && parent_of(&a.key) == parent_of(&b.key)
        };
        let mut ended = Vec::new();
        for siblings in events.chunk_by(are_siblings) {
            // The last one is added too, so that they are not taken for one key.
            let others = siblings.len() as u64 - 1;
            for (event, count) in [(siblings[0], 1), (siblings[siblings.len() - 1], others)] {
                let change = Change {
                    is_bulk: true,
                    ..change_of(event, None, unix_ms)
                };
                ended.extend(deletions.add_siblings(&change, count));
            }
        }
        Ok(ended)
    }

    /// Returns true for a deletion, and for a put that may begin or end the termination of an object.
    fn is_relevant(&self, event: &EventRecord) -> bool {
        if event.kind == EventKind::Delete {
            return true;
        }
        if event.create_revision == event.revision.main || !event.key.starts_with(b"/") {
            return false;
        }
        let is_container = |registry: &Registry| {
            let object = registry.parse(&event.key);
            object.is_some_and(|object| object.as_container().is_some())
        };
        self.by_registry.keys().any(is_container)
            || KeyValue::decode(event.record.clone()).is_ok_and(|kv| is_terminating(&kv.value))
    }

    fn deletions_of(&mut self, reader: &Reader, key: &[u8]) -> &mut Deletions {
        let exists = |key: &[u8]| reader.record_len(key).is_ok_and(|len| len > 0);
        let registry = Registry::of_key(key, exists).unwrap_or_default();
        let entry = self.by_registry.entry(registry);
        entry.or_insert_with_key(|registry| Deletions::new(registry.clone()))
    }

    fn forget_ended(&mut self, now_ms: u64) {
        let is_past = |last_ms: u64| last_ms + PAUSE_MS_MAX < now_ms;
        let has_ended =
            |open: &Deletion| open.is_finished && open.last_unix_ms.is_some_and(is_past);
        self.by_registry.retain(|_, deletions| {
            deletions.take_if(has_ended);
            deletions.open().next().is_some()
        });
    }
}

fn change_of(event: &EventRecord, previous: Option<Bytes>, unix_ms: Option<u64>) -> Change {
    Change::of_records(event.revision.main, event.record.clone(), previous, unix_ms)
}
