//! Machines that the operator starts for new members, and takes away from removed ones.
use quorate_proto::MemberId;
use quorate_proto::etcdserverpb as pb;
use quorate_server::bootstrap::Start;

use super::{Event, World};
use crate::node::{Machine, Status, machine_at};

impl World {
    /// Starts machines for new members, and stops those of removed members.
    pub(in crate::world) fn start_new_members(&mut self, members: &[pb::Member]) {
        for member in members {
            let id = MemberId(member.id);
            if self.operator.started_members.contains(&member.id) {
                continue;
            }
            let Some(number) = member.peer_ur_ls.iter().find_map(|url| machine_at(url)) else {
                continue;
            };
            let Some(cluster_id) = self.machines.values().next().map(|m| m.cluster_id) else {
                continue;
            };
            let is_taken = |m: &Machine| !m.is_removed();
            if self.machines.get(&number).is_some_and(is_taken) {
                continue;
            }
            let before = self.machines.remove(&number);
            let start = Start::Join {
                member_id: id,
                cluster_id,
                members: members.to_vec(),
            };
            self.write_trace(|| format!("m{number} joins as member {id}"));
            self.hit("member joined");
            self.operator.started_members.insert(member.id);
            let limits = self.limits_of(number);
            self.add_machine(number, start, limits);
            if let Some(before) = before {
                self.hit("member joined at the address of another");
                self.inherit_machine(before);
            }
            if let Some(machine) = self.machines.get_mut(&number) {
                machine.has_joined = false;
            }
            self.after(1, number, Event::Start);
        }
        let views: Vec<_> = self
            .machines
            .values()
            .filter_map(|m| Some(m.member()?.status()))
            .collect();
        // A member that is far behind does not know newer members, but they are not removed.
        let removed: Vec<u64> = self
            .machines
            .values()
            .filter(|m| views.iter().any(|status| status.is_removed(m.member_id)))
            .map(|m| m.number)
            .collect();
        for number in removed {
            let Some(machine) = self.machines.get(&number) else {
                continue;
            };
            if matches!(machine.status, Status::Failed(_)) {
                self.set_status(number, Status::Removed);
            } else if machine.running.is_some() && self.has_empty_disk(number) {
                // Nobody contacts it any more, so nothing would stop it.
                self.remove_for_good(number, "is let go, since it was removed without its data");
            } else if machine.running.is_some() && !machine.has_joined {
                // This member knows no others that could tell it, so it would wait forever.
                let why = "is let go, since it was removed before it had joined";
                self.remove_for_good(number, why);
            }
        }
        for machine in self.machines.values_mut() {
            if let Some(member) = machine.running.as_ref().map(|r| &r.member) {
                let own = machine.member_id.0;
                machine.has_joined |= member.status().members().iter().any(|m| m.id == own);
            }
        }
    }

    /// Returns true if a new member can never start, because its address is on a machine that another member uses.
    pub(super) fn has_stale_address(&self, member: &pb::Member) -> bool {
        let number = member.peer_ur_ls.iter().find_map(|url| machine_at(url));
        let machine = number.and_then(|number| self.machines.get(&number));
        let is_taken = machine.is_some_and(|m| !m.is_removed());
        is_taken && !self.operator.started_members.contains(&member.id)
    }

    /// Gives a new machine the clock and the next epoch of `before`, the machine with the same number that it replaces.
    fn inherit_machine(&mut self, before: Machine) {
        if let Some(machine) = self.machines.get_mut(&before.number) {
            machine.epoch = before.epoch + 1;
            machine.clock = before.clock;
        }
    }
}
