//! Connections to one peer, and the tasks that serve them.
use std::sync::Arc;
use std::sync::atomic::Ordering;

use quorate_proto::MemberId;
use quorate_proto::raftpb::{Message, MessageType};
use tokio::sync::{mpsc, oneshot};
use tokio::task::AbortHandle;

use crate::codec::StreamKind;
use crate::metrics::PeerStatus;
use crate::outbound::{
    LeaseRequest, LeaseTtl, PIPELINE_CONNECTIONS, PendingLeaseRequest, Pipeline, SnapshotSender,
    lease_queue, run_lease_batches, run_pipeline, run_probe, run_stream,
};
use crate::peer_state::PeerState;
use crate::shared::Shared;
use crate::stream_writer::{PushResult, StreamWriter};
use crate::url::{PeerUrl, Picker};
use crate::{Error, OpenSnapshot};

/// Other member of the cluster.
pub(crate) struct Peer {
    pub(crate) state: Arc<PeerState>,
    msg_app_writer: Arc<StreamWriter>,
    message_writer: Arc<StreamWriter>,
    pipeline: Pipeline,
    snapshot_sender: SnapshotSender,
    lease_requests: mpsc::Sender<PendingLeaseRequest>,
    tasks: Vec<AbortHandle>,
}

impl Peer {
    /// Returns true if the peer, or a member of another cluster at its URLs, responds but has opened no stream to this member.
    pub(crate) fn is_one_way(&self) -> bool {
        let responds =
            self.state.active_since().is_some() || self.state.is_foreign.load(Ordering::Relaxed);
        responds && !self.message_writer.is_attached()
    }

    /// Starts the tasks for a peer: the pipeline of POST requests, the readers of its two streams, the sender of lease
    /// batches, and the prober.
    pub(crate) fn start(shared: &Arc<Shared>, id: MemberId, urls: Vec<PeerUrl>) -> Arc<Self> {
        let peer = PeerState::new(
            id,
            Picker::new(urls),
            shared.registry.of_peer(id),
            Arc::clone(&shared.receiver),
        );
        let pipeline = Pipeline::new();
        let mut tasks = start_pipeline(shared, &peer, &pipeline);
        for kind in [StreamKind::MsgApp, StreamKind::Message] {
            let stream = run_stream(Arc::clone(shared), Arc::clone(&peer), kind);
            tasks.push(shared.handle.spawn(stream).abort_handle());
        }
        let (lease_requests, queue) = lease_queue();
        let lease_batches = run_lease_batches(Arc::clone(shared), Arc::clone(&peer), queue);
        tasks.push(shared.handle.spawn(lease_batches).abort_handle());
        let probe = run_probe(Arc::clone(shared), Arc::clone(&peer));
        tasks.push(shared.handle.spawn(probe).abort_handle());
        let writer = |kind| {
            StreamWriter::new(
                kind,
                Arc::clone(&peer),
                Arc::clone(&shared.queued_bytes_max),
            )
        };
        Arc::new(Self {
            msg_app_writer: writer(StreamKind::MsgApp),
            message_writer: writer(StreamKind::Message),
            state: peer,
            pipeline,
            snapshot_sender: SnapshotSender::default(),
            lease_requests,
            tasks,
        })
    }

    /// Returns the writer for streams of a given kind that the peer opens.
    pub(crate) fn stream_writer(&self, kind: StreamKind) -> &Arc<StreamWriter> {
        match kind {
            StreamKind::MsgApp => &self.msg_app_writer,
            StreamKind::Message => &self.message_writer,
        }
    }

    pub(crate) fn status(&self) -> PeerStatus {
        let writers = [&self.msg_app_writer, &self.message_writer];
        PeerStatus {
            known: true,
            active: self.state.active_since().is_some(),
            streams_open: writers.iter().filter(|writer| writer.is_attached()).count(),
        }
    }

    /// Queues a lease request for the next batch to the peer and waits for the response.
    ///
    /// # Errors
    ///
    /// [`Error::Closed`] if the queue is full, the batch fails or the peer was removed; the error of the peer if it rejects the
    /// request.
    pub(crate) async fn query_lease(&self, request: LeaseRequest) -> Result<LeaseTtl, Error> {
        let (waiter, answer) = oneshot::channel();
        let queued = self.lease_requests.try_send((request, waiter));
        queued.map_err(|_| Error::Closed)?;
        answer.await.map_err(|_| Error::Closed)?
    }

    /// Sends messages. `MsgApp` messages use one stream and all others the second stream. If the first is not open, `MsgApp`
    /// uses the second; if that is not open, the pipeline. A `MsgSnap` fails, because it lacks its data. Never blocks: messages that
    /// do not fit into a queue are dropped and reported. All messages are dropped silently while a test has paused the
    /// peer.
    pub(crate) fn send(&self, shared: &Arc<Shared>, messages: Vec<Message>) {
        if self.state.is_paused() {
            return;
        }
        let mut appends = Vec::new();
        let mut others = Vec::new();
        for message in messages {
            match message.r#type() {
                MessageType::MsgSnap => shared.receiver.snapshot_sent(self.state.id, false),
                MessageType::MsgApp => appends.push(message),
                _ => others.push(message),
            }
        }
        let mut dropped = 0;
        if !appends.is_empty() {
            match self.msg_app_writer.push(appends) {
                PushResult::Queued { dropped: count } => dropped += count,
                // These appends follow the messages in `others`. Raft accepts any order, and heartbeats should go first.
                PushResult::Detached(appends) => others.extend(appends),
            }
        }
        if !others.is_empty() {
            dropped += match self.message_writer.push(others) {
                PushResult::Queued { dropped } => dropped,
                PushResult::Detached(others) => self.pipeline.push(others),
            };
        }
        if dropped > 0 {
            tracing::warn!(
                "remote-peer-id" = %self.state.id,
                dropped,
                "dropped internal Raft message since sending buffer is full"
            );
            self.state.report_lost(dropped);
        }
    }

    /// Starts the transfer of a snapshot whose data `open` opens.
    pub(crate) fn send_snapshot(&self, shared: &Arc<Shared>, message: Message, open: OpenSnapshot) {
        if !self.state.is_paused() {
            self.snapshot_sender
                .send(shared, &self.state, message, open);
        }
    }

    /// Stops all tasks. Streams that the peer opened first send their queued messages.
    pub(crate) fn stop(&self) {
        self.msg_app_writer.close();
        self.message_writer.close();
        self.snapshot_sender.stop();
        for task in &self.tasks {
            task.abort();
        }
    }
}

/// Spawns the tasks that send the pipeline's messages as POST requests.
fn start_pipeline(
    shared: &Arc<Shared>,
    peer: &Arc<PeerState>,
    pipeline: &Pipeline,
) -> Vec<AbortHandle> {
    let start = |_| {
        let posting = run_pipeline(Arc::clone(shared), Arc::clone(peer), pipeline.queue());
        shared.handle.spawn(posting).abort_handle()
    };
    (0..PIPELINE_CONNECTIONS).map(start).collect()
}

/// Member that is not known from the log yet. It has reported its URLs, and gets its responses as POST requests only.
///
/// Source: etcd v3.7.1 server/etcdserver/api/rafthttp/remote.go.
pub(crate) struct Remote {
    pub(crate) state: Arc<PeerState>,
    pipeline: Pipeline,
    tasks: Vec<AbortHandle>,
}

impl Remote {
    /// Starts the tasks that post messages to the member.
    pub(crate) fn start(shared: &Arc<Shared>, id: MemberId, urls: Vec<PeerUrl>) -> Arc<Self> {
        let peer = PeerState::new(
            id,
            Picker::new(urls),
            shared.registry.of_peer(id),
            Arc::clone(&shared.receiver),
        );
        let pipeline = Pipeline::new();
        let tasks = start_pipeline(shared, &peer, &pipeline);
        Arc::new(Self {
            state: peer,
            pipeline,
            tasks,
        })
    }

    /// Queues messages as POST requests. Snapshots are not sent, and are reported as failed.
    pub(crate) fn send(&self, messages: Vec<Message>) {
        if self.state.is_paused() {
            return;
        }
        let is_snapshot = |message: &Message| message.r#type() == MessageType::MsgSnap;
        let (snapshots, messages): (Vec<_>, Vec<_>) = messages.into_iter().partition(is_snapshot);
        for _ in snapshots {
            self.state.receiver.snapshot_sent(self.state.id, false);
        }
        let dropped = self.pipeline.push(messages);
        if dropped > 0 {
            self.state.report_lost(dropped);
        }
    }

    pub(crate) fn stop(&self) {
        for task in &self.tasks {
            task.abort();
        }
    }
}
