//! An earlier state of a damaged database, rebuilt from a WAL that has its first entry but ends before the database does.
//!
//! A slow copy has such a WAL if that was copied first. The state has the old rows that the database has lost.
use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Unbounded};
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use quorate_backend::{Revision, Scanned, Scanner, Table, TableRow};
use quorate_disk::Disk;
use quorate_wal::SalvagedLog;

use super::copy::compact_revision;
use super::{AnyError, MARK_KEY, rebuild};

/// The rebuilt database.
pub(super) struct EarlierState {
    pub(super) scanner: Scanner,
    /// Revision up to which it replaces lost rows exactly. It is 0 if no readable row confirms it, or if a compaction may hide a
    /// later deletion of its keys.
    pub(super) exact_revision: i64,
    /// The last change of each key, with true if it is a deletion.
    last_changes: BTreeMap<Revision, (Bytes, bool)>,
}

impl EarlierState {
    /// Rebuilds the state at `path` from the committed entries of `log`. `other_rows` are the rows of `damaged` outside
    /// its table of keys.
    ///
    /// Returns `None`, and may leave a file, if the log has no earlier state, if `damaged` was salvaged before, or if
    /// its readable rows contradict the result.
    pub(super) fn rebuild(
        disk: &Arc<dyn Disk>,
        log: &SalvagedLog,
        damaged: &mut Scanner,
        other_rows: &[TableRow],
        path: &Path,
    ) -> Result<Option<EarlierState>, AnyError> {
        let last_in_log = log.entries_after(0).last().map_or(0, |entry| entry.index);
        let last_committed = last_in_log.min(log.hard_state.commit);
        let was_salvaged = other_rows
            .iter()
            .any(|(table, key, _)| *table == Table::Meta && key == MARK_KEY);
        if was_salvaged || last_committed >= damaged.applied().index {
            return Ok(None);
        }
        let Some((_, rebuilt)) = rebuild::rebuild_up_to(disk, log, last_committed, path)? else {
            return Ok(None);
        };
        let mut scanner = Scanner::open(&**disk, path)?;
        let mut keys = BTreeMap::new();
        let mut revisions = Vec::new();
        scanner.visit_keys(|scanned| {
            if let Scanned::Row {
                revision,
                tombstone,
                key,
            } = scanned
            {
                keys.insert(key, (revision, tombstone));
                revisions.push(revision);
            }
        });
        // All rows that both databases can read must be equal. At least one such row confirms the rebuilt state.
        let mut is_confirmed = false;
        for revision in revisions {
            if let Some(damaged_record) = damaged.record(revision)
                && let Some(rebuilt_record) = scanner.record(revision)
            {
                if damaged_record != rebuilt_record {
                    return Ok(None);
                }
                is_confirmed = true;
            }
        }
        let is_exact = is_confirmed && compact_revision(other_rows) <= rebuilt.revision;
        let changes = keys.into_iter();
        let changes = changes.map(|(key, (revision, tombstone))| (revision, (key, tombstone)));
        Ok(Some(EarlierState {
            scanner,
            exact_revision: if is_exact { rebuilt.revision } else { 0 },
            last_changes: changes.collect(),
        }))
    }

    /// Returns the last changes of keys between two revisions, in order.
    pub(super) fn changes_between(
        &self,
        after: Option<Revision>,
        before: Option<Revision>,
    ) -> impl Iterator<Item = (&Revision, &(Bytes, bool))> {
        let [after, before] = [after, before].map(|bound| bound.map_or(Unbounded, Excluded));
        self.last_changes.range((after, before))
    }
}
