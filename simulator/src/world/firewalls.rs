//! A member whose peer port cannot be dialed. As in etcd, it must be a full member for as long as it needs no snapshot.
use super::World;

impl World {
    /// Blocks the peer port of a member, unless that of one is blocked already.
    pub(super) fn raise_firewall(&mut self, victim: u64) {
        if self.network.firewalled().is_none() {
            self.network.set_firewalled(Some(victim));
            self.hit("member could not be dialed");
            self.write_trace(|| format!("m{victim} cannot be dialed"));
        }
    }

    /// Opens the port of a member that is sent a snapshot, because the sender dials for that.
    pub(super) fn open_firewall_for_snapshot(&mut self, number: u64) {
        if self.network.firewalled() == Some(number) {
            self.network.set_firewalled(None);
            self.write_trace(|| format!("m{number} can be dialed again"));
        }
    }
}
