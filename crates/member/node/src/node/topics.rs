//! The table of peer topics: the requests under `/quorate/`, which only Quorate members send each other.
//!
//! The constant of each topic describes its request and its response. Members of two releases share a cluster, so neither may change.
use bytes::Bytes;
use quorate_auth::AuthReader;
use quorate_insight::service::{ACTIVITY_TOPIC, RECORDS_TOPIC};
use quorate_transport::RejectReason;

use crate::extras::insight::SharedInsight;
use crate::healing::comparison::{Comparer, DIVERGED_TOPIC};
use crate::healing::digests::{DIGEST_TOPIC, handle_digest_request};
use crate::healing::learners::{
    JOIN_TOPIC, PROMOTE_TOPIC, handle_join_request, handle_promote_request,
};
use crate::healing::rejoin::voter::{ABSENT_TOPIC, REJOIN_TOPIC, RejoinService};
use crate::healing::repair::source::{REPAIR_TOPIC, RepairSource};
use crate::healing::states::STATE_TOPIC;
use crate::peers::capabilities::{CAPABILITIES_TOPIC, handle_capabilities_request};
use crate::peers::guard::{PeerGuard, SALT_TOPIC, TopicRequest};
use crate::peers::quotas::{QUOTA_TOPIC, handle_quota_request};
use crate::peers::{BACKUP_TOPIC, ClusterClient, HANDSHAKE_TOPIC, Handshakes, OwnReport};

/// The topics of running members that need a proof. Those of a member that starts check the sender in their handlers.
const PROVEN_TOPICS: [&str; 3] = [PROMOTE_TOPIC, ACTIVITY_TOPIC, RECORDS_TOPIC];

/// Returns the proof for a request of this member, which has the key in its copy of the users.
pub(super) fn prove(auth: &AuthReader, topic: &str, body: &[u8]) -> Option<String> {
    if !PROVEN_TOPICS.contains(&topic) {
        return None;
    }
    Some(auth.root_key()?.prove(topic, body))
}

/// The handlers of all topics.
pub(super) struct Topics {
    pub(super) cluster: ClusterClient,
    pub(super) guard: PeerGuard,
    pub(super) leader_priority: i64,
    pub(super) handshakes: Handshakes,
    pub(super) compares_members: bool,
    pub(super) comparer: Comparer,
    pub(super) repairs: RepairSource,
    pub(super) rejoins: RejoinService,
    pub(super) backup_report: OwnReport,
    pub(super) insight: SharedInsight,
}

impl Topics {
    /// Passes a request to the handler of its topic, and returns the response.
    pub(super) async fn handle(
        &self,
        topic: &str,
        body: Bytes,
        proof: Option<&str>,
    ) -> Result<Bytes, RejectReason> {
        let cluster = &self.cluster;
        let guard = &self.guard;
        let request = TopicRequest {
            topic,
            body: &body,
            proof,
        };
        if PROVEN_TOPICS.contains(&topic) {
            guard.check(request)?;
        }
        match topic {
            // A shadow has no peers, and its peer port may lack the protection of its source.
            JOIN_TOPIC | REJOIN_TOPIC | RECORDS_TOPIC | ACTIVITY_TOPIC
                if cluster.view.driver().is_shadow() =>
            {
                Err(RejectReason::Other("this member is a shadow".to_owned()))
            }
            SALT_TOPIC => Ok(guard.handle_salt_request()),
            CAPABILITIES_TOPIC => Ok(handle_capabilities_request(self.leader_priority)),
            HANDSHAKE_TOPIC => self.handshakes.handle_request(&body).await,
            QUOTA_TOPIC => Ok(handle_quota_request(&cluster.view, body)),
            DIGEST_TOPIC | STATE_TOPIC | DIVERGED_TOPIC if !self.compares_members => {
                Ok(Bytes::new())
            }
            DIGEST_TOPIC => handle_digest_request(cluster).await,
            STATE_TOPIC => Ok(self.comparer.summaries.handle_request(&body).await),
            DIVERGED_TOPIC => {
                self.comparer.handle_diverged(&body).await;
                Ok(Bytes::new())
            }
            REPAIR_TOPIC => self.repairs.handle_request(guard, &body).await,
            JOIN_TOPIC => handle_join_request(cluster, guard, request).await,
            PROMOTE_TOPIC => handle_promote_request(cluster, &body).await,
            REJOIN_TOPIC => self.rejoins.handle_rejoin_request(guard, request).await,
            ABSENT_TOPIC => Ok(self.rejoins.handle_absent_request(&body)),
            BACKUP_TOPIC => Ok(self.backup_report.bytes()),
            RECORDS_TOPIC => self.insight.handle_records_request(&body),
            ACTIVITY_TOPIC => self.insight.handle_activity_request(body).await,
            _ => Err(RejectReason::unknown_topic(topic)),
        }
    }
}
