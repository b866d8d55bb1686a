//! Log lines about events of the member, in the words of etcd's log, because tools search for them.
//!
//! Source: etcd v3.7.1 server/etcdserver/server.go, server/etcdserver/raft.go, server/etcdserver/api/membership/cluster.go,
//! server/etcdserver/version/monitor.go, raft v3.7.0 raft.go and node.go.
use std::borrow::Cow;
use std::time::Duration;

use quorate_core::{LogEvent, MemberChangeKind, humanized};
use quorate_proto::{ClusterId, MemberId};

use crate::config::{AutoCompaction, GoDuration};
use crate::log::{Level, Logger, Record};
use crate::version;

mod compactions;
mod quota;
mod rejections;

/// Logger name of etcd's raft.
pub(crate) const RAFT_LOGGER_NAME: &str = "raft";
/// Part of the leader's log that a learner must have before its promotion. Source: etcd v3.7.1
/// server/etcdserver/server.go readyPercentThreshold.
const READY_PERCENT_THRESHOLD: f64 = 0.9;
/// Storage version that counts if none is stored. Source: etcd v3.7.1 server/storage/schema/schema.go.
const DEFAULT_STORAGE_VERSION: (u32, u32) = (3, 5);

/// Logs events of the member for operators.
#[derive(Clone)]
pub(crate) struct OperatorLog {
    pub(crate) logger: Logger,
    pub(crate) cluster_id: ClusterId,
    pub(crate) member_id: MemberId,
    pub(crate) name: String,
    pub(crate) client_urls: Vec<String>,
    pub(crate) tick: Duration,
    pub(crate) election_ticks: usize,
    pub(crate) snapshot_count: u64,
    pub(crate) request_timeout: Duration,
    pub(crate) auto_compaction: AutoCompaction,
    /// Quota as it was set.
    pub(crate) quota_bytes: i64,
    pub(crate) version: version::Reported,
}

impl OperatorLog {
    /// Logs an event. `ignored` has the URLs of the ignored peers.
    pub(crate) fn log(&self, event: &LogEvent, ignored: &[quorate_core::IgnoredPeer]) {
        match event {
            LogEvent::OtherHistory { id, .. } | LogEvent::ForeignPeer { id, .. } => {
                self.log_ignored_peer(event, *id, ignored);
            }
            LogEvent::LeaderChanged {
                before,
                leader,
                term,
            } => self.log_leader_change(*before, *leader, *term),
            LogEvent::TransferStarted { to } => self.log_transfer_started(MemberId(*to)),
            LogEvent::TransferFinished { to, took_ms } => {
                self.log_transfer_finished(MemberId(*to), Duration::from_millis(*took_ms));
            }
            LogEvent::MemberChanged {
                kind,
                id,
                urls,
                is_learner,
            } => self.log_member_change(*kind, MemberId(*id), urls, *is_learner),
            LogEvent::ChangeRejected { .. } => self.log_rejected_change(event),
            LogEvent::ClusterVersion { before, version } => {
                self.log_cluster_version(before, version)
            }
            LogEvent::StorageVersion { before, version } => {
                self.log_storage_version(before, version)
            }
            other => {
                if let Some(record) = self.to_record(other) {
                    self.logger.write(&record);
                }
            }
        }
    }

    /// Returns the log line for an event that needs only one, or `None` if the event is not logged here.
    fn to_record(&self, event: &LogEvent) -> Option<Record> {
        Some(match event {
            LogEvent::ElectionAdvanced { ticks, links } => self.election_advanced_record(*ticks, *links),
            LogEvent::Published => self.published_record(),
            LogEvent::ConfigurationChanged { voters, learners } => {
                let mut text = format!("{} switched to configuration voters=({})", self.member_id, hex(voters));
                if !learners.is_empty() {
                    text = format!("{text} learners=({})", hex(learners));
                }
                Record::new(Level::Info, text).named(RAFT_LOGGER_NAME)
            }
            LogEvent::ChangeApplied { kind, id } => {
                self.member_record(Level::Info, "applied a configuration change through raft")
                    .text("raft-conf-change", *kind)
                    .text("raft-conf-change-node-id", MemberId(*id).to_string())
            }
            LogEvent::ConfigurationRefused(why) => {
                self.member_record(Level::Warn, "rejected a configuration change").text("error", why)
            }
            LogEvent::VersionProposed { before, version } if before.is_empty() => {
                Record::new(Level::Info, "setting up initial cluster version using v3 API")
                    .text("cluster-version", without_patch_version(version))
            }
            LogEvent::VersionProposed { before, version } => {
                Record::new(Level::Info, "updating cluster version using v3 API")
                    .text("from", without_patch_version(before))
                    .text("to", without_patch_version(version))
            }
            LogEvent::VersionUpdated(version) => {
                Record::new(Level::Info, "cluster version is updated").text("cluster-version", without_patch_version(version))
            }
            LogEvent::StorageVersionKept { version, needed } => {
                Record::new(Level::Error, "failed to update storage version")
                    .text("cluster-version", version)
                    .text("error", format!(
                        "cannot downgrade storage, WAL contains newer entries, as the target version ({version}) is lower \
                         than the version ({needed}) detected from WAL logs"
                    ))
            }
            LogEvent::Downgraded(version) => {
                Record::new(Level::Info, "the cluster has been downgraded").text("cluster-version", version)
            }
            LogEvent::SnapshotTriggered {
                index,
                before,
                is_forced,
            } => self
                .member_record(Level::Info, "triggering snapshot")
                .uint("local-member-applied-index", *index)
                .uint("local-member-snapshot-index", *before)
                .uint("local-member-snapshot-count", self.snapshot_count)
                .bool("snapshot-forced", *is_forced),
            LogEvent::SnapshotOutrun {
                member,
                kept_bytes,
                free_bytes,
            } => Record::new(
                Level::Warn,
                "writes have outrun a snapshot, so the follower will get another one; check its speed and this member's free space",
            )
            .text("remote-peer-id", member.to_string())
            .uint("kept-bytes", *kept_bytes)
            .uint("free-bytes", *free_bytes),
            LogEvent::SnapshotSaved { index } => {
                Record::new(Level::Info, "saved snapshot to disk").uint("snapshot-index", *index)
            }
            LogEvent::SnapshotInstalled {
                index,
                applied_before,
            } => Record::new(Level::Info, "applied snapshot")
                .uint("snapshot-index", *index)
                .uint("applied-index", *applied_before),
            other => {
                return self
                    .slow_record(other)
                    .or_else(|| self.leadership_record(other))
                    .or_else(|| self.unusual_record(other))
                    .or_else(|| self.auto_compaction_record(other));
            }
        })
    }

    /// Returns the log line for a slow apply, heartbeat or read; `None` for any other event.
    fn slow_record(&self, event: &LogEvent) -> Option<Record> {
        Some(match event {
            LogEvent::SlowApply {
                took_ns,
                expected_ns,
                request,
                error,
            } => {
                let record = Record::new(Level::Warn, "apply request took too long")
                    .text("took", duration(*took_ns))
                    .text("expected-duration", duration(*expected_ns))
                    .text("prefix", "")
                    .text("request", request)
                    .text("response", "");
                match error {
                    Some(error) => record.text("error", error),
                    None => record,
                }
            }
            LogEvent::LateHeartbeat { exceeded_ms } => {
                let expected = GoDuration::from(self.tick * 2).to_string();
                Record::new(
                    Level::Warn,
                    "leader failed to send out heartbeat on time; took too long, leader is overloaded likely from slow disk",
                )
                .text("heartbeat-interval", GoDuration::from(self.tick).to_string())
                .text("expected-duration", expected)
                .text("exceeded-duration", millis(*exceeded_ms))
            }
            LogEvent::ReadIndexLate {
                request_id,
                retry_ms,
            } => Record::new(
                Level::Warn,
                "waiting for ReadIndex response took too long, retrying",
            )
            .uint("sent-request-id", *request_id)
            .text("retry-timeout", millis(*retry_ms)),
            LogEvent::ReadIndexTimedOut => Record::new(
                Level::Warn,
                "timed out waiting for read index response (local node might have slow network)",
            )
            .text(
                "timeout",
                GoDuration::from(self.request_timeout).to_string(),
            ),
            _ => return None,
        })
    }

    /// Returns the log line for a reason why leadership moves; `None` for any other event.
    fn leadership_record(&self, event: &LogEvent) -> Option<Record> {
        Some(match event {
            LogEvent::SlowDisk { to } => self
                .member_record(
                    Level::Warn,
                    "a WAL write has stalled for an election timeout; transferring leadership",
                )
                .text("transferee-member-id", MemberId(*to).to_string()),
            LogEvent::LeaderGone { id } => self
                .member_record(
                    Level::Warn,
                    "the leader's peer port refuses connections; starting an election immediately",
                )
                .text("leader-member-id", MemberId(*id).to_string()),
            LogEvent::PreferredLeader { to } => self
                .member_record(
                    Level::Info,
                    "transferring leadership to a member with a higher priority",
                )
                .text("transferee-member-id", MemberId(*to).to_string()),
            LogEvent::UnfitLeader { to } => self
                .member_record(
                    Level::Warn,
                    "the disk is full or the database is damaged; transferring leadership",
                )
                .text("transferee-member-id", MemberId(*to).to_string()),
            LogEvent::HandsOverToLeave { to } => self
                .member_record(
                    Level::Info,
                    "the leader is being removed; transferring leadership first",
                )
                .text("transferee-member-id", MemberId(*to).to_string()),
            _ => return None,
        })
    }

    /// Returns the log line for a failure, a conflict between members, expired leases or the quota; `None` for any
    /// other event.
    fn unusual_record(&self, event: &LogEvent) -> Option<Record> {
        Some(match event {
            LogEvent::QuotaExceeded => {
                Record::new(Level::Warn, "message exceeded backend quota; raising alarm")
                    .int("quota-size-bytes", self.quota_bytes)
                    .text("quota-size", humanized(self.quota_bytes.cast_unsigned()))
                    .text("error", "etcdserver: no space")
            }
            LogEvent::FailedApply {
                took_ns,
                request,
                error,
            } => Record::new(Level::Warn, "failed to apply request")
                .text("took", duration(*took_ns))
                .text("request", request)
                .text("response", "")
                .text("error", error),
            LogEvent::VersionNotUpdated(error) => {
                Record::new(Level::Warn, "failed to update cluster version")
                    .text("error", format!("etcdserver: {error}"))
            }
            LogEvent::LearnerBehind { matched, leader } => Record::new(
                Level::Error,
                "rejecting promote learner: learner is not ready",
            )
            .float("learner-ready-percent", *matched as f64 / *leader as f64)
            .float("ready-percent-threshold", READY_PERCENT_THRESHOLD),
            LogEvent::MessageRefused { from, why } => self
                .member_record(Level::Warn, "rejected a message from another member")
                .text("remote-peer-id", MemberId(*from).to_string())
                .text("error", why.to_string()),
            LogEvent::OtherHistory { id, what } => self
                .member_record(Level::Warn, "ignoring a member from a previous lineage")
                .text("remote-peer-id", MemberId(*id).to_string())
                .text("reason", what.as_str()),
            LogEvent::ForeignPeer { id, revision } => self
                .member_record(Level::Warn, "ignoring a member that holds another history")
                .text("remote-peer-id", MemberId(*id).to_string())
                .int("remote-revision", *revision)
                .text("advice", "if no leader is elected, choose the member whose data you want to keep with --survivor; the \
                    cluster loses the other lineage's writes"),
            LogEvent::MessagesWithheld { id } => self
                .member_record(Level::Warn, "withholding messages from a member that has not reported its lineage")
                .text("remote-peer-id", MemberId(*id).to_string())
                .text("advice", "check that this member can reach its peer URLs"),
            LogEvent::PeerUrlTaken { url, id, name } => self
                .member_record(Level::Warn, "a peer URL may belong to another member")
                .text("url", url.as_str())
                .text("remote-member-id", MemberId(*id).to_string())
                .text("remote-member-name", name.as_str()),
            LogEvent::NameTaken { name, id } => self
                .member_record(Level::Warn, "another member has the same name")
                .text("name", name.as_str())
                .text("remote-member-id", MemberId(*id).to_string()),
            LogEvent::ClientUrlTaken { url, id, name } => self
                .member_record(Level::Warn, "another member advertises the same client URL; give each member its own \
                    --advertise-client-urls")
                .text("url", url.as_str())
                .text("remote-member-id", MemberId(*id).to_string())
                .text("remote-member-name", name.as_str()),
            LogEvent::LeasesExpired { count } => {
                Record::new(Level::Debug, "leases expired").uint("count", *count as u64)
            }
            other => return quota::to_record(other),
        })
    }

    /// Starts a line with the id of this member.
    #[track_caller]
    fn member_record(&self, level: Level, message: impl Into<Cow<'static, str>>) -> Record {
        Record::new(level, message).text("local-member-id", self.member_id.to_string())
    }

    /// Starts a line of level `info` with the ids of the cluster and of this member.
    #[track_caller]
    fn cluster_record(&self, message: &'static str) -> Record {
        Record::new(Level::Info, message)
            .text("cluster-id", self.cluster_id.to_string())
            .text("local-member-id", self.member_id.to_string())
    }

    /// Logs that the leader has changed from `before` to `leader`. The id 0 means no leader.
    fn log_leader_change(&self, before: u64, leader: u64, term: u64) {
        let own = self.member_id;
        let (from, to) = (MemberId(before), MemberId(leader));
        let text = match (before, leader) {
            (_, 0) => format!("raft.node: {own} lost leader {from} at term {term}"),
            (0, _) => format!("raft.node: {own} elected leader {to} at term {term}"),
            _ => format!("raft.node: {own} changed leader from {from} to {to} at term {term}"),
        };
        self.logger
            .write(&Record::new(Level::Info, text).named(RAFT_LOGGER_NAME));
    }

    /// Logs that a leadership transfer has started.
    pub(crate) fn log_transfer_started(&self, to: MemberId) {
        self.logger.write(
            &self
                .member_record(Level::Info, "leadership transfer starting")
                .text("current-leader-member-id", self.member_id.to_string())
                .text("transferee-member-id", to.to_string()),
        );
    }

    /// Logs that a leadership transfer has finished.
    pub(crate) fn log_transfer_finished(&self, to: MemberId, took: Duration) {
        self.logger.write(
            &self
                .member_record(Level::Info, "leadership transfer finished")
                .text("old-leader-member-id", self.member_id.to_string())
                .text("new-leader-member-id", to.to_string())
                .text("took", GoDuration::from(took).to_string()),
        );
    }

    /// Logs that a leadership transfer took too long.
    pub(crate) fn log_transfer_failed(&self) {
        self.logger.write(
            &self
                .member_record(Level::Warn, "leadership transfer failed")
                .text(
                    "error",
                    "etcdserver: request timed out, leader transfer took too long",
                ),
        );
    }

    fn log_member_change(
        &self,
        kind: MemberChangeKind,
        id: MemberId,
        urls: &[String],
        is_learner: bool,
    ) {
        let id = id.to_string();
        let record = match kind {
            MemberChangeKind::Added => self
                .cluster_record("added member")
                .text("added-peer-id", id)
                .list("added-peer-peer-urls", urls.iter().cloned())
                .bool("added-peer-is-learner", is_learner),
            MemberChangeKind::Promoted => self
                .cluster_record("promote member")
                .text("promoted-member-id", id),
            MemberChangeKind::Removed => self
                .cluster_record("removed member")
                .text("removed-remote-peer-id", id)
                .list("removed-remote-peer-urls", urls.iter().cloned())
                .bool("removed-remote-peer-is-learner", is_learner),
            MemberChangeKind::Updated => self
                .cluster_record("updated member")
                .text("updated-remote-peer-id", id)
                .list("updated-remote-peer-urls", urls.iter().cloned())
                .bool("updated-remote-peer-is-learner", is_learner),
        };
        self.logger.write(&record);
    }

    /// Logs a new cluster version, in etcd's two lines. `before` is empty if the cluster had none.
    fn log_cluster_version(&self, before: &str, version: &str) {
        let record = if before.is_empty() {
            self.cluster_record("set initial cluster version")
                .text("cluster-version", without_patch_version(version))
        } else {
            self.cluster_record("updated cluster version")
                .text("from", without_patch_version(before))
                .text("to", without_patch_version(version))
        };
        self.logger.write(&record);
        self.logger.write(
            &Record::new(Level::Info, "enabled capabilities for version")
                .text("cluster-version", without_patch_version(version)),
        );
    }

    /// Logs a change of the storage version, with one line per minor version. Also logs that the server is ready to
    /// downgrade if the new version is below its own.
    fn log_storage_version(&self, before: &str, version: &str) {
        let parse = |text: &str| version::major_minor(text).unwrap_or(DEFAULT_STORAGE_VERSION);
        let (major, mut minor) = parse(before);
        let (target_major, target_minor) = parse(version);
        self.logger.write(
            &Record::new(Level::Info, "cluster version differs from storage version.")
                .text("cluster-version", version)
                .text("storage-version", format!("{major}.{minor}.0")),
        );
        // Minor versions change step by step.
        while major == target_major && minor != target_minor {
            if minor < target_minor {
                minor += 1;
            } else {
                minor -= 1;
            }
            self.logger.write(
                &Record::new(Level::Info, "updated storage version")
                    .text("new-storage-version", format!("{major}.{minor}.0")),
            );
        }
        if (target_major, target_minor) < self.version.major_minor {
            self.logger.write(
                &Record::new(Level::Info, "The server is ready to downgrade")
                    .text("target-version", version)
                    .text("server-version", self.version.server),
            );
        }
    }

    /// Returns the log line about the election ticks that are skipped after the start.
    fn election_advanced_record(&self, ticks: usize, active_peers: usize) -> Record {
        let forward = self.tick * u32::try_from(ticks).unwrap_or(u32::MAX);
        let timeout = self.tick * u32::try_from(self.election_ticks).unwrap_or(u32::MAX);
        self.member_record(
            Level::Info,
            "initialized peer connections; fast-forwarding election ticks",
        )
        .uint("forward-ticks", ticks as u64)
        .text("forward-duration", GoDuration::from(forward).to_string())
        .uint("election-ticks", self.election_ticks as u64)
        .text("election-timeout", GoDuration::from(timeout).to_string())
        .uint("active-remote-members", active_peers as u64)
    }

    /// Returns the log line that says that this member has published its name and client URLs.
    fn published_record(&self) -> Record {
        let attributes = format!(
            "{{Name:{} ClientURLs:[{}]}}",
            self.name,
            self.client_urls.join(" ")
        );
        self.member_record(
            Level::Info,
            "published local member to cluster through raft",
        )
        .text("local-member-attributes", attributes)
        .text("cluster-id", self.cluster_id.to_string())
        .text(
            "publish-timeout",
            GoDuration::from(self.request_timeout).to_string(),
        )
    }
}

/// Returns a cluster version as etcd prints it, without a final `.0`.
pub(crate) fn without_patch_version(version: &str) -> &str {
    version.strip_suffix(".0").unwrap_or(version)
}

/// Formats nanoseconds as a Go duration.
fn duration(ns: u64) -> String {
    GoDuration::from(Duration::from_nanos(ns)).to_string()
}

/// Formats milliseconds as a Go duration.
fn millis(ms: u64) -> String {
    GoDuration::from(Duration::from_millis(ms)).to_string()
}

/// Formats member ids in hexadecimal, separated by spaces.
fn hex(ids: &[u64]) -> String {
    let texts: Vec<String> = ids.iter().map(|id| MemberId(*id).to_string()).collect();
    texts.join(" ")
}

#[cfg(test)]
mod tests {
    use std::io::{self, Write};
    use std::sync::{Arc, Mutex};

    use quorate_core::MemberChange;

    use super::*;
    use crate::log::Format;

    #[derive(Clone, Default)]
    struct Sink(Arc<Mutex<Vec<u8>>>);

    impl Write for Sink {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.lock().unwrap().write(bytes)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    fn lines(events: &[LogEvent]) -> Vec<serde_json::Value> {
        let sink = Sink::default();
        let sinks: Vec<Box<dyn Write + Send>> = vec![Box::new(sink.clone())];
        let operator_log = OperatorLog {
            logger: Logger::with_sinks(Level::Info, Format::Json, sinks).unwrap(),
            cluster_id: ClusterId(0xc1),
            member_id: MemberId(0xa),
            name: "m1".to_owned(),
            client_urls: vec!["http://c:1".to_owned()],
            tick: Duration::from_millis(100),
            election_ticks: 10,
            snapshot_count: 50,
            request_timeout: Duration::from_secs(7),
            auto_compaction: AutoCompaction::Periodic(Duration::from_secs(3_600)),
            quota_bytes: 20_480,
            version: version::Reported::DEFAULT,
        };
        events
            .iter()
            .for_each(|notice| operator_log.log(notice, &[]));
        assert!(operator_log.logger.flush());
        let text = String::from_utf8(sink.0.lock().unwrap().clone()).unwrap();
        text.lines()
            .map(|line| serde_json::from_str(line).unwrap())
            .collect()
    }

    fn messages(notices: &[LogEvent]) -> Vec<String> {
        let lines = lines(notices);
        lines
            .iter()
            .map(|line| line["msg"].as_str().unwrap().to_owned())
            .collect()
    }

    #[test]
    fn leader_and_configuration_changes_are_logged_as_in_etcd() {
        let change = |before, leader, term| LogEvent::LeaderChanged {
            before,
            leader,
            term,
        };
        let all = [change(0, 10, 2), change(10, 0, 3), change(11, 12, 4)];
        assert_eq!(
            messages(&all),
            [
                "raft.node: a elected leader a at term 2",
                "raft.node: a lost leader a at term 3",
                "raft.node: a changed leader from b to c at term 4",
            ]
        );
        let line = &lines(&all[..1])[0];
        assert_eq!(
            (line["level"].as_str(), line["logger"].as_str()),
            (Some("info"), Some("raft"))
        );
        let conf = |learners: &[u64]| LogEvent::ConfigurationChanged {
            voters: vec![10, 11],
            learners: learners.to_vec(),
        };
        assert_eq!(
            messages(&[conf(&[]), conf(&[255])]),
            [
                "a switched to configuration voters=(a b)",
                "a switched to configuration voters=(a b) learners=(ff)",
            ]
        );
    }

    #[test]
    fn member_changes_are_logged_with_peer_urls() {
        let change = |kind| LogEvent::MemberChanged {
            kind,
            id: 0xb,
            urls: vec!["http://p:1".to_owned()],
            is_learner: true,
        };
        let line = &lines(&[change(MemberChangeKind::Added)])[0];
        assert_eq!(line["msg"], "added member");
        assert_eq!(line["cluster-id"], "c1");
        assert_eq!(line["local-member-id"], "a");
        assert_eq!(line["added-peer-id"], "b");
        assert_eq!(
            line["added-peer-peer-urls"],
            serde_json::json!(["http://p:1"])
        );
        assert_eq!(line["added-peer-is-learner"], true);
        assert_eq!(
            messages(&[
                change(MemberChangeKind::Promoted),
                change(MemberChangeKind::Removed),
                change(MemberChangeKind::Updated)
            ]),
            ["promote member", "removed member", "updated member"]
        );
    }

    #[test]
    fn rejected_member_changes_are_logged_with_fields_of_etcd() {
        let rejected = |change, lacks_started| LogEvent::ChangeRejected {
            change,
            id: MemberId(0xb),
            lacks_started,
            voters: 5,
            started: 2,
            connected: 1,
        };
        let add = MemberChange::Add {
            peer_urls: vec!["http://q:1".to_owned(), "http://p:1".to_owned()],
            is_learner: false,
        };
        let id = MemberId(0xb);
        let lines = lines(&[
            rejected(add.clone(), true),
            rejected(add, false),
            rejected(MemberChange::Remove { id }, false),
            rejected(MemberChange::Promote { id }, true),
            LogEvent::LearnerBehind {
                matched: 1,
                leader: 4,
            },
        ]);
        let said: Vec<_> = lines
            .iter()
            .filter_map(|line| line["msg"].as_str())
            .collect();
        assert_eq!(
            said,
            [
                "rejecting member add; started member will be less than quorum",
                "rejecting member add request; not enough healthy members",
                "rejecting member add request; local member has not been connected to majority peers, reconfigure breaks active quorum",
                "rejecting member remove request; local member has not been connected to all peers, reconfigure breaks active quorum",
                "rejecting member promote; started member will be less than quorum",
                "rejecting member promote request; not enough healthy members",
                "rejecting promote learner: learner is not ready",
            ]
        );
        assert_eq!(
            (&lines[0]["quorum"], &lines[0]["number-of-started-member"]),
            (&3.into(), &2.into())
        );
        assert_eq!(
            lines[1]["requested-member-add"],
            "{ID:b RaftAttributes:{PeerURLs:[http://p:1 http://q:1] IsLearner:false} Attributes:{Name: ClientURLs:[]}}"
        );
        assert_eq!(lines[2]["error"], "etcdserver: unhealthy cluster");
        assert_eq!(
            (
                &lines[3]["requested-member-remove"],
                &lines[3]["active-peers"]
            ),
            (&"b".into(), &1.into())
        );
        assert_eq!(lines[5]["requested-member-remove-id"], "b");
        assert_eq!(
            (&lines[6]["level"], &lines[6]["learner-ready-percent"]),
            (&"error".into(), &0.25.into())
        );
    }

    #[test]
    fn start_end_and_failure_of_auto_compaction_are_logged() {
        let lines = lines(&[
            LogEvent::AutoCompactionStarted { revision: 7 },
            LogEvent::AutoCompacted {
                revision: 7,
                took_ms: 12,
            },
            LogEvent::AutoCompactionFailed {
                revision: 7,
                retry_ms: 360_000,
                error: "request timed out".to_owned(),
            },
        ]);
        let words = ["starting", "completed", "failed"];
        for (line, word) in lines.iter().zip(words) {
            assert_eq!(line["msg"], format!("{word} auto periodic compaction"));
            assert_eq!(
                (&line["revision"], &line["compact-period"]),
                (&7.into(), &"1h0m0s".into())
            );
        }
        assert_eq!(lines[1]["took"], "12ms");
        assert_eq!(lines[2]["retry-interval"], "6m0s");
        assert_eq!(lines[2]["error"], "etcdserver: request timed out");
    }

    #[test]
    fn storage_version_changes_are_logged_step_by_step() {
        let storage = |before: &str, version: &str| {
            let before = before.to_owned();
            let version = version.to_owned();
            let lines = lines(&[LogEvent::StorageVersion { before, version }]);
            let text = |line: &serde_json::Value| {
                let version = line["new-storage-version"].as_str().unwrap_or_default();
                format!("{}{version}", line["msg"].as_str().unwrap())
            };
            lines.iter().map(text).collect::<Vec<_>>()
        };
        assert_eq!(
            storage("", "3.7.0"),
            [
                "cluster version differs from storage version.",
                "updated storage version3.6.0",
                "updated storage version3.7.0",
            ]
        );
        assert_eq!(
            storage("3.7.0", "3.6.0"),
            [
                "cluster version differs from storage version.",
                "updated storage version3.6.0",
                "The server is ready to downgrade",
            ]
        );
    }

    #[test]
    fn snapshot_and_publication_are_logged_with_fields_of_etcd() {
        let lines = lines(&[
            LogEvent::Published,
            LogEvent::SnapshotTriggered {
                index: 52,
                before: 1,
                is_forced: true,
            },
            LogEvent::SnapshotSaved { index: 52 },
        ]);
        assert_eq!(
            lines[0]["local-member-attributes"],
            "{Name:m1 ClientURLs:[http://c:1]}"
        );
        assert_eq!(lines[0]["publish-timeout"], "7s");
        assert_eq!(lines[1]["snapshot-forced"], true);
        assert_eq!(lines[1]["local-member-applied-index"], 52);
        assert_eq!(lines[2]["msg"], "saved snapshot to disk");
    }
}
