//! Finds the acts in a store while that applies its revisions.
use std::collections::BTreeMap;
use std::sync::Arc;

use prost::Message as _;
use quorate_core::quorate_mvcc::{Error, EventKind, EventRecord, LogRead, Reader, RevisionEvents};
use quorate_kubernetes::{Registry, is_terminating, is_workload};
use quorate_proto::mvccpb::KeyValue;

use super::{Act, Acts, Change, Kind, LARGE_KEYS, REACTION_MS_MAX, Step, parent_of};
use crate::selection::Selection;
use crate::users::User;

/// Most revisions, and most bytes, that one step reads.
const STEP_REVISIONS_MAX: usize = 2_000;
const STEP_BYTES_MAX: usize = 16 << 20;

/// The time of a revision, as far as a member knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Moment {
    /// It was at about this time, in milliseconds since 1970, and of this user.
    At(u64, User),
    /// The member has applied it much later.
    Unknown,
    /// The member has applied it much later, and leaves it to the others.
    Missed,
    /// The member has not recorded its user yet.
    Pending,
}

/// The acts in a store that may still grow.
#[derive(Debug)]
pub struct Follower {
    next_revision: i64,
    /// Newest revision of the store at the beginning of the last step.
    seen_revision: i64,
    /// Number of keys in the store when it had last read all revisions.
    keys_total: usize,
    /// The deletions and the changes. Keys that belong to no API server count as those of the default one.
    by_registry: BTreeMap<Registry, [Acts; 2]>,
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

    /// Reads some more revisions, and returns the acts that they have begun or extended. It may wait for the disk.
    ///
    /// # Errors
    /// The database fails. The revisions of this step are then skipped.
    pub fn step(
        &mut self,
        reader: &Reader,
        moment_of: &dyn Fn(i64) -> Moment,
    ) -> Result<Vec<Act>, Error> {
        let last_revision = reader.event_log().last_revision();
        // A shadow goes back to an earlier revision if its source was restored.
        if self.next_revision > last_revision + 1 {
            *self = Self::new(reader, last_revision);
        }
        self.seen_revision = last_revision;
        let first_revision = self.next_revision;
        let mut found = Vec::new();
        for revision in self.read(reader, moment_of)? {
            match moment_of(revision.main) {
                Moment::At(unix_ms, user) => {
                    found.extend(self.add(reader, &revision, Some(unix_ms), user)?);
                }
                Moment::Unknown => {
                    found.extend(self.add(reader, &revision, None, User::Unnamed)?)
                }
                Moment::Missed => self.note_gap(),
                Moment::Pending => {
                    (self.next_revision, self.seen_revision) = (revision.main, revision.main - 1);
                    break;
                }
            }
        }
        found.retain(|act| act.last_revision >= first_revision);
        for acts in self.by_registry.values().flatten() {
            found.extend(acts.grown_since(first_revision));
        }
        if let Moment::At(now_ms, _) = moment_of(self.next_revision - 1) {
            self.forget_ended(now_ms);
        }
        Ok(found)
    }

    /// Returns the next revisions, and moves past them.
    ///
    /// Those that have left the event log are skipped, because reading all large values again would double the work of a busy member.
    /// But a huge deletion leaves the log at once, so they are read from the database if the store has lost many keys, or a
    /// large act goes on.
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
            let mut open = self
                .by_registry
                .values()
                .flatten()
                .flat_map(|acts| acts.open.values());
            let is_wanted = has_lost_keys
                || open.any(|(act, _)| act.keys >= LARGE_KEYS as u64 && act.is_large(usize::MAX));
            if is_wanted && moment_of(from) != Moment::Missed {
                let from = from.max(reader.compact_revision());
                let to = self.next_revision;
                revisions = reader.history(from, to, STEP_REVISIONS_MAX, STEP_BYTES_MAX)?;
            } else {
                self.note_gap();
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

    /// Takes in a revision, and returns the acts that are no longer followed.
    fn add(
        &mut self,
        reader: &Reader,
        revision: &RevisionEvents,
        unix_ms: Option<u64>,
        user: User,
    ) -> Result<Vec<Act>, Error> {
        let events = revision.events.iter();
        let events = Vec::from_iter(events.filter(|event| self.is_relevant(event)));
        let Some(first) = events.first() else {
            return Ok(Vec::new());
        };
        let change_of = |event: &EventRecord, previous| Change {
            unix_ms,
            user,
            is_bulk: events.len() > 1,
            ..Change::of_records(revision.main, event.record.clone(), previous)
        };
        let exists = |key: &[u8]| reader.record_len(key).is_ok_and(|len| len > 0);
        let registry = Registry::of_key(&first.key, exists).unwrap_or_default();
        let [deletions, changes] = self.by_registry.entry(registry.clone()).or_insert_with(|| {
            let all = Selection::Prefix(Vec::new());
            [Kind::Deletion, Kind::Change]
                .map(|kind| Acts::new(kind, registry.clone(), all.clone()))
        });
        let needs_previous = match change_of(first, None).step(Kind::Deletion, &registry) {
            Some(step) => !step.is_deletion || deletions.needs_previous(&step),
            None => first.kind != EventKind::Delete,
        };
        // Of a large revision, an even sample tells whether it is the end of a lease, and whether it has any data.
        let stride = events.len().div_ceil(LARGE_KEYS);
        let mut sample = Vec::new();
        for event in events.iter().step_by(stride) {
            let previous = needs_previous.then(|| reader.value_before(&event.key, revision.main));
            sample.push(change_of(event, previous.transpose()?.flatten()));
        }
        Change::mark_bulk(&mut sample);
        let mut ended = Vec::new();
        if stride == 1 {
            for change in &sample {
                ended.extend(deletions.add(change));
                if is_workload(&change.kv.key) {
                    ended.extend(changes.add(change));
                }
            }
        } else if sample[0].is_bulk {
            let mut steps = sample
                .iter()
                .filter_map(|it| it.step(Kind::Deletion, &registry));
            let is_skipped = steps.all(|step| step.is_skipped);
            let are_siblings = |a: &&EventRecord, b: &&EventRecord| {
                a.kind == b.kind && parent_of(&a.key) == parent_of(&b.key)
            };
            for siblings in events.chunk_by(are_siblings) {
                // The last one is added too, so that they are not taken for one key.
                let others = siblings.len() as u64 - 1;
                for (event, count) in [(siblings[0], 1), (siblings[siblings.len() - 1], others)] {
                    if let Some(step) = change_of(event, None).step(Kind::Deletion, &registry) {
                        ended.extend(deletions.add_step(&Step {
                            count,
                            is_skipped,
                            ..step
                        }));
                    }
                }
            }
        }
        Ok(ended)
    }

    /// Returns true for a deletion, for a put that may begin or end the termination of an object, and for a change of a workload.
    /// Comparing each other value with the old one would double the work of a member.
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
            || is_workload(&event.key)
            || KeyValue::decode(event.record.clone()).is_ok_and(|kv| is_terminating(&kv.value))
    }

    /// Lets no act of a user go on after revisions that were not read. Its command would also undo those.
    fn note_gap(&mut self) {
        for acts in self.by_registry.values_mut().flatten() {
            acts.newest.clear();
            acts.objects.clear();
        }
    }

    fn forget_ended(&mut self, now_ms: u64) {
        let is_past = |last_ms: u64| last_ms + REACTION_MS_MAX < now_ms;
        let has_ended = |act: &Act| act.is_finished() && act.last_unix_ms.is_none_or(is_past);
        self.by_registry.retain(|_, kinds| {
            for acts in &mut *kinds {
                acts.take_if(has_ended);
            }
            kinds.iter().any(|acts| !acts.open.is_empty())
        });
    }
}
