//! Steps and questions of a run after its faults have ended.
use std::collections::BTreeMap;

use super::World;
use crate::Machine;
use crate::check::{KvSummary, Violation};
use crate::node::REVISION_BUMP;

impl World {
    /// Restarts all members, each by a kill, a power loss or an orderly stop.
    pub(crate) fn restart_everything(&mut self) {
        self.write_trace(|| "everything restarts".to_owned());
        for number in self.up() {
            match self.random.below(3) {
                0 => self.kill(number),
                1 => self.lose_power(number),
                _ => self.finish_stop(number),
            }
        }
    }

    /// Runs a recovery drill with the data of one member: a forced new cluster, or a restored backup.
    pub(crate) fn run_recovery_drill(&mut self, states: &BTreeMap<u64, KvSummary>) {
        let sound: Vec<u64> = states
            .keys()
            .copied()
            .filter(|n| !self.may_fail(*n) && self.machine(*n).is_some_and(Machine::is_voter))
            .collect();
        let (Some(number), way) = (self.random.pick(&sound), self.random.below(3)) else {
            return;
        };
        let now_ms = self.now_ms;
        let revision = states.get(&number).map_or(0, |state| state.revision);
        let Some(machine) = self.machines.get_mut(&number) else {
            return;
        };
        let (result, name) = match way {
            0 => (
                machine.check_force_new_cluster(now_ms, revision),
                "member went on alone",
            ),
            1 => (
                machine.check_restored_backup(now_ms, revision, None),
                "backup became a new cluster",
            ),
            _ => (
                machine.check_restored_backup(now_ms, revision, Some(REVISION_BUMP)),
                "backup became a new cluster at a higher revision",
            ),
        };
        self.write_trace(|| format!("m{number}'s data: {name}"));
        self.hit(name);
        if let Err(why) = result {
            let text = format!("m{number}, {name}: {why}");
            self.fail(Violation::new("copies hold what the member held", text));
        }
    }

    /// Returns true if the member on a machine runs.
    pub fn is_up(&self, number: u64) -> bool {
        self.machine(number).is_some_and(|m| m.running.is_some())
    }

    /// Returns true if a response to a token is still pending.
    pub fn is_pending(&self, token: quorate_core::Token) -> bool {
        self.waiting.contains_key(&token)
    }

    /// Returns true if all running members have the same applied index.
    pub fn has_equal_applied(&self) -> bool {
        let mut applied = self
            .machines()
            .filter_map(|m| Some(m.member()?.status().applied()));
        let first = applied.next();
        applied.all(|a| Some(a) == first)
    }

    /// Returns true if no member has pending work for its disk.
    pub(crate) fn is_idle(&self) -> bool {
        self.machines()
            .filter_map(|m| m.running.as_ref())
            .all(|r| r.pending_job().is_none() && r.member.status().proposals_pending() == 0)
    }

    /// Describes any work that is pending on a member. Beyond the atlas there may be no quorum, and damaged members may retry forever, so
    /// only the work that needs no other member counts there.
    pub(crate) fn pending_work(&self) -> Option<String> {
        self.machines().find_map(|machine| {
            let number = machine.number;
            let running = machine.running.as_ref()?;
            let what = if self.is_feed_behind(number, running.member.status().applied()) {
                "a feed read"
            } else if self.plan.is_beyond && self.may_fail(number) {
                running.is_watch_due.then_some("work for watchers")?
            } else {
                running
                    .pending_job()
                    .or_else(|| running.pending_queue().filter(|_| !self.plan.is_beyond))?
            };
            Some(format!("m{number} still has {what}"))
        })
    }

    /// Describes the state of all members in one line.
    pub fn describe(&self) -> String {
        let one = |m: &Machine| match m.member() {
            None => format!("m{} {:?}", m.number, m.status),
            Some(member) => {
                let status = member.status();
                format!(
                    "m{} term {} leader {} committed {} applied {} members {:?}",
                    m.number,
                    status.term(),
                    status.leader(),
                    status.committed(),
                    status.applied(),
                    status.members().iter().map(|m| m.id).collect::<Vec<_>>()
                )
            }
        };
        self.machines().map(one).collect::<Vec<_>>().join("; ")
    }
}
