//! The past changes of a range of keys, as the key index lists them. With them, a watcher of few keys reads only its own events.
//!
//! This applies to watchers that cover up to 16,384 keys. Wider watchers share scans of the backend.

use std::collections::BTreeMap;
use std::ops::Range;

use super::catch_up_queue::{CatchUpQueue, Position, Subject};
use super::history::{EventRange, History, into_revisions};
use super::options::WatchOptions;
use super::packed_range::PackedRange;
use crate::index::WalkProgress;
use crate::reader::event_of;
use crate::{Error, Reader, Revision};

/// Most keys of a listed range for each revision that a scan would read instead.
const KEYS_PER_REVISION_MAX: usize = 64;
/// Number of keys that are visited in the time that one event takes to be read and sent.
const KEYS_PER_WORK: usize = 16;
/// Most changes that are kept between turns, in lists of the largest size.
const KEPT_LISTS_MAX: usize = 4;

/// Lists that watchers have not read to their end, by subject and first revision.
#[derive(Debug, Default)]
pub(super) struct ChangeLists {
    lists: BTreeMap<(Subject, i64), RangeChanges>,
    change_count: usize,
}

/// All changes of a range, or only its deletions, in some main revisions.
#[derive(Debug)]
pub(super) struct RangeChanges {
    revisions: Range<i64>,
    /// Ordered by revision.
    changes: Vec<Change>,
}

#[derive(Clone, Copy, Debug)]
struct Change {
    revision: Revision,
    is_deletion: bool,
    /// Approximate length of its record.
    bytes: usize,
}

/// The changes that a lagging watcher needs.
pub(super) struct ChangeQuery<'a> {
    pub(super) subject: Subject,
    pub(super) range: &'a PackedRange,
    pub(super) revisions: Range<i64>,
}

impl ChangeLists {
    /// Returns the first changes that a query asks for, of about `room_bytes`, from a cached list or a new one. A new
    /// list is cached if its rest is needed later. Returns `None` if the watcher must scan the backend instead.
    pub(super) fn next_changes(
        &mut self,
        reader: &Reader,
        query: ChangeQuery<'_>,
        options: &WatchOptions,
        room_bytes: usize,
        work: &mut usize,
    ) -> Option<RangeChanges> {
        let subject = query.subject;
        let from = query.revisions.start;
        let mut cached = self.lists.range((subject, 0)..=(subject, from));
        if let Some((_, list)) = cached.find(|(_, list)| from < list.revisions.end) {
            return list.part(from, options, room_bytes);
        }
        let list_len_max = options.step_work_max();
        let list = RangeChanges::list(reader, query, list_len_max, work)?;
        let part = list.part(from, options, room_bytes)?;
        let needs_more_turns = part.revisions.end < list.revisions.end;
        if needs_more_turns {
            let change_count = self.change_count + list.changes.len();
            // With so many changes, one scan for all is cheaper than a new list for each turn.
            if change_count / KEPT_LISTS_MAX > list_len_max {
                return None;
            }
            self.change_count = change_count;
            self.lists.insert((subject, from), list);
        }
        Some(part)
    }

    /// Drops the lists of a subject that no watcher needs next.
    pub(super) fn drop_unused(&mut self, subject: Subject, queue: &CatchUpQueue) {
        let is_unused = |&(_, from): &(Subject, i64), list: &mut RangeChanges| {
            let mut watchers =
                queue.sharing(Position::lowest(subject, from), list.revisions.clone());
            watchers.next().is_none()
        };
        let of_subject = (subject, 0)..(subject, i64::MAX);
        for (_, list) in self.lists.extract_if(of_subject, is_unused) {
            self.change_count -= list.changes.len();
        }
    }
}

impl RangeChanges {
    /// Lists the changes that a query asks for from the key index, and adds its effort to `work`. Whenever the list
    /// reaches `changes_max`, its newer half is dropped, so it may cover only the first revisions of the query.
    /// Compacted changes may be missing.
    ///
    /// Returns `None` if a scan is cheaper: the range has too many keys, including deleted ones, for `changes_max` or
    /// for the number of revisions, or the first revision alone has too many changes.
    fn list(
        reader: &Reader,
        query: ChangeQuery<'_>,
        changes_max: usize,
        work: &mut usize,
    ) -> Option<RangeChanges> {
        let ChangeQuery {
            subject,
            range,
            mut revisions,
        } = query;
        let no_put = matches!(subject, Subject::Range { no_put: true, .. });
        let shared = reader.shared();
        let mut unvisited = range.unpack();
        let revision_count = usize::try_from(revisions.end - revisions.start).ok()?;
        let keys_max = revision_count
            .saturating_mul(KEYS_PER_REVISION_MAX)
            .min(changes_max / 2);
        // Live keys are counted without a walk, so a wide range is rejected cheaply.
        let live_keys = shared.index.read().count(&unvisited, i64::MAX)?;
        if live_keys > keys_max {
            return None;
        }
        let first = Revision::new(revisions.start, 0);
        let chunk_keys = shared.options.index_chunk_keys;
        let mut changes = Vec::new();
        let mut key_count = 0;
        while key_count <= keys_max {
            let index = shared.index.read();
            let progress =
                index.visit_versions(&unvisited, chunk_keys, |(prefix, suffix), versions| {
                    key_count += 1;
                    for (revision, put_bytes) in versions.revisions_from(first) {
                        if revision.main >= revisions.end {
                            break;
                        }
                        if no_put && put_bytes.is_some() {
                            continue;
                        }
                        let key_len = prefix.len() + suffix.len();
                        changes.push(Change {
                            revision,
                            is_deletion: put_bytes.is_none(),
                            bytes: put_bytes.map_or(key_len, |bytes| bytes as usize),
                        });
                        if changes.len() == changes_max {
                            revisions.end = drop_newer_half(&mut changes);
                        }
                    }
                });
            match progress {
                WalkProgress::Done => break,
                WalkProgress::After(key) => unvisited = unvisited.after(&key),
            }
        }
        *work += (key_count + changes.len()) / KEYS_PER_WORK;
        if key_count > keys_max || revisions.is_empty() {
            return None;
        }
        changes.sort_unstable_by_key(|change| change.revision);
        Some(RangeChanges { revisions, changes })
    }

    /// Returns the whole revisions from `from` on that one turn reads, or `None` if the first one is too large.
    fn part(&self, from: i64, options: &WatchOptions, room_bytes: usize) -> Option<RangeChanges> {
        let first = self
            .changes
            .partition_point(|change| change.revision.main < from);
        let unread = &self.changes[first..];
        let mut count = 0;
        let mut bytes = 0;
        // The first revision has a higher limit than the later ones, because it cannot be left to another turn.
        let mut bytes_max = options.step_bytes_max();
        for revision in unread.chunk_by(|a, b| a.revision.main == b.revision.main) {
            bytes += revision.iter().map(|change| change.bytes).sum::<usize>();
            if count + revision.len() > options.stretch_rows || bytes > bytes_max {
                break;
            }
            count += revision.len();
            bytes_max = options.stretch_bytes.min(room_bytes);
        }
        if count == 0 && !unread.is_empty() {
            return None;
        }
        let end = unread
            .get(count)
            .map_or(self.revisions.end, |next| next.revision.main);
        Some(RangeChanges {
            revisions: from..end,
            changes: unread[..count].to_vec(),
        })
    }

    pub(super) fn bytes(&self) -> usize {
        self.changes.iter().map(|change| change.bytes).sum()
    }

    /// Reads the events. Returns `None` if a record is missing or invalid.
    pub(super) fn read(&self, source: &impl History) -> Result<Option<EventRange>, Error> {
        let reader = source.as_reader().expect("it has listed the changes");
        let wanted = Vec::from_iter(self.changes.iter().map(|change| change.revision));
        let records = reader.backend.values(&wanted, usize::MAX)?;
        let mut events = Vec::new();
        for (change, record) in self.changes.iter().zip(records) {
            let Some(record) = record else {
                return Ok(None);
            };
            let Ok(event) = event_of(change.revision, change.is_deletion, record) else {
                return Ok(None);
            };
            events.push(event);
        }
        // The list is complete, so the result covers all its revisions, even those after the last event.
        let Range { start, end } = self.revisions;
        Ok(Some(EventRange {
            to: end,
            ..EventRange::new(start, end, into_revisions(events))
        }))
    }
}

/// Drops the changes from the main revision of the median on, and returns that revision.
fn drop_newer_half(changes: &mut Vec<Change>) -> i64 {
    let middle = changes.len() / 2;
    let (_, median, _) = changes.select_nth_unstable_by_key(middle, |change| change.revision);
    let end = median.revision.main;
    changes.retain(|change| change.revision.main < end);
    end
}
