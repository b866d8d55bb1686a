//! Plans of the seeds with a focus: short, and with much of what one rare case needs.

use super::limits::with_queue_limits;
use super::{FaultKind as K, Faults, Plan};
use crate::Random;

/// First seed with a focus.
pub const FOCUSED_SEEDS_FROM: u64 = 5_000_000_000_000;
/// Number of consecutive seeds with the same focus.
const BLOCK_SEEDS: u64 = 1_000_000_000;

/// Case that other seeds seldom reach.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Focus {
    /// Writes of the log that a crash tears, one after the other.
    TornLog,
    /// Snapshots that arrive during defragmentations, crashes and failures of the disk.
    Snapshots,
    /// Renewals beside checkpoints and changes of the leader.
    Checkpoints,
    /// Leases whose keys belong to several users.
    Permissions,
    /// Members that are elected while they are being removed.
    Removals,
    /// Members that join while an old leader stands still.
    StaleLeader,
    /// Watchers beside compactions of deleted keys.
    Tombstones,
    /// Damaged databases among members with several histories, in the world of the operator's mistakes.
    DamagedForks,
    /// Crashes at the beginning of a segment of the log.
    Segments,
    /// Changes of members that many clients request at once.
    Changes,
    /// Members that stand still for longer than their requests may take.
    Pauses,
    /// Members whose digests differ although their states are equal.
    Digests,
    /// Repairs while entries wait for a majority, and while another member differs too.
    Repairs,
    /// Files that are replaced while calls fail after a part of their effect, also on shares.
    Replacements,
    /// Lost directories, copies and moves, in the world of the operator's mistakes.
    Sequences,
    /// Elections, restarts and transfers while a member cannot be dialed.
    Firewall,
}

impl Focus {
    /// All kinds, in the order of their seeds.
    const ALL: [Self; 16] = [
        Self::TornLog,
        Self::Snapshots,
        Self::Checkpoints,
        Self::Permissions,
        Self::Removals,
        Self::StaleLeader,
        Self::Tombstones,
        Self::DamagedForks,
        Self::Segments,
        Self::Changes,
        Self::Pauses,
        Self::Digests,
        Self::Repairs,
        Self::Replacements,
        Self::Sequences,
        Self::Firewall,
    ];

    /// Returns the focus of a seed, if it has one.
    pub fn of_seed(seed: u64) -> Option<Self> {
        let block = seed.checked_sub(FOCUSED_SEEDS_FROM)? / BLOCK_SEEDS;
        Self::ALL.get(usize::try_from(block).ok()?).copied()
    }

    /// Returns a seed with a focus. Consecutive numbers give each focus in turn.
    pub fn seed(number: u64) -> u64 {
        let count = Self::ALL.len() as u64;
        FOCUSED_SEEDS_FROM + number % count * BLOCK_SEEDS + number / count % BLOCK_SEEDS
    }

    /// Returns true if its seeds run a [`Plan`], and not the world of the operator's mistakes.
    pub fn has_plan(self) -> bool {
        !matches!(self, Self::DamagedForks | Self::Sequences)
    }

    /// Returns the kinds of faults with their rates. A plan has about three of four.
    #[rustfmt::skip]
    fn faults(self) -> &'static [(K, u64)] {
        match self {
            Self::TornLog => &[(K::TornAppend, 10), (K::Die, 400), (K::SyncFailure, 3_000), (K::Relapse, 3), (K::Delay, 40)],
            Self::Snapshots => &[(K::Cut, 500), (K::Torn, 1_500), (K::Kill, 1_500), (K::ArrivalFailure, 4), (K::Truncation, 2)],
            Self::Checkpoints => &[(K::Transfer, 700), (K::Delay, 150), (K::Stall, 2_500), (K::Kill, 3_000)],
            Self::Removals => &[(K::Membership, 200), (K::LateLeader, 1), (K::Stall, 1_000)],
            Self::StaleLeader => &[(K::Exile, 2_000), (K::Standstill, 3_000), (K::Delay, 10)],
            Self::Tombstones => &[(K::Kill, 3_000), (K::ClientCut, 1_500)],
            Self::Segments => &[(K::TornAppend, 10), (K::Torn, 300)],
            Self::Changes => &[(K::Delay, 150), (K::Stall, 1_000)],
            Self::Pauses => &[(K::Freeze, 1_200), (K::Delay, 40)],
            Self::Digests => &[(K::Diverge, 1_000), (K::Transfer, 2_000)],
            Self::Repairs => &[(K::Diverge, 300), (K::LateCommit, 2)],
            Self::Replacements => &[(K::Replacement, 700), (K::NameFailure, 700), (K::Share, 1_500), (K::Cut, 1_000), (K::Torn, 1_500)],
            Self::Firewall => &[(K::Transfer, 700), (K::Kill, 2_000), (K::Stop, 3_000), (K::Pause, 1_500), (K::Slow, 1_500), (K::Bridge, 3_000)],
            Self::Permissions | Self::DamagedForks | Self::Sequences => &[],
        }
    }
}

impl Plan {
    /// Turns a drawn plan into one with a focus. The workload adapts its operations too.
    pub(super) fn focus_on(&mut self, focus: Focus) {
        let mut random = Random::for_purpose(self.seed, "focus");
        self.members = 3;
        self.length_ms = 5_000;
        self.is_beyond = false;
        self.clients = 4;
        self.think_ms = random.choose(&[20, 60]);
        self.faults = Faults::none();
        for (kind, rate) in focus.faults().iter().filter(|_| !random.one_in(4)) {
            self.faults = std::mem::take(&mut self.faults).with(*kind, *rate);
        }
        let limits = &mut self.limits;
        limits.tick_ms = random.choose(&[20, 50]);
        limits.election_ticks = 5;
        limits.quota_bytes = 0;
        limits.has_quota = false;
        limits.sync_ms = limits.sync_ms.min(10);
        match focus {
            Focus::TornLog => {
                limits.thresholds = with_queue_limits(limits.thresholds, |usual, _| usual);
                limits.batch_bytes = 1 << 16;
                limits.segment_bytes = 128 << 10;
                limits.snapshot_count = 300;
            }
            Focus::Snapshots | Focus::Replacements => {
                (limits.snapshot_count, limits.catchup_entries) = (5, 1)
            }
            Focus::Checkpoints => (limits.checkpoint_ms, self.length_ms) = (Some(500), 10_000),
            Focus::Removals | Focus::StaleLeader => {
                limits.strict = false;
                self.has_mixed_flags = false;
                self.members = 5;
            }
            Focus::Tombstones => limits.compaction_rows = 1,
            Focus::Segments => limits.segment_bytes = 8 << 10,
            Focus::Changes => self.clients = 6,
            Focus::Pauses => (self.length_ms, self.think_ms) = (12_000, 60),
            Focus::Repairs => (self.members, self.has_repairs) = (random.choose(&[3, 5, 5]), true),
            Focus::Firewall => {
                (limits.snapshot_count, limits.catchup_entries) = (10_000, 5_000);
                self.members = random.choose(&[2, 3, 3, 5]);
                self.has_handshakes = true;
                self.faults = std::mem::take(&mut self.faults).with(K::Firewall, 500);
            }
            Focus::Permissions | Focus::DamagedForks | Focus::Digests | Focus::Sequences => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn consecutive_numbers_give_each_focus() {
        let foci = Vec::from_iter((96..112).map(|number| Focus::of_seed(Focus::seed(number))));
        assert_eq!(foci, Focus::ALL.map(Some));
        assert_eq!(Focus::of_seed(FOCUSED_SEEDS_FROM - 1), None);
    }
}
