//! Reads the messages of a peer from a stream that this member opens.
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderValue, Method, StatusCode};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper::client::conn::http1::SendRequest;
use quorate_proto::raftpb::{Message, MessageType};
use tokio::time::Instant;

use super::attempts::first_success;
use super::body::RequestBody;
use super::gone::{is_refusal, report_if_gone};
use super::heartbeat_monitor::HeartbeatMonitor;
use super::pool::{PeerResponse, build_request, read_whole};
use super::probe::probe;
use crate::Error;
use crate::codec::{ChecksummedDecoder, Decoder, StreamKind};
use crate::config::CONNECTION_TIMEOUT_DEFAULT;
use crate::headers::{
    CLUSTER_ID, CRC32, RAFT_TO, SERVER_VERSION, checksum_in, set_checksum, version_in,
};
use crate::peer_state::PeerState;
use crate::shared::Shared;
use crate::timeout::timeout;
use crate::url::PeerUrl;
use crate::version::STREAM_VERSION_MIN;

/// Minimum number of bytes that must arrive within an election timeout while a message is incomplete.
const PROGRESS_BYTES_MIN: usize = 4_096;
/// Minimum number of reads in this time before a stream counts as stalled. After a pause, all waiting data can arrive in one
/// read, and more follows.
const PROGRESS_CHUNKS_MIN: u32 = 3;

/// Additional time for a silent stream after its peer has responded to a probe. A peer that was paused sends its overdue
/// heartbeats in this time.
const RESUME_TIMEOUT: Duration = Duration::from_millis(200);

/// First pause after a stream has broken. An ending process closes its sockets one after the other, so the first attempt may
/// not yet be refused.
const BROKEN_PAUSE: Duration = Duration::from_millis(1);

/// Log message that would repeat with each attempt.
const IGNORED: &str = "request sent was ignored by remote peer";

/// Maximum size of a rejection in bytes.
const REJECTION_BYTES_MAX: usize = 4096;

/// Opens a stream from a peer and passes its messages to the receiver, until the task is aborted. Opens it again whenever it
/// ends, with a growing pause after failed attempts. Marks the peer as active or inactive accordingly, and reports it
/// as gone if nobody listens at its URLs.
///
/// # Cancel safety
///
/// Cancel safe: the stream is closed.
pub(crate) async fn run_stream(shared: Arc<Shared>, peer: Arc<PeerState>, kind: StreamKind) {
    let pause_min = shared.config.redial_interval;
    let pause_max = (shared.config.election_timeout / 2).max(pause_min);
    let mut pause = pause_min;
    loop {
        let began = Instant::now();
        let opened = open_stream(&shared, &peer, kind).await;
        // If the peer's process has ended, both streams are refused, so only one of them checks for that.
        if kind == StreamKind::Message && is_refusal(&opened) {
            report_if_gone(&shared, &peer).await;
        }
        match opened {
            Ok(OpenedStream {
                sender,
                body,
                checksummed,
            }) => {
                pause = pause_min;
                shared.log_limiter.reset(IGNORED, peer.id.0);
                peer.activate();
                tracing::info!(
                    "stream-reader-type" = kind.name(),
                    "remote-peer-id" = %peer.id,
                    "established TCP streaming connection with remote peer"
                );
                // While this guard lives, posted messages of the peer must have checksums too.
                let stream_guard = checksummed.then(|| peer.count_checksummed_stream());
                let error = read_stream(&shared, &peer, kind, body, checksummed).await;
                // A stream that has lasted is opened again at once, and the next pauses grow from a very short one.
                if began.elapsed() >= pause_min {
                    pause = BROKEN_PAUSE;
                }
                drop(stream_guard);
                drop(sender);
                tracing::warn!(
                    "stream-reader-type" = kind.name(),
                    "remote-peer-id" = %peer.id,
                    error = %error,
                    "lost TCP streaming connection with remote peer"
                );
                // A stream that ended normally does not show that the peer is unreachable. The next attempt will show it.
                if !matches!(error, Error::Closed) {
                    peer.deactivate("read", kind.name(), &error);
                }
            }
            Err(error) => record_open_failure(&shared, &peer, kind, &error),
        }
        // A peer that is back does not wait for the end of a long pause.
        let has_dialed = peer.has_dialed.notified();
        tokio::time::sleep_until(began + pause.min(pause_min)).await;
        let _ = tokio::time::timeout_at(began + pause, has_dialed).await;
        pause = (pause * 2).min(pause_max);
    }
}

/// Marks the peer as inactive after a stream could not be opened. Warns if its version or its cluster was the reason,
/// and records whether a member of another cluster responds at its URL.
fn record_open_failure(shared: &Shared, peer: &PeerState, kind: StreamKind, error: &Error) {
    let is_foreign = matches!(error, Error::ClusterMismatch);
    peer.is_foreign.store(is_foreign, Ordering::Relaxed);
    if is_foreign {
        *shared.met_other_cluster.lock() = Some(std::time::Instant::now());
    }
    let reason = match error {
        Error::IncompatibleVersion => Some("server version incompatibility"),
        Error::ClusterMismatch => Some("cluster ID mismatch"),
        _ => None,
    };
    if let Some(reason) = reason
        && shared.log_limiter.allow(IGNORED, peer.id.0)
    {
        tracing::warn!("remote-peer-id" = %peer.id, error = %error, "{IGNORED} due to {reason}");
    }
    peer.deactivate("dial", kind.name(), error);
}

/// Open stream from a peer.
struct OpenedStream {
    /// Keeps the connection open.
    sender: SendRequest<RequestBody>,
    body: Incoming,
    /// True if the stream has checksums.
    checksummed: bool,
}

/// Requests a stream at the selected URL of the peer, with a time limit for each step. After a failure it selects the next URL.
async fn open_stream(
    shared: &Shared,
    peer: &PeerState,
    kind: StreamKind,
) -> Result<OpenedStream, Error> {
    let dial = |url: PeerUrl| async move { shared.pool.dial(&url).await };
    let (url, sender) = try_urls(shared, peer, dial).await?;
    let request = request_stream(shared, peer, kind, &url, sender);
    let opened = timeout(shared.config.response_timeout(), request).await;
    let opened = opened.unwrap_or(Err(Error::TimedOut("no stream")));
    if opened.is_err() {
        peer.picker.mark_unreachable(&url);
    }
    opened
}

/// Makes an attempt at the selected URL of the peer, and while that is slow, at its other URLs too. Selects the URL that succeeds,
/// and returns it with the result. After a failure it selects the next URL.
async fn try_urls<T, F: Future<Output = Result<T, Error>>>(
    shared: &Shared,
    peer: &PeerState,
    attempt: impl Fn(PeerUrl) -> F,
) -> Result<(PeerUrl, T), Error> {
    let selected = peer.picker.pick();
    let mut urls = peer.picker.all();
    let first = urls.iter().position(|url| *url == selected);
    urls.rotate_left(first.unwrap_or(0));
    let attempt_at = |turn: usize| {
        let result = attempt(urls[turn].clone());
        async move { Ok((turn, result.await?)) }
    };
    match first_success(shared.pool.dial.attempt_delay, urls.len(), attempt_at).await {
        Ok((turn, value)) => {
            for slow in &urls[..turn] {
                peer.picker.mark_unreachable(slow);
            }
            Ok((urls[turn].clone(), value))
        }
        Err(error) => {
            peer.picker.mark_unreachable(&selected);
            Err(error)
        }
    }
}

/// Requests a stream on `sender`, and checks the response. Records the peer's version and whether it is a Quorate
/// member, and tells the receiver if the response says that this member was removed.
async fn request_stream(
    shared: &Shared,
    peer: &PeerState,
    kind: StreamKind,
    url: &PeerUrl,
    mut sender: SendRequest<RequestBody>,
) -> Result<OpenedStream, Error> {
    let mut headers = shared.identity.request_headers();
    let to =
        HeaderValue::from_str(&peer.id.to_string()).map_err(|_| Error::Malformed("member ID"))?;
    headers.insert(RAFT_TO, to);
    if shared.config.checksums {
        set_checksum(&mut headers, CRC32);
    }
    let path = format!("/raft/stream/{}/{}", kind.path(), shared.identity.member_id);
    let body = RequestBody::Whole(None);
    let answer = sender
        .send_request(build_request(url, Method::GET, &path, headers, body)?)
        .await?;
    let (parts, body) = answer.into_parts();
    // A peer without a version header has no streams, whatever the status is.
    let version = match version_in(&parts.headers, SERVER_VERSION) {
        Some(version) if version >= STREAM_VERSION_MIN => version,
        _ => return Err(Error::IncompatibleVersion),
    };
    let names_other_cluster = parts
        .headers
        .get(CLUSTER_ID)
        .is_some_and(|cluster| *cluster != shared.identity.cluster);
    match parts.status {
        StatusCode::OK => {
            peer.set_server_version(version);
            let checksummed = match checksum_in(&parts.headers)? {
                Some(value) if *value == CRC32 => true,
                // A peer that was known as Quorate has no checksums: either the response was damaged, or etcd has
                // replaced the peer. `record_plain_stream` accepts that only after several attempts, and any other peer
                // at once.
                None if peer.record_plain_stream() => false,
                _ => return Err(Error::Malformed("response from a peer that uses checksums")),
            };
            if checksummed {
                peer.set_quorate();
            }
            Ok(OpenedStream {
                sender,
                body,
                checksummed,
            })
        }
        StatusCode::GONE if !names_other_cluster => {
            shared.receiver.rejected_by(peer.id);
            Err(Error::Removed)
        }
        StatusCode::NOT_FOUND => Err(Error::UnknownSender),
        status => {
            let reply = PeerResponse {
                status,
                headers: parts.headers,
                body: read_whole(body, REJECTION_BYTES_MAX).await?,
            };
            Err(parse_rejection(&reply))
        }
    }
}

/// Converts the response that rejects a stream or a POST request into an error.
pub(crate) fn parse_rejection(reply: &PeerResponse) -> Error {
    if reply.status != StatusCode::PRECONDITION_FAILED {
        return reply.unexpected_status();
    }
    match reply.text().as_str() {
        "incompatible version" => Error::IncompatibleVersion,
        "cluster ID mismatch" => Error::ClusterMismatch,
        _ => reply.unexpected_status(),
    }
}

/// Decodes a stream and passes its messages to the receiver until the stream fails or ends. Returns the reason. A
/// stream also fails if it is silent for too long, or makes almost no progress inside a message.
async fn read_stream(
    shared: &Shared,
    peer: &PeerState,
    kind: StreamKind,
    mut body: Incoming,
    checksummed: bool,
) -> Error {
    let mut decoder = Decoder::new(kind, shared.identity.member_id, peer.id);
    let mut batch_decoder = ChecksummedDecoder::default();
    let mut stall_detector = StallDetector::new(shared.config.election_timeout);
    let mut heartbeats = HeartbeatMonitor::default();
    let mut is_inside_message = false;
    loop {
        let silence_max = heartbeats.silence_max(shared.config.read_timeout, peer.is_quorate());
        let frame = match next_frame(shared, peer, kind, &mut body, silence_max).await {
            Ok(frame) => frame,
            Err(Error::Closed) if is_inside_message => {
                return Error::Malformed("the stream ends inside a message");
            }
            Err(error) => return error,
        };
        let frame_bytes = frame.len();
        peer.counters.received_bytes.add(frame_bytes as u64);
        mark_active(shared, peer);
        let mut messages = Vec::new();
        let decoded = if checksummed {
            batch_decoder.push(frame);
            decode_batches(&mut batch_decoder, &mut decoder, &mut messages)
        } else {
            decoder.push(frame);
            decode_messages(&mut decoder, &mut messages)
        };
        // Messages that were complete before the error are still delivered.
        deliver(peer, messages, &mut heartbeats);
        if let Err(error) = decoded {
            return error;
        }
        is_inside_message = !decoder.is_between_messages() || !batch_decoder.is_between_batches();
        if stall_detector.detect_stall(frame_bytes, is_inside_message) {
            return Error::TimedOut("a message is incomplete");
        }
    }
}

/// Detects that the end of a message was lost although the connection continues. The decoder then reads the following bytes as
/// part of this message. A leader sends only few bytes to a follower that does not respond, so the stream would stay stuck for
/// minutes.
struct StallDetector {
    window_time: Duration,
    last_read: Instant,
    /// Progress of the incomplete message; `None` if there is none.
    window: Option<ProgressWindow>,
}

/// Bytes and reads of a stream since a point in time.
struct ProgressWindow {
    since: Instant,
    bytes: usize,
    reads: u32,
}

impl ProgressWindow {
    fn new(since: Instant) -> Self {
        Self {
            since,
            bytes: 0,
            reads: 0,
        }
    }
}

impl StallDetector {
    fn new(window_time: Duration) -> Self {
        Self {
            window_time,
            last_read: Instant::now(),
            window: None,
        }
    }

    /// Records a read of `bytes` bytes, and returns true if the stream is stalled: during `window_time`, an incomplete
    /// message has got several reads but few bytes, which are then likely heartbeats taken for its content.
    /// `is_inside_message` is true if a message is still incomplete after this read.
    fn detect_stall(&mut self, bytes: usize, is_inside_message: bool) -> bool {
        let now = Instant::now();
        // Heartbeats leave no gap this long. So one of the two members was paused, and the stream has not stalled.
        let was_paused = now - self.last_read > CONNECTION_TIMEOUT_DEFAULT / 2;
        self.last_read = now;
        if !is_inside_message {
            self.window = None;
            return false;
        }
        let window = match &mut self.window {
            Some(window) if !was_paused => window,
            _ => {
                self.window = Some(ProgressWindow::new(now));
                return false;
            }
        };
        window.bytes += bytes;
        window.reads += 1;
        if now - window.since < self.window_time {
            return false;
        }
        let is_stalled = window.bytes < PROGRESS_BYTES_MIN && window.reads >= PROGRESS_CHUNKS_MIN;
        *window = ProgressWindow::new(now);
        is_stalled
    }
}

/// Marks the peer as active again if streams work in both directions. After a failed POST request or snapshot, nothing else would
/// do this: the streams still work, so none is opened again.
///
/// Differs from etcd, where the peer stays inactive until a new stream is opened.
fn mark_active(shared: &Shared, peer_state: &PeerState) {
    if peer_state.active_since().is_some() {
        return;
    }
    let peers = shared.peers.read();
    let peer = peers.get(&peer_state.id);
    if peer.is_some_and(|peer| peer.status().streams_open > 0) {
        peer_state.activate();
    }
}

/// Decodes all complete batches with a correct checksum.
fn decode_batches(
    batch_decoder: &mut ChecksummedDecoder,
    decoder: &mut Decoder,
    messages: &mut Vec<Message>,
) -> Result<(), Error> {
    while let Some(batch) = batch_decoder.next()? {
        decoder.push_batch(batch);
        decode_messages(decoder, messages)?;
    }
    Ok(())
}

fn decode_messages(decoder: &mut Decoder, messages: &mut Vec<Message>) -> Result<(), Error> {
    while let Some(message) = decoder.next()? {
        messages.push(message);
    }
    Ok(())
}

/// Waits for the next bytes of a stream. After `silence_max` it marks the peer as inactive and probes it on another
/// connection.
///
/// Fails for silence only if the peer answers a probe, since that shows that just this stream is broken. A peer that
/// does not respond at all is paused or unreachable, and its data on this stream will arrive later.
async fn next_frame(
    shared: &Shared,
    peer: &PeerState,
    kind: StreamKind,
    body: &mut Incoming,
    silence_max: Duration,
) -> Result<Bytes, Error> {
    let mut next = pin!(next_data(body));
    if let Some(result) = timeout(silence_max, &mut next).await {
        return result;
    }
    let silence_error = || Error::TimedOut("the stream is silent");
    peer.deactivate("read", kind.name(), &silence_error());
    tokio::select! {
        biased;
        result = &mut next => return result,
        () = wait_for_probe_response(shared, peer) => {}
    }
    // The peer runs. If it has just resumed from a pause, its overdue data arrives now.
    let result = timeout(RESUME_TIMEOUT, next).await;
    result.unwrap_or_else(|| Err(silence_error()))
}

/// Waits for the next bytes of a stream. Fails with `Error::Closed` at its end.
async fn next_data(body: &mut Incoming) -> Result<Bytes, Error> {
    loop {
        let frame = body.frame().await.ok_or(Error::Closed)?;
        if let Ok(data) = frame?.into_data() {
            return Ok(data);
        }
    }
}

/// Sends a probe every half election timeout until the peer responds. Selects its next URL after each failure.
async fn wait_for_probe_response(shared: &Shared, peer: &PeerState) {
    loop {
        let began = Instant::now();
        let probe_at = |url: PeerUrl| async move { probe(shared, &url).await };
        if try_urls(shared, peer, probe_at).await.is_ok() {
            return;
        }
        tokio::time::sleep_until(began + shared.config.election_timeout / 2).await;
    }
}

/// Passes messages to the receiver, or drops them while the peer is paused. Link heartbeats go to `heartbeats` instead.
fn deliver(peer: &PeerState, mut messages: Vec<Message>, heartbeats: &mut HeartbeatMonitor) {
    for _ in messages.extract_if(.., |message| is_link_heartbeat(message)) {
        heartbeats.record(Instant::now());
    }
    if !messages.is_empty() && !peer.is_paused() {
        let dropped = peer.receiver.messages(messages);
        if dropped > 0 {
            peer.counters.received_failures.add(dropped as u64);
            tracing::warn!(
                "remote-peer-id" = %peer.id,
                dropped,
                "dropped internal Raft message since receiving buffer is full (overloaded network)"
            );
        }
    }
}

fn is_link_heartbeat(message: &Message) -> bool {
    message.r#type() == MessageType::MsgHeartbeat && message.from() == 0 && message.to() == 0
}
