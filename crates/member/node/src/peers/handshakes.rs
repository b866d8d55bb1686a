//! Members tell each other their lineage summaries, and each stores its own lineage. `core/src/parts/guard/introductions.rs`
//! has the rules.
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use quorate_backend::crc32c_append;
use quorate_core::{Introduction, Lineage, LineageSummary, Member, MemberStatus, Thresholds};
use quorate_disk::Disk;
use quorate_metrics::TextEncoder;
use quorate_proto::MemberId;
use quorate_threads::ThreadPool;
use quorate_transport::{RejectReason, Transport};
use quorate_wal::Identity;
use tokio::sync::{Semaphore, oneshot, watch};

use crate::config::{Config, PeerUrlsByName};
use crate::data_dir::reserve::plain_disk;
use crate::data_dir::{store_history, store_loss};
use crate::peers::ClusterClient;
use crate::peers::volumes::{KnownVolumes, own_volumes};
use crate::queue::{Event, HandshakeRequest};

/// Topic of the request for a [`LineageSummary`]. Its body is the lineage summary of the sender, or is empty.
pub(crate) const HANDSHAKE_TOPIC: &str = "story";
const SUMMARY_BYTES_MAX: usize = 256 << 10;
/// Largest number of requests that wait for the raft loop.
const REQUESTS_MAX: usize = 64;
/// Time for which a member of another cluster is reported after its last contact.
const REPORTED_FOR: Duration = Duration::from_secs(10);

/// Exchanges lineage summaries with the other members, and stores this member's lineage. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Handshakes {
    cluster: ClusterClient,
    disk: Arc<dyn Disk>,
    data_dir: PathBuf,
    token: u32,
    /// The list of `--update-peer-urls`; empty without that flag.
    new_peer_urls: Arc<PeerUrlsByName>,
    initial_cluster: Arc<PeerUrlsByName>,
    volumes: Arc<parking_lot::Mutex<KnownVolumes>>,
    permits: Arc<Semaphore>,
    unstored: watch::Sender<Lineage>,
    /// True once the last lineage is stored. The lock lets one thread write at a time.
    has_ended: Arc<Mutex<bool>>,
}

pub(crate) fn encode_summary(summary: &LineageSummary) -> Bytes {
    serde_json::to_vec(summary).unwrap_or_default().into()
}

pub(crate) fn decode_summary(body: &[u8]) -> Option<LineageSummary> {
    if body.len() > SUMMARY_BYTES_MAX {
        return None;
    }
    serde_json::from_slice(body).ok()
}

impl Handshakes {
    pub(crate) fn new(config: &Config, cluster: ClusterClient, lineage: Lineage) -> Self {
        let volumes = KnownVolumes::new(cluster.view.member_id().0, own_volumes(config));
        Self {
            volumes: Arc::new(volumes.into()),
            disk: plain_disk(config, &cluster.disk),
            cluster,
            data_dir: config.data_dir.clone(),
            token: token_checksum(&config.initial_cluster_token),
            new_peer_urls: Arc::new(config.healing.new_peer_urls.clone().unwrap_or_default()),
            initial_cluster: Arc::new(config.initial_peer_urls()),
            permits: Arc::new(Semaphore::new(REQUESTS_MAX)),
            unstored: watch::Sender::new(lineage),
            has_ended: Arc::default(),
        }
    }

    /// Writes a lineage to its file. After the call that `is_last`, further calls write nothing, so that a late
    /// background write cannot replace the final lineage.
    fn store(&self, lineage: &Lineage, is_last: bool) {
        let mut has_ended = self
            .has_ended
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        if *has_ended {
            return;
        }
        *has_ended = is_last;
        let count = Thresholds::default().excerpt_branches;
        if let Err(error) =
            store_history(&*self.disk, &self.data_dir, self.identity(), lineage, count)
        {
            tracing::warn!(%error, "cannot save this member's lineage");
        }
    }

    /// Encodes a summary together with what the flags say, and the known volumes.
    fn encode(&self, summary: LineageSummary) -> Bytes {
        encode_summary(&LineageSummary {
            token: Some(self.token),
            new_peer_urls: Some(PeerUrlsByName::clone(&self.new_peer_urls)),
            initial_cluster: PeerUrlsByName::clone(&self.initial_cluster),
            volumes: self.volumes.lock().of(&self.cluster.view.members()),
            ..summary
        })
    }

    /// Decodes a summary, and remembers the volumes in it.
    fn decode(&self, body: &[u8]) -> Option<LineageSummary> {
        let summary = decode_summary(body)?;
        let members = self.cluster.view.members();
        self.volumes.lock().learn(&summary, &members);
        Some(summary)
    }

    /// Passes another member's lineage summary to the Raft loop, and returns this member's. Fails with `NotCaughtUp` if
    /// too many requests wait, or if the loop does not respond in time.
    pub(crate) async fn handle_request(&self, body: &[u8]) -> Result<Bytes, RejectReason> {
        let permit = self.permits.clone().try_acquire_owned();
        let (sender, receiver) = oneshot::channel();
        let request = HandshakeRequest {
            summary: self.decode(body),
            response: sender,
            _permit: permit.map_err(|_| RejectReason::NotCaughtUp)?,
        };
        self.cluster
            .queue
            .push(Event::HandshakeRequest(Box::new(request)));
        match tokio::time::timeout(self.cluster.timeout, receiver).await {
            Ok(Ok(response)) => Ok(response),
            _ => Err(RejectReason::NotCaughtUp),
        }
    }

    /// Waits until a new lineage has its first branch, which identifies it. That is when the first member publishes
    /// itself.
    pub(crate) async fn wait_for_first_branch(&self) {
        let has_begun =
            |lineage: &Lineage| lineage.origin.is_none() || !lineage.branches.is_empty();
        // This value owns a sender, so the channel stays open.
        let _ = self.unstored.subscribe().wait_for(has_begun).await;
    }

    /// Passes a request to the member, and responds.
    pub(crate) fn respond(&self, member: &mut Member, request: HandshakeRequest) {
        if let Some(summary) = &request.summary {
            member.handle_history_summary(summary);
        }
        let response = self.encode(member.history_summary_for(request.summary.as_ref()));
        // The other member may have stopped waiting.
        let _ = request.response.send(response);
    }

    /// Sends the member's lineage summary to these peers, and queues each peer's response for the Raft loop.
    pub(crate) fn send(&self, member: &Member, peers: Vec<MemberId>) {
        for id in peers {
            let this = self.clone();
            let body = self.encode(member.introduction_to(id));
            self.cluster.spawn(async move {
                let response = this.cluster.transport.exchange_with_any(
                    id,
                    HANDSHAKE_TOPIC,
                    body,
                    this.cluster.timeout,
                );
                // `Untold` means that the peer has responded without a summary, as etcd does.
                let introduction = match response.await {
                    Ok(body) => this
                        .decode(&body)
                        .map_or(Introduction::Untold, Introduction::Told),
                    Err(error) if error.is_unknown_topic() => Introduction::Untold,
                    Err(_) => Introduction::Failed,
                };
                this.cluster
                    .queue
                    .push(Event::Introduced(id, Box::new(introduction)));
            });
        }
    }

    /// Passes a lineage to the task that stores it.
    pub(crate) fn store_later(&self, lineage: Lineage) {
        self.unstored.send_replace(lineage);
    }

    /// Returns the member's lineage, as of its newest branch.
    pub(crate) fn lineage(&self) -> Lineage {
        self.unstored.borrow().clone()
    }

    /// Returns the task that writes the lineage to its file after each `store_later`, on the blocking `pool`.
    pub(crate) fn store_lineages(self, pool: ThreadPool) -> impl Future<Output = ()> {
        let mut unstored = self.unstored.subscribe();
        async move {
            while unstored.changed().await.is_ok() {
                let this = self.clone();
                let lineage = unstored.borrow_and_update().clone();
                drop(pool.run(move || this.store(&lineage, false)).await);
            }
        }
    }

    /// Stores the lineage of a member that ends. Its log may not show that the last entries are committed.
    pub(crate) fn store_last_lineage(&self, member: &Member) {
        if let Some(lineage) = member.lineage() {
            self.store(lineage, true);
        }
    }

    /// Stores that this member has lost data.
    pub(crate) fn store_loss(&self, evidence: &str) {
        if let Err(error) = store_loss(&*self.disk, &self.data_dir, self.identity(), evidence) {
            tracing::error!(%error, "cannot record that this member has lost data; replace it instead of restarting it");
        }
    }

    fn identity(&self) -> Identity {
        Identity {
            cluster_id: self.cluster.view.cluster_id().0,
            member_id: self.cluster.view.member_id().0,
        }
    }
}

/// Writes the metrics about peers that belong to another cluster or have another lineage.
pub(crate) fn render_foreign_peers(
    view: &MemberStatus,
    transport: &Transport,
    text: &mut TextEncoder,
) {
    let has_met_other_cluster = transport
        .met_other_cluster()
        .is_some_and(|at| at.elapsed() < REPORTED_FOR);
    text.own_metric("quorate_foreign_peers");
    text.labelled_sample(&["cluster"], u64::from(has_met_other_cluster));
    let ignored = view.ignored_peers();
    let running_count = ignored.iter().filter(|peer| peer.is_running).count();
    text.labelled_sample(&["history"], running_count as u64);
    if !ignored.is_empty() {
        text.own_metric("quorate_ignored_peer_up");
    }
    for peer in ignored {
        text.labelled_sample(
            &[&peer.id.to_string(), &peer.url],
            u64::from(peer.is_running),
        );
    }
}

/// Returns the checksum by which members compare their tokens.
#[must_use]
pub fn token_checksum(token: &str) -> u32 {
    crc32c_append(0, token.as_bytes())
}
