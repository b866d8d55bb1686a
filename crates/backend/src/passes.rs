//! The progress of the running passes over a database, for its operator.

use parking_lot::Mutex;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Weak};

/// A pass is long once this many ticks have seen it.
const LONG_TICKS: u64 = 2;

/// The running passes of one backend.
#[derive(Debug, Default)]
pub struct Passes {
    running: Mutex<Vec<Weak<Counters>>>,
}

/// A running pass. It ends when this is dropped. Its work is counted in any unit.
#[derive(Debug)]
pub struct Pass(Arc<Counters>);

#[derive(Debug)]
struct Counters {
    name: &'static str,
    done: AtomicU64,
    total: AtomicU64,
    ticks: AtomicU64,
}

/// Progress of a long pass.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PassProgress {
    /// Kind of the pass, as a noun.
    pub name: &'static str,
    /// Estimate of the part that is done, from 0 to 99.
    pub percent: u64,
}

impl Passes {
    /// Begins a pass with this much work.
    pub fn begin(&self, name: &'static str, total: u64) -> Pass {
        let counters = Arc::new(Counters {
            name,
            done: AtomicU64::new(0),
            total: AtomicU64::new(total),
            ticks: AtomicU64::new(0),
        });
        let mut running = self.running.lock();
        running.retain(|other| other.strong_count() > 0);
        running.push(Arc::downgrade(&counters));
        Pass(counters)
    }

    /// Makes all running passes older by one tick.
    pub fn tick(&self) {
        for counters in self.running.lock().iter().filter_map(Weak::upgrade) {
            counters.ticks.fetch_add(1, Relaxed);
        }
    }

    /// Returns the passes that have run for a whole period between two ticks, the oldest first.
    pub fn long(&self) -> Vec<PassProgress> {
        let running = self.running.lock();
        let passes = running.iter().filter_map(Weak::upgrade);
        let long = passes.filter(|counters| counters.ticks.load(Relaxed) >= LONG_TICKS);
        long.map(|counters| counters.progress()).collect()
    }
}

impl Counters {
    fn progress(&self) -> PassProgress {
        let done = self.done.load(Relaxed);
        let percent = done.saturating_mul(100) / self.total.load(Relaxed).max(1);
        PassProgress {
            name: self.name,
            percent: percent.min(99),
        }
    }
}

impl Pass {
    /// Counts further work as done. Only one thread at a time may do that.
    pub fn advance(&self, work: u64) {
        self.set_done(self.0.done.load(Relaxed).saturating_add(work));
    }

    /// Sets the work that is done.
    pub fn set_done(&self, done: u64) {
        self.0.done.store(done, Relaxed);
    }

    /// Doubles the work of the pass.
    pub fn repeat(&self) {
        self.0.total.fetch_add(self.0.total.load(Relaxed), Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pass_is_shown_from_its_second_tick_until_it_ends() {
        let passes = Passes::default();
        let percents = || Vec::from_iter(passes.long().iter().map(|pass| pass.percent));
        let pass = passes.begin("hash", 200);
        pass.advance(50);
        passes.tick();
        assert_eq!(percents(), []);
        passes.tick();
        assert_eq!(percents(), [25]);
        pass.advance(900);
        assert_eq!(percents(), [99]);
        drop(pass);
        assert_eq!(percents(), []);
    }
}
