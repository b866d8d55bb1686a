//! Checks that a member still has its durable data when it starts again.
use std::collections::BTreeMap;

use quorate_core::RecoveredLog;
use quorate_wal::{Batch, HardState};

/// Durable part of one member's log: entries, term and vote.
#[derive(Debug, Default)]
pub(crate) struct DurableLog {
    /// Terms of the entries, by index.
    terms: BTreeMap<u64, u64>,
    snapshot_index: u64,
    hard_state: HardState,
    /// Last vote that was sent to other members: its term and candidate.
    announced_vote: (u64, u64),
    /// Appended batches for which no sync was requested yet.
    unsynced: Vec<Batch>,
    /// Index from which an unfinished write may have replaced older entries.
    uncertain_from: Option<u64>,
}

impl DurableLog {
    /// Records batches that the log has appended. Returns true if they are durable.
    pub(crate) fn record_append(&mut self, batches: &[Batch]) -> bool {
        let is_synced = batches.iter().any(|b| b.must_sync || b.snapshot.is_some());
        self.unsynced.extend_from_slice(batches);
        if is_synced {
            for batch in std::mem::take(&mut self.unsynced) {
                self.apply_batch(&batch);
            }
        }
        is_synced
    }

    fn apply_batch(&mut self, batch: &Batch) {
        if let Some(mark) = batch.snapshot {
            self.snapshot_index = self.snapshot_index.max(mark.index);
            if self.terms.get(&mark.index) != Some(&mark.term) {
                // The log starts again after the snapshot, unless it holds the entry at that index.
                self.terms.clear();
            }
            self.terms = self.terms.split_off(&(mark.index + 1));
        }
        if let Some(first) = batch.entries.first() {
            self.terms.split_off(&first.index);
            let entries = batch.entries.iter().map(|e| (e.index, e.term));
            self.terms.extend(entries);
        }
        self.hard_state = batch.hard_state.unwrap_or(self.hard_state);
    }

    /// Records a vote that is sent to other members. Returns an error text if the member already voted for another candidate in
    /// this term.
    pub(crate) fn record_vote(&mut self, term: u64, candidate: u64) -> Option<String> {
        let (before, other) = self.announced_vote;
        if term == before && candidate != other {
            return Some(format!(
                "votes for {candidate:x} in term {term}, in which it voted for {other:x}"
            ));
        }
        self.announced_vote = self.announced_vote.max((term, candidate));
        None
    }

    /// Records that the process ended while `writing` was being appended. Entries that these or other unsynced batches
    /// may have replaced are no longer required at the next start.
    pub(crate) fn record_crash(&mut self, writing: &[Batch]) {
        let open = self.unsynced.iter().chain(writing);
        let first = |b: &Batch| {
            let mark = b.snapshot.map(|m| m.index.min(self.snapshot_index + 1));
            let entry = b.entries.first().map(|e| e.index);
            mark.into_iter().chain(entry).min()
        };
        self.uncertain_from = open.filter_map(first).min();
        self.unsynced.clear();
    }

    /// Records that a repair may mark a state in the log. The entries after it may go if the log has another one there.
    pub(crate) fn allow_mark(&mut self, index: u64, term: u64) {
        if self.terms.get(&index).is_some_and(|own| *own != term) {
            self.terms.split_off(&index);
        }
    }

    /// Compares the expected log with the one that a start recovered. Returns an error text if something is missing.
    pub(crate) fn check_recovered(&self, log: &RecoveredLog) -> Option<String> {
        let doubtful_from = self.uncertain_from.unwrap_or(u64::MAX);
        if log.snapshot.index < self.snapshot_index {
            return Some(format!(
                "the log begins at {}, but the mark of snapshot {} was durable",
                log.snapshot.index, self.snapshot_index
            ));
        }
        let found: BTreeMap<u64, u64> = log.entries.iter().map(|e| (e.index, e.term)).collect();
        for (index, term) in self.terms.range(log.snapshot.index + 1..) {
            if *index >= doubtful_from {
                break;
            }
            if found.get(index) != Some(term) {
                return Some(format!(
                    "entry {index} of term {term} was durable, but the log holds {:?} there and ends at {:?}",
                    found.get(index),
                    log.entries.last().map(|e| e.index)
                ));
            }
        }
        let before = self.hard_state;
        let now = log.hard_state;
        let (term, vote) = self.announced_vote;
        if now.term < term || now.term == term && now.vote != vote {
            return Some(format!(
                "it told of its vote for {vote:x} in term {term}, but the log says vote {:x} in term {}",
                now.vote, now.term
            ));
        }
        let is_vote_lost = before.vote != 0 && before.vote != now.vote;
        if now.term < before.term || now.term == before.term && is_vote_lost {
            return Some(format!(
                "vote {:x} in term {} was durable, but the log says vote {:x} in term {}",
                before.vote, before.term, now.vote, now.term
            ));
        }
        None
    }

    /// Replaces the expected log by the one that a start recovered. All of it is durable.
    pub(crate) fn reset(&mut self, log: &RecoveredLog) {
        *self = Self {
            terms: log.entries.iter().map(|e| (e.index, e.term)).collect(),
            snapshot_index: log.snapshot.index,
            hard_state: log.hard_state,
            announced_vote: self.announced_vote,
            unsynced: Vec::new(),
            uncertain_from: None,
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_wal::Entry;

    fn entry(index: u64, term: u64) -> Entry {
        Entry {
            index,
            term,
            kind: 0,
            data: bytes::Bytes::new(),
        }
    }

    fn batch(entries: &[(u64, u64)], term: u64, vote: u64) -> Batch {
        Batch {
            entries: entries.iter().map(|(i, t)| entry(*i, *t)).collect(),
            hard_state: Some(HardState {
                term,
                vote,
                commit: 0,
            }),
            must_sync: true,
            ..Batch::default()
        }
    }

    fn log(entries: &[(u64, u64)], term: u64, vote: u64) -> RecoveredLog {
        RecoveredLog {
            entries: entries.iter().map(|(i, t)| entry(*i, *t)).collect(),
            hard_state: HardState {
                term,
                vote,
                commit: 0,
            },
            ..RecoveredLog::default()
        }
    }

    #[test]
    fn lost_entry_and_vote_are_detected_and_overwritten_entry_is_allowed() {
        let mut durable = DurableLog::default();
        durable.record_append(&[batch(&[(1, 1), (2, 1)], 1, 7)]);
        assert_eq!(
            durable.check_recovered(&log(&[(1, 1), (2, 1), (3, 1)], 1, 7)),
            None
        );
        assert!(durable.check_recovered(&log(&[(1, 1)], 1, 7)).is_some());
        assert!(
            durable
                .check_recovered(&log(&[(1, 1), (2, 1)], 1, 0))
                .is_some()
        );
        assert_eq!(durable.check_recovered(&log(&[(1, 1), (2, 1)], 2, 0)), None);
        durable.record_crash(&[batch(&[(2, 3)], 3, 0)]);
        assert_eq!(durable.check_recovered(&log(&[(1, 1), (2, 3)], 3, 0)), None);
        assert!(durable.check_recovered(&log(&[], 3, 0)).is_some());
    }

    #[test]
    fn changed_or_lost_announced_vote_is_detected() {
        let mut durable = DurableLog::default();
        assert_eq!(durable.record_vote(2, 7), None);
        assert_eq!(durable.record_vote(2, 7), None);
        assert_eq!(durable.check_recovered(&log(&[], 2, 7)), None);
        assert_eq!(durable.check_recovered(&log(&[], 3, 0)), None);
        assert!(durable.check_recovered(&log(&[], 2, 0)).is_some());
        assert!(durable.check_recovered(&log(&[], 1, 7)).is_some());
        durable.reset(&log(&[], 2, 7));
        assert!(durable.record_vote(2, 8).is_some());
        assert_eq!(durable.record_vote(3, 8), None);
    }
}
