//! The side of a rejoin that runs in a voter: it gathers the findings, and changes the members.
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use prost::Message as _;
use quorate_core::{MemberChange, MemberStatus, Submission, SubmitResult};
use quorate_net::{ms, unix_time_ms};
use quorate_proto::MemberId;
use quorate_proto::etcdserverpb::{Member, MemberListResponse, ResponseHeader};
use quorate_transport::RejectReason;
use tokio::task::JoinSet;

use super::{Findings, Request, Verdict, judge};
use crate::config::{Config, Url};
use crate::peers::ClusterClient;
use crate::peers::guard::{PeerGuard, TopicRequest, authenticates_peers};
use crate::tasks;

/// Topic of a [`Request`]. The response is a `MemberListResponse`, whose header has the applicant's id. That is 0 for
/// [`Verdict::Lost`], which lists only the old member. The header is missing for [`Verdict::NotListed`].
pub(crate) const REJOIN_TOPIC: &str = "rejoin";
/// Topic of the question whether a member is absent. The body has its id: 8 bytes, big endian. The response is one byte:
/// [`HEARD`], [`ABSENT`] or [`ABSENT_TOO_SOON`].
pub(crate) const ABSENT_TOPIC: &str = "absent";
const HEARD: u8 = 0;
const ABSENT: u8 = 1;
/// The member is absent, and the voter itself has rejoined lately.
const ABSENT_TOO_SOON: u8 = 2;
/// Time after which a learner is taken to stay one.
const LEARNER_STAY: Duration = Duration::from_secs(30);
const QUESTION_TIMEOUT: Duration = Duration::from_secs(2);

/// Serves the requests of members that rejoin.
pub(crate) struct RejoinService {
    cluster: ClusterClient,
    max_learners: usize,
    /// True if members may have their old ids removed here.
    allows_rejoins: bool,
    /// Held while a request to rejoin is handled.
    turn: tokio::sync::Mutex<()>,
    /// Time of this member's last rejoin, in milliseconds since 1970.
    rejoined_ms: Option<u64>,
    rejoin_interval: Duration,
}

impl RejoinService {
    pub(crate) fn new(config: &Config, cluster: ClusterClient) -> Self {
        let rejoined_ms = crate::healing::repair::last_rejoin_ms(&*cluster.disk, config);
        Self {
            cluster,
            max_learners: config.max_learners,
            allows_rejoins: config.healing.rejoins || authenticates_peers(config),
            turn: tokio::sync::Mutex::default(),
            rejoined_ms,
            rejoin_interval: config.healing.rejoin_interval,
        }
    }

    pub(crate) fn handle_absent_request(&self, body: &[u8]) -> Bytes {
        let id = body.try_into().map(u64::from_be_bytes);
        Bytes::from(vec![id.map_or(HEARD, |id| self.absence(MemberId(id)))])
    }

    /// Returns this voter's answer to the question whether the member `id` is absent.
    fn absence(&self, id: MemberId) -> u8 {
        let since_rejoin_ms = self
            .rejoined_ms
            .and_then(|rejoined_ms| unix_time_ms().checked_sub(rejoined_ms));
        let has_rejoined_lately =
            since_rejoin_ms.is_some_and(|since| since < ms(self.rejoin_interval));
        if !self.cluster.view.is_absent(id) {
            HEARD
        } else if has_rejoined_lately {
            ABSENT_TOO_SOON
        } else {
            ABSENT
        }
    }

    /// Gathers the findings about an applicant, decides with [`judge`], and changes the members accordingly. See
    /// [`REJOIN_TOPIC`] for the response.
    pub(crate) async fn handle_rejoin_request(
        &self,
        guard: &PeerGuard,
        sent: TopicRequest<'_>,
    ) -> Result<Bytes, RejectReason> {
        let refusal = |text: &str| RejectReason::Other(text.to_owned());
        let is_valid = |request: &Request| {
            let urls = &request.peer_urls;
            !urls.is_empty() && urls.iter().all(|url| Url::parse(url).is_ok())
        };
        let request = serde_json::from_slice(sent.body).ok().filter(is_valid);
        let request = request.ok_or_else(|| refusal("malformed request"))?;
        // One rejoin runs at a time. Other applicants wait here, because a refusal would send them to the next voter.
        let turn = tokio::time::timeout(self.cluster.timeout, self.turn.lock()).await;
        let _turn = turn.map_err(|_| refusal("another member is rejoining"))?;
        let read = self
            .cluster
            .local_client
            .request(|token| Submission::ReadIndex { token });
        if !matches!(read.await, SubmitResult::ReadReady) {
            return Err(refusal(
                "the other members have no quorum without this one; start the members that are down",
            ));
        }
        let members = self.cluster.view.members();
        let (old, urls) = request.place(&members);
        let absences = self.absences(old, &members).await;
        let findings = Findings {
            cluster_id: self.cluster.view.cluster_id(),
            members: &members,
            max_learners: self.max_learners,
            is_allowed: self.allows_rejoins,
            // Only the applicant's own process shows its token, so this proves that the peer URLs lead to it.
            is_at_its_place: self
                .cluster
                .starting_tokens(urls)
                .await
                .contains(&request.token),
            is_absent: !absences.contains(&HEARD),
            follows_a_rejoin: absences.contains(&ABSENT_TOO_SOON),
            has_removed_it: request
                .noted_id
                .is_some_and(|id| self.cluster.view.is_removed(MemberId(id))),
        };
        let verdict = judge(&request, &findings).map_err(|why| refusal(&why.to_string()))?;
        if matches!(verdict, Verdict::Lost | Verdict::Replace(..)) {
            guard.check(sent)?;
        }
        let (id, members) = match verdict {
            Verdict::NotListed => return Ok(Bytes::new()),
            Verdict::Lost => (MemberId(0), Vec::from_iter(old.cloned())),
            Verdict::Take(id) => (id, members.to_vec()),
            Verdict::Replace(old, peer_urls) => self.replace(old, peer_urls).await?,
        };
        let header = Some(ResponseHeader {
            cluster_id: findings.cluster_id.0,
            member_id: id.0,
            ..ResponseHeader::default()
        });
        Ok(MemberListResponse { header, members }
            .encode_to_vec()
            .into())
    }

    /// Returns each voter's answer to the question whether the member `old` is absent, or only `HEARD` if there is no
    /// such member or this voter has heard it. A voter that does not respond is left out: it may be lost too, or run
    /// etcd.
    async fn absences(&self, old: Option<&Member>, members: &[Member]) -> Vec<u8> {
        let old = match old {
            Some(old) if self.cluster.view.is_absent(MemberId(old.id)) => MemberId(old.id),
            _ => return vec![HEARD],
        };
        let mut questions = JoinSet::new();
        for voter in members.iter().filter(|m| !m.is_learner && m.id != old.0) {
            let transport = self.cluster.transport.clone();
            let id = MemberId(voter.id);
            let body = Bytes::copy_from_slice(&old.0.to_be_bytes());
            questions.spawn(async move {
                transport
                    .exchange(id, ABSENT_TOPIC, body, QUESTION_TIMEOUT)
                    .await
            });
        }
        let responses = questions.join_all().await;
        let decode = |response: &Bytes| match response[..] {
            [absence @ (ABSENT | ABSENT_TOO_SOON)] => absence,
            _ => HEARD,
        };
        let answers = responses.iter().flatten().map(decode);
        answers.chain([self.absence(old)]).collect()
    }

    /// Removes the `old` member if there is one, and adds a learner at `peer_urls`. Returns its ID and the new member
    /// list.
    async fn replace(
        &self,
        old: Option<MemberId>,
        peer_urls: Vec<String>,
    ) -> Result<(MemberId, Vec<Member>), RejectReason> {
        let urls = peer_urls.join(",");
        if let Some(id) = old {
            self.cluster
                .change_members(MemberChange::Remove { id })
                .await?;
            tracing::warn!("remote-peer-id" = %id, "peer-urls" = urls, "removed a member that has lost its data");
        }
        let added = self.cluster.change_members(MemberChange::Add {
            peer_urls,
            is_learner: true,
        });
        let (id, members) = added.await?;
        tracing::info!("remote-peer-id" = %id, "peer-urls" = urls, "added a rejoining member as a learner");
        Ok((id, members))
    }
}

/// Logs a warning once the cluster has been at its learner limit for `LEARNER_STAY`, because no member can then rejoin.
pub(crate) async fn watch_learner_limit(view: Arc<MemberStatus>, max_learners: usize) {
    let period = tasks::LEARNER_LIMIT.period;
    let mut full_for = Duration::ZERO;
    loop {
        let learners = view.members().iter().filter(|m| m.is_learner).count();
        full_for = if learners >= max_learners {
            full_for + period
        } else {
            Duration::ZERO
        };
        if full_for == LEARNER_STAY {
            tracing::warn!(
                learners,
                "no member can rejoin because the cluster has reached its learner limit; raise --max-learners"
            );
        }
        tokio::time::sleep(period).await;
    }
}
