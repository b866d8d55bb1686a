//! Faults that are aimed at a short moment, which a random time would hardly ever hit. Only plans with a focus have them.
use quorate_core::MemberChange;
use quorate_disk::OperationKind;

use super::{Event, World};
use crate::plan::FaultKind;

/// Time for which a leader is in exile, in milliseconds. The others need it to elect one, and to add and start a member.
const EXILE_MS: u64 = 2_000;
/// Time for which a member gets entries that the others cannot store, before it ends for its repair, in milliseconds.
const LATE_ENTRIES_MS: u64 = 100;
/// Time for which they cannot, in milliseconds. It is longer than a restart.
const LATE_COMMIT_MS: u64 = 800;

impl World {
    /// Returns true if a fault of this kind happens at the moment that has come.
    pub(super) fn draws(&mut self, kind: FaultKind) -> bool {
        let one_in = self.plan.faults.rate(kind);
        self.draw_fault(kind, one_in).is_some()
    }

    /// Sometimes takes the power from a member that has just started, before it syncs anything further.
    pub(super) fn relapse(&mut self, number: u64) {
        if self.is_up(number) && self.draws(FaultKind::Relapse) {
            self.lose_power(number);
        }
    }

    /// Sometimes plans a power loss for the sync of the write to the log that follows.
    pub(super) fn tear_append(&mut self, number: u64) {
        if self.draws(FaultKind::TornAppend)
            && let Some(machine) = self.machines.get_mut(&number)
            && !std::mem::replace(&mut machine.is_power_loss_planned, true)
        {
            machine.disk.power_off_before(OperationKind::Sync, 0);
        }
    }

    /// Sometimes lets the sync fail that completes a received snapshot.
    pub(super) fn fail_arrival(&mut self, number: u64) {
        if self.draws(FaultKind::ArrivalFailure) {
            self.fail_next_operation(number, OperationKind::Sync);
        }
    }

    /// Sometimes moves the leadership to the member that a change removes, so that it is elected with its removal in its log.
    pub(super) fn elect_removed(&mut self, change: &MemberChange) {
        if let (MemberChange::Remove { id }, Some(leader)) = (change, self.leader())
            && self.draws(FaultKind::LateLeader)
        {
            // A leader takes no proposal during a transfer, so the change comes first.
            let result = self.handle_event(leader, Event::Inbox);
            self.finish_event(leader, result);
            self.move_leader(leader, *id);
        }
    }

    /// Sometimes stalls the other disks before a member ends for its repair, so that its log is ahead of every state. Returns the
    /// time after which it should end, in milliseconds.
    pub(super) fn delay_commits(&mut self, number: u64) -> u64 {
        if !self.draws(FaultKind::LateCommit) {
            return 1;
        }
        let until_ms = self.now_ms + LATE_ENTRIES_MS;
        for other in self.machines.keys().filter(|other| **other != number) {
            self.nemesis.stall(*other, until_ms, LATE_COMMIT_MS);
        }
        LATE_ENTRIES_MS
    }

    /// Cuts the leader off from today's members, and stops its clock, so that it believes to lead when a new member calls.
    pub(super) fn exile_leader(&mut self) {
        let Some(leader) = self.leader() else {
            return;
        };
        let now_ms = self.now_ms;
        let until_ms = self.now_ms + EXILE_MS;
        for (number, machine) in &mut self.machines {
            if *number == leader {
                machine.clock.stop_until(now_ms, until_ms);
            } else {
                self.network.cut(leader, *number, until_ms);
                self.network.cut(*number, leader, until_ms);
            }
        }
        self.operator.plan_addition();
        self.start_operator(1);
        self.write_trace(|| format!("m{leader} is in exile until {until_ms} ms"));
    }
}
