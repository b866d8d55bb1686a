//! Faults at the time and in the place that a test chooses.
use std::collections::BTreeMap;

use quorate_disk::OperationKind;

use super::Scenario;
use crate::Random;
use crate::plan::{FaultKind, Faults, Limits};
use crate::world::Event;

/// Step of a member that writes to its disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Log,
    Flush,
    Compact,
    Save,
    Install,
    /// A snapshot arrives.
    Snapshot,
}

/// Faults that wait for an event.
#[derive(Default)]
pub(super) struct ScriptedFaults {
    /// Machine that loses power at its next step of this kind.
    pub(super) kill_at: Option<(u64, Step)>,
    /// True if it loses power after this step, not before it.
    pub(super) kill_after_step: bool,
    /// Additional transfer time of a snapshot, compared with other messages.
    pub(super) snapshot_ms: u64,
    /// Time until which the log writes nothing, by machine.
    stalled_until_ms: BTreeMap<u64, u64>,
}

/// Draws a mix of the faults of links and disks, and the longest sync in milliseconds. Each kind may be missing.
pub(super) fn draw_faults(random: &mut Random) -> (Faults, u64) {
    let faults = Faults::none()
        .with_any(random, FaultKind::Loss, &[100, 20, 5])
        .with_any(random, FaultKind::Duplication, &[50, 10])
        .with_any(random, FaultKind::Delay, &[5, 20, 60])
        .with_any(random, FaultKind::Stall, &[4_000, 1_000]);
    (faults, random.choose(&[1, 3, 11, 41]))
}

/// Returns limits with which every read of a database goes to the disk.
pub(super) fn uncached_limits() -> Limits {
    Limits {
        page_cache_bytes: 0,
        value_cache_bytes: 0,
        ..Limits::default()
    }
}

impl Faults {
    /// Adds a kind of fault with one of these rates, or leaves it out.
    pub(super) fn with_any(self, random: &mut Random, kind: FaultKind, rates: &[u64]) -> Self {
        if random.one_in(rates.len() as u64 + 1) {
            return self;
        }
        self.with(kind, random.choose(rates))
    }
}

impl Scenario {
    /// Kills a member, with or without a loss of power, and starts it again after `back_ms`.
    pub(super) fn kill(&mut self, number: u64, loses_power: bool, back_ms: u64) {
        let seed = self.world.random.number();
        self.world.end_process(number, loses_power.then_some(seed));
        self.world.after(back_ms, number, Event::Start);
    }

    /// Makes more reads of a machine fail than its process survives.
    pub(super) fn fail_reads(&mut self, number: u64) {
        for _ in 0..1_000 {
            self.world.fail_next_operation(number, OperationKind::Read);
        }
    }

    /// Stalls the log of a member for a time.
    pub(super) fn stall_log(&mut self, number: u64, ms: u64) {
        let until_ms = self.now_ms() + ms;
        self.faults.stalled_until_ms.insert(number, until_ms);
    }

    /// Sets the longest duration of a sync on all machines.
    pub(super) fn set_sync_ms(&mut self, ms: u64) {
        for machine in self.world.machines.values_mut() {
            machine.limits.sync_ms = ms;
        }
    }

    /// Sets the speed of a machine's clock, in percent of true time.
    pub(super) fn set_clock(&mut self, number: u64, percent: i64) {
        let now_ms = self.now_ms();
        let machine = self.world.machines.get_mut(&number).unwrap();
        machine.clock.set_rate(now_ms, (percent - 100) * 10_000);
    }

    /// Cuts off a member: its outgoing messages, its incoming ones, or both.
    pub(super) fn isolate(&mut self, number: u64, sends: bool, hears: bool) {
        for other in self.world.unremoved_machines() {
            if sends {
                self.world.network.cut(number, other, u64::MAX);
            }
            if hears {
                self.world.network.cut(other, number, u64::MAX);
            }
        }
    }

    /// Ends all cuts.
    pub(super) fn heal(&mut self) {
        self.world.network.end_cuts();
    }

    /// Takes the next event out of the queue and returns true, if a scripted fault postpones it or strikes at it.
    pub(super) fn disturb_next_event(&mut self) -> bool {
        let world = &mut self.world;
        let faults = &mut self.faults;
        let item = world.queue.peek().unwrap();
        let number = item.machine;
        let at_ms = item.at_ms;
        let is_current = world.is_up(number) && world.epoch(number) == item.epoch;
        let Some(step) = step_of(&item.event).filter(|_| is_current) else {
            return false;
        };
        let delay_ms = match (step, faults.stalled_until_ms.get(&number)) {
            _ if item.is_postponed => 0,
            (Step::Log, Some(until_ms)) => until_ms.saturating_sub(at_ms),
            (Step::Snapshot, _) => faults.snapshot_ms,
            _ => 0,
        };
        if delay_ms == 0 && faults.kill_at != Some((number, step)) {
            return false;
        }
        let item = world.queue.pop().unwrap();
        world.now_ms = at_ms;
        if delay_ms > 0 {
            world.postpone(delay_ms, number, item.epoch, item.event);
            return true;
        }
        faults.kill_at = None;
        if faults.kill_after_step {
            // The results of the step reach nobody.
            world.handle_event(number, item.event).unwrap();
        } else {
            world.handle_undeliverable(item.event);
        }
        self.kill(number, true, 50);
        true
    }
}

fn step_of(event: &Event) -> Option<Step> {
    match event {
        Event::WriteLog => Some(Step::Log),
        Event::Flush => Some(Step::Flush),
        Event::Compact => Some(Step::Compact),
        Event::SaveSnapshot => Some(Step::Save),
        Event::InstallSnapshot => Some(Step::Install),
        Event::Deliver(delivery) if delivery.image.is_some() => Some(Step::Snapshot),
        _ => None,
    }
}
