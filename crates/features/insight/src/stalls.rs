//! Long steps of the log and of the raft loop. A slow write finds among them what it has waited for.
mod turns;

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

pub use self::turns::{LONG_TURN, Turns};

/// Shortest step that is kept.
const STALL_MIN: Duration = Duration::from_millis(1);
/// Number of steps that are kept of each kind.
const STALLS_MAX: usize = 1_024;

/// The last long steps.
#[derive(Debug, Default)]
pub struct Stalls {
    steps: Mutex<Steps>,
    /// Turns of the raft loop, on any thread.
    pub raft_turns: Turns,
    /// Turns of all connection threads.
    pub connection_turns: Turns,
}

#[derive(Debug, Default)]
struct Steps {
    /// Beginnings of the steps that are under way.
    syncing_since: Option<Instant>,
    applying_since: Option<Instant>,
    syncs: VecDeque<(Instant, Instant)>,
    applies: VecDeque<(Instant, Instant)>,
}

fn keep(steps: &mut VecDeque<(Instant, Instant)>, begun: Instant, took: Duration) {
    if took >= STALL_MIN {
        steps.drain(..steps.len().saturating_sub(STALLS_MAX - 1));
        steps.push_back((begun, begun + took));
    }
}

impl Stalls {
    /// Notes that a write and sync of the log begins.
    pub fn begin_sync(&self, now: Instant) {
        self.steps.lock().syncing_since = Some(now);
    }

    /// Notes its end.
    pub fn end_sync(&self, begun: Instant, took: Duration) {
        let mut steps = self.steps.lock();
        steps.syncing_since = None;
        keep(&mut steps.syncs, begun, took);
    }

    /// Notes that an iteration of the raft loop begins, which applies entries and may sync the log.
    pub fn begin_apply(&self, now: Instant) {
        self.steps.lock().applying_since = Some(now);
    }

    /// Notes its end.
    pub fn end_apply(&self, begun: Instant, took: Duration) {
        let mut steps = self.steps.lock();
        steps.applying_since = None;
        keep(&mut steps.applies, begun, took);
    }

    /// Returns how much of a write's time, `from` its submission `to` its result, was spent on syncing this member's
    /// WAL, and how much on applying entries. Only the two longest syncs count, since a write waits for at most two:
    /// one under way, and its own.
    pub fn split(&self, from: Instant, to: Instant) -> (Duration, Duration) {
        let steps = self.steps.lock();
        // A step is the pair of its beginning and its end. One that is still under way ends at `to`.
        let overlap = |(begun, ended): (Instant, Instant)| {
            ended.min(to).saturating_duration_since(begun.max(from))
        };
        let is_recent = |(_, ended): &(Instant, Instant)| *ended > from;
        let finished_syncs = steps.syncs.iter().rev().copied().take_while(is_recent);
        let running_sync = steps.syncing_since.map(|since| (since, to));
        let syncs = Vec::from_iter(finished_syncs.chain(running_sync));
        let finished_applies = steps.applies.iter().rev().copied().take_while(is_recent);
        let running_apply = steps.applying_since.map(|since| (since, to));

        let mut apply = Duration::ZERO;
        for (begun, ended) in finished_applies.chain(running_apply) {
            // An iteration of the raft loop may sync the log itself, which does not count as applying.
            let nested_syncs = syncs
                .iter()
                .filter(|(sync_begun, sync_ended)| *sync_begun >= begun && *sync_ended <= ended);
            let syncing: Duration = nested_syncs.copied().map(overlap).sum();
            apply += overlap((begun, ended)).saturating_sub(syncing);
        }

        let mut waits = Vec::from_iter(syncs.iter().copied().map(overlap));
        waits.sort_unstable();
        let two_longest: Duration = waits.iter().rev().take(2).sum();
        let not_applying = to.saturating_duration_since(from).saturating_sub(apply);
        (two_longest.min(not_applying), apply)
    }
}

#[cfg(test)]
#[expect(
    clippy::disallowed_methods,
    reason = "there is no other way to an `Instant`"
)]
mod tests {
    use super::*;

    #[test]
    fn time_of_a_write_is_split_by_the_steps_in_it() {
        let zero = Instant::now();
        let ms = Duration::from_millis;
        let stalls = Stalls::default();
        let split = |from, to| stalls.split(zero + ms(from), zero + ms(to));
        (0..20).for_each(|step| stalls.end_sync(zero + ms(5 * step), ms(5)));
        assert_eq!(split(0, 100), (ms(10), ms(0)), "it has waited for others");
        stalls.end_sync(zero + ms(110), ms(50));
        stalls.end_apply(zero + ms(100), ms(90));
        assert_eq!(split(100, 200), (ms(50), ms(40)));
        stalls.begin_sync(zero + ms(300));
        assert_eq!(split(310, 900), (ms(590), ms(0)));
    }
}
