//! Repair under the same id: a stopped member whose log is intact gets its database from another one.
//!
//! | step | code |
//! |---|---|
//! | a start fails, or the member ends, for a [`Cause`] | here; `watch.rs` ends a damaged member when the cluster can spare it |
//! | the member asks the other voters in turn | `fetch.rs` |
//! | one of them checks that a majority has its state, and sends it | `source.rs`, with `rules.rs` |
//! | the member stores it, and starts again | `bootstrap/repair.rs`, `server/src/run.rs` |
mod fetch;
pub(crate) mod notes;
mod rules;
pub(crate) mod source;
pub(crate) mod watch;

use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_core::{FailureKind, Handles};
use quorate_disk::{Disk, RealDisk};
use quorate_metrics::TextEncoder;
use quorate_tls::ClientTls;

use self::fetch::Fetcher;
pub use self::rules::{Fault, History, can_be_spared, may_be_source};
use crate::bootstrap::{self, InstallError, Repair, Start};
use crate::config::{Config, Resources};
use crate::crate_options::{bootstrap_options, unix_time_ms};
use crate::{Failure, StartError};

/// Time for which the other voters are asked again, and the pause between two rounds.
const PATIENCE: Duration = Duration::from_secs(20);
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// Reason for a repair.
#[derive(Clone, Debug)]
pub struct Cause {
    fault: Fault,
    text: String,
    /// True if the member can go on without the repair.
    pub is_bearable: bool,
}

/// Reason why a member was not repaired.
#[derive(Debug, thiserror::Error)]
pub enum RepairError {
    /// The limit of repairs is reached.
    #[error(
        "it was repaired for the same kind of fault too often within a day; replace it, or remove member/{}",
        notes::REPAIRS
    )]
    TooOften,
    /// No other voter has sent its state; the text has the last reason.
    #[error("no other member has sent the state of a majority: {0}")]
    NoSource(String),
    /// The log has never had a leader.
    #[error("{0}")]
    NewLog(String),
    /// The log is damaged too, or the directory cannot be changed.
    #[error("{0}")]
    Directory(#[from] bootstrap::Error),
}

impl Cause {
    /// Returns the cause if a start has failed for its database, and the member has peers that may repair it.
    #[must_use]
    pub fn of_start(config: &Config, error: &StartError) -> Option<Self> {
        let is_damage = matches!(error, StartError::Open(error) if error.is_of_database());
        // The others may have gone on with the history that a forced start leaves.
        let may_ask = !config.force_new_cluster && has_sources(config);
        (is_damage && may_ask).then(|| Self {
            fault: Fault::Damage,
            text: error.to_string(),
            is_bearable: false,
        })
    }

    /// Does the same for the failure with which a member has ended.
    #[must_use]
    pub fn of_failure(config: &Config, handles: &Handles, failure: &Failure) -> Option<Self> {
        let backend = handles.live.backend();
        let is_damaged = backend.read_failure().is_some() || backend.known_damage().is_some();
        let fault = match failure {
            Failure::Diverged(_) => Fault::Divergence,
            Failure::Panic
            | Failure::Member(FailureKind::DataLost | FailureKind::Contradicted, _) => return None,
            // After a write without space, all reads fail too.
            _ if is_damaged && handles.view.disk_room() > 0 => Fault::Damage,
            _ => return None,
        };
        has_sources(config).then(|| Self {
            fault,
            text: failure.to_string(),
            is_bearable: matches!(failure, Failure::AwaitsRepair(_)),
        })
    }
}

fn has_sources(config: &Config) -> bool {
    config.healing().repairs && !sources(config).is_empty()
}

fn sources(config: &Config) -> Vec<Vec<String>> {
    notes::read(&config.data_dir, notes::PEERS)
}

/// Replaces the database of a stopped member with the state of a majority. The next start installs it.
///
/// # Errors
/// See [`RepairError`].
pub fn run(config: &Config, tls: &ClientTls, cause: &Cause) -> Result<(), RepairError> {
    let mut history: History = notes::read(&config.data_dir, notes::REPAIRS);
    if !history.allows(cause.fault, unix_time_ms()) {
        return Err(RepairError::TooOften);
    }
    tracing::error!(
        cause = cause.text,
        "repairing this member: it serves nobody until it has the state of a majority"
    );
    let begun = Instant::now();
    let (index, source) = fetch_and_install(config, tls, cause.fault).inspect_err(|_| {
        // Without the note, the next attempt only comes earlier.
        let _ = notes::write(&config.data_dir, notes::REPAIR_FAILED, &unix_time_ms());
    })?;
    history.add(cause.fault, &cause.text, unix_time_ms());
    if let Err(error) = notes::write(&config.data_dir, notes::REPAIRS, &history) {
        tracing::warn!(%error, "cannot note the repair");
    }
    let evidence = config
        .data_dir
        .join("member")
        .join(bootstrap::REPLACED_FILE);
    tracing::warn!(
        index,
        source,
        took = ?begun.elapsed(),
        "old-database" = evidence.exists().then(|| evidence.display().to_string()),
        "repaired this member; check its disk and memory"
    );
    Ok(())
}

/// Asks the other voters in turn. Returns the index of the installed state, and the URLs of its source.
fn fetch_and_install(
    config: &Config,
    tls: &ClientTls,
    fault: Fault,
) -> Result<(u64, String), RepairError> {
    let disk: Arc<dyn Disk> = Arc::new(RealDisk);
    let options = bootstrap_options(config, &Resources::detect(config).budgets, Start::Restart);
    let mut repair = Repair::begin(&disk, &options)?;
    repair.check_log().map_err(RepairError::NewLog)?;
    let fetcher = Fetcher::new(config, tls, repair.identity());
    let fetcher = fetcher.map_err(|error| RepairError::NoSource(error.to_string()))?;
    let (mut sources, deadline) = (sources(config), Instant::now() + PATIENCE);
    let mut last_reason = String::new();
    while !sources.is_empty() && Instant::now() < deadline {
        let urls = sources.remove(0);
        let (reason, may_recover) = match fetcher.open(&urls, fault) {
            Ok(mut rows) => match repair.install(&mut rows) {
                Ok(index) => return Ok((index, urls.join(","))),
                Err(InstallError::Directory(error)) => return Err(error.into()),
                Err(error) => {
                    repair = Repair::begin(&disk, &options)?;
                    (error.to_string(), true)
                }
            },
            Err(error) => (error.to_string(), !error.is_unknown_topic()),
        };
        if reason != last_reason {
            tracing::warn!(
                source = urls.join(","),
                error = reason,
                "cannot repair from this member"
            );
        }
        last_reason = reason;
        if may_recover {
            sources.push(urls);
            std::thread::sleep(RETRY_PAUSE);
        }
    }
    Err(RepairError::NoSource(last_reason))
}

/// Returns the source of the metrics of repairs.
pub(crate) fn metrics(
    config: &Config,
    transfers: source::Transfers,
) -> impl Fn(&mut TextEncoder) + Send + Sync + use<> {
    let history: History = notes::read(&config.data_dir, notes::REPAIRS);
    move |text| {
        text.own_metric("quorate_repair_sending")
            .sample(&[], transfers.is_sending().into());
        text.own_metric("quorate_repair_last_time_seconds");
        for (fault, name) in [
            (Fault::Damage, "damage"),
            (Fault::Divergence, "divergence"),
            (Fault::Loss, "loss"),
        ] {
            let last = history.0.iter().rfind(|repaired| repaired.fault == fault);
            text.labelled_sample(
                &[name],
                last.map_or(0, |repaired| repaired.unix_time_ms / 1_000),
            );
        }
    }
}
