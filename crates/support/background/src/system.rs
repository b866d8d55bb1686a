//! Calls that only Linux has.
#![expect(unsafe_code, reason = "these calls have no safe form")]

use std::sync::LazyLock;
use std::time::Duration;

/// True unless a seccomp filter kills the process for a scheduling call, as systemd's `SystemCallFilter=~@resources` does.
static MAY_SCHEDULE: LazyLock<bool> = LazyLock::new(survives_scheduling_calls);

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

/// Returns true if the scheduling calls do not kill the process. A process cannot read its seccomp filter, so if it
/// has one, a child process tries the calls.
fn survives_scheduling_calls() -> bool {
    // SAFETY: the child makes only system calls, which are safe after a fork, and exits. The null pointers make the scheduling
    // calls fail without an effect. `waitpid` writes only `status`.
    unsafe {
        if libc::prctl(libc::PR_GET_SECCOMP) <= 0 {
            return true;
        }
        let child = libc::fork();
        if child == 0 {
            libc::prctl(libc::PR_SET_DUMPABLE, 0_usize);
            for call in [libc::SYS_sched_setattr, libc::SYS_sched_setscheduler] {
                libc::syscall(call, 0_usize, 0_usize, 0_usize);
            }
            libc::_exit(0);
        }
        let mut status = -1;
        child > 0 && libc::waitpid(child, &raw mut status, 0) == child && status == 0
    }
}

/// Sets the nice value and the time slice of the calling thread.
pub(crate) fn set_thread_priority(nice: i32, time_slice_nanos: u64) {
    if !*MAY_SCHEDULE {
        return;
    }
    let attributes = libc::sched_attr {
        // An operator may have set another scheduling policy, which stays.
        sched_flags: u64::from(libc::SCHED_FLAG_KEEP_POLICY.cast_unsigned()),
        sched_nice: nice,
        sched_runtime: time_slice_nanos,
        ..SCHED_ATTR
    };
    // SAFETY: the call reads `attributes`, which outlives it, and accesses no other memory of the process.
    let result = unsafe { libc::syscall(libc::SYS_sched_setattr, 0, &raw const attributes, 0) };
    // Linux before 5.3 does not know the flag, but keeps a nice value for each thread too.
    if result != 0 && std::io::Error::last_os_error().raw_os_error() == Some(libc::EINVAL) {
        let _ = rustix::process::setpriority_process(None, nice);
    }
}

/// Returns the time slice of the calling thread in nanoseconds, or 0 if the system has none per thread.
#[cfg(test)]
pub(crate) fn time_slice_nanos() -> u64 {
    let mut found = SCHED_ATTR;
    // SAFETY: the call writes at most the given `size` bytes, which `found` has.
    let got = unsafe {
        let found = &raw mut found;
        libc::syscall(libc::SYS_sched_getattr, 0, found, SCHED_ATTR.size, 0)
    };
    assert_eq!(got, 0);
    found.sched_runtime
}

/// Gives a thread the batch policy, or the normal one.
pub(crate) fn set_policy(thread: i32, is_batch: bool) {
    if !*MAY_SCHEDULE {
        return;
    }
    let policy = if is_batch {
        libc::SCHED_BATCH
    } else {
        libc::SCHED_OTHER
    };
    let usual = libc::sched_param { sched_priority: 0 };
    // SAFETY: the call reads `usual`, which lives until the call returns, and accesses no other memory of the process.
    // If the thread has ended, its id is unknown, or belongs to a new thread of this process, which needs the policy
    // too.
    let _ = unsafe { libc::sched_setscheduler(thread, policy, &raw const usual) };
}

/// Returns the CPU time that the calling thread has used; `None` if it cannot be read.
pub(crate) fn thread_cpu_time() -> Option<Duration> {
    let mut time = libc::timespec {
        tv_sec: 0,
        tv_nsec: 0,
    };
    // SAFETY: the call writes only `time`.
    let status = unsafe { libc::clock_gettime(libc::CLOCK_THREAD_CPUTIME_ID, &raw mut time) };
    let time = Duration::new(time.tv_sec.try_into().ok()?, time.tv_nsec.try_into().ok()?);
    (status == 0).then_some(time)
}

pub(crate) fn has_default_policy() -> bool {
    // SAFETY: the call accesses no memory of the process.
    unsafe { libc::sched_getscheduler(0) == libc::SCHED_OTHER }
}

/// Runs `check` on a thread on which a seccomp filter answers `sched_setattr` with `action`.
#[cfg(test)]
fn with_filter(action: u32, check: impl FnOnce() + Send) {
    use libc::{BPF_ABS, BPF_JEQ, BPF_JMP, BPF_LD, BPF_RET};
    let step = |code: u32, jf, k| libc::sock_filter {
        code: code.try_into().unwrap(),
        jt: 0,
        jf,
        k,
    };
    let mut filter = [
        step(BPF_LD | BPF_ABS, 0, 0),
        step(
            BPF_JMP | BPF_JEQ,
            1,
            libc::SYS_sched_setattr.try_into().unwrap(),
        ),
        step(BPF_RET, 0, action),
        step(BPF_RET, 0, libc::SECCOMP_RET_ALLOW),
    ];
    let run = || {
        let program = libc::sock_fprog {
            len: 4,
            filter: filter.as_mut_ptr(),
        };
        // SAFETY: the calls read only `program` and `filter`, which outlive them. The filter ends with this thread.
        unsafe {
            libc::prctl(
                libc::PR_SET_NO_NEW_PRIVS,
                1_usize,
                0_usize,
                0_usize,
                0_usize,
            );
            assert_eq!(
                libc::prctl(
                    libc::PR_SET_SECCOMP,
                    u64::from(libc::SECCOMP_MODE_FILTER),
                    &raw const program
                ),
                0
            );
        }
        check();
    };
    std::thread::scope(|threads| drop(threads.spawn(run)));
}

#[test]
fn only_a_filter_that_kills_forbids_the_scheduling_calls() {
    for (action, survives) in [
        (libc::SECCOMP_RET_ERRNO | 1, true),
        (libc::SECCOMP_RET_KILL_PROCESS, false),
    ] {
        with_filter(action, || assert_eq!(survives_scheduling_calls(), survives));
    }
}

#[test]
fn nice_value_is_set_on_a_kernel_that_rejects_the_flags() {
    with_filter(
        libc::SECCOMP_RET_ERRNO | libc::EINVAL.cast_unsigned(),
        || {
            set_thread_priority(19, 0);
            assert_eq!(rustix::process::getpriority_process(None), Ok(19));
        },
    );
}
