//! Metrics and log lines about the turns of the raft loop and of the connection threads.
use std::time::{Duration, Instant};

use quorate_background::thread_cpu_time;
use quorate_insight::stalls::{Stalls, Turns};
use quorate_metrics::TextEncoder;

use crate::config::GoDuration;

/// Total duration of turns after which the thread's CPU time is read again, which takes a system call. The CPU time of a long turn
/// is too high by up to about this much.
const CPU_SAMPLE_INTERVAL: Duration = Duration::from_millis(5);

/// Records the turns of one thread, and logs the long ones.
#[derive(Debug, Default)]
pub struct TurnLog {
    /// CPU time of the thread at the end of a recent turn.
    cpu: Option<Duration>,
    /// Duration of the turns since then.
    unsampled: Duration,
}

impl TurnLog {
    /// Creates the log of the calling thread. Unlike the default, it knows the CPU time of its first turn.
    #[must_use]
    pub fn for_this_thread() -> Self {
        Self {
            cpu: thread_cpu_time(),
            unsampled: Duration::ZERO,
        }
    }

    /// Records in `turns` one iteration of an event loop, which has just `ended`. If `turns` finds that it must be
    /// logged as too long, logs a warning with the CPU time used, and with `cause`, which describes its longest part.
    pub fn record(
        &mut self,
        turns: &Turns,
        ended: Instant,
        took: Duration,
        cause: impl FnOnce() -> String,
    ) {
        let cpu_before = self.cpu;
        self.unsampled += took;
        if self.unsampled >= CPU_SAMPLE_INTERVAL {
            *self = Self::for_this_thread();
        }
        let should_log = turns.record(ended, took);
        if should_log {
            let cpu_used = match (self.cpu, cpu_before) {
                (Some(now), Some(before)) => Some(now.saturating_sub(before).min(took)),
                _ => None,
            };
            tracing::warn!(
                thread = std::thread::current().name(),
                took = %GoDuration::from(took),
                "cpu-seconds" = cpu_used.map(|cpu| cpu.as_secs_f64()),
                cause = cause(),
                "event loop turn took too long"
            );
        }
    }
}

/// Finds the longest stage of a turn.
pub(crate) struct Stages {
    pub(crate) last_end: Instant,
    pub(crate) longest: (Duration, &'static str),
}

impl Stages {
    pub(crate) fn begin(now: Instant) -> Self {
        Self {
            last_end: now,
            longest: (Duration::ZERO, ""),
        }
    }

    /// Notes that the stage with this name ends, and the next begins.
    pub(crate) fn end(&mut self, name: &'static str) {
        let begun = std::mem::replace(&mut self.last_end, Instant::now());
        self.longest = self.longest.max((self.last_end - begun, name));
    }
}

pub(crate) fn render_metrics(stalls: &Stalls, text: &mut TextEncoder) {
    let loops = [
        ("connection", &stalls.connection_turns),
        ("raft", &stalls.raft_turns),
    ];
    text.own_metric("quorate_long_turns_total");
    for (name, turns) in loops {
        text.labelled_sample(&[name], turns.long_count());
    }
    text.own_metric("quorate_longest_turn_seconds");
    for (name, turns) in loops {
        text.labelled_float_sample(&[name], turns.longest(Instant::now()).as_secs_f64());
    }
}
