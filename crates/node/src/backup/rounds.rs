//! Once a second, a member gets the reports of the others, decides its duty, and updates its warning.
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_archive::{Duty, Election, Report};
use tokio::task::JoinSet;

use super::{Phase, Shared};
use crate::peers::Monitor;

/// Topic of the request for a report. It has no body, and the response is empty if the member has no backup.
pub(crate) const BACKUP_TOPIC: &str = "backup";
/// Time between two rounds, and longest time for a response.
const INTERVAL: Duration = Duration::from_secs(1);
/// Time after which a step of the writer counts as failed.
const HANG_TIME: Duration = Duration::from_secs(60);
/// Number of committed entries that a member may lack and still write.
const APPLY_LAG_MAX: u64 = 10_000;
/// Lag beyond the interval from which the status has a warning. It covers a change of the writer.
const LAG_SLACK: Duration = Duration::from_secs(15);
pub(super) const FAILS: &str = "warning: the backup fails on this member; the log has the cause";
const IS_BEHIND: &str = "warning: the backup is behind; the newest writes are not in the archive";

/// The encoded report of this member. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct OwnReport(Arc<Mutex<Bytes>>);

impl OwnReport {
    pub(crate) fn bytes(&self) -> Bytes {
        self.0.lock().clone()
    }
}

pub(super) async fn run(shared: Arc<Shared>, monitor: Monitor) {
    let mut election = Election::default();
    while shared.state().phase == Phase::Running {
        for report in reports_of_others(&monitor).await {
            election.handle_report(shared.now_ms(), report);
        }
        let mut own = own_report(&shared);
        let is_alone = monitor.view.members().len() == 1;
        let duty = election.decide(shared.now_ms(), &own, is_alone);
        if std::mem::replace(&mut shared.state.lock().duty, duty) != duty {
            shared.changed.notify_all();
        }
        if own.is_writing != (duty == Duty::Write) {
            own.is_writing = !own.is_writing;
            tracing::info!(
                writes = own.is_writing,
                "the duty to write the archive has changed"
            );
        }
        *monitor.backup_report.0.lock() = serde_json::to_vec(&own).unwrap_or_default().into();
        update_warning(&shared, own.has_failed);
        tokio::time::sleep(INTERVAL).await;
    }
    *monitor.backup_report.0.lock() = Bytes::new();
}

async fn reports_of_others(monitor: &Monitor) -> Vec<Report> {
    let mut requests = JoinSet::new();
    for (id, _) in monitor.other_members() {
        let transport = monitor.transport.clone();
        if transport.is_quorate(id) && transport.active_since(id).is_some() {
            requests.spawn(async move {
                let response = transport.exchange(id, BACKUP_TOPIC, Bytes::new(), INTERVAL);
                let report: Report = serde_json::from_slice(&response.await.ok()?).ok()?;
                Some(report).filter(|report| report.member_id == id.0)
            });
        }
    }
    requests.join_all().await.into_iter().flatten().collect()
}

fn own_report(shared: &Shared) -> Report {
    let (view, state, options) = (&shared.view, shared.state(), &shared.options);
    let is_current = view.committed().saturating_sub(view.applied()) <= APPLY_LAG_MAX;
    let hangs = state
        .busy_since
        .is_some_and(|since| since.elapsed() > HANG_TIME);
    // Members may reach one bucket by different endpoints.
    let url = crc32c::crc32c(options.url.trim_end_matches('/').as_bytes());
    Report {
        archive: u64::from(url) << 1 | u64::from(options.key_file.as_os_str().is_empty()),
        member_id: view.member_id().0,
        leader: if is_current { view.leader().0 } else { 0 },
        is_writing: state.duty == Duty::Write,
        has_failed: state.has_failed || hangs,
        is_busy: state.is_base_running,
        archived: state.archived,
    }
}

fn update_warning(shared: &Shared, has_failed: bool) {
    let lag_max = shared.options.interval.saturating_add(LAG_SLACK);
    let warning = match shared.lag().filter(|lag| *lag > lag_max) {
        Some(lag) => {
            if shared.view.backup_warning() != Some(IS_BEHIND) {
                tracing::warn!("lag-seconds" = lag.as_secs(), "the backup is behind");
            }
            Some(IS_BEHIND)
        }
        None => has_failed.then_some(FAILS),
    };
    shared.view.set_backup_warning(warning);
}
