//! Lower scheduling priority for background threads.

use rustix::process::{getpid, getpriority_process};

use crate::system;

/// Number by which the nice value of background threads exceeds that of the process. If other threads need the
/// processors, such a thread gets about a tenth of one. Only the difference matters for that share.
const NICE_INCREMENT: i32 = 10;
/// Highest nice value.
const NICE_MAX: i32 = 19;

/// Time slice of background threads. It is longer than that of other threads, so that a woken thread preempts a
/// background thread at once. Otherwise it would wait for the end of the slice, mostly 3 ms. Linux before 6.12 has no
/// time slice per thread.
///
/// Source: Linux v6.12 kernel/sched/syscalls.c `__setparam_fair`, fair.c `check_preempt_wakeup_fair`.
const TIME_SLICE_NANOS: u64 = 20_000_000;

/// Lowers the priority of the calling thread, and of those that it starts later, for good. Has no effect if the system
/// does not allow it.
pub fn lower_thread_priority() {
    // Linux has a value for each thread. The id of the process names the main thread.
    let of_process = getpriority_process(Some(getpid())).unwrap_or(0);
    let nice = background_nice(of_process, getpriority_process(None).unwrap_or(of_process));
    system::set_thread_priority(nice, TIME_SLICE_NANOS);
}

/// Lets other threads preempt the calling one at once, and keeps its share of the processors. Work that a client waits for
/// must not starve on a busy machine.
pub fn lengthen_time_slice() {
    system::set_thread_priority(getpriority_process(None).unwrap_or(0), TIME_SLICE_NANOS);
}

/// Runs `work` with the time slice of [`lengthen_time_slice`], and then restores the usual one.
pub fn with_long_time_slice<T>(work: impl FnOnce() -> T) -> T {
    lengthen_time_slice();
    let result = work();
    system::set_thread_priority(getpriority_process(None).unwrap_or(0), 0);
    result
}

/// Returns the nice value for a background thread. A thread with an even lower priority keeps it.
fn background_nice(of_process: i32, of_thread: i32) -> i32 {
    (of_process + NICE_INCREMENT).clamp(of_thread.min(NICE_MAX), NICE_MAX)
}

#[cfg(test)]
mod tests {
    use std::thread;

    use super::*;
    use crate::system::time_slice_nanos;

    #[test]
    fn nice_value_is_ten_above_that_of_the_process() {
        for (of_process, of_thread, expected) in [
            (0, 0, 10),
            (-19, -19, -9),
            (5, 5, 15),
            (15, 15, 19),
            (0, 10, 10),
            (0, 15, 15),
        ] {
            assert_eq!(background_nice(of_process, of_thread), expected);
        }
    }

    #[test]
    fn usual_time_slice_returns_after_the_work() {
        let usual = time_slice_nanos();
        let during = with_long_time_slice(time_slice_nanos);
        assert!(during == TIME_SLICE_NANOS || usual == 0, "{during}");
        assert_eq!(time_slice_nanos(), usual);
    }

    #[test]
    fn background_thread_has_longer_time_slice_than_other_threads() {
        let usual = time_slice_nanos();
        let lowered = thread::scope(|scope| {
            let thread = scope.spawn(|| {
                lower_thread_priority();
                time_slice_nanos()
            });
            thread.join().unwrap()
        });
        assert!(usual < TIME_SLICE_NANOS);
        assert!(lowered == TIME_SLICE_NANOS || usual == 0, "{lowered}");
    }
}
