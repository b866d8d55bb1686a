//! Input and output of a follower.
use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_core::Request;
use quorate_mvcc::HashKv;
use quorate_proto::etcdserverpb as pb;
use quorate_proto::mvccpb::KeyValue;

use crate::{Accounts, AuthState, Listing, Promotion, Record, Verdict};

/// The time of an event, in milliseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Now {
    /// On a clock that never goes back.
    pub ms: u64,
    /// Since 1970.
    pub unix_ms: u64,
}

/// Work for the driver.
#[derive(Debug, PartialEq)]
pub enum Action {
    /// Connect unless there is a connection, and make a call. It ends with [`Event::Replied`] or [`Event::Failed`].
    Call(Call),
    /// Watch all keys from a revision on. The watch requires a leader, and is read without a pause.
    Watch {
        /// The first revision.
        revision: i64,
        /// True if large responses come in parts.
        has_fragments: bool,
    },
    /// Close the watch, and report nothing more of it.
    CloseWatch,
    /// The same for the connection with all its calls. The next one goes to another endpoint.
    Disconnect,
    /// Fetch a snapshot on a connection of its own. It ends with [`Event::Downloaded`], or silently at [`Action::Disconnect`].
    Download(Purpose),
    /// List the users and roles of the source, on the connection of the calls. It ends with [`Event::Listed`] or [`Event::Failed`].
    ListAccounts,
    /// Wait until no earlier write of the copy can take effect any more. It ends with [`Event::Settled`].
    Settle,
    /// Propose these requests in order, as root. It ends with [`Event::Written`].
    Write(Vec<Request>),
    /// Find those of these leases that have no keys in the copy. It ends with [`Event::Unused`].
    FindUnused(Vec<i64>),
    /// Hash the copy at a revision, or at the current one for 0. It ends with [`Event::Hashed`].
    Hash(i64),
    /// Store the record.
    Store(Record),
    /// Refuse the promotion, for this reason.
    Refuse(String),
    /// Stop the member in order, and start it again.
    End(End),
}

/// Reason why a follower ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// The snapshot that was downloaded last replaces the copy.
    Replace,
    /// The member becomes an ordinary one.
    Promote(Promotion),
}

/// Call of the source. Reads are linearizable.
#[derive(Clone, Debug, PartialEq)]
pub enum Call {
    /// A read for its header, then the status, and then two reads.
    Probe {
        /// The key that the first one reads.
        key: Bytes,
        /// The revision at which it does.
        revision: i64,
        /// The revision of the second one, which the copy has compacted; `None` if it has no such revision.
        compacted: Option<i64>,
    },
    /// A read for its header.
    Revision,
    /// The status.
    Status,
    /// A read at this revision.
    IsCompacted(i64),
    /// The granted TTL of a lease.
    Lease(i64),
    /// The list of the leases.
    Leases,
    /// The auth revision.
    Auth,
    /// The hash at the newest revision.
    Hash,
}

/// Response to the [`Call`] with the same name.
#[derive(Debug)]
pub enum Reply {
    /// Its responses.
    Probe(Box<Probe>),
    /// The header.
    Revision(pb::ResponseHeader),
    /// The status.
    Status(Box<pb::StatusResponse>),
    /// True if the revision is compacted.
    IsCompacted(bool),
    /// The id, and the TTL in seconds; 0 if the lease has ended.
    Lease(i64, i64),
    /// Their ids.
    Leases(Vec<i64>),
    /// The revision, and whether authentication is on.
    Auth(AuthState),
    /// The hash.
    Hash(pb::HashKvResponse),
}

/// Responses to a [`Call::Probe`].
#[derive(Debug)]
pub struct Probe {
    /// Header of the first read.
    pub header: pb::ResponseHeader,
    /// The status.
    pub status: pb::StatusResponse,
    /// Result of the read of the key.
    pub found: Found,
    /// True if the source has the revision that the copy has compacted.
    pub has_compacted_revision: bool,
}

/// Result of a read of one key at a revision.
#[derive(Debug, PartialEq)]
pub enum Found {
    /// The key, if it existed.
    Key(Option<KeyValue>),
    /// The revision is compacted.
    Compacted,
    /// The source has not reached it.
    Future,
}

/// Use of a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// It replaces the copy.
    Data,
    /// Its passwords are copied.
    Accounts,
}

/// A snapshot that has arrived.
#[derive(Debug)]
pub enum Download {
    /// One for the data, with the result of [`judge`](crate::judge).
    Data(Verdict),
    /// One for the passwords, with its accounts.
    Accounts(Accounts),
}

/// Input of a follower.
#[derive(Debug)]
pub enum Event {
    /// Time has passed.
    Tick,
    /// A linearizable read waits for a poll that has not been sent yet.
    Read,
    /// An operator asks for the promotion.
    Promote {
        /// True if the source is not asked.
        is_forced: bool,
    },
    /// The operator does not wait for it any more.
    CancelPromotion,
    /// A call has succeeded.
    Replied(Reply),
    /// The watch has a response.
    Watched(WatchMessage),
    /// The watch has ended at a response that is larger than [`Options::message_bytes`](crate::Options::message_bytes).
    Oversized,
    /// A call or the watch has failed.
    Failed(String),
    /// The accounts of the source are listed. Those of the copy follow.
    Listed(Listing, Accounts),
    /// A download has ended.
    Downloaded(Purpose, Result<Download, String>),
    /// The copy is settled, and has these [leases](crate::stored_leases).
    Settled(Result<BTreeMap<i64, i64>, String>),
    /// The result of each request: for a transaction the revision after it, and 0 for others.
    Written(Vec<Result<i64, String>>),
    /// These leases have no keys.
    Unused(Vec<i64>),
    /// The hash of the copy, unless it has failed.
    Hashed(Option<HashKv>),
}

/// etcd's `WatchResponse`, with each event still encoded. Decoded deletions would take several times their size.
#[derive(Clone, PartialEq, prost::Message)]
pub struct WatchMessage {
    /// The header.
    #[prost(message, optional, tag = "1")]
    pub header: Option<pb::ResponseHeader>,
    /// True if the watch has ended.
    #[prost(bool, tag = "4")]
    pub canceled: bool,
    /// The compact revision, if the watch has ended for that.
    #[prost(int64, tag = "5")]
    pub compact_revision: i64,
    /// Any other reason.
    #[prost(string, tag = "6")]
    pub cancel_reason: String,
    /// True if the next response continues this one.
    #[prost(bool, tag = "7")]
    pub fragment: bool,
    /// The events.
    #[prost(bytes = "bytes", repeated, tag = "11")]
    pub events: Vec<Bytes>,
}

/// The words that the text of an [`Event::Failed`] has if the source has not let the shadow make a call.
pub const DENIED: &str = "was denied by the source";
