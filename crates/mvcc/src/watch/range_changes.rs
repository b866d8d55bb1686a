//! The past changes of a range of keys, as the key index lists them.

use std::ops::Range;

use super::history::EventRange;
use super::large_revision::into_revisions;
use super::options::WatchOptions;
use super::packed_range::PackedRange;
use crate::index::WalkProgress;
use crate::reader::event_of;
use crate::{Reader, Revision};

/// Most keys of a range whose changes are listed, including deleted ones.
const KEYS_MAX: usize = 16 << 10;
/// Most such keys for each revision that a scan would read instead.
const KEYS_PER_REVISION_MAX: usize = 64;
/// Number of changes at which a list drops its newer half.
const CHANGES_MAX: usize = 32 << 10;
/// Number of keys that are visited in the time that one event takes to be read and sent.
const KEYS_PER_WORK: usize = 16;
/// Most bytes of records that are read from one revision.
const REVISION_BYTES_MAX: usize = 4 << 20;

/// All changes of a range, or only its deletions, in some main revisions.
#[derive(Debug)]
pub(super) struct RangeChanges {
    pub(super) range: PackedRange,
    pub(super) revisions: Range<i64>,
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

impl RangeChanges {
    /// Lists the changes of a range in the first of these revisions, and adds its effort to `work`. Returns `None` if the range
    /// has too many keys. Changes below the compact revision may be missing.
    pub(super) fn list(
        reader: &Reader,
        range: &PackedRange,
        no_put: bool,
        mut revisions: Range<i64>,
        work: &mut usize,
    ) -> Option<RangeChanges> {
        let (shared, mut rest) = (reader.shared(), range.unpack());
        let behind = usize::try_from(revisions.end - revisions.start).ok()?;
        let keys_max = behind.saturating_mul(KEYS_PER_REVISION_MAX).min(KEYS_MAX);
        shared
            .index
            .read()
            .count(&rest, i64::MAX)
            .filter(|live| *live <= keys_max)?;
        let (mut changes, mut keys) = (Vec::new(), 0);
        while keys <= keys_max {
            let index = shared.index.read();
            let walk =
                index.visit_versions(&rest, shared.options.index_chunk_keys, |key, versions| {
                    keys += 1;
                    for (revision, bytes) in
                        versions.revisions_from(Revision::new(revisions.start, 0))
                    {
                        if revision.main >= revisions.end {
                            break;
                        }
                        if no_put && bytes.is_some() {
                            continue;
                        }
                        changes.push(Change {
                            revision,
                            is_deletion: bytes.is_none(),
                            bytes: bytes.map_or(key.0.len() + key.1.len(), |bytes| bytes as usize),
                        });
                        if changes.len() == CHANGES_MAX {
                            revisions.end = drop_newer_half(&mut changes);
                        }
                    }
                });
            match walk {
                WalkProgress::Done => break,
                WalkProgress::After(key) => rest = rest.after(&key),
            }
        }
        *work += (keys + changes.len()) / KEYS_PER_WORK;
        (keys <= keys_max && !revisions.is_empty()).then(|| {
            changes.sort_unstable_by_key(|change| change.revision);
            RangeChanges {
                range: range.clone(),
                revisions,
                changes,
            }
        })
    }

    pub(super) fn len(&self) -> usize {
        self.changes.len()
    }

    /// Reads the next events from revision `from` on. Returns `None` if they are compacted or unreadable, or if their first
    /// revision is too large.
    pub(super) fn read(
        &self,
        reader: &Reader,
        from: i64,
        options: &WatchOptions,
    ) -> Option<EventRange> {
        let rest = &self.changes[self
            .changes
            .partition_point(|change| change.revision.main < from)..];
        let (mut count, mut bytes) = (0, 0);
        for revision in rest.chunk_by(|a, b| a.revision.main == b.revision.main) {
            bytes += revision.iter().map(|change| change.bytes).sum::<usize>();
            if count == 0 && (bytes > REVISION_BYTES_MAX || revision.len() > options.stretch_rows) {
                return None;
            }
            if count > 0
                && (count + revision.len() > options.stretch_rows || bytes > options.stretch_bytes)
            {
                break;
            }
            count += revision.len();
        }
        let wanted = Vec::from_iter(rest[..count].iter().map(|change| change.revision));
        let records = reader.shared().backend.values(&wanted, usize::MAX).ok()?;
        let events = rest
            .iter()
            .zip(records)
            .map(|(change, record)| event_of(change.revision, change.is_deletion, record?).ok());
        let revisions = into_revisions(events.collect::<Option<_>>()?);
        let to = rest
            .get(count)
            .map_or(self.revisions.end, |next| next.revision.main);
        // The compact revision moves before the index or the backend lose anything.
        (from >= reader.compact_revision()).then_some(EventRange {
            from,
            to,
            revisions,
        })
    }
}

/// Drops the changes from the main revision of the median on, and returns that revision.
fn drop_newer_half(changes: &mut Vec<Change>) -> i64 {
    let middle = changes.len() / 2;
    let end = changes
        .select_nth_unstable_by_key(middle, |change| change.revision)
        .1
        .revision
        .main;
    changes.retain(|change| change.revision.main < end);
    end
}
