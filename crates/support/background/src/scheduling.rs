//! Chooses the scheduling policy of the process' threads: the normal one, or `SCHED_BATCH` under load.
//!
//! With the normal policy of Linux a thread that wakes up takes the processor from another thread, so its work is done
//! at once. This is best with few calls in progress. With many calls and busy processors, each thread then runs for
//! only one or two items, and the switch between threads costs more than the work. With `SCHED_BATCH` a thread that
//! wakes up waits for its turn. It finds more work each time, and all calls finish sooner.
//!
//! | policy | most callers that waited at one time since the last sample | next policy |
//! |---|---|---|
//! | normal | fewer than [`MANY_WAITING`] | normal |
//! | normal | more | batch |
//! | batch | fewer than [`FEW_WAITING`], in [`CALM_SAMPLES`] samples in a row | normal |
//! | batch | any other number | batch |
//!
//! The threads of a sole voter keep the normal policy. A sole voter waits only for its own disk, and collects new calls
//! meanwhile anyway.
//!
//! With the batch policy threads wait for a processor each time, and the system measures how long. Linearizable reads
//! then ask the leader less often: after [`READ_INTERVAL_DELAYS`] such waits, or after [`READ_INTERVAL_MAX_MS`] if that
//! is sooner. A request to the leader wakes several threads on all members, and this way more reads share one request.
//! The calls take no longer, because they wait for processors most of the time.
use std::fs;
use std::time::Duration;

use crate::system::{has_default_policy, set_policy};

/// Time between two samples.
pub const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);
/// The same after a sample with fewer than [`FEW_WAITING`] callers, under the normal policy.
const QUIET_SAMPLE_INTERVAL: Duration = Duration::from_millis(400);
/// Number of callers waiting for the raft loop at one time from which on threads use the batch policy.
const MANY_WAITING: usize = 48;
/// Number of waiting callers below which there are few.
const FEW_WAITING: usize = 24;
/// Number of samples in a row with few callers, after which threads use the normal policy again.
const CALM_SAMPLES: u32 = 5;

/// Time between two requests to the leader, in average waits for a processor.
const READ_INTERVAL_DELAYS: u64 = 10;
/// Longest time between them, in milliseconds. A longer time saves nothing more.
const READ_INTERVAL_MAX_MS: u64 = 5;

/// Number of times that the process' threads got a processor, and total time that they waited for it, since they
/// started.
#[derive(Clone, Copy, Default, Debug, PartialEq, Eq)]
struct RunQueueDelay {
    count: u64,
    ns: u64,
}

/// Scheduling policy of the process, and the samples that determine it.
pub struct Scheduling {
    /// True if the process started with the normal policy. A policy that an operator has set is kept.
    may_set_policy: bool,
    is_batch: bool,
    calm_samples: u32,
    /// Value of the last sample; `None` with the normal policy.
    run_queue_delay: Option<RunQueueDelay>,
    read_interval_ms: u64,
}

impl Scheduling {
    /// Returns the state of this process before the first sample.
    pub fn of_process() -> Self {
        Self {
            may_set_policy: has_default_policy(),
            is_batch: false,
            calm_samples: 0,
            run_queue_delay: None,
            read_interval_ms: 0,
        }
    }

    /// Returns the time until the next sample, after one with this number of waiting callers.
    #[must_use]
    pub fn sample_interval(&self, most_waiting: usize) -> Duration {
        match self.is_batch || most_waiting >= FEW_WAITING {
            true => SAMPLE_INTERVAL,
            false => QUIET_SAMPLE_INTERVAL,
        }
    }

    /// Switches all threads between the normal policy and `SCHED_BATCH` if the load calls for it, unless an operator
    /// has set a policy. `most_waiting` is the largest number of callers that waited at one time since the last sample.
    /// `is_alone` is true for a sole voter.
    pub fn update_policy(&mut self, most_waiting: usize, is_alone: bool) {
        if self.may_set_policy && self.switch_if_due(most_waiting, is_alone) {
            set_policy_of_all_threads(self.is_batch);
        }
    }

    /// Recomputes the least time between two ReadIndex requests, from the time that threads wait for a processor.
    /// Returns it in milliseconds if it has changed.
    pub fn update_read_interval(&mut self) -> Option<u64> {
        let delay = self.is_batch.then(total_run_queue_delay);
        let previous_delay = std::mem::replace(&mut self.run_queue_delay, delay);
        let interval_ms = match (previous_delay, delay) {
            (Some(before), Some(now)) => read_interval_ms(before, now),
            _ => 0,
        };
        let has_changed = interval_ms != self.read_interval_ms;
        self.read_interval_ms = interval_ms;
        has_changed.then_some(interval_ms)
    }

    /// Updates `is_batch` from one sample, without setting the policy of any thread. Returns true if it has changed.
    fn switch_if_due(&mut self, most_waiting: usize, is_alone: bool) -> bool {
        if !self.is_batch {
            self.is_batch = most_waiting >= MANY_WAITING && !is_alone;
            self.calm_samples = 0;
            return self.is_batch;
        }
        let is_calm = most_waiting < FEW_WAITING || is_alone;
        self.calm_samples = if is_calm { self.calm_samples + 1 } else { 0 };
        self.is_batch = self.calm_samples < CALM_SAMPLES;
        !self.is_batch
    }
}

/// Returns the least time between two ReadIndex requests, from the average wait for a processor between two samples.
fn read_interval_ms(before: RunQueueDelay, now: RunQueueDelay) -> u64 {
    // The waiting times of threads that have ended are missing from the new sample.
    let count = now.count.saturating_sub(before.count);
    let ns = now.ns.saturating_sub(before.ns);
    let wait_ns = ns.checked_div(count).unwrap_or(0);
    (wait_ns * READ_INTERVAL_DELAYS / 1_000_000).min(READ_INTERVAL_MAX_MS)
}

/// Returns the CPU time of the calling thread, or `None` if the system does not report it.
#[must_use]
pub fn thread_cpu_time() -> Option<Duration> {
    crate::system::thread_cpu_time()
}

/// Returns how long and how often all threads have waited for a processor; zero if the system does not report it.
fn total_run_queue_delay() -> RunQueueDelay {
    let mut total = RunQueueDelay::default();
    for id in thread_ids() {
        let stat = fs::read_to_string(format!("/proc/self/task/{id}/schedstat"));
        if let Some(delay) = stat.ok().and_then(|stat| parse_schedstat(&stat)) {
            total.count += delay.count;
            total.ns += delay.ns;
        }
    }
    total
}

/// Parses the time that a thread waited for a processor, and how often it got one. The first field is its time on a
/// processor. Source: Linux Documentation/scheduler/sched-stats.rst.
fn parse_schedstat(stat: &str) -> Option<RunQueueDelay> {
    let mut fields = stat.split_whitespace().skip(1).map(str::parse);
    let ns = fields.next()?.ok()?;
    let count = fields.next()?.ok()?;
    Some(RunQueueDelay { count, ns })
}

/// Returns the system's ids of the process' threads.
fn thread_ids() -> impl Iterator<Item = i32> {
    let threads = fs::read_dir("/proc/self/task").into_iter().flatten();
    threads.filter_map(|thread| thread.ok()?.file_name().to_str()?.parse().ok())
}

/// Sets the policy of all threads. Threads that they start later inherit it. If the system rejects this, nothing
/// changes.
fn set_policy_of_all_threads(is_batch: bool) {
    for id in thread_ids() {
        set_policy(id, is_batch);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn scheduling() -> Scheduling {
        Scheduling {
            may_set_policy: false,
            ..Scheduling::of_process()
        }
    }

    #[test]
    fn batch_policy_starts_under_load_and_ends_after_long_calm() {
        let mut scheduling = scheduling();
        let mut turns = |looks: &[usize]| -> Vec<bool> {
            let look = |most: &usize| {
                scheduling.switch_if_due(*most, false);
                scheduling.is_batch
            };
            looks.iter().map(look).collect()
        };
        assert_eq!(
            turns(&[0, FEW_WAITING, MANY_WAITING - 1]),
            [false, false, false]
        );
        assert_eq!(
            turns(&[MANY_WAITING, 0, 0, FEW_WAITING]),
            [true, true, true, true]
        );
        assert_eq!(turns(&[0, 0, 0, FEW_WAITING - 1]), [true, true, true, true]);
        assert_eq!(turns(&[0, 0]), [false, false]);
    }

    #[test]
    fn batch_policy_is_not_used_by_single_voter() {
        let mut scheduling = scheduling();
        assert!(!scheduling.switch_if_due(MANY_WAITING, true));
        assert!(scheduling.switch_if_due(MANY_WAITING, false));
        for _ in 1..CALM_SAMPLES {
            assert!(!scheduling.switch_if_due(MANY_WAITING, true));
        }
        assert!(scheduling.switch_if_due(MANY_WAITING, true) && !scheduling.is_batch);
    }

    #[test]
    fn read_interval_grows_with_run_queue_delay() {
        let begin = RunQueueDelay { count: 50, ns: 7 };
        let after = |wait_ns: u64| {
            let ns = 7 + 100 * wait_ns;
            read_interval_ms(begin, RunQueueDelay { count: 150, ns })
        };
        assert_eq!([99_999, 100_000, 399_999].map(after), [0, 1, 3]);
        assert_eq!(after(60_000_000), READ_INTERVAL_MAX_MS);
        let ended = RunQueueDelay {
            count: 9,
            ns: u64::MAX,
        };
        assert_eq!(read_interval_ms(begin, ended), 0);
        let waits = RunQueueDelay { count: 3, ns: 20 };
        assert_eq!(parse_schedstat("1000 20 3\n"), Some(waits));
        assert_eq!(parse_schedstat("1000 20"), None);
    }

    #[test]
    fn read_interval_is_zero_without_batch_policy() {
        let mut scheduling = scheduling();
        scheduling.run_queue_delay = Some(RunQueueDelay::default());
        scheduling.read_interval_ms = 3;
        assert_eq!(scheduling.update_read_interval(), Some(0));
        assert_eq!(scheduling.update_read_interval(), None);
        assert_eq!(scheduling.run_queue_delay, None);
        scheduling.is_batch = true;
        assert_eq!(scheduling.update_read_interval(), None);
        assert_ne!(scheduling.run_queue_delay, None);
    }

    /// Runs alone in a child process, because `/proc/self/task` can omit a thread while that of another test ends.
    #[test]
    fn scheduling_policy_is_set_and_reset_on_other_threads() {
        const CHILD: &str = "QUORATE_TEST_CHILD";
        const NAME: &str = "scheduling::tests::scheduling_policy_is_set_and_reset_on_other_threads";
        if std::env::var_os(CHILD).is_none() {
            let mut child = std::process::Command::new(std::env::current_exe().unwrap());
            child.args(["--exact", NAME]).env(CHILD, "1");
            let report = String::from_utf8(child.output().unwrap().stdout).unwrap();
            assert!(report.contains("ok. 1 passed"), "{report}");
            return;
        }
        let (ready, is_ready) = std::sync::mpsc::channel();
        let (end, ended) = std::sync::mpsc::channel::<()>();
        let thread = std::thread::Builder::new().spawn(move || {
            let own = fs::read_link("/proc/thread-self").unwrap();
            ready.send(own.file_name().unwrap().to_owned()).unwrap();
            let _ = ended.recv();
        });
        let id = is_ready.recv().unwrap().into_string().unwrap();
        for policy in [libc::SCHED_BATCH, libc::SCHED_OTHER] {
            set_policy_of_all_threads(policy == libc::SCHED_BATCH);
            assert_eq!(policy_of(&id), policy);
        }
        drop(end);
        thread.unwrap().join().unwrap();
    }

    /// Returns the policy of a thread: the 41st field of its stat, see proc(5). The second field may contain spaces,
    /// and ends with a parenthesis.
    fn policy_of(id: &str) -> i32 {
        let stat = fs::read_to_string(format!("/proc/self/task/{id}/stat")).unwrap();
        let fields = stat.rsplit_once(')').unwrap().1;
        fields
            .split_whitespace()
            .nth(41 - 3)
            .unwrap()
            .parse()
            .unwrap()
    }
}
