//! Work of a member that its driver must do, because it needs threads, files or sockets.
use bytes::Bytes;
use quorate_backend::{FlushJob, ReadTxn};
use quorate_mvcc::{CompactionJob, KeyIndexBuilder};
use quorate_proto::{MemberId, raftpb};
use quorate_wal::Batch;

use crate::message_validation::RejectReason;
use crate::{
    FeedError, FeedId, FeedReply, Lineage, ListJob, LogReadJob, LongWriteJob, MemberChange,
    OwnRevision, SkippedRevisions, SubmitResult, Token,
};

/// The work that has arisen since the driver last took it, each kind in its order. The driver must do all of it.
///
/// Later releases add fields, which a driver may ignore unless it turns on their settings. So always end a pattern with `..`.
#[derive(Default)]
pub struct Output {
    /// Batches to append to the write-ahead log, in order. Report the sync with [`crate::Member::handle_synced`].
    pub persist: Vec<Batch>,
    /// Results to return to callers.
    pub replies: Vec<(Token, SubmitResult)>,
    /// True if new state is visible. Notify the watch streams.
    pub published: bool,
    /// Flush to run on another thread. Report its end with [`crate::Member::handle_flushed`].
    pub flush: Option<FlushJob>,
    /// Compaction to run on another thread, step by step. Report its end with [`crate::Member::handle_compacted`].
    pub compact: Option<CompactionJob>,
    /// Snapshot files to save. Report each with [`crate::Member::handle_snapshot_saved`].
    pub save_snapshots: Vec<SnapshotToSave>,
    /// Messages to other members, in order. Snapshots have no data yet: see [`Self::images`].
    pub send: Vec<raftpb::Message>,
    /// Database state for each `MsgSnap` in [`Self::send`], in the same order. The driver chooses the format in which it is sent.
    pub images: Vec<SnapshotSource>,
    /// Changes of the connections to other members. Apply them in order, before [`Self::send`]; but see
    /// [`Self::take_removed_peers`].
    pub peers: Vec<PeerChange>,
    /// Received snapshot to install. Report its end with [`crate::Member::handle_installed`].
    pub install: Option<SnapshotInstall>,
    /// Indexes of received snapshots whose files are no longer needed. Delete them.
    pub unused_images: Vec<u64>,
    /// True if this member was removed from the cluster. It must stop, and its data is no longer needed.
    pub removed: bool,
    /// True if the driver should request the versions of all members. Report them with [`crate::Member::handle_member_versions`].
    pub ask_versions: bool,
    /// Index up to which log segments are no longer needed. Release each segment that has no entry after it.
    pub release_log: Option<u64>,
    /// True if the member has published itself. Clients may be served now.
    pub ready: bool,
    /// Reason why the member cannot continue. Stop the process. Nothing of the current batch was answered or stored.
    pub fatal: Option<String>,
    /// Events for the operator's log.
    pub notices: Vec<LogEvent>,
    /// Key index that was built while the snapshot in [`Self::install`] arrived.
    pub key_index: Option<KeyIndexBuilder>,
    /// Job to run on another thread. Report its result with [`crate::Member::handle_long_write`].
    pub long_write: Option<LongWriteJob>,
    /// Job to run on another thread. Report its result with [`crate::Member::handle_listed`].
    pub list_job: Option<ListJob>,
    /// Job to run on another thread. Report its result with [`crate::Member::handle_log_read`].
    pub log_read: Option<LogReadJob>,
    /// Peers to send [`crate::Member::introduction_to`] to. Report each result with [`crate::Member::handle_introduction`].
    pub introductions: Vec<MemberId>,
    /// True if the member must exit, because it believes a claim that was passed to [`crate::Member::handle_rejection`].
    pub is_rejected: bool,
    /// Lineage to store for the next start. It need not be durable at once.
    pub unstored_history: Option<Lineage>,
    /// New revisions of this member's requests, in ascending order.
    pub own_revisions: Vec<OwnRevision>,
    /// New revisions of any member whose entries name a user, each with that user, in ascending order.
    pub revision_users: Vec<(i64, String)>,
    /// Revisions that came in a snapshot, and so are missing from `own_revisions`.
    pub skipped_revisions: Option<SkippedRevisions>,
    /// Replies to [`crate::Member::request_feed`].
    pub feed_replies: Vec<(FeedId, Result<FeedReply, FeedError>)>,
    /// Time since which the cluster may have had entries that this member has only just heard of.
    ///
    /// A leader sends only heartbeats to a follower whose responses it does not get, and these look like those of a quiet cluster.
    pub missed_since_ms: Option<u64>,
}

impl Output {
    /// Takes the removals out of [`Self::peers`]. Removed members learn of their removal from [`Self::send`], so close
    /// their connections after that.
    pub fn take_removed_peers(&mut self) -> Vec<PeerChange> {
        let is_removal = |change: &mut PeerChange| matches!(change, PeerChange::Remove { .. });
        self.peers.extract_if(.., is_removal).collect()
    }
}

/// Cause of [`Output::fatal`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum FailureKind {
    /// Other members know of data that this member had, and no longer has. They have its history, or it has no client's data.
    DataLost,
    /// A peer contradicts this member's log or members. Either it or this member has lost data.
    Contradicted,
    /// A peer holds another history, and this member is the one that must give way.
    OtherHistory,
    /// No leader has come within [`Settings::leader_within_ms`](crate::Settings::leader_within_ms).
    NoLeader,
    /// The database cannot be read any more.
    Unreadable,
    /// A path no longer leads to the member's files, and it leaves them for a rejoin, because the cluster has all their data.
    LostFiles,
    /// A committed entry cannot be applied.
    Apply,
    /// An installed snapshot has another state than its message said.
    Snapshot,
    /// The cluster or the stored data has a newer version than this member.
    Version,
}

/// A change of the connections to other members. Learners are peers too; this member itself never is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PeerChange {
    /// A member was added.
    Add {
        /// Its id.
        id: MemberId,
        /// Its peer URLs.
        urls: Vec<String>,
    },
    /// The peer URLs of a member changed.
    Update {
        /// Its id.
        id: MemberId,
        /// Its new peer URLs.
        urls: Vec<String>,
    },
    /// A member was removed. Its id cannot be used again.
    Remove {
        /// Its id.
        id: MemberId,
    },
    /// All members are dropped. Changes that add the current ones follow.
    Clear,
}

/// A received snapshot that is recorded in the log. If the process stops before it is installed, the next start installs it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SnapshotInstall {
    /// Index of the last entry that it covers. The name of its file contains this index.
    pub index: u64,
    /// Term of that entry.
    pub term: u64,
}

/// Database state of a snapshot for a follower.
pub struct SnapshotSource {
    /// Id of the follower.
    pub to: MemberId,
    /// Index of the last entry that it covers.
    pub index: u64,
    /// Transaction that reads exactly the state at that index. It holds memory and pages: drop it after sending.
    pub state: ReadTxn,
}

/// A WAL snapshot: its position and the members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotToSave {
    /// Index of the last entry that it covers.
    pub index: u64,
    /// Term of that entry.
    pub term: u64,
    /// The serialized `raftpb.Snapshot`: position, configuration, and members as JSON.
    pub body: Bytes,
}

/// Kind of a member change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberChangeKind {
    /// A member was added.
    Added,
    /// A learner became a voter.
    Promoted,
    /// A member was removed. Its id cannot be used again.
    Removed,
    /// The peer URLs of a member changed.
    Updated,
}

/// An event for the operator's log.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum LogEvent {
    /// This member became leader of the term.
    BecameLeader {
        /// The term.
        term: u64,
    },
    /// The known leader changed.
    LeaderChanged {
        /// Previous leader; 0 for none.
        before: u64,
        /// Current leader; 0 for none.
        leader: u64,
        /// The term.
        term: u64,
    },
    /// The member starts its first election earlier.
    ElectionAdvanced {
        /// Number of ticks by which it is earlier.
        ticks: usize,
        /// Number of active connections to other members.
        links: usize,
    },
    /// A leader transfer started.
    TransferStarted {
        /// Id of the next leader.
        to: u64,
    },
    /// The leader transfer succeeded.
    TransferFinished {
        /// Id of the new leader.
        to: u64,
        /// Duration in milliseconds.
        took_ms: u64,
    },
    /// This leader sent its heartbeats too late.
    LateHeartbeat {
        /// Delay beyond the allowed time, in milliseconds.
        exceeded_ms: u64,
    },
    /// The name and client URLs that this member published were applied.
    Published,
    /// This leader proposed a cluster version.
    VersionProposed {
        /// Current version; empty while undecided.
        before: String,
        /// Proposed version.
        version: String,
    },
    /// The version that this member proposed was applied.
    VersionUpdated(String),
    /// The proposal of a cluster version failed. Contains the error.
    VersionNotUpdated(String),
    /// The cluster version changed.
    ClusterVersion {
        /// Previous version; empty while undecided.
        before: String,
        /// Current version.
        version: String,
    },
    /// The storage version changed to that of the cluster.
    StorageVersion {
        /// Previous version; empty while unset.
        before: String,
        /// Current version; empty for none.
        version: String,
    },
    /// The storage version cannot be lowered to the cluster version yet, because the log contains entries that the
    /// lower version does not know.
    StorageVersionKept {
        /// Cluster version; empty for none.
        version: String,
        /// Version that the entries in the log need.
        needed: String,
    },
    /// The downgrade is complete: every member runs this version.
    Downgraded(String),
    /// The member starts to save a WAL snapshot.
    SnapshotTriggered {
        /// Index of the last entry that it covers.
        index: u64,
        /// Index of the last entry that the previous snapshot covers.
        before: u64,
        /// True if a lower cluster version triggered it.
        is_forced: bool,
    },
    /// A WAL snapshot is on disk.
    SnapshotSaved {
        /// Index of the last entry that it covers.
        index: u64,
    },
    /// A member was added, promoted, removed or updated.
    MemberChanged {
        /// Kind of the change.
        kind: MemberChangeKind,
        /// Id of the member.
        id: u64,
        /// Its peer URLs; those it had if it was removed.
        urls: Vec<String>,
        /// True if it is a learner, or was one when it was removed.
        is_learner: bool,
    },
    /// A configuration change that was requested on this member was applied.
    ChangeApplied {
        /// Type of the change, as etcd names it.
        kind: &'static str,
        /// Id of the changed member.
        id: u64,
    },
    /// A requested member change was not proposed, because the cluster could lose its quorum.
    ChangeRejected {
        /// The change.
        change: MemberChange,
        /// Id of the changed member; for a member to be added, the id that it would have had.
        id: MemberId,
        /// True if too few voters have ever started, false if too few are connected.
        lacks_started: bool,
        /// Number of voters after the change.
        voters: usize,
        /// Number of them that have started.
        started: usize,
        /// Number of voters, including this member, that have been connected long enough.
        connected: usize,
    },
    /// A learner was not promoted, because it lacks too many entries of the log.
    LearnerBehind {
        /// Last entry that it is known to have.
        matched: u64,
        /// Last entry of the leader's log.
        leader: u64,
    },
    /// A request exceeded the quota.
    QuotaExceeded,
    /// The database uses 90 % of its quota or more.
    QuotaNearlyFull {
        /// Size in use, in bytes.
        in_use_bytes: u64,
        /// Quota in bytes.
        limit_bytes: i64,
    },
    /// Another member has another quota than this leader.
    QuotaDiffers {
        /// Id of the other member.
        id: u64,
        /// Its quota in bytes; -1 for none.
        limit_bytes: i64,
        /// Quota of this member in bytes; -1 for none.
        own_limit_bytes: i64,
    },
    /// This leader proposed the end of a NOSPACE alarm, because the members have space again.
    SpaceFreed {
        /// Id of the member that raised the alarm.
        id: u64,
    },
    /// The entries after a member's snapshot are no longer kept for it, so it will get another snapshot.
    SnapshotOutrun {
        /// The member.
        member: MemberId,
        /// Size of those entries in bytes.
        kept_bytes: u64,
        /// Free space of the disk in bytes.
        free_bytes: u64,
    },
    /// A configuration change was applied.
    ConfigurationChanged {
        /// Voters after the change.
        voters: Vec<u64>,
        /// Learners after the change.
        learners: Vec<u64>,
    },
    /// A configuration change was rejected when it was applied, and had no effect. Contains the reason.
    ConfigurationRefused(String),
    /// An automatic compaction started.
    AutoCompactionStarted {
        /// Revision to compact at.
        revision: i64,
    },
    /// An automatic compaction succeeded.
    AutoCompacted {
        /// Revision of the compaction.
        revision: i64,
        /// Time until it was applied, in milliseconds.
        took_ms: u64,
    },
    /// An automatic compaction failed. It will be retried.
    AutoCompactionFailed {
        /// Revision to compact at.
        revision: i64,
        /// Time until the retry, in milliseconds.
        retry_ms: u64,
        /// Text of the error.
        error: String,
    },
    /// A request took too long to apply.
    SlowApply {
        /// Duration in nanoseconds.
        took_ns: u64,
        /// Expected maximum duration, in nanoseconds.
        expected_ns: u64,
        /// The request, without values.
        request: String,
        /// Text of the error, if it failed.
        error: Option<String>,
    },
    /// A request failed when it was applied.
    FailedApply {
        /// Duration in nanoseconds.
        took_ns: u64,
        /// The request, without values.
        request: String,
        /// Text of the error.
        error: String,
    },
    /// Raft did not answer a ReadIndex request in time. The member sent a new one.
    ReadIndexLate {
        /// Id of the unanswered request.
        request_id: u64,
        /// Time until the next retry, in milliseconds.
        retry_ms: u64,
    },
    /// Linearizable reads timed out before the commit index was known.
    ReadIndexTimedOut,
    /// A message from another member was rejected. Logged once for repeated rejections with the same sender and reason.
    MessageRefused {
        /// Id of the sender.
        from: u64,
        /// Reason of the rejection.
        why: RejectReason,
    },
    /// Another member holds the cluster's previous history: this member was restored from a backup or by
    /// `--force-new-cluster`. The two exchange no messages.
    OtherHistory {
        /// Id of the other member.
        id: u64,
        /// Evidence for it.
        what: String,
    },
    /// A peer has the ids of this cluster and another history, so its messages are dropped.
    ForeignPeer {
        /// Id of the peer.
        id: u64,
        /// Its revision.
        revision: i64,
    },
    /// This leader sends nothing to a running member, because the two have not exchanged their lineage summaries.
    MessagesWithheld {
        /// Id of the member.
        id: u64,
    },
    /// A peer URL in a requested member change belongs, or may belong, to another member.
    PeerUrlTaken {
        /// The URL.
        url: String,
        /// Id of the member that uses it.
        id: u64,
        /// Name of that member; empty until it has started.
        name: String,
    },
    /// Another member has the same name as this one.
    NameTaken {
        /// The name.
        name: String,
        /// Id of the other member.
        id: u64,
    },
    /// Another member has published the same client URL as this one, so clients may reach the wrong member.
    ClientUrlTaken {
        /// The URL.
        url: String,
        /// Id of the other member.
        id: u64,
        /// Name of the other member.
        name: String,
    },
    /// The log completed no write for an election timeout, so this leader transfers its leadership.
    SlowDisk {
        /// Id of the next leader.
        to: u64,
    },
    /// This leader transfers its leadership before its own removal.
    HandsOverToLeave {
        /// Id of the next leader.
        to: u64,
    },
    /// A snapshot from the leader replaced all stores.
    SnapshotInstalled {
        /// Index of the last entry that it covers.
        index: u64,
        /// Index that was applied before.
        applied_before: u64,
    },
    /// Leases expired without a renewal.
    LeasesExpired {
        /// Number of expired leases found in this tick.
        count: usize,
    },
    /// The same with their ids, for the audit log. They still have their keys.
    RevokingLeases(Vec<quorate_proto::LeaseId>),
    /// An entry has raised or ended an alarm.
    AlarmChanged {
        /// Index of the entry.
        index: u64,
        /// Name of the alarm.
        name: &'static str,
        /// Id of the member that it is for.
        id: u64,
        /// True if it was raised.
        is_active: bool,
    },
    /// The leader's peer port refuses connections, as it does after its process has ended, so an election begins at once.
    LeaderGone {
        /// Id of that leader.
        id: u64,
    },
    /// Leadership moves to a member with a higher priority.
    PreferredLeader {
        /// Id of the next leader.
        to: u64,
    },
    /// This leader transfers its leadership, because its disk is full or its database is damaged.
    UnfitLeader {
        /// Id of the next leader.
        to: u64,
    },
}
