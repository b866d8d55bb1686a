//! Steps of the program between two starts of its member, instead of an exit.
use std::fmt::Display;
use std::time::{Duration, Instant};

use quorate_core::Handles;
use quorate_node::rejoin::RejoinError;
use quorate_node::repair::{self, Cause, RepairError};
use quorate_node::{Failure, StartError, is_of_full_disk, rejoin, wait_for_room};
use quorate_tls::ClientTls;

use crate::config::Config;
use crate::error::REMOVED_MESSAGE;
use crate::tls;

/// Shortest time between two starts after a full disk.
const FULL_DISK_PAUSE: Duration = Duration::from_secs(5);

/// Way out of a failure.
pub(crate) enum Remedy {
    Repair(Cause),
    Rejoin,
    /// The initial cluster has grown by this member.
    Join,
    WaitForRoom,
}

impl Remedy {
    /// Returns the remedy for a failed start. A full disk ends the first one, so that the operator sees it.
    pub(crate) fn of_start(config: &Config, error: &StartError, has_run: bool) -> Option<Self> {
        if is_of_full_disk(error) {
            return has_run.then_some(Self::WaitForRoom);
        }
        if matches!(error, StartError::Rejoin(RejoinError::NotAdded)) {
            return Some(Self::Join);
        }
        let is_of_database = matches!(error, StartError::Open(error) if error.is_of_database());
        let repair = Cause::of_start(config, error).map(Self::Repair);
        repair.or_else(|| {
            Self::rejoin_if(
                config,
                is_of_database || rejoin::is_loss_at_start(config, error),
                error,
            )
        })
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
        let repair = Cause::of_failure(config, handles, failure).map(Self::Repair);
        repair.or_else(|| Self::rejoin_if(config, rejoin::is_loss(failure), failure))
    }

    /// Returns the remedy for a member that is told of its removal before it has served. Its files may be those of an earlier id.
    pub(crate) fn of_early_removal(config: &Config, handles: &Handles) -> Option<Self> {
        if config.is_wanted() {
            rejoin::note_removal(config, handles.view.cluster_id(), handles.view.member_id());
        }
        Self::rejoin_if(config, true, &REMOVED_MESSAGE)
    }

    fn rejoin_if(config: &Config, is_lost: bool, cause: &dyn Display) -> Option<Self> {
        let is_due = is_lost && may_rejoin(config);
        is_due.then(|| {
            tracing::error!(%cause, "this member cannot go on under its id");
            Self::Rejoin
        })
    }

    /// Applies the remedy to the stopped member, whose last start began at `started`. Returns true if it should start again.
    pub(crate) fn apply(self, config: &mut Config, started: Instant) -> bool {
        match self {
            Self::Repair(cause) => {
                let Err(error) = repair(config, &cause) else {
                    return true;
                };
                tracing::error!(%error, "cannot repair this member");
                let has_lost_log =
                    matches!(error, RepairError::Directory(error) if error.is_of_log());
                if has_lost_log && may_rejoin(config) {
                    return Self::Rejoin.apply(config, started);
                }
                // A member that could go on starts again as it was.
                return cause.is_bearable;
            }
            Self::Rejoin => config.set_lost_data(true),
            Self::Join => {
                tracing::info!(
                    "joining the cluster, because the initial cluster names this member"
                );
                config.join_initial_cluster();
            }
            Self::WaitForRoom => {
                wait_for_room(config);
                std::thread::sleep(FULL_DISK_PAUSE.saturating_sub(started.elapsed()));
            }
        }
        true
    }
}

/// A start that was a rejoin is not followed by another one.
fn may_rejoin(config: &Config) -> bool {
    config.healing().rejoins && !config.healing().has_lost_data && !config.force_new_cluster
}

fn repair(config: &Config, cause: &Cause) -> Result<(), RepairError> {
    let mut config = config.clone();
    let tls = tls::add_self_signed(&mut config)
        .and_then(|()| ClientTls::new(&config.peer_tls.options, &[]).map_err(|e| e.to_string()));
    repair::run(&config, &tls.map_err(RepairError::NoSource)?, cause)
}
