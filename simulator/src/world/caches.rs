//! Trims of a member's caches, which the server does on the thread of its database.
use super::World;
use super::events::split_machine;

impl World {
    pub(super) fn trim_caches_when_due(&mut self, number: u64) {
        let own_ms = self.member_now_ms(number);
        let Some((machine, running)) = split_machine(self.machines.get_mut(&number)) else {
            return;
        };
        if own_ms < running.next_trim_ms {
            return;
        }
        running.next_trim_ms = own_ms + machine.limits.trim_ms;
        let stores = &running.current_stores;
        let oldest = stores.reader().event_log().first_revision();
        running.cache_trimmer.trim(stores);
        if stores.reader().event_log().first_revision() > oldest {
            self.hit("events were trimmed");
        }
    }
}
