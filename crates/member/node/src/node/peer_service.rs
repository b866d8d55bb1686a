//! Handles HTTP requests of other members.
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use bytes::Bytes;
use quorate_auth::{AuthReader, Operation, Stage};
use quorate_core::{CurrentStores, Error, MemberChange, MemberStatus, Submission, SubmitResult};
use quorate_net::Clock;
use quorate_proto::etcdserverpb::Member;
use quorate_proto::{LeaseId, MemberId};
use quorate_threads::ThreadPool;
use quorate_transport::{BoxFuture, HashKv, RejectReason, Service, TimeToLive, Versions};
use tokio::time::Instant;

use super::topics::Topics;
use crate::peers::ClusterClient;
use crate::queue::LocalClient;

/// Longest time that a request waits until all committed entries are applied. Source: etcd v3.7.1
/// server/etcdserver/api/etcdhttp/peer.go, applyTimeout.
const APPLY_TIMEOUT: Duration = Duration::from_secs(1);
/// Time between two checks whether they are applied.
const APPLY_POLL_INTERVAL: Duration = Duration::from_millis(5);
/// Pause before another request to the leader.
const FORWARD_RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// Handles requests of other members with the stores and the raft loop. Cheap to clone.
#[derive(Clone)]
pub(super) struct PeerService {
    pub(super) local_client: LocalClient,
    pub(super) pool: ThreadPool,
    pub(super) view: Arc<MemberStatus>,
    pub(super) live: CurrentStores,
    pub(super) auth: AuthReader,
    pub(super) clock: Clock,
    /// Set once the transport exists. The reference is weak, because the topics refer to this service through the transport.
    pub(super) topics: Weak<OnceLock<Topics>>,
    /// Longest time for a request.
    pub(super) timeout: Duration,
    /// Member list that this member received when it joined.
    pub(super) members_at_join: Arc<[Member]>,
}

impl PeerService {
    /// Returns the client of the other members; `None` after the node has stopped.
    fn cluster(&self) -> Option<ClusterClient> {
        Some(self.topics.upgrade()?.get()?.cluster.clone())
    }

    /// Waits until all entries are applied that were committed when it was called. Fails with `NotCaughtUp` after
    /// `APPLY_TIMEOUT`.
    async fn wait_applied(&self) -> Result<(), RejectReason> {
        self.wait_applied_or(|| false).await
    }

    /// Waits until all entries that are committed now have been applied, or until `is_done` returns true. Fails with
    /// `NotCaughtUp` after `APPLY_TIMEOUT`.
    async fn wait_applied_or(&self, is_done: impl Fn() -> bool) -> Result<(), RejectReason> {
        let committed = self.view.committed();
        let poll_applied = async {
            while self.view.applied() < committed && !is_done() {
                tokio::time::sleep(APPLY_POLL_INTERVAL).await;
            }
        };
        tokio::time::timeout(APPLY_TIMEOUT, poll_applied)
            .await
            .map_err(|_| RejectReason::NotCaughtUp)
    }

    /// Promotes a learner, and returns the new member list. If this member does not lead, it forwards the request to
    /// the leader with the caller's auth `token`, and retries until the request timeout.
    ///
    /// Source: etcd v3.7.1 server/etcdserver/server.go PromoteMember.
    async fn promote_here_or_on_leader(
        &self,
        id: MemberId,
        token: Option<String>,
    ) -> Result<Vec<Member>, RejectReason> {
        let deadline = Instant::now() + self.timeout;
        loop {
            let change = MemberChange::Promote { id };
            let to_submission = |token| Submission::ChangeMembers { token, change };
            let result = self.local_client.request(to_submission).await;
            self.view.promotions().record_outcome(&result);
            let leader = match result {
                SubmitResult::Members { members, .. } => return Ok(members),
                SubmitResult::Failed(Error::NotLeader { leader }) => leader,
                other => return Err(reject_reason(other)),
            };
            let remaining = deadline.saturating_duration_since(Instant::now());
            if remaining.is_zero() {
                return Err(reject_reason(SubmitResult::Failed(Error::Timeout)));
            }
            if let Some(cluster) = self.cluster()
                && leader.0 != 0
                && leader != self.view.member_id()
            {
                let urls = cluster.addresses.urls_of(leader);
                match cluster
                    .transport
                    .promote_on(urls, id, token.clone(), remaining)
                    .await
                {
                    Ok(members) => return Ok(members),
                    Err(quorate_transport::Error::Refused(
                        refused @ (RejectReason::MemberNotFound
                        | RejectReason::NotLearner
                        | RejectReason::LearnerNotReady),
                    )) => return Err(refused),
                    // The member does not lead any more, or cannot be reached.
                    Err(_) => {}
                }
            }
            tokio::time::sleep(FORWARD_RETRY_INTERVAL).await;
        }
    }

    /// Returns the TTL of a lease, and its keys if `keys` is true, after waiting for the committed entries to be
    /// applied. Fails with `NotPrimary` if this member does not lead.
    async fn time_to_live_if_leader(
        &self,
        id: LeaseId,
        keys: bool,
    ) -> Result<TimeToLive, RejectReason> {
        self.wait_applied().await?;
        let to_submission = |token| Submission::LeaseTimeToLive { token, id, keys };
        match self.local_client.request(to_submission).await {
            // Only `granted_s` of 0 shows that the lease does not exist: a lease that expired a second ago also has -1
            // seconds left.
            SubmitResult::LeaseTimeToLive {
                remaining_s: -1,
                granted_s: 0,
                ..
            } => Err(RejectReason::LeaseNotFound),
            SubmitResult::LeaseTimeToLive {
                remaining_s,
                granted_s,
                keys,
            } => Ok(TimeToLive {
                ttl_s: remaining_s,
                granted_ttl_s: granted_s,
                keys,
            }),
            other => Err(reject_reason(other)),
        }
    }

    /// Returns true if this member knows the lease, or cannot list its leases. It need not lead.
    async fn knows_lease(&self, id: LeaseId) -> bool {
        match self
            .local_client
            .request(|token| Submission::LeaseLeases { token })
            .await
        {
            SubmitResult::LeaseLeases(leases) => leases.contains(&id),
            _ => true,
        }
    }

    /// Checks that the auth token allows member changes, which need the root role if authentication is on.
    fn check_root(&self, token: Option<&str>) -> Result<(), quorate_auth::Error> {
        let identity = self.auth.identity_of_token(token, self.clock.now_ms())?;
        let no_lease_keys = |_| Vec::new();
        self.auth.authorize(
            &identity,
            Stage::Door,
            &Operation::MemberChange,
            no_lease_keys,
        )
    }
}

/// Converts an error of the raft loop to a reason for peers.
fn reject_reason(result: SubmitResult) -> RejectReason {
    match result {
        SubmitResult::Failed(Error::NotLeader { .. } | Error::NotPrimaryLessor) => {
            RejectReason::NotPrimary
        }
        SubmitResult::Failed(Error::LearnerNotReady) => RejectReason::LearnerNotReady,
        SubmitResult::Failed(Error::Membership(quorate_core::ChangeError::NotLearner)) => {
            RejectReason::NotLearner
        }
        SubmitResult::Failed(Error::Membership(
            quorate_core::ChangeError::IdNotFound | quorate_core::ChangeError::IdRemoved,
        )) => RejectReason::MemberNotFound,
        SubmitResult::Failed(error) => RejectReason::Other(error.to_string()),
        other => RejectReason::Other(format!("unexpected outcome {other:?}")),
    }
}

impl Service for PeerService {
    /// Returns the current members. While this member is not among them because the log is still arriving, returns the
    /// list that it received when it joined.
    fn members(&self) -> Vec<Member> {
        let own = self.view.member_id();
        let members = self.view.members();
        if members.iter().any(|m| m.id == own.0) || self.view.is_removed(own) {
            members.to_vec()
        } else {
            self.members_at_join.to_vec()
        }
    }

    fn is_removed(&self, id: MemberId) -> bool {
        self.view.is_removed(id)
    }

    fn versions(&self) -> Versions {
        let known = |text: Arc<str>| (!text.is_empty()).then(|| text.to_string());
        Versions {
            // The transport fills it in.
            server: String::new(),
            cluster: known(self.view.cluster_version()),
            storage: known(self.view.storage_version()),
        }
    }

    /// Promotes the learner `id` if the auth `token` permits it. Waits for the committed entries first, so that the
    /// token is checked against the current auth state. Failures are counted in the promotion metrics.
    fn promote(
        &self,
        id: MemberId,
        token: Option<String>,
    ) -> BoxFuture<Result<Vec<Member>, RejectReason>> {
        let this = self.clone();
        Box::pin(async move {
            let promotions = this.view.promotions();
            this.wait_applied()
                .await
                .inspect_err(|_| promotions.record_failure(&Error::TimeoutWaitApplied))?;
            this.check_root(token.as_deref()).map_err(|e| {
                let error = Error::Auth(e);
                promotions.record_failure(&error);
                RejectReason::Other(error.to_string())
            })?;
            this.promote_here_or_on_leader(id, token).await
        })
    }

    fn hash_kv(&self, revision: i64) -> BoxFuture<Result<HashKv, RejectReason>> {
        let reader = self.live.reader();
        let pool = self.pool.clone();
        Box::pin(async move {
            let hash = pool.run(move || reader.hash_kv(revision)).await;
            match hash {
                Ok(Ok(hash)) => Ok(HashKv {
                    revision: hash.revision,
                    hash: hash.hash,
                    compact_revision: hash.compact_revision,
                    hash_revision: hash.hash_revision,
                }),
                Ok(Err(quorate_mvcc::Error::Compacted)) => Err(RejectReason::Compacted),
                Ok(Err(quorate_mvcc::Error::FutureRevision)) => Err(RejectReason::FutureRevision),
                Ok(Err(other)) => Err(RejectReason::Other(other.to_string())),
                Err(_) => Err(RejectReason::Other("stopping".to_owned())),
            }
        })
    }

    /// Renews a lease after the committed entries are applied, since one of them may revoke it. Returns its TTL in
    /// seconds.
    fn renew_lease(&self, id: LeaseId) -> BoxFuture<Result<i64, RejectReason>> {
        let this = self.clone();
        Box::pin(async move {
            // A long write would delay the renewal. The member then checks the unapplied entries for a revocation
            // instead.
            this.wait_applied_or(|| this.view.has_long_write()).await?;
            let to_submission = |token| Submission::LeaseRenew { token, id };
            match this.local_client.request(to_submission).await {
                SubmitResult::LeaseRenewed { ttl_s: 0 } => Err(RejectReason::LeaseNotFound),
                SubmitResult::LeaseRenewed { ttl_s } => Ok(ttl_s),
                other => Err(reject_reason(other)),
            }
        })
    }

    fn time_to_live(&self, id: LeaseId, keys: bool) -> BoxFuture<Result<TimeToLive, RejectReason>> {
        let this = self.clone();
        Box::pin(async move {
            match this.time_to_live_if_leader(id, keys).await {
                // A missing lease is reported first, even if this member does not lead.
                Err(RejectReason::NotPrimary) if !this.knows_lease(id).await => {
                    Err(RejectReason::LeaseNotFound)
                }
                answer => answer,
            }
        })
    }

    fn seconds_left(&self, id: LeaseId) -> BoxFuture<Result<TimeToLive, RejectReason>> {
        let this = self.clone();
        Box::pin(async move { this.time_to_live_if_leader(id, false).await })
    }

    /// Passes a request of another Quorate member to the handler of its topic. Fails with `NotCaughtUp` while the node
    /// starts or stops, because the handlers do not exist then.
    fn exchange(
        &self,
        topic: String,
        body: Bytes,
        proof: Option<String>,
    ) -> BoxFuture<Result<Bytes, RejectReason>> {
        let topics = self.topics.upgrade();
        Box::pin(async move {
            let topics = topics.as_deref().and_then(OnceLock::get);
            topics
                .ok_or(RejectReason::NotCaughtUp)?
                .handle(&topic, body, proof.as_deref())
                .await
        })
    }

    fn prove(&self, topic: &str, body: &[u8]) -> Option<String> {
        super::topics::prove(&self.auth, topic, body)
    }

    /// Returns whether a downgrade is enabled, as of a linearizable read.
    fn downgrade_enabled(&self) -> BoxFuture<Result<bool, RejectReason>> {
        let this = self.clone();
        Box::pin(async move {
            match this
                .local_client
                .request(|token| Submission::ReadIndex { token })
                .await
            {
                SubmitResult::ReadReady => Ok(this.view.downgrade_target().is_some()),
                other => Err(reject_reason(other)),
            }
        })
    }
}
