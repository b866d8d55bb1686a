//! Paused members and machines. Events that reach them are postponed, as in the buffers of their connections.
use quorate_proto::raftpb::MessageType;

use super::{Delivery, Event, World};
use crate::Random;

/// Time without data after which a member closes a stream, in milliseconds. Source: etcd v3.7.1 rafthttp ConnReadTimeout.
const READ_TIMEOUT_MS: u64 = 5_000;
/// Maximum time until others connect again to a member after a long pause, in milliseconds.
const REDIAL_MS_MAX: u64 = 100;
/// Exponent of the maximum duration of a pause: 2^15 ms is longer than any timeout of a member.
const PAUSE_BITS: u64 = 15;

impl World {
    /// Pauses a process.
    pub(super) fn pause(&mut self, victim: u64, random: &mut Random) {
        let election_ms = self.plan.limits.election_ms();
        let elections = random.choose(&[5, 5, 5, 20]);
        let until_ms = self.now_ms + random.between(10, elections * election_ms);
        if let Some(machine) = self.machines.get_mut(&victim) {
            machine.pause_until(self.now_ms, until_ms);
            machine.is_pause_uncounted = true;
            machine.message_delay_after_pause_ms = random.choose(&[0, 3]);
        }
        self.write_trace(|| format!("m{victim} stands still until {until_ms} ms"));
    }

    /// Stops a clock, either alone or together with its machine, as when the host is suspended.
    pub(super) fn stop_clock(&mut self, victim: u64, random: &mut Random) {
        let now_ms = self.now_ms;
        let until_ms = now_ms + random.between(10, 6 * self.plan.limits.election_ms());
        let is_alone = random.one_in(2);
        let Some(machine) = self.machines.get_mut(&victim) else {
            return;
        };
        machine.clock.stop_until(now_ms, until_ms);
        if !is_alone {
            machine.pause_until(self.now_ms, until_ms);
            machine.message_delay_after_pause_ms = random.choose(&[0, 3]);
        }
        if self.is_up(victim) {
            self.hit(match is_alone {
                true => "clock stood still",
                false => "machine and its clock stood still",
            });
        }
        let what = if is_alone { "clock" } else { "machine" };
        self.write_trace(|| format!("m{victim}'s {what} stands still until {until_ms} ms"));
    }

    /// Pauses several or all members at once, each for its own time between a millisecond and half a minute.
    pub(super) fn pause_several(&mut self, machines: &[u64], random: &mut Random) {
        let is_all = random.one_in(4);
        let mut frozen = 0;
        for victim in machines {
            let is_hit = is_all || random.one_in(2);
            let bits = random.between(1, PAUSE_BITS);
            let ms = random.between(1 << (bits - 1), 1 << bits);
            let has_room = random.one_in(2);
            let room_ms = random.below(ms);
            let dialed_ms = random.below(REDIAL_MS_MAX);
            if is_hit {
                frozen += usize::from(self.is_up(*victim));
                let full_ms = (!has_room).then_some(room_ms);
                self.pause_for(*victim, ms, full_ms, dialed_ms);
            }
        }
        if frozen > 1 {
            self.hit("several members stood still at once");
        }
    }

    /// Pauses a member for `ms` milliseconds. After `full_ms` the buffers are full, and messages to it are lost. After
    /// a long pause, the other members need `dialed_ms` to connect to it again.
    pub(super) fn pause_for(&mut self, victim: u64, ms: u64, full_ms: Option<u64>, dialed_ms: u64) {
        let now_ms = self.now_ms;
        let until_ms = now_ms + ms;
        let Some(machine) = self.machines.get_mut(&victim) else {
            return;
        };
        machine.pause_until(self.now_ms, until_ms);
        machine.is_pause_uncounted = true;
        machine.message_delay_after_pause_ms = 0;
        machine.inbox_full_from_ms = full_ms.map_or(u64::MAX, |full_ms| now_ms + full_ms);
        if ms >= READ_TIMEOUT_MS {
            machine.disconnected_until_ms = until_ms + dialed_ms;
        }
        self.write_trace(|| format!("m{victim} stands still until {until_ms} ms, as others do"));
    }

    /// Returns `None` if `event` is a message that the full buffers of a paused member drop; otherwise returns the
    /// event.
    pub(super) fn drop_if_full(&mut self, number: u64, event: Event) -> Option<Event> {
        let now_ms = self.now_ms;
        let is_full = self
            .machines
            .get(&number)
            .is_some_and(|m| now_ms >= m.inbox_full_from_ms);
        match event {
            Event::Deliver(delivery) if is_full => {
                self.hit("message found no room at a member that stood still");
                self.return_to_sender(&delivery);
                None
            }
            other => Some(other),
        }
    }

    /// Returns true if others have closed the streams of a paused member and have not connected again.
    pub(super) fn is_disconnected(&self, number: u64) -> bool {
        let machine = self.machines.get(&number);
        machine.is_some_and(|m| self.now_ms < m.disconnected_until_ms)
    }

    /// Returns true if a member has the entry `index` in its log, and a heartbeat that commits it is still postponed
    /// because of a pause.
    pub(crate) fn has_unread_commit(&self, number: u64, index: u64) -> bool {
        let Some(machine) = self.machines.get(&number) else {
            return false;
        };
        let is_there = machine
            .member()
            .is_some_and(|m| m.status().appended() >= index);
        let tells = |delivery: &Delivery| {
            let message = &delivery.message;
            message.r#type() == MessageType::MsgHeartbeat
                && message.to == Some(machine.member_id.0)
                && message.commit.unwrap_or(0) >= index
        };
        let mut waiting = self.queue.iter().filter(|i| i.machine == number);
        is_there
            && waiting.any(|item| {
                item.is_postponed && matches!(&item.event, Event::Deliver(d) if tells(d))
            })
    }
}
