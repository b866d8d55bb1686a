//! Asks for each member without a connection at its candidate URLs, and dials it where it is found.
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use parking_lot::Mutex;
use quorate_core::LineageSummary;
use quorate_proto::MemberId;
use quorate_proto::etcdserverpb::Member;
use quorate_transport::PeerClient;

use super::{Finding, Move};
use crate::peers::{ANSWER_TIMEOUT, Answer, ClusterClient, Handshakes, ask_member};

/// Time between two questions for the same member.
const PAUSE: Duration = Duration::from_millis(300);

/// The search of a member with `--update-peer-urls` for its peers.
pub(crate) struct Search {
    pub(crate) cluster: ClusterClient,
    pub(crate) handshakes: Handshakes,
    pub(crate) state: Arc<Mutex<Move>>,
    pub(crate) client: PeerClient,
    /// Sender of the questions, which is no member.
    pub(crate) sender: quorate_transport::Config,
    /// Members of the cluster that this one joins.
    pub(crate) remotes: Vec<Member>,
    /// Members about which a warning was logged.
    pub(crate) reported: Mutex<BTreeSet<u64>>,
}

impl Search {
    /// Repeats [`Self::run_once`] for as long as the member runs, because members may be added or move later.
    pub(crate) async fn run(self) {
        loop {
            self.run_once().await;
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Looks for each member to which this one has no connection.
    pub(crate) async fn run_once(&self) {
        let view = &self.cluster.view;
        let mut members = view.members().to_vec();
        // The log of a member that joins begins with members and URLs of long ago.
        if members.iter().all(|member| member.id != view.member_id().0) && !self.remotes.is_empty()
        {
            members.clone_from(&self.remotes);
        }
        if self.state.lock().observe(&members) {
            tracing::info!("dialing the other members at the peer URLs in --initial-cluster");
        }
        if !self.has_proven_address().await {
            return;
        }
        let is_missing = |member: &&Member| {
            let id = MemberId(member.id);
            id != view.member_id() && self.cluster.transport.active_since(id).is_none()
        };
        let missing = members.iter().filter(is_missing);
        join_all(missing.map(|member| self.find(&members, member))).await;
    }

    async fn has_proven_address(&self) -> bool {
        let Some(urls) = self.state.lock().disputed_urls() else {
            return true;
        };
        let answer = self.ask(urls).await;
        let is_proven = self.state.lock().prove_address(&answer);
        if !is_proven && self.reported.lock().insert(self.cluster.view.member_id().0) {
            tracing::warn!(
                "peer-urls" = answer.urls.join(","),
                "not connecting to any peer, because the advertised peer URLs differ from --initial-cluster and do not lead to this \
                 member; put its address into both flags"
            );
        }
        is_proven
    }

    async fn find(&self, members: &[Member], member: &Member) {
        let cluster_id = self.cluster.view.cluster_id().0;
        let candidates = self.state.lock().candidates(members, member);
        for urls in candidates {
            let answer = self.ask(urls).await;
            let own = LineageSummary {
                cluster_id,
                history: self.handshakes.lineage(),
                ..LineageSummary::default()
            };
            let finding = self.state.lock().judge(&own, members, member, &answer);
            match finding {
                Finding::Absent => {}
                Finding::Found => return self.dial(MemberId(member.id), &answer.urls),
                Finding::MovedFrom(old) if !self.leads_to_original(old.clone()).await => {
                    return self.dial(MemberId(member.id), &answer.urls);
                }
                Finding::MovedFrom(_) | Finding::Unaware => self.report(member, &answer.urls),
            }
        }
    }

    async fn leads_to_original(&self, urls: Vec<String>) -> bool {
        let answer = self.ask(urls).await;
        let cluster_id = self.cluster.view.cluster_id().0;
        self.state.lock().is_original(cluster_id, &answer)
    }

    async fn ask(&self, urls: Vec<String>) -> Answer {
        self.client.prefetch_addresses(&urls).await;
        let sender = self.sender.clone();
        ask_member(
            &self.client,
            sender,
            Default::default(),
            urls,
            ANSWER_TIMEOUT,
        )
        .await
    }

    fn dial(&self, id: MemberId, urls: &[String]) {
        let is_new = self.state.lock().set_found(id, urls);
        if is_new
            && !self.cluster.view.is_removed(id)
            && let Err(error) = self.cluster.transport.update_peer(id, urls)
        {
            tracing::error!(%error, "remote-peer-id" = %id, "cannot update the peer connections");
        }
    }

    fn report(&self, member: &Member, urls: &[String]) {
        if self.reported.lock().insert(member.id) {
            tracing::warn!(
                name = member.name,
                "peer-urls" = urls.join(","),
                "not connecting to a peer that does not know this member at its address; if it is not the original of a copy, \
                 restart it with --update-peer-urls and the same --initial-cluster"
            );
        }
    }
}
