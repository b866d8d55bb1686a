//! Members that start again with an empty disk or an older copy of their data, as if nothing had happened.
//!
//! No member can detect every such loss. These faults happen only where the cluster must survive them:
//!
//! | fault | condition, besides the atlas | otherwise |
//! |---|---|---|
//! | empty disk | all other members have stored that this one has run | their lists do not show the loss |
//! | empty disk | the initial members without data are no majority of the initial members, or there is only one | they elect each other, and are then like any other member |
//! | empty disk | the member is not started again after it has stored a higher term | it takes itself for a member with data |
//! | older copy | all other members have committed the last entry of its log, in its current term | it may vote for a leader that lacks entries, or twice in a term |
//! | older copy | the voters have not changed since the copy | it may find a majority among the former voters |
//!
//! A member with an empty disk must stop, and must not support any member with data before. Its own log does not count, and
//! clients stay away from it. A member with an older copy must stop or catch up, and is checked like any other.
use quorate_disk::{CrashPolicy, SimDisk};
use quorate_proto::MemberId;
use quorate_proto::raftpb::{Message, MessageType};
use quorate_server::bootstrap::Start;

use super::trace_format::format_message;
use super::{Event, World};
use crate::Random;
use crate::check::{DurableLog, Violation};
use crate::node::{EMPTY_DISK, Machine, OLD_COPY, Status};

/// Term of the entries that create a cluster.
const INITIAL_TERM: u64 = 1;
/// Maximum time for which a member with an empty disk reaches nobody, in election timeouts.
const ISOLATED_ELECTIONS_MAX: u64 = 10;

/// Copy of the disk of a member.
pub(super) struct DiskCopy {
    member_id: MemberId,
    disk: SimDisk,
    /// Index of the last change of the voters before the copy.
    voters_since: u64,
}

impl World {
    /// Gives one of the initial members an empty disk, if the cluster must survive that.
    pub(super) fn empty_disk(&mut self, random: &mut Random) {
        let is_initial = |m: &&Machine| matches!(m.start, Start::Found { .. });
        let initial = self.standing_machines().filter(is_initial);
        let initial: Vec<u64> = initial.map(|m| m.number).collect();
        let (Some(number), seed) = (random.pick(&initial), random.number()) else {
            return;
        };
        if !self.may_get_empty_disk(number) {
            return;
        }
        self.hit("initial member started again without its data");
        self.replace_disk(number, SimDisk::new(seed), EMPTY_DISK);
        if random.one_in(2) {
            // Otherwise the others mostly reach it before it can create a cluster.
            let ms = random.below(ISOLATED_ELECTIONS_MAX * self.plan.limits.election_ms());
            self.isolate(number, ms);
        }
    }

    /// Destroys the data of a member. With `--rejoin` it starts again, and otherwise the operator replaces it.
    pub(super) fn wipe_disk(&mut self, victim: u64) {
        if self.plan.has_rejoins && self.may_get_empty_disk(victim) {
            return self.replace_disk(victim, SimDisk::new(self.now_ms), EMPTY_DISK);
        }
        if !self.may_be_damaged(victim) || self.plan.is_beyond {
            return;
        }
        self.write_trace(|| format!("m{victim} loses all its data"));
        self.hit("member lost all its data");
        self.end_process(victim, None);
        if let Some(machine) = self.machines.get_mut(&victim) {
            machine.damage = Some("wiped");
            machine.status = Status::Failed("its data is gone".to_owned());
        }
    }

    /// Cuts all links of a machine for a time.
    fn isolate(&mut self, number: u64, ms: u64) {
        let until_ms = self.now_ms + ms;
        for other in self.unremoved_machines() {
            self.network.cut(number, other, until_ms);
            self.network.cut(other, number, until_ms);
        }
        self.write_trace(|| format!("[{number}] are cut off until {until_ms} ms"));
    }

    fn may_get_empty_disk(&self, number: u64) -> bool {
        let Some(id) = self.machine(number).map(|m| m.member_id.0) else {
            return false;
        };
        let Some(published) = self.configuration.published.get(&id) else {
            return false;
        };
        let others = self.standing_machines().filter(|m| m.number != number);
        let (empty, others): (Vec<_>, Vec<_>) = others.partition(|m| m.damage == Some(EMPTY_DISK));
        let knows = |m: &&Machine| {
            let durable = m.member().map(|m| m.stores().backend.durable().index);
            m.damage.is_none() && durable.is_some_and(|index| index >= *published)
        };
        let initial = self.plan.members;
        let is_minority = initial == 1 || 2 * (empty.len() as u64 + 1) <= initial;
        is_minority && others.iter().all(knows) && self.may_lose_disk(number)
    }

    /// Returns true if the member on a machine is a voter that the cluster can lose now. Always false in a run that may
    /// damage a majority.
    fn may_lose_disk(&self, number: u64) -> bool {
        let id = self.machine(number).map(|m| m.member_id.0);
        let is_voter = self.configuration.voters().any(|voter| Some(voter) == id);
        is_voter && !self.plan.is_beyond && self.may_be_damaged(number)
    }

    /// Puts the stored disk copy back into its machine, if the cluster must survive that. If there is no usable copy,
    /// copies the disk of `victim` for later.
    pub(super) fn copy_or_restore_disk(&mut self, victim: u64) {
        let since = self.configuration.since;
        let copy = self.disk_copy.take().filter(|c| c.voters_since == since);
        let Some((number, copy)) = copy.and_then(|c| Some((self.machine_of(c.member_id)?, c)))
        else {
            return self.copy_disk(victim);
        };
        if self.may_lose_disk(number) && self.is_log_on_all_others(number) {
            self.hit("member started again with an older copy");
            self.replace_disk(number, copy.disk, OLD_COPY);
        } else {
            self.disk_copy = Some(copy);
        }
    }

    fn copy_disk(&mut self, number: u64) {
        if self.may_fail(number) || !self.may_lose_disk(number) {
            return;
        }
        self.write_trace(|| format!("m{number}'s disk is copied"));
        self.disk_copy = self.machine(number).map(|machine| DiskCopy {
            member_id: machine.member_id,
            disk: machine.disk.crash(&CrashPolicy::KeepAll),
            voters_since: self.configuration.since,
        });
    }

    /// Returns true if a member's last entry is of its current term, and all other members have applied that entry.
    fn is_log_on_all_others(&self, number: u64) -> bool {
        let Some(status) = self.member_status(number) else {
            return false;
        };
        let last = status.appended();
        let at = usize::try_from(last.saturating_sub(1)).unwrap_or(usize::MAX);
        let has_last = |m: &Machine| {
            let applied = m.member().map(|member| member.status().applied());
            m.damage.is_none() && applied.is_some_and(|index| index >= last)
        };
        let mut others = self.standing_machines().filter(|m| m.number != number);
        self.committed.get(at).map(|entry| entry.term) == Some(status.term())
            && others.all(has_last)
    }

    /// Replaces the disk of a machine, and starts its member again later.
    pub(super) fn replace_disk(&mut self, number: u64, disk: SimDisk, damage: &'static str) {
        self.end_process(number, None);
        let Some(machine) = self.machines.get_mut(&number) else {
            return;
        };
        machine.disk = disk;
        machine.damage = Some(damage);
        machine.durable = DurableLog::default();
        machine.next_version = None;
        machine.is_disk_new = damage == EMPTY_DISK;
        machine.log.clear();
        self.write_trace(|| format!("m{number}'s {damage}"));
        let ms = self.draw_downtime_ms();
        self.after(ms, number, Event::Start);
    }

    /// Lists the machines whose member runs or will be started again.
    fn standing_machines(&self) -> impl Iterator<Item = &Machine> + '_ {
        let is_standing = |m: &&Machine| matches!(m.status, Status::Up | Status::Down);
        self.machines.values().filter(is_standing)
    }

    /// Returns true if the member on a machine was started again without its data.
    pub(crate) fn has_empty_disk(&self, number: u64) -> bool {
        let machine = self.machines.get(&number);
        machine.is_some_and(|m| m.damage == Some(EMPTY_DISK))
    }

    /// Returns true if all members without their data have stopped for good.
    pub(crate) fn has_no_member_without_data(&self) -> bool {
        let mut standing = self.standing_machines();
        standing.all(|m| m.damage != Some(EMPTY_DISK))
    }

    /// Checks that a member without its data gives no vote or acknowledgement to a member with data. Either could replace an
    /// earlier one, and cost the cluster committed entries.
    pub(super) fn check_support(&mut self, from: u64, message: &Message) {
        use MessageType as T;
        let is_support = matches!(message.r#type(), T::MsgVoteResp | T::MsgAppResp);
        if !is_support || message.reject() || !self.has_empty_disk(from) || self.plan.is_beyond {
            return;
        }
        let to = self.machine_of(MemberId(message.to()));
        if let Some(to) = to.filter(|to| !self.has_empty_disk(*to)) {
            let message = format_message(message);
            let text = format!("m{from} has lost its data, and sends m{to}: {message}");
            self.fail(Violation::new("no vote without data", text));
        }
    }
}

impl Machine {
    /// Returns true if the member was started on an empty disk and has since reached a higher term. After a restart it
    /// could no longer detect that it has lost its data.
    pub(super) fn would_forget_loss(&self) -> bool {
        let term = self.member().map_or(0, |member| member.status().term());
        self.damage == Some(EMPTY_DISK) && term > INITIAL_TERM
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::{MemberChange, SubmitResult};

    use super::*;
    use crate::Trace;
    use crate::node::peer_url;
    use crate::plan::Plan;

    /// Milliseconds that are long enough for elections and all timeouts.
    const A_WHILE_MS: u64 = 15_000;

    fn run(world: &mut World, ms: u64) {
        let until_ms = world.now_ms() + ms;
        while world.step(until_ms) {}
        world.take_workload_events();
        assert_eq!(world.violation(), None);
    }

    /// Puts keys at a member. Returns true if all puts were acknowledged.
    fn put_keys(world: &mut World, machine: u64) -> bool {
        let is_done = |world: &mut World| {
            let token = world.put_as_operator(machine).unwrap();
            run(world, 200);
            matches!(
                world.take_operator_reply(token),
                Some(SubmitResult::Applied(_))
            )
        };
        (0..20).all(|_| is_done(world))
    }

    /// Creates a cluster with some history.
    fn cluster(initial_members: u64, members: u64) -> World {
        let mut world = World::new(Plan::quiet(1, initial_members), Trace::Off);
        run(&mut world, 1_000);
        for number in initial_members + 1..=members {
            let change = MemberChange::Add {
                peer_urls: vec![peer_url(number)],
                is_learner: false,
            };
            world.submit_change(1, change);
            run(&mut world, 3_000);
        }
        assert_eq!(world.up().len() as u64, members);
        assert!(put_keys(&mut world, 1));
        world
    }

    /// Returns the flags of a member's first start. If `joins` is set, returns flags that let it join the running cluster with
    /// its old id.
    fn start_flags(world: &World, number: u64, joins: bool) -> Start {
        let machine = world.machine(number).unwrap();
        match joins {
            false => machine.start.clone(),
            true => Start::Join {
                member_id: MemberId(number),
                cluster_id: machine.cluster_id,
                members: world.members(),
            },
        }
    }

    /// Starts members again without their data. At first they reach nobody who could tell them.
    fn lose_disks(world: &mut World, lost: &[u64], joins: bool) {
        for number in lost {
            world.isolate(*number, 2_000);
            world.machines.get_mut(number).unwrap().start = start_flags(world, *number, joins);
            world.replace_disk(*number, SimDisk::new(*number), EMPTY_DISK);
        }
        run(world, 2_000);
        run(world, A_WHILE_MS);
    }

    #[track_caller]
    fn assert_ended(world: &World, lost: &[u64]) {
        for number in lost {
            let status = &world.machine(*number).unwrap().status;
            let is_over = match status {
                Status::Failed(why) => why.contains("data was lost"),
                // The operator may have removed it in the meantime.
                other => *other == Status::Removed,
            };
            assert!(is_over, "m{number}: {status:?}");
        }
    }

    #[test]
    fn initial_member_without_data_stops_and_others_continue() {
        for joins in [false, true] {
            let mut world = cluster(3, 3);
            lose_disks(&mut world, &[2], joins);
            assert_ended(&world, &[2]);
            assert!(put_keys(&mut world, 1) && put_keys(&mut world, 3));
        }
    }

    #[test]
    fn sole_initial_member_stops_after_data_loss_in_grown_cluster() {
        let mut world = cluster(1, 3);
        lose_disks(&mut world, &[1], false);
        assert_ended(&world, &[1]);
        assert!(put_keys(&mut world, 2) && put_keys(&mut world, 3));
    }

    #[test]
    fn two_of_three_members_without_data_stop_and_form_no_new_cluster() {
        let mut world = cluster(3, 3);
        world.plan.is_beyond = true;
        lose_disks(&mut world, &[2, 3], false);
        assert_ended(&world, &[2, 3]);
        assert!(!put_keys(&mut world, 1), "its majority is gone");
    }

    #[test]
    fn member_with_older_copy_of_its_data_stops() {
        let mut world = cluster(3, 3);
        let copy = world.machine(2).unwrap().disk.crash(&CrashPolicy::KeepAll);
        assert!(put_keys(&mut world, 1));
        world.replace_disk(2, copy, OLD_COPY);
        run(&mut world, A_WHILE_MS);
        assert_ended(&world, &[2]);
        assert!(put_keys(&mut world, 1) && put_keys(&mut world, 3));
    }
}
