//! A cluster whose members share one history, and its faults.
use quorate_archive::{Archive, Archived, Report, WriterOptions};

use super::history::ClusterLog;
use super::member::{Machine, Member};
use crate::Random;

const HOUR_MS: i64 = 3_600_000;

pub(super) struct Cluster {
    pub(super) history: ClusterLog,
    pub(super) members: Vec<Member>,
    leader: usize,
    /// Time until which the members do not hear each other's reports, so that several write.
    deaf_until_ms: u64,
    options: WriterOptions,
}

/// Fault of one member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    Restart,
    LoseLog,
    BecomeLeader,
    DeafenAll,
    Stall,
    /// It comes back under a new id, without a log.
    Rejoin,
    ClockAhead,
    ClockBehind,
    /// It restarts with another key file.
    ChangeKeys,
    /// Its state is wrong until it is repaired.
    Diverge,
}

impl Cluster {
    pub(super) fn new(
        history: ClusterLog,
        members: u64,
        archive: &Archive,
        options: WriterOptions,
    ) -> Self {
        let machine = |id| Machine {
            id,
            archive: archive.clone(),
            first: 1,
            is_wrong: false,
            diverged: None,
            clock_error: (0, 0),
        };
        Self {
            history,
            members: (1..=members)
                .map(|id| Member::start(machine(id), options))
                .collect(),
            leader: 0,
            deaf_until_ms: 0,
            options,
        }
    }

    /// Injects a fault into any member. `archives` have the key files that it may get.
    pub(super) fn inject(
        &mut self,
        fault: Fault,
        archives: &[Archive],
        random: &mut Random,
        now_ms: u64,
    ) {
        let at = usize::try_from(random.below(self.members.len() as u64)).unwrap_or(0);
        let new_id = self.members.iter().map(|m| m.machine.id).max().unwrap_or(0) + 1;
        let last = self.history.last_index();
        let member = &mut self.members[at];
        let machine = &mut member.machine;
        let until_ms = now_ms + random.between(2_000, 15_000);
        match fault {
            Fault::Restart => {}
            Fault::LoseLog => return machine.first = last + random.below(2),
            Fault::BecomeLeader => return self.leader = at,
            Fault::DeafenAll => return self.deaf_until_ms = until_ms,
            Fault::Stall => return member.stalled_until_ms = until_ms,
            Fault::Rejoin if machine.is_wrong || machine.diverged.is_some() => return,
            Fault::Rejoin => (machine.id, machine.first) = (new_id, last + 1),
            Fault::ClockAhead => {
                // A clock that lasts for half the retention is believed.
                let error_ms = random.pick(&[2, 720]).unwrap_or(0) * HOUR_MS;
                return machine.clock_error = (error_ms, until_ms.min(now_ms + 4_500));
            }
            Fault::ClockBehind => return machine.clock_error = (-2 * HOUR_MS, until_ms),
            Fault::ChangeKeys => {
                let chosen = random.pick(&Vec::from_iter(archives));
                machine.archive = chosen.unwrap_or(&machine.archive).clone();
            }
            Fault::Diverge => return machine.is_wrong = true,
        }
        self.restart(at, random, now_ms);
    }

    /// Restarts a member, which publishes itself.
    fn restart(&mut self, at: usize, random: &mut Random, now_ms: u64) {
        self.members[at] = Member::start(self.members[at].machine.clone(), self.options);
        self.history.commit_random(random, now_ms);
    }

    /// Lets each member that runs apply the entries, hear the reports and take a step. One with a wrong state may be repaired.
    pub(super) fn step(&mut self, random: &mut Random, now_ms: u64) {
        if let Some(at) = self.members.iter().position(|m| m.machine.is_wrong)
            && random.one_in(20)
        {
            let machine = &mut self.members[at].machine;
            machine.is_wrong = false;
            machine.diverged = Some(self.history.last_index());
            self.restart(at, random, now_ms);
        }
        let runs = |member: &Member| now_ms >= member.stalled_until_ms;
        let heard = self
            .members
            .iter()
            .filter(|m| runs(m) && now_ms >= self.deaf_until_ms);
        let reports = Vec::from_iter(heard.filter_map(|member| member.sent));
        let leader = self.members[self.leader].machine.id;
        let is_alone = self.members.len() == 1;
        for member in self.members.iter_mut().filter(|member| runs(member)) {
            member.apply(&self.history, now_ms);
            member.report.leader = leader;
            member.step(&self.history, &reports, is_alone, now_ms, random.one_in(3));
        }
    }

    /// Returns the reports of the members that write.
    pub(super) fn writers(&self) -> Vec<Report> {
        let reports = self.members.iter().map(|member| member.report);
        reports.filter(|report| report.is_writing).collect()
    }

    /// Returns the only writer with the end that it reports, if all members run and hear each other, and none is wrong or fails.
    pub(super) fn sound_writer(&self, now_ms: u64) -> Option<(&Member, Archived)> {
        let is_sound = |m: &Member| {
            now_ms >= m.stalled_until_ms && !m.machine.is_wrong && !m.report.has_failed
        };
        let writer = self
            .members
            .iter()
            .find(|member| member.report.is_writing)?;
        let is_calm = now_ms >= self.deaf_until_ms && self.writers().len() == 1;
        let archived = writer
            .report
            .archived
            .filter(|a| a.end.position.index > 0)?;
        (is_calm && self.members.iter().all(is_sound)).then_some((writer, archived))
    }
}
