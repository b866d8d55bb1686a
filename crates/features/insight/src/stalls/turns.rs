//! Longest turns of the loops that serve all clients. A turn is one iteration, during which the loop takes no new
//! input.
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::STALL_MIN;

/// Duration above which a turn is counted and logged.
pub const LONG_TURN: Duration = Duration::from_millis(100);
/// A turn is reported as the longest for one to two of these periods, so that every scrape interval up to it sees the turn.
const PERIOD: Duration = Duration::from_secs(60);
/// Time after a logged turn in which only one of twice its duration is logged.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// Turns of one kind of loop.
#[derive(Debug, Default)]
pub struct Turns(Mutex<Recorded>);

#[derive(Debug, Default)]
struct Recorded {
    /// Start and longest turn of the last two periods that had turns, the newest first.
    periods: [Option<(Instant, Duration)>; 2],
    long_count: u64,
    /// End and duration of the last logged turn.
    logged: Option<(Instant, Duration)>,
}

impl Turns {
    /// Records a turn that ended at `ended`. Returns true if the caller should log it: it exceeds `LONG_TURN`, and
    /// either no turn was logged in the last `LOG_INTERVAL`, or it took at least twice as long as that one.
    pub fn record(&self, ended: Instant, took: Duration) -> bool {
        if took < STALL_MIN {
            return false;
        }
        let mut turns = self.0.lock();
        match &mut turns.periods[0] {
            Some((start, longest)) if ended < *start + PERIOD => *longest = took.max(*longest),
            // This turn begins a new period, and the newest one becomes the previous one.
            _ => turns.periods = [Some((ended, took)), turns.periods[0]],
        }
        if took <= LONG_TURN {
            return false;
        }
        turns.long_count += 1;
        if let Some((logged_at, logged_took)) = turns.logged
            && ended < logged_at + LOG_INTERVAL
            && took < logged_took * 2
        {
            return false;
        }
        turns.logged = Some((ended, took));
        true
    }

    /// Returns the longest turn of the last one to two minutes, or zero if all were shorter than a millisecond.
    pub fn longest(&self, now: Instant) -> Duration {
        let periods = self.0.lock().periods.into_iter().flatten();
        let recent = periods.filter(|(start, _)| now < *start + 2 * PERIOD);
        recent.map(|(_, took)| took).max().unwrap_or_default()
    }

    /// Returns the number of turns above [`LONG_TURN`] since the start.
    pub fn long_count(&self) -> u64 {
        self.0.lock().long_count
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
    fn longest_turn_is_reported_for_one_to_two_minutes() {
        let zero = Instant::now();
        let s = Duration::from_secs;
        let turns = Turns::default();
        for (ended, took) in [(0, 1), (59, 3), (61, 2)] {
            turns.record(zero + s(ended), s(took));
        }
        let longest = [119, 120, 181].map(|now| turns.longest(zero + s(now)));
        assert_eq!(longest, [3, 2, 0].map(s));
    }

    #[test]
    fn all_long_turns_are_counted_and_few_are_logged() {
        let zero = Instant::now();
        let ms = Duration::from_millis;
        let turns = Turns::default();
        let logged = [(0, 100), (200, 101), (500, 201), (900, 202), (10_900, 101)]
            .map(|(ended, took)| turns.record(zero + ms(ended), ms(took)));
        assert_eq!(logged, [false, true, false, true, true]);
        assert_eq!(turns.long_count(), 4);
    }
}
