//! Reports that members exchange about once a second, beside the usage of their quotas. They are neither replicated nor stored.
use quorate_proto::MemberId;

/// Condition of a member, as it tells it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Condition {
    /// Free space of its disk, in bytes.
    pub room_bytes: u64,
    /// True if reads have found damage in its database.
    pub is_damaged: bool,
    /// True if it stops for a repair as soon as the cluster can spare it.
    pub awaits_repair: bool,
    /// True if it does not keep up with its leader.
    pub is_behind: bool,
    /// Members to which it has no connection.
    pub unreached: Vec<MemberId>,
}

impl Condition {
    /// Condition that is assumed for a member that tells none, as etcd.
    pub const UNTOLD: Self = Self {
        room_bytes: u64::MAX,
        is_damaged: false,
        awaits_repair: false,
        is_behind: false,
        unreached: Vec::new(),
    };
}

/// Report that a leader sends with its request for a member's [`Condition`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaderReport {
    /// Term of the leader.
    pub term: u64,
    /// Its commit index. Heartbeats tell only the part of it that the member has.
    pub committed: u64,
}

/// Peer whose messages a member drops, because it holds another history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IgnoredPeer {
    /// Its id.
    pub id: MemberId,
    /// Its first peer URL. It is empty if that is unknown.
    pub url: String,
    /// False if it no longer responds.
    pub is_running: bool,
}
