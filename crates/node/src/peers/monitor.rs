//! The parts that all requests to other members, and all responses to theirs, work with.
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use quorate_auth::AuthReader;
use quorate_core::{CurrentStores, MemberStatus};
use quorate_transport::Transport;
use tokio::runtime::Handle;

use super::PeerCapabilities;
use super::backup_report::OwnReport;
use super::states::LastSummary;
use super::version_and_hash_checks::UnansweredRequests;
use crate::local_client::LocalClient;
use crate::queue::Queue;
use crate::workers::Workers;

/// Sends requests to other members, and passes the results to the raft loop. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Monitor {
    pub(crate) transport: Transport,
    pub(crate) runtime: Handle,
    pub(crate) view: Arc<MemberStatus>,
    pub(crate) live: CurrentStores,
    pub(crate) auth: AuthReader,
    pub(crate) local_client: LocalClient,
    pub(crate) queue: Queue,
    /// Longest time for the response to a hash request.
    pub(crate) timeout: Duration,
    pub(crate) unanswered: UnansweredRequests,
    pub(crate) last_summary: LastSummary,
    pub(crate) capabilities: PeerCapabilities,
    pub(crate) backup_report: OwnReport,
    pub(crate) workers: Workers,
    pub(crate) healing: crate::config::HealingOptions,
    pub(crate) extras: crate::config::Extras,
    pub(crate) transfers: crate::repair::source::Transfers,
    pub(crate) insight: crate::insight::SharedInsight,
    pub(crate) max_learners: usize,
    /// True if members may have their old ids removed here.
    pub(crate) allows_rejoins: bool,
    /// Held while a request to rejoin is handled.
    pub(crate) rejoin_turn: Arc<tokio::sync::Mutex<()>>,
    /// Time of this member's last rejoin, in milliseconds since 1970.
    pub(crate) rejoined_ms: Option<u64>,
    pub(crate) clock: super::ClusterClock,
    pub(crate) handshakes: super::handshakes::Handshakes,
}

impl Monitor {
    /// Runs a task on the runtime of the peers. It is boxed, so that tokio's code is compiled once for all of them.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let task: Pin<Box<dyn Future<Output = ()> + Send>> = Box::pin(task);
        self.runtime.spawn(task);
    }
}
