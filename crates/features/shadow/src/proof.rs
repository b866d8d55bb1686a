//! Proves that the source has the history of the copy. A restored cluster can have the old id, and other data at the same revisions.
//!
//! | sign of another history | catches |
//! |---|---|
//! | the revision is below that of the copy | any restore that has lost writes, until the source has made up for them |
//! | the log is too short for the revision | a restore from a snapshot, which begins a new log |
//! | the source has a revision that the copy has compacted | a restore that has lost a compaction, after which no hashes can be compared |
//! | the newest key of the copy differs | a source that has gone on from an older state |
//! | a key of a snapshot that cannot follow from that of the copy | the same, once the source has compacted that revision |
use bytes::Bytes;
use prost::Message as _;
use quorate_backend::{Revision, Table};
use quorate_core::check_image;
use quorate_mvcc::{Reader, can_follow};
use quorate_proto::etcdserverpb::RangeRequest;
use quorate_proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use quorate_proto::mvccpb::KeyValue;
use quorate_snap::ImageReader;
use serde::{Deserialize, Serialize};

use crate::Error;

/// Number of entries by which the index in a status may be older than its revision.
const STATUS_SKEW_MAX: u64 = 100_000;
const SCHEDULED_COMPACTION: &[u8] = b"scheduledCompactRev";
const FINISHED_COMPACTION: &[u8] = b"finishedCompactRev";

/// A place in the history of the source.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Origin {
    /// The revision.
    pub revision: i64,
    /// Index of the last entry of the log.
    pub index: u64,
}

/// Relation of a snapshot to the copy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// It is a later state of the same history.
    Continues,
    /// It has another history, for this reason.
    Differs(String),
}

impl Origin {
    /// Checks a whole snapshot, and returns its place.
    ///
    /// # Errors
    /// It is damaged, or has an unknown format.
    pub fn of(image: &ImageReader) -> Result<Self, Error> {
        let info = check_image(image)?;
        let compacted = compact_revision(image, SCHEDULED_COMPACTION)?;
        Ok(Self {
            revision: info.revision.main.max(compacted).max(1),
            index: info.consistent_index,
        })
    }

    /// Checks that the source can have advanced from this position to `later`: each new revision needs a log entry. A
    /// restore begins a new log, which is too short for that. Returns the reason otherwise.
    pub(crate) fn check_leads_to(self, later: Self) -> Result<(), String> {
        let new_revisions = later.revision.abs_diff(self.revision);
        let entries_min = new_revisions.saturating_sub(STATUS_SKEW_MAX);
        if later.revision > self.revision && later.index < self.index.saturating_add(entries_min) {
            return Err(format!(
                "the source was restored: it reports revision {} at Raft index {}, but earlier reported revision {} at index {}",
                later.revision, later.index, self.revision, self.index
            ));
        }
        Ok(())
    }
}

/// Returns the key of the copy that was written last.
pub(crate) fn newest_key(copy: &Reader) -> Result<Option<KeyValue>, Error> {
    let request = RangeRequest {
        key: Bytes::from_static(&[0]),
        range_end: Bytes::from_static(&[0]),
        limit: 1,
        sort_order: SortOrder::Descend.into(),
        sort_target: SortTarget::Mod.into(),
        ..RangeRequest::default()
    };
    first_key(copy, &request)
}

fn first_key(copy: &Reader, request: &RangeRequest) -> Result<Option<KeyValue>, Error> {
    let record = copy.range(request)?.kvs.into_iter().next();
    Ok(record.map(KeyValue::decode).transpose()?)
}

/// Finds out whether a snapshot continues the history of the copy, and so may replace it. The copy must not change
/// meanwhile. `origin` is the newest known position of the source. The table of this module lists the checks.
///
/// # Errors
/// [`Error::Early`] if the snapshot is older than the copy, or its unfinished compaction covers the copy's revision.
/// Other errors if one of the two cannot be read.
pub fn judge(image: &ImageReader, origin: Origin, copy: &Reader) -> Result<Verdict, Error> {
    let position = Origin::of(image)?;
    let copy_revision = copy.current_revision();
    let scheduled_compaction = compact_revision(image, SCHEDULED_COMPACTION)?;
    let finished_compaction = compact_revision(image, FINISHED_COMPACTION)?;
    if let Err(reason) = origin.check_leads_to(position) {
        return Ok(Verdict::Differs(reason));
    }
    let is_behind =
        position.revision < copy_revision || finished_compaction < copy.compact_revision();
    let is_compacting = finished_compaction < copy_revision && copy_revision < scheduled_compaction;
    if is_behind || is_compacting {
        return Err(Error::Early);
    }
    // Unless the snapshot is compacted up to the copy's revision, it must contain the copy's newest key.
    let mut missing_newest = newest_key(copy)?.filter(|_| finished_compaction < copy_revision);
    for row in image.rows(Table::Key.name().as_bytes()) {
        let (key, record) = row?;
        let is_put = Revision::from_table_key(&key).is_some_and(|(_, is_tombstone)| !is_tombstone);
        if !is_put {
            continue;
        }
        let kv = KeyValue::decode(record)?;
        if missing_newest.as_ref() == Some(&kv) {
            missing_newest = None;
        }
        if !agrees(&kv, finished_compaction, copy)? {
            return Ok(Verdict::Differs(other_data(
                kv.mod_revision.min(copy_revision),
            )));
        }
    }
    match missing_newest {
        Some(kv) => Ok(Verdict::Differs(other_data(kv.mod_revision))),
        None => Ok(Verdict::Continues),
    }
}

/// Returns false if a row of a snapshot that is compacted at `compacted` contradicts the copy. Keys that were created
/// after the copy's revision cannot.
fn agrees(kv: &KeyValue, compacted: i64, copy: &Reader) -> Result<bool, Error> {
    let copy_revision = copy.current_revision();
    if kv.key.is_empty() || kv.create_revision > copy_revision {
        return Ok(true);
    }
    let is_newer_than_copy = kv.mod_revision > copy_revision;
    let revision = if is_newer_than_copy {
        // The row must be a later version of the key that the copy has now.
        copy_revision
    } else if kv.mod_revision <= compacted {
        // A row that has outlasted a compaction was current at each revision up to that.
        compacted.min(copy_revision)
    } else {
        // The row is uncompacted history that the copy has too. `judge` checks that part only by the copy's newest key.
        return Ok(true);
    };
    let request = RangeRequest {
        key: kv.key.clone(),
        revision,
        keys_only: is_newer_than_copy,
        ..RangeRequest::default()
    };
    let in_copy = first_key(copy, &request)?;
    Ok(can_follow(in_copy.as_ref(), revision, kv))
}

pub(crate) fn other_data(revision: i64) -> String {
    format!(
        "the source's data differs from the shadow's at revision {revision}; it was probably restored"
    )
}

/// Returns a compact revision of a snapshot, or -1 if it has none.
fn compact_revision(image: &ImageReader, name: &[u8]) -> Result<i64, Error> {
    for row in image.rows(Table::Meta.name().as_bytes()) {
        let (key, value) = row?;
        if key == name {
            return Ok(Revision::from_table_key(&value).map_or(-1, |(revision, _)| revision.main));
        }
    }
    Ok(-1)
}
