//! Repairs of members whose database is damaged or diverged, as the server makes them between two starts.
use quorate_core::{Member, RowEncoder};
use quorate_node::healing::repair::{can_be_spared, may_be_source};
use quorate_node::start::{Decision, RepairError};
use quorate_proto::MemberId;
use quorate_transport::{Error, RejectReason};

use super::starts::Starting;
use super::{Event, World};
use crate::check::Violation;
use crate::node::{Machine, STATE_DIVERGED, machine_at};

/// Number of disk operations of a repair within which a machine may lose power.
const TORN_OPERATIONS: u64 = 120;
/// Damage that a new database removes.
const OF_THE_DATABASE: [&str; 2] = [STATE_DIVERGED, "bit rotted in the database"];

impl World {
    /// Ends a member whose database is damaged, once it has a source and the cluster can spare it, as `node/src/healing/repair/watch.rs` does.
    pub(super) fn end_for_repair_when_due(&mut self, number: u64) {
        let member = self.machine(number).and_then(Machine::member);
        let Some(member) = member.filter(|_| self.plan.has_repairs) else {
            return;
        };
        member.stores().backend.retry_unreadable_pages();
        let Some(damage) = member.stores().backend.known_damage() else {
            return;
        };
        let status = member.status();
        let voters = || member.stores().cluster.voters();
        status.driver().set_awaits_repair(true);
        let others = voters().map(|voter| MemberId(voter.id));
        let told = |id| Some((id, self.reachable_member(number, id)?.status().condition()));
        let others = Vec::from_iter(
            others
                .filter(|id| *id != status.member_id())
                .filter_map(told),
        );
        if !member.leads()
            && can_be_spared(status.member_id(), &others, voters().count())
            && !self.sources(number).is_empty()
        {
            self.after(0, number, Event::Fatal(damage));
        }
    }

    /// Carries out a plan to repair.
    pub(super) fn repair(&mut self, mut starting: Box<Starting>, decision: Decision) {
        let number = starting.number;
        // A repair may replace the WAL.
        self.feeds.remove(&number);
        let rows = self.fetch_state(number, &decision);
        let Some(machine) = self.machines.get_mut(&number) else {
            return;
        };
        let (step, repaired) = starting.state.repair(
            &mut machine.data_dir(machine.disk.clone()),
            &decision,
            |_, _| rows,
        );
        if !machine.has_power() {
            self.hit("power lost in a repair");
            return self.lose_power(number);
        }
        match repaired {
            Ok(_) => {
                machine
                    .damage
                    .take_if(|damage| OF_THE_DATABASE.contains(damage));
                self.hit("member was repaired");
            }
            Err(error) => {
                if matches!(error, RepairError::NewLog(_)) {
                    self.hit("repair of a new log was refused");
                }
                self.write_trace(|| format!("m{number} is not repaired: {error}"));
            }
        }
        self.perform_step(starting, decision, step);
    }

    /// Returns the rows of the source. The machine may lose power while it stores them.
    fn fetch_state(&mut self, number: u64, decision: &Decision) -> Result<RowEncoder, Error> {
        let refusal = |why: &str| Error::Refused(RejectReason::Other(why.to_owned()));
        let asked = decision.source.iter().find_map(|url| machine_at(url));
        let source = self
            .sources(number)
            .into_iter()
            .find(|m| Some(m.number) == asked);
        let source = source.ok_or_else(|| refusal("it is no source"))?;
        if source.damage == Some(STATE_DIVERGED) {
            let text = format!(
                "m{number} gets the state of m{}, which differs",
                source.number
            );
            self.fail(Violation::new("repairs copy a majority", text));
            return Err(refusal("it differs"));
        }
        let txn = source
            .member()
            .and_then(|member| member.stores().backend.read().ok());
        let txn = txn.ok_or_else(|| refusal("it cannot be read"))?;
        let state = txn.applied();
        if self.random.one_in(3) && !self.nemesis.is_over() {
            let operations = self.random.below(TORN_OPERATIONS);
            let disk = &self.machines[&number].disk;
            disk.power_off_at(disk.operations() + operations);
        }
        let machine = self
            .machines
            .get_mut(&number)
            .ok_or_else(|| refusal("it is gone"))?;
        machine.durable.allow_mark(state.index, state.term);
        Ok(RowEncoder::new(txn))
    }

    /// Returns the voters that are reachable, have applied all committed entries or have no leader, and may be a source by their hash.
    fn sources(&self, number: u64) -> Vec<&Machine> {
        let is_usable = |m: &&Machine| {
            let is_cut = self.network.is_cut(number, m.number, self.now_ms);
            m.number != number
                && m.counted_member().is_some()
                && m.is_voter()
                && !is_cut
                && !m.is_paused(self.now_ms)
                && !says_it_is_damaged(m)
        };
        let voters = Vec::from_iter(self.machines().filter(is_usable));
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
        let sources = voters.iter().filter(|source| may_be(source) == Some(true));
        sources.copied().collect()
    }
}

/// Returns true if a member tells the others that its database is damaged: while it runs, or when it asks for a repair.
fn says_it_is_damaged(machine: &Machine) -> bool {
    match machine.member() {
        Some(member) => member.status().condition().is_damaged,
        None => machine.shown.as_ref().is_some_and(|shown| shown.is_damaged),
    }
}
