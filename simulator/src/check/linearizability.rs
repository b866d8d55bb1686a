//! Checks reads against the order of all earlier responses.
//!
//! Every response depends on a log index: that of a write is the index of its entry, that of a read is the member's applied
//! index. So a history is linearizable if each response is correct for its index, and no read uses an index below one that some
//! client knew of when the read began. The log itself guarantees the order of the writes: an entry has a higher index than all
//! entries that were committed when it was requested.
use std::collections::BTreeMap;

use super::Violation;

/// Highest index of all responses, and the state that each member showed since its last start.
#[derive(Debug, Default)]
pub struct LinearizabilityChecker {
    newest_answered: u64,
    /// By machine: its start number, and the highest index and revision that a read has shown since then.
    shown_by_member: BTreeMap<u64, (u64, u64, i64)>,
}

impl LinearizabilityChecker {
    /// Returns the highest index of all responses so far. A linearizable read that begins now must not use a lower one.
    pub fn newest_answered(&self) -> u64 {
        self.newest_answered
    }

    /// Records a response that depends on a log index.
    pub fn record_answer(&mut self, index: u64) {
        self.newest_answered = self.newest_answered.max(index);
    }

    /// Checks that a linearizable read, served at the applied index `index`, is not older than `since`: the highest log
    /// index that any response had shown when the read began. Records `index`.
    ///
    /// # Errors
    /// The read is stale.
    pub fn check_linearizable(
        &mut self,
        machine: u64,
        since: u64,
        index: u64,
    ) -> Result<(), Violation> {
        if index < since {
            let text =
                format!("m{machine} reads what entry {index} left after entry {since} was told of");
            return Err(Violation::new("linearizable reads", text));
        }
        self.record_answer(index);
        Ok(())
    }

    /// Checks that the reads of one member never go back between two starts.
    ///
    /// # Errors
    /// The read shows an older state than an earlier one.
    pub fn check_monotonic(
        &mut self,
        machine: u64,
        epoch: u64,
        index: u64,
        revision: i64,
    ) -> Result<(), Violation> {
        let shown = self.shown_by_member.entry(machine).or_insert((epoch, 0, 0));
        if shown.0 != epoch {
            *shown = (epoch, 0, 0);
        }
        if index < shown.1 || revision < shown.2 {
            let text = format!(
                "m{machine} showed entry {} at revision {}, and now entry {index} at {revision}",
                shown.1, shown.2
            );
            return Err(Violation::new("reads of a member never go back", text));
        }
        *shown = (epoch, index, revision);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stale_linearizable_read_is_detected() {
        let mut history = LinearizabilityChecker::default();
        history.record_answer(5);
        let since = history.newest_answered();
        history.record_answer(9);
        assert_eq!(history.check_linearizable(1, since, 5), Ok(()));
        assert_eq!(
            history.check_linearizable(1, history.newest_answered(), 9),
            Ok(())
        );
        let stale = history
            .check_linearizable(1, history.newest_answered(), 8)
            .unwrap_err();
        assert_eq!(stale.check, "linearizable reads");
    }

    #[test]
    fn read_older_than_earlier_read_is_detected() {
        let mut history = LinearizabilityChecker::default();
        history.check_linearizable(1, 0, 7).unwrap();
        assert!(
            history
                .check_linearizable(2, history.newest_answered(), 6)
                .is_err()
        );
    }

    #[test]
    fn reads_of_member_go_back_only_after_restart() {
        let mut history = LinearizabilityChecker::default();
        history.check_monotonic(1, 1, 5, 3).unwrap();
        history.check_monotonic(2, 1, 4, 2).unwrap();
        assert!(history.check_monotonic(1, 1, 4, 3).is_err());
        assert!(history.check_monotonic(1, 1, 6, 2).is_err());
        assert_eq!(history.check_monotonic(1, 2, 4, 2), Ok(()));
    }
}
