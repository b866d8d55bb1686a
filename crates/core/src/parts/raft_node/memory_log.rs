//! The tail of the raft log in memory, which implements raft's storage trait.
mod retained;

use std::collections::VecDeque;

use raft::eraftpb::{ConfState, Entry, HardState, Snapshot, SnapshotMetadata};
use raft::{GetEntriesContext, RaftState, Storage, StorageError};

use self::retained::Retained;

/// Tail of the log in memory: the entries after `base`, durable or not.
///
/// The write-ahead log has the same entries on disk. Raft reads this copy when it replicates.
#[derive(Debug)]
pub(crate) struct MemoryLog {
    /// Id of the entry before the first one kept.
    base: EntryId,
    /// **Invariant:** `entries[i].index == base.index + 1 + i`.
    entries: VecDeque<Entry>,
    entry_bytes: usize,
    /// Earlier entries that followers can get from the WAL. **Invariant:** they end at `base`.
    pub(crate) retained: Retained,
    hard_state: HardState,
    /// **Invariant:** ids ascend, as in etcd, because other members store this configuration and hash it.
    conf_state: ConfState,
    /// Position at which a snapshot for a follower can be taken. `None` while entries are applied, and before the first is.
    snapshot_at: Option<EntryId>,
}

/// Size of an entry in addition to its data, in bytes.
const ENTRY_OVERHEAD_BYTES: u64 = 24;
/// The same in the write-ahead log, approximately.
pub(crate) const STORED_OVERHEAD_BYTES: u64 = 64;

/// Index and term of an entry, which identify it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct EntryId {
    pub(crate) index: u64,
    pub(crate) term: u64,
}

impl EntryId {
    fn of(entry: &Entry) -> Self {
        Self {
            index: entry.index,
            term: entry.term,
        }
    }

    /// Returns the snapshot mark for this position.
    pub(crate) fn to_snapshot_mark(self) -> quorate_wal::SnapshotMark {
        quorate_wal::SnapshotMark {
            index: self.index,
            term: self.term,
        }
    }
}

impl MemoryLog {
    /// Creates the log from recovered entries, which follow `base` without a gap.
    pub(crate) fn new(
        base: EntryId,
        entries: Vec<Entry>,
        hard_state: HardState,
        conf_state: ConfState,
    ) -> Self {
        let mut log = Self {
            base,
            entries: VecDeque::new(),
            entry_bytes: 0,
            retained: Retained::new(base),
            hard_state,
            conf_state: sort_ids(conf_state),
            snapshot_at: None,
        };
        log.append(entries);
        log
    }

    /// Appends entries. They replace existing ones from the first new index on.
    ///
    /// # Panics
    /// Panics if there is a gap before the first entry, or if its index is not after the base. Raft guarantees neither happens.
    pub(crate) fn append(&mut self, entries: Vec<Entry>) {
        for entry in entries {
            assert!(
                entry.index > self.base.index,
                "entry {} is already compacted",
                entry.index
            );
            while self.last().index >= entry.index {
                let replaced = self
                    .entries
                    .pop_back()
                    .expect("the last index is above the base");
                self.entry_bytes -= replaced.data.len();
            }
            assert_eq!(entry.index, self.last().index + 1, "gap in the log");
            self.entry_bytes += entry.data.len();
            self.entries.push_back(entry);
        }
    }

    /// Moves the entries up to and including `index` from memory to the retained ones. Does nothing if they are already removed.
    pub(crate) fn compact(&mut self, index: u64) {
        while self.base.index < index {
            let Some(entry) = self.entries.pop_front() else {
                break;
            };
            self.entry_bytes -= entry.data.len();
            self.base = EntryId::of(&entry);
            self.retained.push(&entry);
        }
    }

    /// Returns the index up to which [`Self::compact`] must remove entries, so that at most `count` applied entries and
    /// `bytes` of data remain. Unapplied entries always remain.
    pub(crate) fn compact_point(&self, applied: u64, count: u64, bytes: usize) -> u64 {
        let by_count = applied.saturating_sub(count);
        let mut kept = self.entry_bytes;
        let mut by_bytes = self.base.index;
        for entry in &self.entries {
            if kept <= bytes {
                break;
            }
            kept -= entry.data.len();
            by_bytes = entry.index;
        }
        by_count.max(by_bytes).min(applied)
    }

    /// Clears the log and continues it after a received snapshot.
    pub(crate) fn reset(&mut self, base: EntryId, conf_state: ConfState) {
        self.base = base;
        self.retained = Retained::new(base);
        self.entries.clear();
        self.entry_bytes = 0;
        self.set_conf_state(conf_state);
        self.snapshot_at = None;
    }

    /// Sets the position of snapshots for followers: the last applied entry, or `None` while the stores apply more.
    ///
    /// **Invariant:** the configuration is the one at that position.
    pub(crate) fn set_snapshot_at(&mut self, applied: Option<EntryId>) {
        self.snapshot_at = applied;
    }

    /// Returns the kept entries up to and including an index.
    pub(crate) fn entries_until(&self, index: u64) -> impl Iterator<Item = &Entry> {
        self.entries.iter().take_while(move |e| e.index <= index)
    }

    /// Returns the kept entries after one index, up to and including another.
    pub(crate) fn entries_between(&self, after: u64, until: u64) -> impl Iterator<Item = &Entry> {
        let skipped = usize::try_from(after.saturating_sub(self.base.index)).unwrap_or(usize::MAX);
        let later = self.entries.iter().skip(skipped);
        later.take_while(move |e| e.index <= until)
    }

    /// Returns the index of the first entry that is kept, or that will be.
    pub(crate) fn first_kept(&self) -> u64 {
        self.base.index + 1
    }

    /// Returns the size of the data of all kept entries, in bytes.
    pub(crate) fn entry_bytes(&self) -> usize {
        self.entry_bytes
    }

    /// Returns the index and term of the last entry, or those of the base if no entry is kept.
    pub(crate) fn last(&self) -> EntryId {
        self.entries.back().map_or(self.base, EntryId::of)
    }

    /// Returns the size that the entries after an index have in the write-ahead log, approximately. Retained ones count too.
    pub(crate) fn stored_bytes_after(&self, index: u64) -> u64 {
        if index > self.base.index {
            return self
                .entries_between(index, u64::MAX)
                .map(stored_bytes)
                .sum();
        }
        let overhead_bytes = self.entries.len() as u64 * STORED_OVERHEAD_BYTES;
        self.retained.bytes_after(index) + self.entry_bytes as u64 + overhead_bytes
    }

    /// Returns the id of the entry before the first one kept.
    pub(crate) fn base(&self) -> EntryId {
        self.base
    }

    pub(crate) fn set_hard_state(&mut self, hard_state: HardState) {
        self.hard_state = hard_state;
    }

    pub(crate) fn set_conf_state(&mut self, conf_state: ConfState) {
        self.conf_state = sort_ids(conf_state);
    }

    pub(crate) fn conf_state(&self) -> &ConfState {
        &self.conf_state
    }

    fn entry(&self, index: u64) -> Option<&Entry> {
        let offset = index.checked_sub(self.base.index + 1)?;
        self.entries.get(usize::try_from(offset).ok()?)
    }
}

fn stored_bytes(entry: &Entry) -> u64 {
    entry.data.len() as u64 + STORED_OVERHEAD_BYTES
}

/// Returns as many of the first `entries` as fit into `limit` bytes. Raft needs at least one, however large it is.
fn first_within<'a>(entries: impl Iterator<Item = &'a Entry>, limit: u64) -> Vec<Entry> {
    let mut bytes = 0;
    let mut first = Vec::new();
    for entry in entries {
        bytes += entry.data.len() as u64 + ENTRY_OVERHEAD_BYTES;
        if bytes > limit && !first.is_empty() {
            break;
        }
        first.push(entry.clone());
    }
    first
}

/// Sorts the member ids. Raft returns them in the order of a hash table, which depends on earlier member changes.
fn sort_ids(mut conf_state: ConfState) -> ConfState {
    conf_state.voters.sort_unstable();
    conf_state.learners.sort_unstable();
    conf_state.voters_outgoing.sort_unstable();
    conf_state.learners_next.sort_unstable();
    conf_state
}

impl Storage for MemoryLog {
    fn initial_state(&self) -> raft::Result<RaftState> {
        Ok(RaftState::new(
            self.hard_state.clone(),
            self.conf_state.clone(),
        ))
    }

    /// Returns the entries in `low..high`, as many as fit into `max_size` bytes, but at least one. Retained entries are unavailable
    /// until they have been read. Raft asks for those only on behalf of a follower.
    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        _context: GetEntriesContext,
    ) -> raft::Result<Vec<Entry>> {
        let limit = max_size.into().unwrap_or(u64::MAX);
        if self.retained.contains(low) {
            let batch = self.retained.batch_from(low);
            let batch = batch.ok_or(StorageError::LogTemporarilyUnavailable)?;
            let wanted = batch.iter().take_while(|entry| entry.index < high);
            return Ok(first_within(wanted, limit));
        }
        if low <= self.base.index {
            return Err(raft::Error::Store(StorageError::Compacted));
        }
        assert!(
            high <= self.last().index + 1,
            "entries up to {high} asked of a log that ends earlier"
        );
        let wanted = (low..high).filter_map(|index| self.entry(index));
        Ok(first_within(wanted, limit))
    }

    fn term(&self, index: u64) -> raft::Result<u64> {
        if index <= self.base.index {
            return Ok(self.retained.term(index).ok_or(StorageError::Compacted)?);
        }
        self.entry(index)
            .map(|e| e.term)
            .ok_or(raft::Error::Store(StorageError::Unavailable))
    }

    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.retained.base().index + 1)
    }

    fn last_index(&self) -> raft::Result<u64> {
        Ok(self.last().index)
    }

    /// Returns the position and configuration of the current stores. The sender adds the data. No snapshot is available
    /// while a batch is being applied, or before the entry at `request_index` is; raft then tries again later.
    fn snapshot(&self, request_index: u64, _to: u64) -> raft::Result<Snapshot> {
        let Some(at) = self
            .snapshot_at
            .filter(|at| at.index > 0 && at.index >= request_index)
        else {
            return Err(raft::Error::Store(
                StorageError::SnapshotTemporarilyUnavailable,
            ));
        };
        let mut metadata = SnapshotMetadata {
            index: at.index,
            term: at.term,
            ..SnapshotMetadata::default()
        };
        metadata.set_conf_state(self.conf_state.clone());
        let mut snapshot = Snapshot::default();
        snapshot.set_metadata(metadata);
        Ok(snapshot)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(index: u64, term: u64) -> Entry {
        Entry {
            index,
            term,
            data: vec![0; 10].into(),
            ..Entry::default()
        }
    }

    fn log(last: u64) -> MemoryLog {
        let entries = (4..=last).map(|i| entry(i, 2)).collect();
        MemoryLog::new(
            EntryId { index: 3, term: 1 },
            entries,
            HardState::default(),
            ConfState::default(),
        )
    }

    #[test]
    fn conflicting_entries_replace_the_tail() {
        let mut log = log(9);
        log.append(vec![entry(6, 3)]);
        assert_eq!(log.last(), EntryId { index: 6, term: 3 });
        assert_eq!(log.term(5).unwrap(), 2);
        assert_eq!(log.entry_bytes, 30);
    }

    #[test]
    fn compaction_keeps_term_before_first_entry() {
        let mut log = log(9);
        log.compact(7);
        assert_eq!((log.first_kept(), log.first_index().unwrap()), (8, 4));
        log.retained.drop_until(7);
        assert_eq!(log.first_index().unwrap(), 8);
        assert_eq!(log.term(7).unwrap(), 2);
        assert!(matches!(
            log.term(6),
            Err(raft::Error::Store(StorageError::Compacted))
        ));
        log.compact(100);
        assert_eq!(log.last(), EntryId { index: 9, term: 2 });
    }

    #[test]
    fn compact_point_is_limited_by_count_bytes_and_applied_index() {
        let log = log(103);
        assert_eq!(log.compact_point(100, 40, usize::MAX), 60);
        assert_eq!(log.compact_point(100, 1000, 100), 93);
        assert_eq!(log.compact_point(50, 1000, 0), 50);
    }

    #[test]
    #[should_panic(expected = "gap in the log")]
    fn appending_entry_after_gap_panics() {
        log(9).append(vec![entry(11, 2)]);
    }
}
