//! Learners that look after themselves: a voter adds one on its request, and it asks for its promotion when it has caught up.
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{MemberChange, Submission, SubmitResult};
use quorate_proto::MemberId;
use quorate_transport::RejectReason;
use tokio::time::{sleep, timeout};

use crate::config::Url;
use crate::peers::guard::{PeerGuard, TopicRequest};
use crate::peers::{ClientApi, ClusterClient};
use crate::tasks;

/// Topic of the request to be added. Its body is a JSON list of peer URLs.
pub(crate) const JOIN_TOPIC: &str = "join";
/// Topic of the request to the leader to be promoted. Its body is the learner's id: 8 bytes, big endian.
pub(crate) const PROMOTE_TOPIC: &str = "promote";
const LAG_MAX: Duration = tasks::PROMOTION.period;

/// Progress of a learner, which makes one linearizable read in each period of the longest lag that is allowed.
#[derive(Debug, Default)]
pub struct CatchUp {
    reads_in_time: u32,
}

impl CatchUp {
    const READS: u32 = 10;

    /// Counts a read. Returns true if the learner has caught up: enough reads in a row have ended within their period.
    pub fn record_read(&mut self, is_in_time: bool) -> bool {
        self.reads_in_time = if is_in_time {
            self.reads_in_time.saturating_add(1)
        } else {
            0
        };
        self.reads_in_time >= Self::READS
    }
}

/// Adds a learner at the peer URLs in the request, unless an existing member responds there.
pub(crate) async fn handle_join_request(
    cluster: &ClusterClient,
    guard: &PeerGuard,
    request: TopicRequest<'_>,
) -> Result<Bytes, RejectReason> {
    // A member that catches up may not know yet that authentication is on.
    let read = cluster
        .local_client
        .request(|token| Submission::ReadIndex { token });
    if !matches!(read.await, SubmitResult::ReadReady) {
        return Err(RejectReason::Other("the cluster has no quorum".to_owned()));
    }
    guard.check_join(request)?;
    let is_valid =
        |urls: &Vec<String>| !urls.is_empty() && urls.iter().all(|url| Url::parse(url).is_ok());
    let peer_urls = serde_json::from_slice(request.body).ok().filter(is_valid);
    let peer_urls = peer_urls.ok_or(RejectReason::Other("malformed peer URLs".to_owned()))?;
    // A learner at the address of a member would get that member's messages.
    let existing_member = cluster.transport.member_at_unless_silent(
        peer_urls.clone(),
        cluster.addresses.connected_ids(),
        LAG_MAX,
    );
    if let Ok(Some(id)) = existing_member.await {
        return Err(RejectReason::Other(format!(
            "member {id} already uses these peer URLs; correct --initial-advertise-peer-urls"
        )));
    }
    let urls = peer_urls.join(",");
    cluster
        .change_members(MemberChange::Add {
            peer_urls,
            is_learner: true,
        })
        .await?;
    tracing::info!("peer-urls" = urls, "added a learner that has asked to join");
    Ok(Bytes::new())
}

/// Promotes the learner whose ID is in `body`, if this member can reach it at its peer URLs.
pub(crate) async fn handle_promote_request(
    cluster: &ClusterClient,
    body: &[u8],
) -> Result<Bytes, RejectReason> {
    let id = body.try_into().map_err(|_| RejectReason::MemberNotFound)?;
    let id = MemberId(u64::from_be_bytes(id));
    if !cluster.view.members().iter().any(|m| m.id == id.0) {
        return Err(RejectReason::MemberNotFound);
    }
    let urls = cluster.addresses.urls_of(id);
    // The learner gets entries over the connections that it opens, but a snapshot needs its peer URLs to work.
    let member_at_urls =
        cluster
            .transport
            .member_at(urls, cluster.addresses.connected_ids(), cluster.timeout / 2);
    if member_at_urls.await.ok().flatten() != Some(id) {
        return Err(RejectReason::Other(
            "the leader cannot reach this learner at its peer URLs; correct them with `quoratectl member update`".to_owned(),
        ));
    }
    cluster.change_members(MemberChange::Promote { id }).await?;
    Ok(Bytes::new())
}

/// Requests this member's promotion whenever it has caught up as a learner. Ends once it is a voter.
pub(crate) async fn promote_when_caught_up(cluster: ClusterClient, api: ClientApi) {
    let own_id = cluster.view.member_id().0;
    let is_voter = || {
        let members = cluster.view.members();
        members
            .iter()
            .any(|member| member.id == own_id && !member.is_learner)
    };
    let mut catch_up = CatchUp::default();
    let mut logged_error = String::new();
    while !is_voter() {
        let read = cluster
            .local_client
            .request(|token| Submission::ReadIndex { token });
        // Each round takes `LAG_MAX`, even if the read is faster.
        let (read, ()) = tokio::join!(timeout(LAG_MAX, read), sleep(LAG_MAX));
        let is_in_time = matches!(read, Ok(SubmitResult::ReadReady));
        let has_caught_up = catch_up.record_read(is_in_time);
        if !has_caught_up {
            continue;
        }
        if let Err(error) = ask_for_promotion(&cluster, &api).await
            && error != logged_error
        {
            tracing::warn!(
                error,
                "this learner has caught up, but its promotion failed; retrying"
            );
            logged_error = error;
        }
    }
}

/// Asks the leader to promote this member, by etcd's protocol if the leader does not support Quorate's. A failed
/// request counts as a success if the member turns out to be a voter already.
async fn ask_for_promotion(cluster: &ClusterClient, api: &ClientApi) -> Result<(), String> {
    let own = cluster.view.member_id();
    let leader = cluster.view.leader();
    let body = Bytes::copy_from_slice(&own.0.to_be_bytes());
    let asked = cluster
        .transport
        .exchange(leader, PROMOTE_TOPIC, body, cluster.timeout);
    let result = match asked.await {
        Err(error) if !cluster.transport.is_quorate(leader) || error.is_unknown_topic() => {
            ask_etcd_for_promotion(cluster, api, leader).await
        }
        result => result.map(drop).map_err(|error| error.to_string()),
    };
    if result.is_ok() {
        return Ok(());
    }
    // An earlier request may have succeeded, and this member may not have applied that yet.
    cluster
        .local_client
        .request(|token| Submission::ReadIndex { token })
        .await;
    if cluster.view.is_learner() {
        result
    } else {
        Ok(())
    }
}

/// Asks the leader for this member's promotion by etcd's protocol. That uses the peer port, unless authentication is
/// enabled: etcd then promotes only for `root`, who must log in at a client port.
async fn ask_etcd_for_promotion(
    cluster: &ClusterClient,
    api: &ClientApi,
    leader: MemberId,
) -> Result<(), String> {
    let own = cluster.view.member_id();
    let cluster_id = cluster.view.cluster_id();
    let mut members = cluster.view.members().to_vec();
    // Only the leader is asked. A follower would forward its auth token, and the leader may use another kind of token.
    members.retain(|member| member.id == leader.0);
    if cluster.auth.is_enabled() {
        let api = api.clone();
        let promoted = cluster
            .pool
            .run(move || api.promote(cluster_id, &members, own));
        return promoted.await.map_err(|error| error.to_string())?;
    }
    let urls = cluster.addresses.urls_of(leader);
    let promoted = cluster
        .transport
        .promote_on(urls, own, None, cluster.timeout);
    promoted.await.map(drop).map_err(|error| error.to_string())
}
