//! Repair under the same id: a stopped member whose log is intact gets its database from another one.
//!
//! | step | code |
//! |---|---|
//! | a start fails, or the member ends | `watch.rs` ends a damaged member when the cluster can spare it |
//! | the start chooses a source that has the member's history | `start/planner.rs` |
//! | the member asks for its state | here, `fetch.rs` |
//! | the source checks that a majority has its state, and sends it | `source.rs`, with `rules.rs` |
//! | the member stores it, and starts again | `bootstrap/repair.rs` |
mod fetch;
mod rules;
pub(crate) mod source;
pub(crate) mod watch;

use std::time::Instant;

use quorate_disk::RealDisk;
use quorate_metrics::TextEncoder;

pub use self::rules::{Fault, Repairs, can_be_spared, may_be_source};
use crate::bootstrap::{self, InstallError, Repair};
use crate::config::Config;
use crate::crate_options::unix_time_ms;
use crate::data_dir::{DataDir, Facts, notes};
use crate::start::{Asker, Decision};

/// Reason why an attempt has failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RepairError {
    /// The source does not send its state.
    #[error("{0}")]
    Source(#[from] quorate_transport::Error),
    /// The log has never had a leader.
    #[error("{0}")]
    NewLog(String),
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

/// Replaces the database of a stopped member with the state of a majority. The next start installs it.
pub(crate) fn run(
    asker: &Asker<'_>,
    dir: &mut DataDir,
    facts: &Facts,
    decision: &Decision,
    (fault, cause): (Fault, &str),
) -> Result<(), RepairError> {
    let begun = Instant::now();
    let repair = Repair::begin(dir).map_err(InstallError::from)?;
    repair.check_log().map_err(RepairError::NewLog)?;
    let mut rows = fetch::Rows::open(asker, repair.identity(), &decision.source, fault)?;
    let index = repair.install(&mut rows, facts, decision)?;
    let mut repairs = facts.repairs.clone();
    repairs.add(fault, cause, unix_time_ms());
    let old_index = facts.copy.as_ref().map(|copy| copy.longest().index);
    repairs.set_last_index(old_index.unwrap_or(0).max(index));
    dir.note_repairs(&repairs);
    let old = dir.replaced_database();
    tracing::warn!(
        index,
        source = decision.source.join(","),
        took = ?begun.elapsed(),
        "old-database" = old.exists().then(|| old.display().to_string()),
        "repaired this member; check its disk and memory"
    );
    Ok(())
}

/// Logs why no repair comes, and notes the time. `last_error` is that of the last attempt, if there was one.
pub(crate) fn give_up(dir: &DataDir, facts: &Facts, fault: Fault, last_error: &str) {
    let error = match last_error {
        _ if !facts.repairs.allows(fault, unix_time_ms()) => format!(
            "it was repaired for the same kind of fault too often within a day; replace it, or remove member/{}",
            notes::REPAIRS
        ),
        "" => "repairs are off, or no other member can send the state of a majority".to_owned(),
        error => format!("no other member has sent the state of a majority: {error}"),
    };
    tracing::error!(error, "cannot repair this member");
    // Without the note, the next attempt only comes earlier.
    let _ = notes::write(
        &**dir.disk(),
        dir.path(),
        notes::REPAIR_FAILED,
        &unix_time_ms(),
    );
}

/// Returns the time of the member's last rejoin, in milliseconds since 1970.
pub(crate) fn last_rejoin_ms(config: &Config) -> Option<u64> {
    let repairs: Repairs = notes::read(&RealDisk, &config.data_dir, notes::REPAIRS);
    repairs.last_ms(Fault::Loss, unix_time_ms())
}

/// Returns the last entry that the member may have applied before it was last repaired for a state that differed.
pub(crate) fn diverged_index(config: &Config) -> Option<u64> {
    notes::read::<Repairs>(&RealDisk, &config.data_dir, notes::REPAIRS).diverged_index()
}

/// Returns the source of the metrics of repairs. It leaves out those that a wrong clock has put into the future.
pub(crate) fn metrics(
    config: &Config,
    transfers: source::Transfers,
) -> impl Fn(&mut TextEncoder) + Send + Sync + use<> {
    let repairs: Repairs = notes::read(&RealDisk, &config.data_dir, notes::REPAIRS);
    move |text| {
        text.own_metric("quorate_repair_sending")
            .sample(&[], transfers.is_sending().into());
        text.own_metric("quorate_repair_last_time_seconds");
        for (fault, name) in [
            (Fault::Damage, "damage"),
            (Fault::Divergence, "divergence"),
            (Fault::Loss, "loss"),
        ] {
            let last_ms = repairs.last_ms(fault, unix_time_ms());
            text.labelled_sample(&[name], last_ms.unwrap_or(0) / 1_000);
        }
    }
}
