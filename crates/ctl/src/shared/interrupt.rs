//! Signals that end a command in an orderly way.

use std::sync::atomic::{AtomicBool, Ordering};
use std::{process, thread};

use futures_util::future::select_all;
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::failure::{Failure, Outcome};

/// Exit code of a Go program that a signal ends as a container's first process.
const INIT_EXIT_CODE: i32 = 2;

/// True once a command handles the signals itself.
static IS_HANDLED: AtomicBool = AtomicBool::new(false);

/// Makes SIGINT and SIGTERM end the program if it has PID 1. The kernel drops the signals of that process unless it has a handler.
pub(crate) fn end_init_on_signal() -> Outcome {
    if process::id() != 1 {
        return Ok(());
    }
    let failed = |error: std::io::Error| Failure::error(format!("cannot handle signals: {error}"));
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_io()
        .build()
        .map_err(failed)?;
    let mut interrupt = {
        let _inside = runtime.enter();
        Interrupt::listen([SignalKind::interrupt(), SignalKind::terminate()])?
    };
    let wait = move || {
        runtime.block_on(interrupt.wait());
        // A command that listens for signals gets this one too, and shuts down by itself.
        if !IS_HANDLED.load(Ordering::SeqCst) {
            process::exit(INIT_EXIT_CODE);
        }
    };
    thread::Builder::new().spawn(wait).map(drop).map_err(failed)
}

/// Listener for signals. From its creation on, they do not end the program.
pub(crate) struct Interrupt(Vec<Signal>);

impl Interrupt {
    /// Starts listening for SIGINT and SIGTERM.
    pub(crate) fn new() -> Outcome<Interrupt> {
        Self::handle([SignalKind::interrupt(), SignalKind::terminate()])
    }

    /// Starts listening for SIGINT, SIGTERM and SIGHUP, except those that the program ignores, as under `nohup`.
    pub(crate) fn unless_ignored() -> Outcome<Interrupt> {
        // Linux lists the ignored signals in the line `SigIgn`, as a hexadecimal bit mask.
        let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
        let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
        let ignored = mask.and_then(|mask| u128::from_str_radix(mask.trim(), 16).ok());
        let is_ignored = |kind: &SignalKind| match ignored {
            // Signal 1 is the lowest bit.
            Some(mask) => mask & (1 << (kind.as_raw_value() - 1)) != 0,
            // Without the mask, SIGHUP is left alone, so that `nohup` keeps working.
            None => *kind == SignalKind::hangup(),
        };
        let kinds = [
            SignalKind::interrupt(),
            SignalKind::terminate(),
            SignalKind::hangup(),
        ];
        Self::handle(kinds.into_iter().filter(|kind| !is_ignored(kind)))
    }

    /// Waits for one of the signals.
    pub(crate) async fn wait(&mut self) {
        if self.0.is_empty() {
            return std::future::pending().await;
        }
        select_all(self.0.iter_mut().map(|signal| Box::pin(signal.recv()))).await;
    }

    fn handle(kinds: impl IntoIterator<Item = SignalKind>) -> Outcome<Interrupt> {
        Self::listen(kinds).inspect(|_| IS_HANDLED.store(true, Ordering::SeqCst))
    }

    fn listen(kinds: impl IntoIterator<Item = SignalKind>) -> Outcome<Interrupt> {
        let signals: std::io::Result<_> = kinds.into_iter().map(signal).collect();
        signals
            .map(Interrupt)
            .map_err(|e| Failure::error(e.to_string()))
    }
}
