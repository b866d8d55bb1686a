//! Traits that the member implements for its transport.
use std::fmt;
use std::future::Future;
use std::io::{self, Read};
use std::path::PathBuf;
use std::pin::Pin;

use quorate_proto::etcdserverpb::Member;
use quorate_proto::raftpb::Message;
use quorate_proto::{LeaseId, MemberId};

use crate::RejectReason;

/// Boxed future that may move between threads.
pub type BoxFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// Receives messages and reports from the transport. All methods except [`Receiver::snapshot`] may run on the thread that serves
/// all connections, so they must not wait for a sync, a socket or another thread.
pub trait Receiver: Send + Sync + 'static {
    /// Accepts messages in the order in which one connection delivered them. Returns the number of messages that were dropped
    /// because of a full queue. A `MsgSnap` with its data goes to [`Receiver::snapshot`] instead.
    fn messages(&self, messages: Vec<Message>) -> usize;

    /// Accepts a `MsgSnap` whose data is durably stored at `path`. This runs on the thread that stored it and may block.
    /// It is called for every snapshot that was kept, even if the sender is gone. The sender gets its response after this returns.
    fn snapshot(&self, message: Message, path: PathBuf);

    /// Reports that a message to the peer was lost, or probably lost.
    fn unreachable(&self, id: MemberId);

    /// Reports that the peer's process has ended: it has no stream open, and all its URLs refuse connections. The report is repeated.
    fn gone(&self, _id: MemberId) {}

    /// Reports the end of a snapshot transfer. `ok` is true if the snapshot arrived.
    fn snapshot_sent(&self, id: MemberId, ok: bool);

    /// Reports each claim of a peer that this member was removed from the cluster.
    fn rejected_by(&self, id: MemberId);

    /// Reports that a member of this cluster has contacted this one, and the peer URLs that it listens on. It may be unknown
    /// here. This is called again for each stream that it opens.
    fn contacted(&self, _id: MemberId, _urls: Vec<String>) {}
}

/// Handles HTTP requests from other members.
pub trait Service: Send + Sync + 'static {
    /// Returns the members that this one knows, from its local state.
    fn members(&self) -> Vec<Member>;

    /// Returns true if the id belonged to a removed member.
    fn is_removed(&self, id: MemberId) -> bool;

    /// Returns the versions of the cluster and of the storage.
    fn versions(&self) -> Versions;

    /// Promotes a learner, with the permissions of the client's token. Returns the new list of members.
    fn promote(
        &self,
        id: MemberId,
        token: Option<String>,
    ) -> BoxFuture<Result<Vec<Member>, RejectReason>>;

    /// Returns the hash of the keys at a revision; 0 is the newest revision.
    fn hash_kv(&self, revision: i64) -> BoxFuture<Result<HashKv, RejectReason>>;

    /// Renews a lease if this member is the leader, after all committed entries are applied. Returns the new TTL in seconds.
    fn renew_lease(&self, id: LeaseId) -> BoxFuture<Result<i64, RejectReason>>;

    /// Returns the TTL and the keys of a lease if this member is the leader, after all committed entries are applied.
    fn time_to_live(&self, id: LeaseId, keys: bool) -> BoxFuture<Result<TimeToLive, RejectReason>>;

    /// Returns the TTL of a lease without its keys if this member is the leader, after all committed entries are applied. Any
    /// other member must return an error, even if it knows the lease.
    fn seconds_left(&self, id: LeaseId) -> BoxFuture<Result<TimeToLive, RejectReason>> {
        self.time_to_live(id, false)
    }

    /// Returns true if a downgrade is in progress. The read is linearizable.
    fn downgrade_enabled(&self) -> BoxFuture<Result<bool, RejectReason>>;

    /// Handles a request that only Quorate members send, selected by its topic. See [`Transport::exchange`]. `proof` is what
    /// [`Self::prove`] has returned for the sender.
    ///
    /// [`Transport::exchange`]: crate::Transport::exchange
    fn exchange(
        &self,
        topic: String,
        _body: bytes::Bytes,
        _proof: Option<String>,
    ) -> BoxFuture<Result<bytes::Bytes, RejectReason>> {
        Box::pin(async move { Err(RejectReason::Other(format!("unknown topic {topic:?}"))) })
    }

    /// Returns the proof that this member may make a request, if its topic needs one. It must be valid in an HTTP header.
    fn prove(&self, _topic: &str, _body: &[u8]) -> Option<String> {
        None
    }
}

/// Versions in the response of `/version`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Versions {
    /// Version of the member. The transport sets it before it responds.
    pub server: String,
    /// Version of the cluster, for example `3.7.0`; `None` if not decided.
    pub cluster: Option<String>,
    /// Version of the storage, for example `3.7.0`; `None` if unknown.
    pub storage: Option<String>,
}

/// Hash of the keys at a revision.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HashKv {
    /// Current revision of the member.
    pub revision: i64,
    /// Hash of the keys.
    pub hash: u32,
    /// Revision of the last compaction.
    pub compact_revision: i64,
    /// Revision at which the keys were hashed.
    pub hash_revision: i64,
}

/// TTL and keys of a lease.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TimeToLive {
    /// Remaining TTL in seconds.
    pub ttl_s: i64,
    /// Granted TTL in seconds.
    pub granted_ttl_s: i64,
    /// Attached keys, if requested.
    pub keys: Vec<bytes::Bytes>,
}

/// Format of the data that follows the message of a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SnapshotFormat {
    /// etcd's database image.
    Image,
    /// Rows in a format that only Quorate members support.
    Rows,
}

impl fmt::Display for SnapshotFormat {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Image => "image",
            Self::Rows => "rows",
        })
    }
}

/// Data that the receiver of an outgoing snapshot takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WantedData {
    /// Rows, or an image. The receiver is a Quorate member, and its last snapshot did not fail.
    Rows,
    /// Any format that a Quorate member reads, after a failed transfer. An image may have rows that etcd members do not know.
    ImageForQuorate,
    /// An image with exactly the rows that etcd has.
    ImageForEtcd,
}

/// Opens the data of one outgoing snapshot. It runs on a separate thread, which also reads the data. An error is reported as a failed
/// snapshot.
pub type OpenSnapshot = Box<dyn FnOnce(WantedData) -> io::Result<OpenedSnapshot> + Send>;

/// Snapshot that is ready to be read.
pub struct OpenedSnapshot {
    /// Format of the snapshot. It appears in log messages.
    pub form: SnapshotFormat,
    /// Size of the snapshot in bytes, if known in advance. Any other size is then an error.
    pub bytes: Option<u64>,
    /// Bytes of the snapshot.
    pub body: Box<dyn Read + Send>,
}

/// Storage for received snapshots.
pub trait SnapshotStore: Send + Sync + 'static {
    /// Creates an empty file. This runs on a thread that may block.
    ///
    /// # Errors
    ///
    /// Any error that prevents creating the file. The snapshot is then rejected.
    fn create(&self) -> io::Result<Box<dyn SnapshotFile>>;
}

/// Snapshot that is being received. If it is dropped before [`SnapshotFile::keep`], nothing remains.
pub trait SnapshotFile: Send {
    /// Appends bytes to the file.
    ///
    /// # Errors
    ///
    /// Any error that prevents writing the bytes. The snapshot is then rejected.
    fn append(&mut self, bytes: &[u8]) -> io::Result<()>;

    /// Returns the format of the received bytes. It appears in log messages.
    fn form(&self) -> SnapshotFormat {
        SnapshotFormat::Image
    }

    /// Makes the file durable for this index and returns its path. An existing file with the same index is kept.
    ///
    /// # Errors
    ///
    /// Any error that prevents making the file durable. Nothing remains in this case.
    fn keep(self: Box<Self>, index: u64) -> io::Result<PathBuf>;

    /// Keeps the file, and passes it to the receiver with its message. A store may pass on more than the path.
    ///
    /// # Errors
    ///
    /// Same as [`Self::keep`].
    fn deliver(self: Box<Self>, message: Message, receiver: &dyn Receiver) -> io::Result<()> {
        let path = self.keep(message.snapshot_index())?;
        receiver.snapshot(message, path);
        Ok(())
    }
}
