//! Reports that matter when leadership moves: refused connections, and the priorities and capabilities of the members.
use super::{Event, World};

/// Times after which a member dials a peer whose stream has broken, in milliseconds.
const REDIAL_MS: [u64; 3] = [1, 5, 17];

impl World {
    /// Tells the other members that the ports of machine `number` refuse them.
    pub(super) fn refuse_connections(&mut self, number: u64) {
        let Some(id) = self.machine(number).map(|m| m.member_id) else {
            return;
        };
        let is_told = |other: &u64| self.plan.has_refusals && *other != number;
        for other in Vec::from_iter(self.up().into_iter().filter(is_told)) {
            for ms in REDIAL_MS {
                self.after(ms + (self.now_ms + other) % 3, other, Event::Gone(id));
            }
        }
    }

    /// Tells a member what the others have said about themselves.
    pub(super) fn tell_capabilities(&mut self, number: u64) {
        self.tell_binding_peers(number);
        self.tell_priorities(number);
    }

    /// Tells a member which others take proposals with a term. With unbound writes, those with an even number do not.
    fn tell_binding_peers(&mut self, number: u64) {
        let binds = |m: &&crate::Machine| !self.plan.has_unbound_writes || m.number % 2 == 1;
        let peers = self.machines().filter(binds).map(|m| m.member_id).collect();
        if let Some(running) = self.running(number) {
            running.member.set_binding_peers(peers);
        }
    }

    /// Gives a member the priorities. Each fourth one has none, like a member of etcd.
    fn tell_priorities(&mut self, number: u64) {
        if !self.plan.has_priorities {
            return;
        }
        let seed = self.plan.seed;
        let priority =
            |number: u64| [None, Some(-1), Some(1), Some(2)][((seed ^ number) % 4) as usize];
        let told = |m: &crate::Machine| Some((m.member_id, priority(m.number)?));
        let others = self
            .machines()
            .filter(|m| m.number != number)
            .filter_map(told);
        let others = others.collect();
        if let Some((own, running)) = priority(number).zip(self.running(number)) {
            running.member.set_leader_priorities(own, others);
        }
    }
}
