//! Lower scheduling priority for background threads.

use rustix::process::{getpid, getpriority_process};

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
/// Scheduling attributes with only the size set.
const SCHED_ATTR: libc::sched_attr = libc::sched_attr {
    size: 48,
    sched_policy: 0,
    sched_flags: 0,
    sched_nice: 0,
    sched_priority: 0,
    sched_runtime: 0,
    sched_deadline: 0,
    sched_period: 0,
};

/// Lowers the priority of the calling thread, and of those that it starts later, for good. Has no effect if the system
/// does not allow it.
#[expect(unsafe_code, reason = "the system's call has no safe form")]
pub fn lower_thread_priority() {
    // Linux has a value for each thread. The id of the process names the main thread.
    let of_process = getpriority_process(Some(getpid())).unwrap_or(0);
    let nice = background_nice(of_process, getpriority_process(None).unwrap_or(of_process));
    let attributes = libc::sched_attr {
        // An operator may have set another scheduling policy, which stays.
        sched_flags: u64::from(libc::SCHED_FLAG_KEEP_POLICY.cast_unsigned()),
        sched_nice: nice,
        sched_runtime: TIME_SLICE_NANOS,
        ..SCHED_ATTR
    };
    // SAFETY: the call reads `attributes`, which outlives it, and accesses no other memory of the process.
    let _ = unsafe { libc::syscall(libc::SYS_sched_setattr, 0, &raw const attributes, 0) };
}

/// Returns the nice value for a background thread. A thread with an even lower priority keeps it.
fn background_nice(of_process: i32, of_thread: i32) -> i32 {
    (of_process + NICE_INCREMENT).clamp(of_thread.min(NICE_MAX), NICE_MAX)
}

#[cfg(test)]
mod tests {
    use std::thread;

    use super::*;

    /// Returns the time slice of the calling thread in nanoseconds, or 0 if the system has none per thread.
    #[expect(unsafe_code, reason = "the system's call has no safe form")]
    fn time_slice_nanos() -> u64 {
        let mut found = SCHED_ATTR;
        // SAFETY: the call writes at most the given `size` bytes, which `found` has.
        let got = unsafe {
            let found = &raw mut found;
            libc::syscall(libc::SYS_sched_getattr, 0, found, SCHED_ATTR.size, 0)
        };
        assert_eq!(got, 0);
        found.sched_runtime
    }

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
