//! Repairs of members whose database is damaged or diverged, as the server makes them between two starts.
use std::sync::Arc;

use quorate_core::{DIVERGED_MESSAGE, Member, RowEncoder};
use quorate_disk::Disk;
use quorate_node::bootstrap::{Error, InstallError, Repair};
use quorate_node::repair::{can_be_spared, may_be_source};
use quorate_proto::MemberId;

use super::{Event, World};
use crate::check::Violation;
use crate::node::{Machine, STATE_DIVERGED, Status};

/// Number of attempts, and the pause between them in milliseconds.
const ATTEMPTS: u8 = 4;
const RETRY_MS: u64 = 50;
/// Number of disk operations of a repair within which a machine may lose power.
const TORN_OPERATIONS: u64 = 120;
/// Damage that a new database removes.
const OF_THE_DATABASE: [&str; 2] = [STATE_DIVERGED, "bit rotted in the database"];

/// A repair that the next start begins with.
#[derive(Debug)]
pub(crate) struct DueRepair {
    why: String,
    attempts_left: u8,
}

impl World {
    /// Returns true if a member that ends for this reason has a database that needs a repair.
    pub(super) fn needs_repair(&self, number: u64, why: &str) -> bool {
        let backend = self
            .machine(number)
            .and_then(Machine::member)
            .map(|m| &m.stores().backend);
        let is_damaged = backend.is_some_and(|b| b.read_failure().is_some() || b.has_damage());
        why == DIVERGED_MESSAGE || is_damaged && !why.contains("data was lost")
    }

    /// Ends a member whose database is damaged, once it has a source and the cluster can spare it, as `node/src/repair/watch.rs` does.
    pub(super) fn end_for_repair_when_due(&mut self, number: u64) {
        let member = self.machine(number).and_then(Machine::member);
        let Some(member) = member.filter(|_| self.plan.has_repairs) else {
            return;
        };
        let Some(damage) = member.stores().backend.known_damage() else {
            return;
        };
        let (status, voters) = (member.status(), || member.stores().cluster.voters());
        status.set_awaits_repair(true);
        let others = voters().map(|voter| MemberId(voter.id));
        let told = |id| Some((id, self.reachable_member(number, id)?.status().condition()));
        let others = Vec::from_iter(
            others
                .filter(|id| *id != status.member_id())
                .filter_map(told),
        );
        if !member.leads()
            && can_be_spared(status.member_id(), &others, voters().count())
            && self.choose_source(number).is_some()
        {
            self.after(0, number, Event::Fatal(damage));
        }
    }

    /// Makes the next start of a stopped member begin with a repair. Returns false if the plan has none.
    pub(super) fn schedule_repair(&mut self, number: u64, why: &str) -> bool {
        let machine = self.machines.get_mut(&number);
        let Some(machine) = machine.filter(|m| self.plan.has_repairs && m.status == Status::Down)
        else {
            return false;
        };
        let attempts_left = machine
            .due_repair
            .take()
            .map_or(ATTEMPTS, |due| due.attempts_left);
        if attempts_left == 0 {
            return false;
        }
        machine.due_repair = Some(DueRepair {
            why: why.to_owned(),
            attempts_left: attempts_left - 1,
        });
        self.after(RETRY_MS, number, Event::Start);
        true
    }

    /// Makes the repair that is due, if there is one. Returns true if the start may go on.
    pub(super) fn repair_before_start(&mut self, number: u64) -> bool {
        let due = self.machine(number).and_then(|m| m.due_repair.as_ref());
        let Some(why) = due.map(|due| due.why.clone()) else {
            return true;
        };
        let repaired = self.repair(number);
        let Some(machine) = self.machines.get_mut(&number) else {
            return false;
        };
        if !machine.has_power() {
            machine.due_repair = None;
            self.hit("power lost in a repair");
            self.lose_power(number);
            return false;
        }
        let Err(error) = repaired else {
            machine.due_repair = None;
            machine
                .damage
                .take_if(|damage| OF_THE_DATABASE.contains(damage));
            self.hit("member was repaired");
            self.write_trace(|| format!("m{number} is repaired"));
            return true;
        };
        let is_damaged = machine.damage.is_some();
        let has_lost_log = machine.has_failed_for_log;
        self.write_trace(|| format!("m{number} is not repaired: {error}"));
        if has_lost_log && self.schedule_rejoin(number) || self.schedule_repair(number, &why) {
            return false;
        }
        if is_damaged {
            self.set_status(number, Status::Failed(why));
        }
        !is_damaged
    }

    fn repair(&mut self, number: u64) -> Result<(), String> {
        let source = self.choose_source(number).ok_or("it has no source")?;
        if source.damage == Some(STATE_DIVERGED) {
            let text = format!(
                "m{number} gets the state of m{}, which differs",
                source.number
            );
            self.fail(Violation::new("repairs copy a majority", text.clone()));
            return Err(text);
        }
        let backend = &source.member().ok_or("it has stopped")?.stores().backend;
        let txn = backend.read().map_err(|error| error.to_string())?;
        let state = txn.applied();
        if self.random.one_in(3) && !self.nemesis.is_over() {
            let operations = self.random.below(TORN_OPERATIONS);
            let disk = &self.machines[&number].disk;
            disk.power_off_at(disk.operations() + operations);
        }
        let machine = self.machines.get_mut(&number).ok_or("it is gone")?;
        let disk: Arc<dyn Disk> = Arc::new(machine.disk.clone());
        let repair = Repair::begin(&disk, &machine.bootstrap_options(&disk));
        machine.has_failed_for_log = repair.as_ref().is_err_and(Error::is_of_log);
        machine.durable.allow_mark(state.index, state.term);
        let installed = repair
            .map_err(InstallError::from)
            .and_then(|r| r.install(&mut RowEncoder::new(txn)));
        installed.map(drop).map_err(|error| error.to_string())
    }

    /// Returns a voter that is reachable, has applied all committed entries or has no leader, and may be the source by its hash.
    fn choose_source(&self, number: u64) -> Option<&Machine> {
        let is_usable = |m: &&Machine| {
            let is_cut = self.network.is_cut(number, m.number, self.now_ms);
            m.number != number
                && m.counted_member().is_some()
                && m.is_voter()
                && !is_cut
                && !m.is_paused(self.now_ms)
                && !says_it_is_damaged(m)
        };
        let mut voters = Vec::from_iter(self.machines().filter(is_usable));
        // The worst source is asked first.
        voters.sort_by_key(|m| m.damage != Some(STATE_DIVERGED));
        let hash = |machine: &Machine, revision| {
            let hash = machine
                .member()?
                .stores()
                .kv
                .reader()
                .hash_kv(revision)
                .ok()?;
            // The keys of a diverged member are right here; only what it tells differs.
            let own = (machine.damage == Some(STATE_DIVERGED)).then_some(machine.number);
            Some((hash.compact_revision, hash.hash, own))
        };
        let may_be = |source: &&&Machine| {
            let is_current = |m: &&Member| match m.status().leader().0 {
                0 => m.stores().backend.applied().term > 1,
                _ => m.status().applied() >= self.committed.len() as u64,
            };
            let member = source.member().filter(is_current)?;
            let revision = member.stores().kv.current_revision();
            let others = voters.iter().filter(|other| other.number != source.number);
            let others = Vec::from_iter(others.filter_map(|other| hash(other, revision)));
            let is_damaged = |id| {
                self.machines()
                    .any(|m| m.member_id.0 == id && says_it_is_damaged(m))
            };
            let count = member
                .stores()
                .cluster
                .voters()
                .filter(|m| !is_damaged(m.id))
                .count();
            Some(may_be_source(&hash(source, revision)?, &others, count))
        };
        voters
            .iter()
            .find(|source| may_be(source) == Some(true))
            .copied()
    }
}

/// Returns true if a member tells the others that its database is damaged: while it runs, or when it asks for a repair.
fn says_it_is_damaged(machine: &Machine) -> bool {
    match machine.member() {
        Some(member) => member.status().condition().is_damaged,
        None => (machine.due_repair.as_ref()).is_some_and(|due| due.why != DIVERGED_MESSAGE),
    }
}
