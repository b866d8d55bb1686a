//! Handles signals that request a stop. After the shutdown the process ends by the same signal, so that its parent
//! process sees the reason.
//!
//! Source: etcd v3.7.1 pkg/osutil/interrupt_unix.go.
use std::ffi::c_int;
use std::sync::atomic::{AtomicBool, AtomicI32, Ordering};
use std::{io, process, thread};

use quorate_log::Logger;
use rustix::process::{Pid, Signal, getpid, kill_process};
use tokio::signal::unix::{SignalKind, signal};

/// Signals that have no effect on a Go program, but would end this one. Source: Go `runtime/sigtab_linux_generic.go`.
const IGNORED: [Signal; 7] = [
    Signal::USR1,
    Signal::USR2,
    Signal::ALARM,
    Signal::VTALARM,
    Signal::XCPU,
    Signal::XFSZ,
    Signal::IO,
];

/// Signal that requested the stop; 0 before.
static RECEIVED: AtomicI32 = AtomicI32::new(0);
/// True if there is something to shut down in order.
static IS_STARTED: AtomicBool = AtomicBool::new(false);

/// Starts a thread that waits for the first SIGTERM or SIGINT. After [`set_started`] the thread calls `on_signal`.
/// Before that the signal ends the process at once, because the start may be waiting for another process or for other
/// members. Also disables the signals in `IGNORED`.
///
/// # Errors
/// Returns an error if the system cannot start the thread or install the handlers.
pub(crate) fn watch(logger: &Logger, on_signal: impl FnOnce() + Send + 'static) -> io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_io()
        .build()?;
    let (mut terminate, mut interrupt) = {
        let _inside = runtime.enter();
        for ignored in IGNORED {
            // The handler stays after its stream is dropped.
            drop(signal(SignalKind::from_raw(ignored.as_raw()))?);
        }
        (
            signal(SignalKind::terminate())?,
            signal(SignalKind::interrupt())?,
        )
    };
    let logger = logger.clone();
    let watch = move || {
        let (received, name) = runtime.block_on(async {
            tokio::select! {
                _ = terminate.recv() => (Signal::TERM, "terminated"),
                _ = interrupt.recv() => (Signal::INT, "interrupt"),
            }
        });
        RECEIVED.store(received.as_raw(), Ordering::SeqCst);
        tracing::info!(signal = name, "received signal; shutting down");
        if IS_STARTED.load(Ordering::SeqCst) {
            return on_signal();
        }
        logger.flush();
        exit_by_received_signal();
        process::exit(0);
    };
    thread::Builder::new()
        .name("signals".to_owned())
        .spawn(watch)?;
    Ok(())
}

/// Sets whether a member runs. While one does, a signal requests an orderly shutdown.
pub(crate) fn set_started(is_started: bool) {
    IS_STARTED.store(is_started, Ordering::SeqCst);
}

/// Ends the process by the signal that it received. Returns if there was none, or if the process has PID 1, which
/// signals do not end.
pub(crate) fn exit_by_received_signal() {
    let Some(signal) = Signal::from_named_raw(RECEIVED.load(Ordering::Relaxed)) else {
        return;
    };
    if getpid() == Pid::INIT {
        return;
    }
    restore_default(signal);
    // If this fails, the process exits with code 0.
    let _ = kill_process(getpid(), signal);
}

/// Restores the default action of a signal, so that it ends the process instead of reaching tokio's handler.
#[expect(
    unsafe_code,
    reason = "the default action of a signal can be had from the C library alone"
)]
fn restore_default(number: Signal) {
    const DEFAULT: usize = 0;
    unsafe extern "C" {
        fn signal(number: c_int, action: usize) -> usize;
    }
    // SAFETY: the function is the C library's, and is declared as in its header. The default action is a number that it
    // knows. Nothing relies on the action that this replaces, because the process is about to end.
    unsafe { signal(number.as_raw(), DEFAULT) };
}
