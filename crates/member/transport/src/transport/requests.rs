//! Requests of a transport to other members, apart from raft's messages.
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_proto::etcdserverpb::Member;
use quorate_proto::{LeaseId, MemberId, Version};

use super::Transport;
use crate::outbound::{
    LeaseRequest, PeerClient, exchange, exchange_with_any, member_at, responds_like_a_member,
    run_on_runtime,
};
use crate::peer::Peer;
use crate::shared::Shared;
use crate::{Error, HashKv, RejectReason, TimeToLive, Versions};

impl Transport {
    fn client(&self) -> PeerClient {
        PeerClient::with_pool(Arc::clone(&self.shared.pool))
    }

    /// Requests the versions of the member at `urls`, as [`PeerClient::versions`] does.
    ///
    /// # Errors
    ///
    /// Same as there, and [`Error::Stopped`].
    ///
    /// # Cancel safety
    ///
    /// Cancel safe.
    pub async fn versions_of(
        &self,
        urls: Vec<String>,
        timeout: Duration,
    ) -> Result<Versions, Error> {
        let client = self.client();
        let request = async move { client.versions(&urls, timeout).await };
        run_on_runtime(&self.shared.handle, request).await
    }

    /// Requests the hash of the keys at a revision from the member at `urls`, as [`PeerClient::hash_kv`] does for the cluster
    /// of this member.
    ///
    /// # Errors
    ///
    /// Same as there, and [`Error::Stopped`].
    ///
    /// # Cancel safety
    ///
    /// Cancel safe.
    pub async fn hash_kv_of(
        &self,
        urls: Vec<String>,
        revision: i64,
        timeout: Duration,
    ) -> Result<HashKv, Error> {
        let client = self.client();
        let cluster = self.shared.identity.cluster_id;
        let request = async move { client.hash_kv(&urls, cluster, revision, timeout).await };
        run_on_runtime(&self.shared.handle, request).await
    }

    /// Asks the leader at `urls` to promote a learner, as [`PeerClient::promote`] does. Returns the new list of members.
    ///
    /// # Errors
    ///
    /// Same as there, and [`Error::Stopped`].
    ///
    /// # Cancel safety
    ///
    /// If cancelled, the learner may or may not be promoted.
    pub async fn promote_on(
        &self,
        urls: Vec<String>,
        id: MemberId,
        token: Option<String>,
        timeout: Duration,
    ) -> Result<Vec<Member>, Error> {
        let client = self.client();
        let request = async move { client.promote(&urls, id, token.as_deref(), timeout).await };
        run_on_runtime(&self.shared.handle, request).await
    }

    /// Renews a lease at the leader and returns the new TTL in seconds, as [`PeerClient::renew_lease`] does. Requests to a
    /// Quorate leader are sent in batches. Requests to an etcd leader are sent one by one.
    ///
    /// # Errors
    ///
    /// Same as there, and [`Error::Stopped`].
    ///
    /// # Cancel safety
    ///
    /// If cancelled, the lease may or may not be renewed.
    pub async fn renew_lease_on(
        &self,
        urls: Vec<String>,
        id: LeaseId,
        timeout: Duration,
    ) -> Result<i64, Error> {
        let client = self.client();
        let shared = Arc::clone(&self.shared);
        let request = async move {
            if let Some(peer) = quorate_peer_at(&shared, &urls) {
                let renewed = peer.query_lease(LeaseRequest::Renew(id)).await?;
                return Ok(renewed.remaining);
            }
            // Each such request needs a connection of its own, so their number is limited.
            let _permit = shared.lease_request_permits.acquire().await;
            client.renew_lease(&urls, id, timeout).await
        };
        self.run_with_timeout(timeout, request).await
    }

    /// Requests the TTL of a lease from the leader, as [`PeerClient::time_to_live`] does. Requests to a Quorate leader are sent
    /// in batches if `keys` is false. Requests for keys are sent one by one, because there may be many keys.
    ///
    /// # Errors
    ///
    /// Same as there, and [`Error::Stopped`].
    ///
    /// # Cancel safety
    ///
    /// Cancel safe.
    pub async fn time_to_live_on(
        &self,
        urls: Vec<String>,
        id: LeaseId,
        keys: bool,
        timeout: Duration,
    ) -> Result<TimeToLive, Error> {
        let client = self.client();
        let shared = Arc::clone(&self.shared);
        let request = async move {
            if !keys && let Some(peer) = quorate_peer_at(&shared, &urls) {
                let seconds = peer.query_lease(LeaseRequest::TimeToLive(id)).await?;
                return Ok(TimeToLive {
                    ttl_s: seconds.remaining,
                    granted_ttl_s: seconds.granted,
                    keys: Vec::new(),
                });
            }
            // Each such request needs a connection of its own, so their number is limited.
            let _permit = shared.lease_request_permits.acquire().await;
            client.time_to_live(&urls, id, keys, timeout).await
        };
        self.run_with_timeout(timeout, request).await
    }

    /// Runs a lease request on the transport's runtime, with a time limit.
    async fn run_with_timeout<T: Send + 'static>(
        &self,
        timeout: Duration,
        request: impl Future<Output = Result<T, Error>> + Send + 'static,
    ) -> Result<T, Error> {
        let timed_request = async move {
            let result = crate::timeout::timeout(timeout, request).await;
            result.unwrap_or(Err(Error::TimedOut("no response to a lease request")))
        };
        run_on_runtime(&self.shared.handle, timed_request).await
    }

    /// Returns the one of the given members that listens at one of the URLs. Returns `None` if there is none, or if the result is
    /// not certain.
    ///
    /// # Errors
    ///
    /// [`Error::Stopped`].
    ///
    /// # Cancel safety
    ///
    /// Cancel safe.
    pub async fn member_at(
        &self,
        urls: Vec<String>,
        members: Vec<MemberId>,
        timeout: Duration,
    ) -> Result<Option<MemberId>, Error> {
        let shared = Arc::clone(&self.shared);
        let request = async move { Ok(member_at(&shared, &urls, &members, timeout).await) };
        run_on_runtime(&self.shared.handle, request).await
    }

    /// Does the same as [`Self::member_at`], but does not wait for URLs that respond more slowly than any connected member.
    ///
    /// # Errors
    ///
    /// [`Error::Stopped`].
    ///
    /// # Cancel safety
    ///
    /// Cancel safe.
    pub async fn member_at_unless_silent(
        &self,
        urls: Vec<String>,
        members: Vec<MemberId>,
        timeout: Duration,
    ) -> Result<Option<MemberId>, Error> {
        let shared = Arc::clone(&self.shared);
        let request = async move {
            if !responds_like_a_member(&shared, &urls, timeout).await {
                return Ok(None);
            }
            Ok(member_at(&shared, &urls, &members, timeout).await)
        };
        run_on_runtime(&self.shared.handle, request).await
    }

    /// Returns true if the peer is known to be a Quorate member. [`Transport::exchange`] then works with it.
    #[must_use]
    pub fn is_quorate(&self, id: MemberId) -> bool {
        let peers = self.shared.peers.read();
        peers.get(&id).is_some_and(|peer| peer.state.is_quorate())
    }

    /// Returns the version that a peer had when it last sent a stream, or `None` if it has not sent one.
    #[must_use]
    pub fn server_version_of(&self, id: MemberId) -> Option<Version> {
        let peers = self.shared.peers.read();
        peers.get(&id)?.state.server_version()
    }

    /// Sends a request to a Quorate peer and returns the response of its [`Service::exchange`](crate::Service::exchange).
    /// The topic consists of letters and digits. Nothing is sent to members of etcd. The request may arrive twice.
    ///
    /// # Errors
    ///
    /// [`Error::Refused`] if the peer does not exist, is not known to be a Quorate member, or rejects the request; any connection
    /// error.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, the request may or may not have had its effect.
    pub async fn exchange(
        &self,
        id: MemberId,
        topic: &'static str,
        body: Bytes,
        timeout: Duration,
    ) -> Result<Bytes, Error> {
        let Some(peer) = self.shared.peers.read().get(&id).cloned() else {
            return Err(RejectReason::MemberNotFound.into());
        };
        let shared = Arc::clone(&self.shared);
        let request = async move { exchange(&shared, &peer.state, topic, body, timeout).await };
        run_on_runtime(&self.shared.handle, request).await
    }

    /// Does the same as [`Self::exchange`] before it is known whether the member runs Quorate, and also with a remote.
    ///
    /// # Errors
    ///
    /// The same; for a member of etcd, one that [`Error::is_unknown_topic`].
    ///
    /// # Cancel safety
    ///
    /// If cancelled, the request may or may not have had its effect.
    pub async fn exchange_with_any(
        &self,
        id: MemberId,
        topic: &'static str,
        body: Bytes,
        timeout: Duration,
    ) -> Result<Bytes, Error> {
        let shared = Arc::clone(&self.shared);
        let peer = shared.peers.read().get(&id).map(|peer| peer.state.clone());
        let remote = || {
            shared
                .remotes
                .read()
                .get(&id)
                .map(|remote| remote.state.clone())
        };
        let state = peer.or_else(remote).ok_or(RejectReason::MemberNotFound)?;
        let request = async move { exchange_with_any(&shared, &state, topic, body, timeout).await };
        run_on_runtime(&self.shared.handle, request).await
    }
}

/// Returns the Quorate peer that has one of these URLs.
fn quorate_peer_at(shared: &Shared, urls: &[String]) -> Option<Arc<Peer>> {
    let peers = shared.peers.read();
    let mut quorate_peers = peers.values().filter(|peer| peer.state.is_quorate());
    let has_url = |peer: &&Arc<Peer>| {
        let peer_urls = peer.state.picker.all();
        peer_urls.iter().any(|url| urls.contains(&url.to_string()))
    };
    quorate_peers.find(has_url).cloned()
}
