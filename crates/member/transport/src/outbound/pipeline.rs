//! Sends messages as single POST requests while a peer has no stream open.
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::header::{CONTENT_TYPE, HeaderValue};
use http::{Method, StatusCode};
use prost::Message as _;
use quorate_proto::MemberId;
use quorate_proto::raftpb::{Message, MessageType};
use tokio::sync::{Mutex, mpsc};

use super::pool::{PeerRequest, PeerResponse};
use super::stream::parse_rejection;
use crate::Error;
use crate::headers::{CLUSTER_ID, checksum_of, set_checksum};
use crate::peer_state::PeerState;
use crate::shared::Shared;

/// Maximum number of concurrent POST requests to a peer.
///
/// Source: etcd v3.7.1 server/etcdserver/api/rafthttp/pipeline.go `connPerPipeline`.
pub(crate) const PIPELINE_CONNECTIONS: usize = 4;

/// Maximum number of queued messages. Additional ones are dropped.
///
/// Source: etcd v3.7.1 server/etcdserver/api/rafthttp/pipeline.go `pipelineBufSize`.
const QUEUED_MESSAGES_MAX: usize = 64;

/// Rate of a slow link, in bytes per millisecond. A message gets the time that it needs there, in addition to that for its response.
const SLOW_LINK_BYTES_PER_MS: u64 = 16;

/// Maximum size of a response in bytes.
const RESPONSE_BYTES_MAX: usize = 64 << 10;

/// Queue of messages, read by several tasks.
pub(crate) struct Pipeline {
    sender: mpsc::Sender<Message>,
    receiver: Arc<Mutex<mpsc::Receiver<Message>>>,
}

impl Pipeline {
    pub(crate) fn new() -> Self {
        let (sender, receiver) = mpsc::channel(QUEUED_MESSAGES_MAX);
        Self {
            sender,
            receiver: Arc::new(Mutex::new(receiver)),
        }
    }

    /// Queues messages and returns the number of dropped ones. Never blocks.
    pub(crate) fn push(&self, messages: Vec<Message>) -> usize {
        let dropped = messages
            .into_iter()
            .filter_map(|message| self.sender.try_send(message).err());
        dropped.count()
    }

    /// Returns the receiving side of the queue, for one of the [`PIPELINE_CONNECTIONS`] tasks.
    pub(crate) fn queue(&self) -> Arc<Mutex<mpsc::Receiver<Message>>> {
        Arc::clone(&self.receiver)
    }
}

/// Posts queued messages one at a time until the task is aborted. After a failure it drops the message, marks the peer as
/// inactive, and reports it to raft as unreachable.
///
/// # Cancel safety
///
/// Cancel safe: the current message may or may not have arrived.
pub(crate) async fn run_pipeline(
    shared: Arc<Shared>,
    peer: Arc<PeerState>,
    queue: Arc<Mutex<mpsc::Receiver<Message>>>,
) {
    loop {
        let Some(message) = queue.lock().await.recv().await else {
            return;
        };
        match post(&shared, &peer, &message).await {
            Ok(bytes) => {
                peer.activate();
                peer.counters.sent_bytes.add(bytes as u64);
            }
            Err(error) => {
                peer.deactivate("write", "pipeline", &error);
                peer.report_lost(1);
            }
        }
    }
}

/// Sends one message and returns its size in bytes. After a failure, the peer's next URL is selected.
///
/// A request may be repeated after a connection failure, except for proposals: raft would append and apply a repeated
/// proposal twice.
async fn post(shared: &Shared, peer: &PeerState, message: &Message) -> Result<usize, Error> {
    let body = Bytes::from(message.encode_to_vec());
    let bytes = body.len();
    let mut headers = shared.identity.request_headers();
    headers.insert(
        CONTENT_TYPE,
        HeaderValue::from_static("application/protobuf"),
    );
    if shared.config.checksums {
        set_checksum(&mut headers, checksum_of(&body));
    }
    let transfer_time = Duration::from_millis(bytes as u64 / SLOW_LINK_BYTES_PER_MS);
    let call = PeerRequest {
        method: Method::POST,
        path: "/raft".to_owned(),
        headers,
        body,
        idempotent: message.r#type() != MessageType::MsgProp,
        timeout: shared.config.response_timeout() + transfer_time,
        response_bytes_max: RESPONSE_BYTES_MAX,
    };
    let url = peer.picker.pick();
    let posted = match shared.pool.call(&url, &call).await {
        Ok(reply) => check_response(shared, peer, &reply, MemberId(message.from())),
        Err(error) => Err(error),
    };
    if posted.is_err() {
        peer.picker.mark_unreachable(&url);
    }
    posted.map(|()| bytes)
}

/// Converts the response to a posted message into an error, unless its status is 204. `author` is the member that created the
/// message. If the response says that this member was removed, also reports that to the receiver.
///
/// Source: etcd v3.7.1 server/etcdserver/api/rafthttp/util.go `checkPostResponse`. Differs from etcd: a 403 stops this member
/// only if it says that this member was removed. The member continues if a message reached a wrong member, or if raft only
/// forwarded the message of a removed member to the leader.
pub(crate) fn check_response(
    shared: &Shared,
    peer: &PeerState,
    reply: &PeerResponse,
    author: MemberId,
) -> Result<(), Error> {
    let names_other_cluster = reply
        .headers
        .get(CLUSTER_ID)
        .is_some_and(|cluster| *cluster != shared.identity.cluster);
    match reply.status {
        StatusCode::NO_CONTENT => Ok(()),
        StatusCode::FORBIDDEN
            if author == shared.identity.member_id
                && !names_other_cluster
                && reply.text().contains("from removed member") =>
        {
            shared.receiver.rejected_by(peer.id);
            Err(Error::Removed)
        }
        _ => Err(parse_rejection(reply)),
    }
}
