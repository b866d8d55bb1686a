//! Once a second, a member gets the reports of the others, decides its duty, and updates its warning.
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_archive::{Duty, Election, LogSpan, Report};
use quorate_backend::crc32c_append;
use quorate_insight::status_error::BACKUP_CAUSE;
use quorate_proto::MemberId;
use quorate_proto::etcdserverpb::AlarmType;
use tokio::task::JoinSet;

use super::{Phase, Shared};
use crate::peers::{BACKUP_TOPIC, ClusterClient, OwnReport};
use crate::tasks;

/// Time after which a step of the writer counts as failed.
const HANG_TIME: Duration = Duration::from_secs(60);
/// Number of committed entries that a member may lack and still write.
const APPLY_LAG_MAX: u64 = 10_000;
/// Lag beyond the interval from which the status has a warning. It covers a change of the writer.
const LAG_SLACK: Duration = Duration::from_secs(15);
const FAILS: &str = "warning: the backup fails on this member";
const IS_BEHIND: &str = "warning: the backup is behind; the newest writes are not in the archive";

const CANNOT_DELETE: &str =
    "warning: the backup cannot delete expired objects; see the member's log";
const HAS_LOST_KEY: &str =
    "warning: the key file no longer has the key that encrypts the backup; put that key back";
const LACKS_KEY: &str =
    "warning: another member encrypts the backup with a key that is not in this member's key file";

/// Runs one round per period, until the backup stops. A round fetches the other members' reports, decides whether this
/// member writes the archive, and publishes the result to its peers, its backup threads and its status.
///
/// `outbox` holds the report that peers fetch from this member. That report also names the last member whose state is
/// known to have diverged. This does not affect the election: it makes the writer distrust that member's base
/// snapshots. `diverged` is the index up to which this member's own state had diverged, if it has been repaired for
/// that.
pub(super) async fn run(
    shared: Arc<Shared>,
    cluster: ClusterClient,
    outbox: OwnReport,
    diverged: Option<u64>,
) {
    let mut election = Election::default();
    if let Some(index) = diverged {
        outbox.note_divergence(shared.view.member_id(), index);
    }
    let mut corrupt_member = None;
    while shared.state().phase == Phase::Running {
        for peer_report in reports_of_others(&cluster).await {
            election.handle_report(shared.now_ms(), peer_report);
        }
        // A new `CORRUPT` alarm counts as a divergence of the member that it names.
        let previous_corrupt_member = corrupt_member;
        corrupt_member = accused_by_alarm(&shared);
        if corrupt_member != previous_corrupt_member
            && let Some(id) = corrupt_member
        {
            outbox.note_divergence(id, shared.view.applied());
        }
        let mut own = own_report(&shared, *outbox.diverged.lock());
        // A corrupt member reports itself as failed, so that the election prefers a healthy one.
        own.has_failed |= corrupt_member == Some(shared.view.member_id());
        let is_alone = cluster.view.members().len() == 1;
        let log = LogSpan {
            applied: shared.view.applied(),
            start: shared.view.log_beginning(),
        };
        let duty = election.decide(shared.now_ms(), &own, log, is_alone);
        let is_writing = duty == Duty::Write;
        if own.is_writing != is_writing {
            own.is_writing = is_writing;
            tracing::info!(
                writes = own.is_writing,
                "this member's role as archive writer changed"
            );
        }
        // Peers get `own`, except that a member which lacks the entries to continue the archive appears as lagging.
        let for_peers = election.report_for_peers(&own);
        *outbox.encoded.lock() = serde_json::to_vec(&for_peers).unwrap_or_default().into();
        publish(&shared, &election, &own, duty);
        update_warning(&shared, own.has_failed);
        tokio::time::sleep(tasks::BACKUP_ELECTION.period).await;
    }
    // Withdraw the report, so that the others no longer count this member in their elections.
    *outbox.encoded.lock() = Bytes::new();
}

/// Returns the member that an alarm `CORRUPT` names.
fn accused_by_alarm(shared: &Shared) -> Option<MemberId> {
    let alarms = shared.view.alarms();
    let mut named = alarms.iter().filter(|alarm| alarm.member_id != 0);
    named
        .find(|alarm| match alarm.alarm() {
            AlarmType::Corrupt => true,
            AlarmType::Nospace | AlarmType::None => false,
        })
        .map(|alarm| MemberId(alarm.member_id))
}

/// Stores the results of a round for the backup's threads: the reports of all members with this archive, whether a peer
/// uses an unknown key, whether this member runs the rehearsals, and its duty. A shutdown sets the duty itself.
fn publish(shared: &Shared, election: &Election, own: &Report, duty: Duty) {
    *shared.reports.lock() = election.peers(own).chain([own]).copied().collect();
    let mut peer_key_ids = election.peers(own).map(|other| other.key_id);
    let mut state = shared.state.lock();
    // A key ID of 0 means that the peer does not encrypt.
    state.lacks_key = peer_key_ids.any(|id| id != 0 && !shared.key_ids.contains(&id));
    state.rehearsals.has_turn = election.may_rehearse(own);
    if state.phase == Phase::Running && state.duty != duty {
        state.duty = duty;
        shared.changed.notify_all();
    }
}

/// Requests the reports of all connected Quorate members in parallel. Omits those that fail or time out.
async fn reports_of_others(cluster: &ClusterClient) -> Vec<Report> {
    let mut requests = JoinSet::new();
    for (id, _) in cluster.other_members() {
        let transport = cluster.transport.clone();
        if transport.is_quorate(id) && transport.active_since(id).is_some() {
            requests.spawn(async move {
                let response = transport.exchange(
                    id,
                    BACKUP_TOPIC,
                    Bytes::new(),
                    tasks::BACKUP_ELECTION.period,
                );
                let report: Report = serde_json::from_slice(&response.await.ok()?).ok()?;
                Some(report).filter(|report| report.member_id == id.0)
            });
        }
    }
    requests.join_all().await.into_iter().flatten().collect()
}

/// Returns this member's report for the election of the writer. `diverged` is the last member that is known to have
/// diverged, as its ID and the index at which that was found.
fn own_report(shared: &Shared, diverged: Option<(u64, u64)>) -> Report {
    let view = &shared.view;
    let state = shared.state();
    let options = &shared.options;
    let is_current = view.committed().saturating_sub(view.applied()) <= APPLY_LAG_MAX;
    let hangs = state
        .busy_since
        .is_some_and(|since| since.elapsed() > HANG_TIME);
    // The archive's ID omits the endpoint, because members may reach one bucket by different endpoints.
    let url_checksum = crc32c_append(0, options.url.trim_end_matches('/').as_bytes());
    let is_unencrypted = options.key_file.as_os_str().is_empty();
    let archive_id = u64::from(url_checksum) << 1 | u64::from(is_unencrypted);
    Report {
        archive: archive_id,
        member_id: view.member_id().0,
        // A member that is far behind reports no leader, which keeps it from becoming a candidate.
        leader: if is_current { view.leader().0 } else { 0 },
        is_writing: state.duty == Duty::Write,
        has_failed: state.has_failed || hangs,
        is_busy: state.is_base_running,
        archived: state.archived,
        key_id: shared.key_ids.first().copied().unwrap_or(0),
        diverged,
        rehearses: options.rehearsal_interval.is_some(),
        failed_base_ms: state.rehearsals.failed_base_ms,
    }
}

/// Puts the backup's most urgent warning into the member's status, and logs when the backup falls behind.
fn update_warning(shared: &Shared, has_failed: bool) {
    let lag_max = shared.options.interval.saturating_add(LAG_SLACK);
    let state = shared.state();
    let lag = shared.lag().filter(|lag| *lag > lag_max);
    let previous_warning = shared.view.driver().backup_warning().unwrap_or_default();
    if let Some(lag) = lag
        && !previous_warning.starts_with(IS_BEHIND)
    {
        tracing::warn!("lag-seconds" = lag.as_secs(), "the backup is behind");
    }
    let warning = match lag {
        Some(_) => Some(IS_BEHIND),
        None if has_failed => Some(FAILS),
        None if state.cannot_delete => Some(CANNOT_DELETE),
        None if state.has_lost_key => Some(HAS_LOST_KEY),
        None if state.lacks_key => Some(LACKS_KEY),
        None => state.rehearsals.warning,
    };
    let warning = warning.map(|warning| match &*shared.last_error.lock() {
        Some(cause) if state.has_failed => format!("{warning}{BACKUP_CAUSE}{cause}"),
        _ => warning.to_owned(),
    });
    shared.view.driver().set_backup_warning(warning);
}
