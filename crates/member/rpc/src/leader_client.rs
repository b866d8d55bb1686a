//! Requests that only the leader can answer, sent by another member.
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_proto::etcdserverpb as pb;
use quorate_proto::{LeaseId, MemberId};

/// Future of the leader's response.
pub type LeaderFuture<T> = Pin<Box<dyn Future<Output = Result<T, LeaderError>> + Send>>;

/// Reason for a missing response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LeaderError {
    /// The lease or member does not exist.
    NotFound,
    /// The member to promote is already a voter.
    NotLearner,
    /// The learner to promote is too far behind the leader.
    LearnerNotReady,
    /// The member was not the leader or did not respond; the request may be retried.
    Unavailable(String),
}

/// Lease as its leader sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LeaseTime {
    /// Remaining TTL, in seconds.
    pub remaining_s: i64,
    /// Granted TTL, in seconds.
    pub granted_s: i64,
    /// Attached keys, if requested.
    pub keys: Vec<Bytes>,
}

/// Client for requests to the leader, if there is one.
#[derive(Clone, Default)]
pub struct LeaderLink(pub Option<Arc<dyn LeaderClient>>);

impl std::fmt::Debug for LeaderLink {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("LeaderLink")
            .field(&self.0.is_some())
            .finish()
    }
}

/// Sends requests to the leader and to other members. The returned futures may be awaited on any runtime.
pub trait LeaderClient: Send + Sync {
    /// Renews a lease and returns its TTL in seconds.
    fn renew_lease(&self, leader: MemberId, id: LeaseId, timeout: Duration) -> LeaderFuture<i64>;

    /// Asks the leader for the remaining and the granted TTL of a lease, and for its keys if `keys` is true.
    fn time_to_live(
        &self,
        leader: MemberId,
        id: LeaseId,
        keys: bool,
        timeout: Duration,
    ) -> LeaderFuture<LeaseTime>;

    /// Promotes a learner in the name of the token's user, and returns the new list of members.
    fn promote(
        &self,
        leader: MemberId,
        id: MemberId,
        token: Option<String>,
        timeout: Duration,
    ) -> LeaderFuture<Vec<pb::Member>>;

    /// Finds the member of the cluster, other than `_but`, that listens at one of the peer URLs. Returns `None` if
    /// there is none or if that cannot be determined.
    fn member_at(
        &self,
        _urls: Vec<String>,
        _but: Option<MemberId>,
        _timeout: Duration,
    ) -> LeaderFuture<Option<MemberId>> {
        Box::pin(async { Ok(None) })
    }
}
