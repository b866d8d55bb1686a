//! Checks the batches of an append before anything is written.

use super::Wal;
use crate::encoder::Item;
use crate::error::out_of_order;
use crate::fields::file_len;
use crate::log_extent::LogExtent;
use crate::record::PAYLOAD_BYTES_MAX;
use crate::{Batch, Error, HardState, SnapshotMark};

/// Maximum size of one append in bytes.
const APPEND_BYTES_MAX: u64 = 2 << 30;

/// Records of an append, and the state of the log after it.
pub(super) struct Plan<'a> {
    /// Records, each with true if it is the last one of its batch.
    pub(super) items: Vec<(Item<'a>, bool)>,
    pub(super) extent: LogExtent,
    pub(super) hard_state: HardState,
    pub(super) len_max: u64,
    pub(super) max_index: u64,
    pub(super) must_sync: bool,
}

impl Wal {
    /// Checks the batches against the content of the log and lists the records to write.
    pub(super) fn plan<'a>(&self, batches: &'a [Batch]) -> Result<Plan<'a>, Error> {
        let mut plan = Plan {
            items: Vec::with_capacity(batches.iter().map(|batch| batch.entries.len() + 1).sum()),
            extent: self.extent.clone(),
            hard_state: self.hard_state,
            len_max: 0,
            max_index: 0,
            must_sync: false,
        };
        for batch in batches {
            plan.add(batch)?;
        }
        if plan.len_max > APPEND_BYTES_MAX {
            return Err(Error::TooLarge {
                bytes: plan.len_max,
                bytes_max: APPEND_BYTES_MAX,
            });
        }
        Ok(plan)
    }
}

impl<'a> Plan<'a> {
    /// Checks a batch against the planned state and adds its records: snapshot mark, entries, hard state. Skips a mark
    /// or hard state that has not changed. Flags the last record as the end of the batch, and updates the plan's size
    /// and whether it must be synced.
    fn add(&mut self, batch: &'a Batch) -> Result<(), Error> {
        let start = self.items.len();
        self.must_sync |= batch.must_sync || batch.snapshot.is_some();
        if let Some(mark) = batch.snapshot
            && mark != self.extent.mark()
        {
            self.check_term(mark)?;
            self.extent.set_mark(mark)?;
            self.items.push((Item::Snapshot(mark), false));
        }
        for entry in &batch.entries {
            let bytes = file_len(entry.data.len());
            if bytes > PAYLOAD_BYTES_MAX {
                return Err(Error::TooLarge {
                    bytes,
                    bytes_max: PAYLOAD_BYTES_MAX,
                });
            }
            if entry.index <= self.hard_state.commit {
                return Err(out_of_order(
                    "entry replaces a committed one",
                    self.hard_state.commit,
                    entry.index,
                ));
            }
            self.extent.push(entry.index, entry.term)?;
            self.max_index = self.max_index.max(entry.index);
            self.items.push((Item::Entry(entry), false));
        }
        if let Some(state) = batch.hard_state
            && state != self.hard_state
        {
            self.set_hard_state(state)?;
        }
        self.check_commit()?;
        if self.items.len() > start
            && let Some((_, last_of_batch)) = self.items.last_mut()
        {
            *last_of_batch = true;
        }
        let added = self.items.get(start..).unwrap_or_default();
        self.len_max += added.iter().map(|(item, _)| item.len_max()).sum::<u64>();
        Ok(())
    }

    /// Adds a hard state record. Fails if the term goes back.
    fn set_hard_state(&mut self, state: HardState) -> Result<(), Error> {
        if state.term < self.hard_state.term {
            let bound = self.hard_state.term;
            return Err(out_of_order("term decreases", bound, state.term));
        }
        self.hard_state = state;
        self.items.push((Item::HardState(state), false));
        Ok(())
    }

    /// Fails if a mark has another term than the committed entry at its index. It would discard all later entries.
    fn check_term(&self, mark: SnapshotMark) -> Result<(), Error> {
        match self.extent.term_at(mark.index) {
            Some(term) if term != mark.term && mark.index <= self.hard_state.commit => {
                let what = "snapshot mark does not have the term of its committed entry";
                Err(out_of_order(what, term, mark.term))
            }
            _ => Ok(()),
        }
    }

    /// Fails if the commit index is after the last entry. Such a log could not be opened.
    fn check_commit(&self) -> Result<(), Error> {
        let commit = self.hard_state.commit;
        let last = self.extent.next() - 1;
        if commit > last {
            return Err(out_of_order(
                "commit is beyond the last entry",
                last,
                commit,
            ));
        }
        Ok(())
    }
}
