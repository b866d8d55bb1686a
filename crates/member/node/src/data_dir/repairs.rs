//! The file `member/repairs.json`: the last repairs of a member, which limit further ones.
use serde::{Deserialize, Serialize};

/// Time within which repairs count against a limit, in milliseconds.
const DAY_MS: u64 = 24 * 3_600_000;
/// Number of repairs that are remembered.
const REMEMBERED_MAX: usize = 16;

/// Kind of fault that a repair mends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Fault {
    /// The database cannot be read, wholly or in part.
    Damage,
    /// The state differs from that of a majority.
    Divergence,
    /// The disk or the log is lost, and the member needs a new id.
    Loss,
}

/// The last repairs of a member, the oldest first.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Repairs(Vec<Repaired>);

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Repaired {
    unix_time_ms: u64,
    fault: Fault,
    cause: String,
    /// Id that the member has left in a rejoin.
    old_id: Option<u64>,
    /// Index of the last entry that the old state may have had.
    index: Option<u64>,
}

impl Fault {
    /// Returns the number of repairs in a day after which a member stops. A second divergence indicates a bug, which
    /// another repair would hide. Repeated damage indicates a failing disk.
    fn repairs_per_day_max(self) -> usize {
        match self {
            Self::Damage | Self::Loss => 3,
            Self::Divergence => 1,
        }
    }
}

impl Repairs {
    /// Returns true if a fault may be repaired now. A repair in the future counts too, because the clock may have been set back.
    #[must_use]
    pub fn allows(&self, fault: Fault, unix_time_ms: u64) -> bool {
        let is_recent =
            |r: &&Repaired| r.fault == fault && r.unix_time_ms.abs_diff(unix_time_ms) < DAY_MS;
        self.0.iter().filter(is_recent).count() < fault.repairs_per_day_max()
    }

    /// Returns the time of the last repair of a fault that is not in the future.
    pub(crate) fn last_ms(&self, fault: Fault, unix_time_ms: u64) -> Option<u64> {
        let times = self
            .0
            .iter()
            .filter(|repair| repair.fault == fault)
            .map(|repair| repair.unix_time_ms);
        times.filter(|ms| *ms <= unix_time_ms).max()
    }

    /// Returns the time, the fault and the cause of each repair.
    pub(crate) fn all(&self) -> impl Iterator<Item = (u64, Fault, &str)> {
        self.0.iter().map(|r| (r.unix_time_ms, r.fault, &*r.cause))
    }

    /// Adds a repair, and forgets the oldest ones beyond `REMEMBERED_MAX`.
    pub fn add(&mut self, fault: Fault, cause: &str, unix_time_ms: u64) {
        self.0.push(Repaired {
            unix_time_ms,
            fault,
            cause: cause.to_owned(),
            old_id: None,
            index: None,
        });
        self.0.drain(..self.0.len().saturating_sub(REMEMBERED_MAX));
    }

    /// Notes the last entry that the state before the last repair may have had.
    pub(crate) fn set_last_index(&mut self, index: u64) {
        if let Some(added) = self.0.last_mut() {
            added.index = Some(index);
        }
    }

    /// Returns the index that `set_last_index` has recorded for the last repair of a divergence.
    pub(crate) fn diverged_index(&self) -> Option<u64> {
        self.0.iter().rfind(|r| r.fault == Fault::Divergence)?.index
    }

    /// Adds a rejoin.
    pub fn add_rejoin(&mut self, old_id: Option<u64>, unix_time_ms: u64) {
        self.add(Fault::Loss, "rejoined under a new id", unix_time_ms);
        if let Some(added) = self.0.last_mut() {
            added.old_id = old_id;
        }
    }

    /// Returns true if the member has had this id before a rejoin.
    #[must_use]
    pub fn has_left(&self, id: u64) -> bool {
        self.0.iter().any(|repaired| repaired.old_id == Some(id))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repair_in_the_future_is_not_the_last_one() {
        let mut repairs = Repairs::default();
        repairs.add_rejoin(None, 5);
        repairs.add_rejoin(None, 400 * DAY_MS);
        assert_eq!(repairs.last_ms(Fault::Loss, DAY_MS), Some(5));
    }

    #[test]
    fn second_divergence_and_fourth_damage_of_a_day_are_not_repaired() {
        let mut history = Repairs::default();
        history.add(Fault::Divergence, "", DAY_MS);
        assert!(!history.allows(Fault::Divergence, 2 * DAY_MS - 1));
        assert!(history.allows(Fault::Divergence, 2 * DAY_MS));
        for _ in 0..3 {
            assert!(history.allows(Fault::Damage, DAY_MS));
            history.add(Fault::Damage, "", DAY_MS);
        }
        assert!(!history.allows(Fault::Damage, DAY_MS));
    }
}
