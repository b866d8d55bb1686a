//! The handles with which a background task reaches this member and its peers.
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use quorate_auth::{AuthReader, Identity};
use quorate_core::{
    CurrentStores, MemberChange, MemberStatus, Proposal, Request, Submission, SubmitResult,
};
use quorate_disk::PinnedDisk;
use quorate_proto::MemberId;
use quorate_proto::etcdserverpb::Member;
use quorate_threads::ThreadPool;
use quorate_transport::{Newcomer, RejectReason, Transport};
use tokio::runtime::Handle;
use tokio::time::timeout;

use super::PeerAddresses;
use crate::queue::{LocalClient, Queue};
use crate::tasks::Task;

/// Longest time in which a process that is starting responds.
const STARTING_TIMEOUT: Duration = Duration::from_secs(2);

/// Client of the raft loop and of the other members. It has no state of its own, and is cheap to clone.
#[derive(Clone)]
pub(crate) struct ClusterClient {
    pub(crate) transport: Transport,
    pub(crate) addresses: PeerAddresses,
    pub(crate) runtime: Handle,
    /// Threads for blocking work.
    pub(crate) pool: ThreadPool,
    pub(crate) view: Arc<MemberStatus>,
    pub(crate) live: CurrentStores,
    pub(crate) auth: AuthReader,
    pub(crate) local_client: LocalClient,
    pub(crate) queue: Queue,
    /// The only way to the member's files.
    pub(crate) disk: Arc<PinnedDisk>,
    /// Longest time for a request.
    pub(crate) timeout: Duration,
}

impl ClusterClient {
    /// Runs a background task on the runtime of the peers.
    pub(crate) fn start<P>(&self, task: Task<P>, work: impl Future<Output = ()> + Send + 'static) {
        tracing::debug!(task = task.name(), "starting a background task");
        self.spawn(work);
    }

    /// Runs one request on that runtime. It is boxed, so that tokio's code is compiled once for all of them.
    pub(super) fn spawn(&self, request: impl Future<Output = ()> + Send + 'static) {
        let request: Pin<Box<dyn Future<Output = ()> + Send>> = Box::pin(request);
        self.runtime.spawn(request);
    }

    /// Returns the token of each process at these `urls` that is starting. It rejects a version request with an error that has its token.
    pub(crate) async fn starting_tokens(&self, urls: &[String]) -> Vec<u64> {
        let ask = |url: &String| {
            self.transport
                .versions_of(vec![url.clone()], STARTING_TIMEOUT)
        };
        let responses = futures_util::future::join_all(urls.iter().map(ask)).await;
        let errors = responses.into_iter().filter_map(Result::err);
        errors
            .filter_map(|error| Newcomer::token_in(&error))
            .collect()
    }

    /// Returns the id of each member but this one, and the URLs at which it is dialed.
    pub(crate) fn other_members(&self) -> Vec<(MemberId, Vec<String>)> {
        let members = self.view.members();
        let ids = members.iter().map(|member| MemberId(member.id));
        ids.filter(|id| *id != self.view.member_id())
            .map(|id| (id, self.addresses.urls_among(&members, id)))
            .collect()
    }

    pub(crate) fn leads(&self) -> bool {
        self.view.leader() == self.view.member_id()
    }

    /// Proposes a request of this member itself, and waits until it is applied.
    pub(crate) async fn propose_as_root(
        &self,
        request: Request,
    ) -> Result<(), quorate_core::Error> {
        let identity = if self.auth.is_enabled() {
            Identity {
                username: "root".to_owned(),
                revision: self.auth.revision(),
            }
        } else {
            Identity::NONE
        };
        let propose = |token| {
            Submission::Propose(Proposal {
                token,
                request,
                raw: None,
                identity,
                added_bytes: 0,
            })
        };
        match self.local_client.request(propose).await {
            SubmitResult::Failed(error) => Err(error),
            _ => Ok(()),
        }
    }

    /// Proposes a membership change, and waits until it is applied or times out. Returns the id of the changed member,
    /// and all members after the change.
    pub(crate) async fn change_members(
        &self,
        change: MemberChange,
    ) -> Result<(MemberId, Vec<Member>), RejectReason> {
        let request = self
            .local_client
            .request(|token| Submission::ChangeMembers { token, change });
        match timeout(self.timeout, request).await {
            Ok(SubmitResult::Failed(error)) => Err(RejectReason::Other(error.to_string())),
            Ok(SubmitResult::Members { id, members }) => Ok((id, members)),
            _ => Err(RejectReason::Other(
                quorate_core::Error::Timeout.to_string(),
            )),
        }
    }
}
