//! Signals that end a command in an orderly way.

use futures_util::future::select_all;
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::failure::{Failure, Outcome};

/// Listener for signals. From its creation on, they do not end the program.
pub(super) struct Interrupt(Vec<Signal>);

impl Interrupt {
    /// Starts listening for SIGINT and SIGTERM.
    pub(super) fn new() -> Outcome<Interrupt> {
        Self::listen([SignalKind::interrupt(), SignalKind::terminate()])
    }

    /// Starts listening for SIGINT, SIGTERM and SIGHUP, except those that the program ignores, as under `nohup`.
    pub(super) fn unless_ignored() -> Outcome<Interrupt> {
        let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
        let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
        let ignored = mask.and_then(|mask| u128::from_str_radix(mask.trim(), 16).ok());
        let is_ignored = |kind: &SignalKind| match ignored {
            Some(mask) => mask >> (kind.as_raw_value() - 1) & 1 == 1,
            None => *kind == SignalKind::hangup(),
        };
        let kinds = [
            SignalKind::interrupt(),
            SignalKind::terminate(),
            SignalKind::hangup(),
        ];
        Self::listen(kinds.into_iter().filter(|kind| !is_ignored(kind)))
    }

    /// Waits for one of the signals.
    pub(super) async fn wait(&mut self) {
        if self.0.is_empty() {
            return std::future::pending().await;
        }
        select_all(self.0.iter_mut().map(|signal| Box::pin(signal.recv()))).await;
    }

    fn listen(kinds: impl IntoIterator<Item = SignalKind>) -> Outcome<Interrupt> {
        let signals: std::io::Result<_> = kinds.into_iter().map(signal).collect();
        signals
            .map(Interrupt)
            .map_err(|e| Failure::error(e.to_string()))
    }
}
