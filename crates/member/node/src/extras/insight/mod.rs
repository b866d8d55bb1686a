//! The node's part in the statistics: their creation, its events, the audit lines of its own actions, and the requests of other members.
//!
//! Statistics are neither replicated nor included in the digest. Only events are persisted, in `member/events.json`. The parts are:
//!
//! - Time each request; record details if it is sampled, slow or audited (`rpc/src/service/insight/call.rs`; on `conn`).
//! - Record long syncs and Raft loop iterations, to break slow writes down by stage (`insight/src/stalls.rs`; on `wal` and `engine`).
//! - Time each turn of the event loops, and log those above 100 ms (`insight/src/stalls/turns.rs`, `node/src/report/turns.rs`,
//!   `frontend/src/api_server/turns.rs`; on `conn` and `engine`).
//! - Sum the version sizes in the key index (`mvcc/src/inspect.rs`, `insight/src/space.rs`; on the blocking pool).
//! - Track each proposal's author, and report it with the resulting revision (`core/src/parts/proposals/own_revisions.rs`; on `engine`).
//! - Write that revision's audit line, and remember its author (`node/src/extras/insight/revisions.rs`; on `engine`).
//! - Turn the member's notices into events (`node/src/extras/insight/events.rs`; on `engine`).
//! - Join the changes of all revisions into events (`insight/src/acts/follower.rs`, `node/src/extras/insight/acts.rs`; on `jobs`).
//! - Serve `quorate.Insight` and `quorate.v1.Operator`, and query peers (`rpc/src/service/insight/methods.rs`, `operator.rs`; on `conn`).
pub(crate) mod acts;
pub(crate) mod audit_writer;
mod deletion_warning;
mod events;
mod revisions;

use std::sync::Arc;

use bytes::Bytes;
use quorate_core::{Lineage, LogEvent, Member, Origin};
use quorate_disk::PinnedDisk;
use quorate_insight::Insight;
use quorate_insight::audit::{AuditLog, Level, Line};
use quorate_insight::events::Kind;
use quorate_net::unix_time_ms;
use quorate_transport::RejectReason;
use tokio::sync::{Notify, mpsc, oneshot};

use self::events::Recorder;
use crate::config::{AuditLevel, Config};

pub(crate) use self::revisions::RevisionLog;

/// Number of requests of other members that wait for the API server.
const REQUESTS_MAX: usize = 16;

/// Request of another member for this one's statistics, and the place for the response.
pub type ActivityCall = (Bytes, oneshot::Sender<Bytes>);

/// Statistics of a member, and the way to the API server, which tells them to others.
#[derive(Clone)]
pub(crate) struct SharedInsight {
    pub(crate) statistics: Arc<Insight>,
    pub(crate) recorder: Arc<Recorder>,
    /// Is notified when a request of this member has deleted a key.
    deleted: Arc<Notify>,
    calls: mpsc::Sender<ActivityCall>,
}

impl SharedInsight {
    /// Creates the statistics, and loads the stored events. Also returns the receiver of other members' activity
    /// requests. `is_forced` is true if this start has forced a single-member cluster.
    pub(crate) fn new(
        config: &Config,
        disk: &Arc<PinnedDisk>,
        is_forced: bool,
    ) -> (Self, mpsc::Receiver<ActivityCall>) {
        let level = config
            .insight
            .audit
            .as_ref()
            .map(|(_, level, _)| match level {
                AuditLevel::Admin => Level::Admin,
                AuditLevel::Writes => Level::Writes,
                AuditLevel::All => Level::All,
            });
        let mut statistics = Insight::new(unix_time_ms, level.map(AuditLog::new));
        statistics.flags.clone_from(&config.insight.flags.0);
        let statistics = Arc::new(statistics);
        let (calls, receiver) = mpsc::channel(REQUESTS_MAX);
        let recorder = Arc::new(Recorder::open(config, disk, statistics.clone(), is_forced));
        (
            Self {
                statistics,
                recorder,
                deleted: Arc::default(),
                calls,
            },
            receiver,
        )
    }

    /// Records that the cluster begins with the data of a backup, if it has such data and has had no leader yet.
    pub(crate) fn note_restore(&self, lineage: &Lineage) {
        let is_new = lineage.is_restored() && lineage.branches.is_empty();
        let Some(Origin { id, revision }) = lineage.origin.filter(|_| is_new) else {
            return;
        };
        let text = format!("the cluster was restored from a backup, at revision {revision}");
        let id = format!("restore {id:x}");
        self.recorder.add(Kind::Restore, id, text);
    }

    pub(crate) fn handle_records_request(&self, body: &[u8]) -> Result<Bytes, RejectReason> {
        let malformed = |error: serde_json::Error| RejectReason::Other(error.to_string());
        let records = self
            .statistics
            .records(&serde_json::from_slice(body).map_err(malformed)?);
        Ok(serde_json::to_vec(&records).map_err(malformed)?.into())
    }

    /// Records a notice of the member.
    pub(crate) fn note(&self, member: &Member, event: &LogEvent, is_ready: bool) {
        self.recorder.note(&member.status(), event, is_ready);
        self.audit(member, event);
    }

    /// Passes another member's request for statistics to the API server, and returns its response.
    pub(crate) async fn handle_activity_request(&self, body: Bytes) -> Result<Bytes, RejectReason> {
        let (sender, response) = oneshot::channel();
        // A request that does not fit is dropped with its sender.
        let _ = self.calls.try_send((body, sender));
        response
            .await
            .map_err(|_| RejectReason::Other("it does not serve clients yet".to_owned()))
    }

    /// Writes the audit lines for what the member does by itself: compactions, and expiries of leases without keys. The
    /// expiry of a lease with keys creates a revision, which gets its own line.
    fn audit(&self, member: &Member, event: &LogEvent) {
        let Some(log) = &self.statistics.audit else {
            return;
        };
        let proposed = |method| Line {
            method,
            result: "proposed",
            ..Line::default()
        };
        match event {
            LogEvent::RevokingLeases(ids) if log.level >= Level::Writes => {
                let has_auth = member.stores().auth.reader().is_enabled();
                let lessor = &member.stores().lessor;
                let is_empty = |id: &&_| lessor.key_count_of(**id) == 0;
                for id in ids.iter().filter(is_empty) {
                    let line = Line {
                        target: &format!("ID={:016x}", id.0),
                        ..proposed("LeaseExpiry")
                    };
                    // Even a user without permissions can create such leases, so the lines are rate-limited.
                    match has_auth {
                        true => log.record_limited(unix_time_ms(), "", &line),
                        false => log.record(unix_time_ms(), &line),
                    }
                }
            }
            LogEvent::AutoCompactionStarted { revision } => {
                let line = Line {
                    target: &format!("revision={revision}"),
                    ..proposed("AutoCompaction")
                };
                log.record(unix_time_ms(), &line);
            }
            _ => {}
        }
    }
}
