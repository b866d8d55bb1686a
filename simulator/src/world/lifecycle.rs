//! Starts and stops of members. `starts.rs` decides about a start.
use quorate_core::DIVERGED_MESSAGE;
use quorate_node::Failure;
use quorate_node::start::{LastFailure, Plan};

use super::corruption_check::STOPPED_BY_OPERATOR;
use super::starts::{Cause, Starting};
use super::{Event, WorkloadEvent, World};
use crate::Machine;
use crate::check::Violation;
use crate::node::{CLUSTER_VERSION, EMPTY_DISK, OLD_COPY, Status};
use crate::plan::FaultKind;

/// Milliseconds that a stopping member waits for a new leader, as in the server's raft loop.
const TRANSFER_MS: u64 = 2_000;
/// Milliseconds until a member that stopped because of an error is started again.
const RESTART_MS: u64 = 100;

impl World {
    /// Returns the machine `number` if its member is down, may start again, and the machine is still in `epoch`.
    pub(super) fn machine_to_start(&self, number: u64, epoch: u64) -> Option<&Machine> {
        let is_due =
            |m: &&Machine| m.running.is_none() && m.epoch == epoch && m.status == Status::Down;
        self.machines.get(&number).filter(is_due)
    }

    /// Starts a member with the data on its disk.
    pub(super) fn open_and_run(&mut self, starting: &Starting, plan: Plan) {
        let number = starting.number;
        let now_ms = self.now_ms;
        let has_other_limits = self.draw_limits_again(number);
        let Some(machine) = self.machines.get_mut(&number) else {
            return;
        };
        let opened =
            machine.start_from_disk(now_ms, &starting.state, plan, self.plan.has_handshakes);
        if !machine.has_power() {
            self.write_trace(|| format!("m{number} loses power while it starts"));
            self.hit("power lost while starting");
            return self.lose_power(number);
        }
        let found = match opened {
            Ok(found) => found,
            Err((last, why)) => return self.handle_failed_start(number, last, why),
        };
        if let Some(why) = found.violation {
            return self.fail(Violation::new("durability", format!("m{number}: {why}")));
        }
        if let Some(why) = found.mismatch {
            let text = format!("m{number}: {why}");
            return self.fail(Violation::new("voters are the members", text));
        }
        self.write_trace(|| {
            let new = if found.is_new { ", new" } else { "" };
            format!(
                "m{number} starts{new}, {} entries behind its log",
                found.unapplied
            )
        });
        self.count_start(number, &found, has_other_limits);
        let first = 1 + self.random.below(self.plan.limits.tick_ms);
        self.after(first, number, Event::Tick);
        self.start_feed(number);
        self.start_comparisons(number);
        self.promote_when_caught_up(number);
        self.finish_event(number, Ok(()));
        self.relapse(number);
    }

    /// Sometimes draws new limits for a member that restarts. Returns true if it did.
    fn draw_limits_again(&mut self, number: u64) -> bool {
        let one_in = self.plan.faults.rate(FaultKind::Limits);
        let Some(machine) = self.machines.get_mut(&number) else {
            return false;
        };
        let draws = machine.epoch > 0 && machine.random.one_in(one_in);
        if draws {
            machine.limits.draw_member_limits(&mut machine.random);
            if self.plan.has_mixed_flags {
                machine.limits.draw_flags(&mut machine.random);
            }
        }
        draws
    }

    /// Handles a start that failed with the error `why`. That is a violation without a disk fault.
    fn handle_failed_start(&mut self, number: u64, last: LastFailure, why: String) {
        let may_fail = self.may_fail(number);
        let damage = self.machines.get(&number).and_then(|m| m.damage);
        let is_final = damage.is_some();
        self.count_damage_found(damage);
        self.write_trace(|| format!("m{number} does not start: {why}"));
        self.end_process(number, None);
        if !may_fail {
            let text = format!("m{number} does not start: {why}");
            return self.fail(Violation::new("disks that nothing happened to", text));
        }
        self.hit(match is_final {
            true => "member refused to start on a damaged disk",
            false => "start failed and was tried again",
        });
        self.go_on_after(number, last, Cause { why, is_final });
    }

    /// Ends a process with its last failure. Only an operator can help a member for which that is final.
    pub(super) fn exit(&mut self, number: u64, Cause { why, is_final }: Cause) {
        if is_final {
            return self.set_status(number, Status::Failed(why));
        }
        let ms = RESTART_MS + self.random.below(3 * RESTART_MS);
        self.after(ms, number, Event::Start);
    }

    pub(super) fn set_status(&mut self, number: u64, status: Status) {
        if let Some(machine) = self.machines.get_mut(&number) {
            machine.status = status;
        }
    }

    /// Stops a member after a fatal error.
    pub(super) fn handle_fatal_error(&mut self, number: u64, why: String) {
        let may_fail = self.may_fail(number);
        let machine = self.machines.get(&number);
        let damage = machine.and_then(|m| m.damage);
        let may_differ = machine.is_some_and(|m| self.may_diverge(m));
        let is_too_old = machine.is_some_and(|m| is_too_old(m, &why));
        let last = machine.map_or(LastFailure::Fatal, |m| classify(m, &why));
        machine.inspect(|m| m.store_loss(&why));
        self.write_trace(|| format!("m{number} cannot go on: {why}"));
        self.end_process(number, None);
        if is_too_old {
            self.use_newer_version(number);
            return self.after(RESTART_MS, number, Event::Start);
        }
        if !may_fail {
            let text = format!("m{number} cannot go on, and nothing happened to its disk: {why}");
            return self.fail(Violation::new("disks that nothing happened to", text));
        }
        if why == DIVERGED_MESSAGE && !may_differ {
            let text = format!("m{number} is told to stop, and its state is that of the others");
            return self.fail(Violation::new("who is sound is not suspected", text));
        }
        self.count_damage_found(damage);
        if why.contains("data was lost") && damage == Some(EMPTY_DISK) {
            self.hit("member without its data stopped");
        } else if why.contains("data was lost") && damage == Some(OLD_COPY) {
            self.hit("member with an older copy stopped");
        } else if why == DIVERGED_MESSAGE {
            self.hit("member whose state differs stopped");
        } else if why == STOPPED_BY_OPERATOR {
            self.hit("member whose state differs was taken away");
        } else if damage.is_some() {
            self.hit("member stopped on a damaged disk");
        } else {
            self.hit("member stopped at a failed disk");
        }
        let is_final = matches!(
            last,
            LastFailure::LostLog | LastFailure::OtherHistory | LastFailure::Divergence
        ) || why == STOPPED_BY_OPERATOR
            || damage.is_some() && self.random.one_in(2);
        self.go_on_after(number, last, Cause { why, is_final });
    }

    /// Permanently replaces a member of the older version by one of the usual version.
    fn use_newer_version(&mut self, number: u64) {
        if let Some(machine) = self.machines.get_mut(&number) {
            machine.limits.downgrades = false;
            self.hit("older version gave way to the newer one");
        }
    }

    /// Handles a power loss. The random numbers decide which unsynced writes are lost.
    pub(super) fn lose_power(&mut self, number: u64) {
        if self
            .machines
            .get(&number)
            .is_some_and(|m| m.is_planned_kill)
        {
            self.hit("process killed inside a disk operation");
            return self.kill(number);
        }
        let seed = self.random.number();
        self.hit("power lost");
        let machine = self.machines.get(&number);
        if machine.is_some_and(|m| m.is_power_loss_planned && !m.has_power()) {
            self.hit("power lost inside a disk operation");
        }
        self.write_trace(|| format!("m{number} loses power"));
        let Some(machine) = self.machines.get(&number) else {
            return;
        };
        if let Some(running) = &machine.running {
            let names = [
                (running.is_writing, "power lost with a log write under way"),
                (running.flush.is_some(), "power lost while flushing"),
                (running.compaction.is_some(), "power lost while compacting"),
                (
                    running.defragmentation.is_some(),
                    "power lost while defragmenting",
                ),
                (
                    running.install.is_some(),
                    "power lost while installing a snapshot",
                ),
                (
                    !running.incoming_snapshots.is_empty(),
                    "power lost while a state arrived",
                ),
                (
                    !running.snapshots_to_save.is_empty(),
                    "power lost while saving a snapshot",
                ),
                (
                    running.segment_job.is_some(),
                    "power lost while preparing a segment",
                ),
            ];
            for (is, name) in names {
                if is {
                    self.hit(name);
                }
            }
        }
        self.end_process(number, Some(seed));
        let ms = self.draw_downtime_ms();
        self.after(ms, number, Event::Start);
    }

    /// Kills the process of a member.
    pub(super) fn kill(&mut self, number: u64) {
        self.hit("process killed");
        self.write_trace(|| format!("m{number} is killed"));
        self.end_process(number, None);
        let ms = self.draw_downtime_ms();
        self.after(ms, number, Event::Start);
    }

    /// Draws the downtime of a machine.
    pub(super) fn draw_downtime_ms(&mut self) -> u64 {
        let election_ms = self.plan.limits.election_ms();
        if self.random.one_in(4) {
            return self.random.below(6 * election_ms) + election_ms;
        }
        1 + self.random.below(election_ms)
    }

    /// Ends the process on a machine and reports its pending requests as lost. `lost_power` is `None` for a kill; for a
    /// power loss it is the seed that decides which unsynced writes are lost.
    pub(super) fn end_process(&mut self, number: u64, lost_power: Option<u64>) {
        self.count_disk_faults(number);
        let hidden = self
            .machines
            .get(&number)
            .is_some_and(|m| m.appends_until_damage_shows > 0);
        let Some(machine) = self.machines.get_mut(&number) else {
            return;
        };
        let ran = machine.running.is_some();
        let forgets_loss = machine.would_forget_loss();
        machine.end_process(lost_power);
        machine.is_faulty = false;
        machine.has_met_fault = false;
        if hidden {
            // A lost record at the end of the log looks like an unwritten one, so this member must not start again.
            machine.status = Status::Failed("its log's end was damaged".to_owned());
        }
        if forgets_loss {
            machine.status = Status::Failed("it has stored a term without its data".to_owned());
        }
        let lost: Vec<_> = self
            .waiting
            .iter()
            .filter(|(_, n)| **n == number)
            .map(|(t, _)| *t)
            .collect();
        for token in lost {
            self.waiting.remove(&token);
            if self.member_lists.remove(&token).is_none() && !self.operator.drop_token(token) {
                self.workload_events.push_back(WorkloadEvent::Lost {
                    machine: number,
                    token,
                });
            }
        }
        if ran && lost_power.is_none() {
            self.refuse_connections(number);
        }
        if ran {
            self.workload_events
                .push_back(WorkloadEvent::Ended { machine: number });
        }
    }

    /// Begins an orderly stop of a member. A leader first transfers its leadership.
    pub(super) fn begin_stop(&mut self, number: u64) {
        let until_ms = self.now_ms + TRANSFER_MS;
        let Some(running) = self.running(number) else {
            return;
        };
        let leads = running.member.leads();
        let moves = running.member.transfer_leadership_for_stop().is_some();
        if moves {
            running.stop_deadline_ms = Some(until_ms);
        }
        self.write_trace(|| format!("m{number} is asked to stop"));
        if leads {
            self.hit("stopped in order while leading");
        }
        if !moves {
            self.finish_stop(number);
        }
    }

    /// Finishes an orderly stop: responds to all callers, writes the log and the database, and ends the process.
    pub(super) fn finish_stop(&mut self, number: u64) {
        self.hit("stopped in order");
        if let Some(running) = self.running(number) {
            running.member.stop();
        }
        self.run_actions(number);
        let failed = self.machines.get_mut(&number).and_then(|m| m.close().err());
        if self.machines.get(&number).is_some_and(|m| !m.has_power()) {
            return self.lose_power(number);
        }
        if let Some(why) = failed {
            return self.handle_fatal_error(number, why);
        }
        self.write_trace(|| format!("m{number} has stopped"));
        self.end_process(number, None);
        let ms = self.draw_downtime_ms();
        self.after(ms, number, Event::Start);
    }

    /// Stops a member that is told of its removal. If it has not served yet, its files may be those of an earlier id.
    pub(super) fn handle_removal_notice(&mut self, number: u64, why: &str) {
        if self.plan.has_rejoins && self.running(number).is_some_and(|r| !r.is_ready) {
            self.end_process(number, None);
            return self.go_on_after(number, LastFailure::Removed, Cause::default());
        }
        self.remove_for_good(number, why);
    }

    /// Stops a removed member permanently.
    pub(super) fn remove_for_good(&mut self, number: u64, why: &str) {
        self.write_trace(|| format!("m{number} {why}"));
        if why.contains("told") {
            self.hit("member was told that it is removed");
        }
        self.end_process(number, None);
        self.set_status(number, Status::Removed);
    }
}

/// Classifies the failure of a running member.
fn classify(machine: &Machine, why: &str) -> LastFailure {
    let Some(member) = machine.member() else {
        return LastFailure::Fatal;
    };
    let backend = &member.stores().backend;
    let text = why.to_owned();
    let failure = match member.failure_kind() {
        Some(kind) => Failure::Member(kind, text),
        None if why == DIVERGED_MESSAGE => Failure::Diverged(text),
        None => Failure::Read(text),
    };
    LastFailure::of_failure(
        &failure,
        backend.read_failure().is_some() || backend.has_damage(),
        true,
    )
}

/// Returns true if a member of an older version stops because the cluster now has a higher version, for example after a canceled
/// downgrade.
fn is_too_old(machine: &Machine, why: &str) -> bool {
    let own = &machine.version;
    let has_more = machine.member().is_some_and(|member| {
        let status = member.status();
        let storage = status.storage_version();
        *status.cluster_version() != **own || !storage.is_empty() && *storage != **own
    });
    *own != CLUSTER_VERSION && why.contains("server version") && has_more
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Trace;
    use crate::plan::Plan;

    /// Seed 1700345.
    #[test]
    fn member_too_old_for_cluster_is_restarted_with_newer_version() {
        let mut world = World::new(Plan::quiet(1, 1), Trace::Off);
        while world.step(5_000) {}
        let machine = world.machines.get_mut(&1).unwrap();
        machine.version = "3.6.0".to_owned();
        machine.limits.downgrades = true;
        let why = "storage version 3.7.0 is newer than what server version 3.6.0 can read";
        world.handle_fatal_error(1, why.to_owned());
        assert_eq!(world.violation(), None);
        while world.step(6_000) {}
        let machine = world.machine(1).unwrap();
        assert!(machine.running.is_some() && !machine.limits.downgrades);
        assert_eq!(machine.version, CLUSTER_VERSION);
        world.handle_fatal_error(1, why.to_owned());
        assert!(world.violation().is_some(), "the newer one has no excuse");
    }
}
