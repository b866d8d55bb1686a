//! Entries of the replicated log, as the checks compare them.
use bytes::Bytes;
use prost::Message as _;
use quorate_core::{Cluster, ClusterMember};
use quorate_proto::raftpb::ConfChange;
use quorate_wal::Entry;

/// Entry of the replicated log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommittedEntry {
    /// Index of the entry.
    pub index: u64,
    /// Term of the leader that appended it.
    pub term: u64,
    /// Entry type of raft: 0 for a request, 1 for a membership change.
    pub kind: u8,
    /// Encoded `InternalRaftRequest` or `ConfChange`, or no data.
    pub data: Bytes,
}

impl CommittedEntry {
    /// Converts an entry of the WAL, and returns it with its index.
    pub(crate) fn of(entry: &Entry) -> (u64, Self) {
        let committed = Self {
            index: entry.index,
            term: entry.term,
            kind: entry.kind,
            data: without_name(entry).unwrap_or_else(|| entry.data.clone()),
        };
        (entry.index, committed)
    }
}

/// Returns the data of an entry that creates the cluster without the name in it, which differs between the initial members.
/// Returns `None` for any other entry.
fn without_name(entry: &Entry) -> Option<Bytes> {
    if entry.term != 1 {
        return None;
    }
    let mut change = ConfChange::decode(entry.data.clone()).ok()?;
    let mut member: ClusterMember = serde_json::from_slice(change.context.as_ref()?).ok()?;
    member.name.clear();
    change.context = Some(Cluster::member_context(&member));
    Some(change.encode_to_vec().into())
}
