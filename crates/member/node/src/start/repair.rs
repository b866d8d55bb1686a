//! The side of a repair that runs in the stopped member. `healing/repair/mod.rs` lists all steps.
use std::io::Read;

use quorate_wal::Identity;

use super::Decision;
use crate::data_dir::bootstrap::{self, InstallError, Repair};
use crate::data_dir::{DataDir, Facts, Fault, notes};

/// Reason why an attempt has failed.
#[derive(Debug, thiserror::Error)]
pub enum RepairError {
    /// The source does not send its state.
    #[error("{0}")]
    Source(#[from] quorate_transport::Error),
    /// The log has never had a leader.
    #[error("{0}")]
    NewLog(String),
    /// The state cannot be stored.
    #[error("{0}")]
    Install(#[from] InstallError),
}

impl RepairError {
    /// Returns true if the log is damaged too.
    pub(crate) fn is_of_log(&self) -> bool {
        matches!(self, Self::Install(InstallError::Directory(error)) if bootstrap::Error::is_of_log(error))
    }

    /// Returns true if a later attempt with the same source may succeed.
    pub(crate) fn may_recover(&self) -> bool {
        match self {
            Self::Source(error) => !error.is_unknown_topic(),
            Self::NewLog(_) => false,
            Self::Install(error) => error.may_recover(),
        }
    }
}

/// Replaces the database of a stopped member with the state that `fetch` gets from a source, and returns that state's
/// index. The next start installs it. Records the repair with its `fault`, the error text `cause`, and the time
/// `unix_ms`.
pub(crate) fn run<R: Read>(
    dir: &mut DataDir,
    facts: &Facts,
    decision: &Decision,
    fault: Fault,
    cause: &str,
    unix_ms: u64,
    fetch: impl FnOnce(Identity, Fault) -> Result<R, quorate_transport::Error>,
) -> Result<u64, RepairError> {
    let repair = Repair::begin(dir).map_err(InstallError::from)?;
    repair.check_log().map_err(RepairError::NewLog)?;
    let mut rows = fetch(repair.identity(), fault)?;
    let index = repair.install(
        &mut rows,
        facts,
        decision.plan.old_files(),
        decision.keeps_log,
    )?;
    let mut repairs = facts.repairs.clone();
    repairs.add(fault, cause, unix_ms);
    // Record how far the old state may have reached. After a divergence, the backup distrusts this member's base
    // snapshots up to that index.
    let old_index = facts.copy.as_ref().map(|copy| copy.longest().index);
    repairs.set_last_index(old_index.unwrap_or(0).max(index));
    dir.note_repairs(&repairs);
    Ok(index)
}

/// Logs why the member cannot be repaired, and records the time. `last_error` is that of the last attempt, or empty.
pub(crate) fn give_up(dir: &DataDir, facts: &Facts, fault: Fault, last_error: &str, unix_ms: u64) {
    let error = if !facts.repairs.allows(fault, unix_ms) {
        format!(
            "it was repaired for the same kind of fault too often within a day (see member/{}); replace it on another disk",
            notes::REPAIRS
        )
    } else if last_error.is_empty() {
        "repair is disabled, or no other member can send a state that a majority confirms"
            .to_owned()
    } else {
        format!("no other member has sent a state that a majority confirms: {last_error}")
    };
    tracing::error!(error, "cannot repair this member");
    // The note keeps a running member from stopping for another repair soon. Without it, that only happens earlier.
    let _ = notes::write(&**dir.disk(), dir.path(), notes::REPAIR_FAILED, &unix_ms);
}
