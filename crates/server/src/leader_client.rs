//! Requests that the API server forwards to the leader.
use std::time::Duration;

use quorate_node::PeerAddresses;
use quorate_proto::etcdserverpb as pb;
use quorate_proto::{LeaseId, MemberId};
use quorate_rpc::{LeaderClient, LeaderError, LeaderFuture, LeaseTime};
use quorate_transport::{Error, RejectReason, Transport};

/// Sends requests to the leader over the connections between members.
pub(crate) struct PeerLeaderClient {
    pub(crate) transport: Transport,
    pub(crate) addresses: PeerAddresses,
}

fn leader_error(error: Error) -> LeaderError {
    match error {
        Error::Refused(RejectReason::LeaseNotFound | RejectReason::MemberNotFound) => {
            LeaderError::NotFound
        }
        Error::Refused(RejectReason::NotLearner) => LeaderError::NotLearner,
        Error::Refused(RejectReason::LearnerNotReady) => LeaderError::LearnerNotReady,
        other => LeaderError::Unavailable(other.to_string()),
    }
}

impl LeaderClient for PeerLeaderClient {
    fn renew_lease(&self, leader: MemberId, id: LeaseId, timeout: Duration) -> LeaderFuture<i64> {
        let transport = self.transport.clone();
        let urls = self.addresses.urls_of(leader);
        Box::pin(async move {
            let response = transport.renew_lease_on(urls, id, timeout).await;
            response.map_err(leader_error)
        })
    }

    fn time_to_live(
        &self,
        leader: MemberId,
        id: LeaseId,
        keys: bool,
        timeout: Duration,
    ) -> LeaderFuture<LeaseTime> {
        let transport = self.transport.clone();
        let urls = self.addresses.urls_of(leader);
        Box::pin(async move {
            let response = transport.time_to_live_on(urls, id, keys, timeout).await;
            let lease = response.map_err(leader_error)?;
            Ok(LeaseTime {
                remaining_s: lease.ttl_s,
                granted_s: lease.granted_ttl_s,
                keys: lease.keys,
            })
        })
    }

    fn promote(
        &self,
        leader: MemberId,
        id: MemberId,
        token: Option<String>,
        timeout: Duration,
    ) -> LeaderFuture<Vec<pb::Member>> {
        let transport = self.transport.clone();
        let urls = self.addresses.urls_of(leader);
        Box::pin(async move {
            let response = transport.promote_on(urls, id, token, timeout).await;
            response.map_err(leader_error)
        })
    }

    /// Returns the connected member, other than `except`, that responds at `urls`. Returns `None` if there is none, or if
    /// the URLs respond much more slowly than the connected members.
    fn member_at(
        &self,
        urls: Vec<String>,
        except: Option<MemberId>,
        timeout: Duration,
    ) -> LeaderFuture<Option<MemberId>> {
        let transport = self.transport.clone();
        let mut ids = self.addresses.connected_ids();
        ids.retain(|id| Some(*id) != except);
        Box::pin(async move {
            let found = transport.member_at_unless_silent(urls, ids, timeout).await;
            found.map_err(leader_error)
        })
    }
}
