//! What the program does between two starts of its member, instead of exiting.
use std::time::{Duration, Instant};

use quorate_core::Handles;
use quorate_node::repair::{self, Cause};
use quorate_node::{Failure, StartError, is_of_full_disk, wait_for_room};
use quorate_tls::ClientTls;

use crate::config::Config;
use crate::tls;

/// Shortest time between two starts after a full disk.
const FULL_DISK_PAUSE: Duration = Duration::from_secs(5);

/// Way out of a failure.
pub(crate) enum Remedy {
    Repair(Cause),
    WaitForRoom,
}

impl Remedy {
    /// Returns the remedy for a failed start. A full disk ends the first one, so that the operator sees it.
    pub(crate) fn of_start(config: &Config, error: &StartError, has_run: bool) -> Option<Self> {
        if is_of_full_disk(error) {
            return has_run.then_some(Self::WaitForRoom);
        }
        Cause::of_start(config, error).map(Self::Repair)
    }

    /// Returns the remedy for the failure with which a member has ended.
    pub(crate) fn of_failure(
        config: &Config,
        handles: &Handles,
        failure: &Failure,
    ) -> Option<Self> {
        // After a write without space, the database refuses all others without that reason.
        let is_of_database = matches!(failure, Failure::Flush(_) | Failure::Unreadable(..));
        if is_of_full_disk(failure) || is_of_database && handles.view.disk_room() == 0 {
            return Some(Self::WaitForRoom);
        }
        Cause::of_failure(config, handles, failure).map(Self::Repair)
    }

    /// Applies the remedy to the stopped member, whose last start began at `started`. Returns true if it should start again.
    pub(crate) fn apply(self, config: &Config, started: Instant) -> bool {
        match self {
            // With a damaged value, it starts again even if the repair fails.
            Self::Repair(cause) => repair(config, &cause) || cause.is_bearable,
            Self::WaitForRoom => {
                wait_for_room(config);
                std::thread::sleep(FULL_DISK_PAUSE.saturating_sub(started.elapsed()));
                true
            }
        }
    }
}

/// Repairs the stopped member. Logs the reason and returns false if that fails.
fn repair(config: &Config, cause: &Cause) -> bool {
    let mut config = config.clone();
    let repaired = tls::add_self_signed(&mut config)
        .and_then(|()| ClientTls::new(&config.peer_tls.options, &[]).map_err(|e| e.to_string()))
        .and_then(|tls| repair::run(&config, &tls, cause).map_err(|e| e.to_string()));
    let failed = |error: &String| tracing::error!(error, "cannot repair this member");
    repaired.inspect_err(failed).is_ok()
}
