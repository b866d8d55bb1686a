//! The events that other threads send to the raft loop.
use bytes::Bytes;
use quorate_core::{Condition, LineageSummary, QuotaUsage, Stores, Token};
use quorate_mvcc::KeyIndexBuilder;
use quorate_proto::raftpb::Message;
use quorate_proto::{MemberId, etcdserverpb as pb};
use quorate_wal::Synced;
use tokio::sync::{OwnedSemaphorePermit, oneshot};

use crate::error::Failure;

/// Input of the raft loop other than submissions, messages and time. The work that the raft loop has in progress limits
/// the number of events.
pub(crate) enum Event {
    /// The log is synced up to a ticket.
    Synced(Synced),
    /// The backend has finished a flush.
    Flushed,
    /// The job of a long write has finished, or entries wait for the next turn.
    LongWrite(Box<quorate_core::LongWriteResult>),
    /// A compaction has finished.
    Compacted,
    /// A snapshot file is durable.
    SnapshotSaved {
        /// Its index.
        index: u64,
        /// Its term.
        term: u64,
    },
    /// A leader sent a snapshot. Its data is stored durably under the index of the message.
    PeerSnapshot(Box<ReceivedSnapshot>),
    /// The image of the snapshot with this index was rejected. It may have been received before, and still be needed.
    SnapshotRejected(u64),
    /// A snapshot for a member has arrived, or never will.
    SnapshotSent {
        /// The member.
        id: MemberId,
        /// True if it has arrived.
        ok: bool,
    },
    /// A message to this member was lost, or probably lost.
    Unreachable(MemberId),
    /// The process of this member has ended.
    Gone(MemberId),
    /// This peer claims that the member was removed from the cluster.
    Rejected(MemberId),
    /// Versions of the other members; `None` for a member that did not respond.
    MemberVersions(Vec<(MemberId, Option<String>)>),
    /// Quotas and conditions of the other Quorate members; `None` for a member that did not respond.
    MemberReports(Vec<(MemberId, Option<Report>)>),
    /// A long list of leases or keys is complete.
    Listed(Box<(Token, quorate_core::SubmitResult)>),
    /// Entries for a follower have been read from the WAL, or that has failed.
    LogRead(Box<quorate_core::LogRead>),
    /// Member list of another member. It was requested after that member had contacted this one.
    MemberList {
        /// The member that sent the list.
        from: MemberId,
        /// The members.
        members: Vec<pb::Member>,
        /// True if a linearizable read of this member has succeeded since.
        is_read_since: bool,
    },
    /// Another member asks for the lineage summary of this one.
    HandshakeRequest(Box<HandshakeRequest>),
    /// The request for the lineage summary of another member has ended.
    Introduced(MemberId, Box<quorate_core::Introduction>),
    /// The database of a received snapshot is installed and restored.
    SnapshotInstalled(Box<Stores>),
    /// Batches of linearizable reads must start at least this many milliseconds apart.
    ReadInterval(u64),
    /// A segment of the log is damaged or missing.
    LogDamaged,
    /// The reader of a feed has sent a command.
    FeedCommand,
    /// A path no longer leads to the open WAL or database, as the text says.
    FilesLost(String),
    /// The paths lead to these files.
    FilesFound,
    /// A thread has failed for good, so the member must stop.
    Fatal(Failure),
    /// An operator requested a stop, and the clients need time to finish. Another member should become leader.
    TransferLeadership,
    /// All clients are gone, and this member may stop.
    Stop,
}

/// Quota usage and condition of another member.
pub(crate) type Report = (QuotaUsage, Condition);

/// Request of another member, on its way to the raft loop.
pub(crate) struct HandshakeRequest {
    pub(crate) summary: Option<LineageSummary>,
    pub(crate) response: oneshot::Sender<Bytes>,
    pub(crate) _permit: OwnedSemaphorePermit,
}

/// A snapshot whose data is stored durably under the index of its message.
pub(crate) struct ReceivedSnapshot {
    pub(crate) message: Message,
    pub(crate) keys: Option<LoadedKeys>,
}

/// Key index that was built while rows arrived.
#[derive(Debug)]
pub(crate) struct LoadedKeys {
    pub(crate) key_index: KeyIndexBuilder,
    /// Number of that row snapshot.
    pub(crate) number: u64,
}
