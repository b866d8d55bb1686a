//! Sends snapshots: a raft message, followed by the database image or its replacement, which is read while it is sent.
//!
//! The transport passes each `MsgSnap` to [`SnapshotSender::send`], with the function that opens its data
//! (`node/src/storage/snapshot/sender.rs`). Its task chooses the format, opens the data, and posts both to `/raft/snapshot`. The
//! follower's transport receives that request (`inbound/snapshot.rs`).
use std::io::{self, Read};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use bytes::{Buf as _, Bytes};
use http::Method;
use http::header::{CONTENT_TYPE, HeaderValue};
use parking_lot::Mutex;
use quorate_proto::raftpb::Message;
use quorate_threads::ThreadPool;
use tokio::sync::{mpsc, oneshot};
use tokio::task::AbortHandle;

use super::body::{RequestBody, SnapshotBody};
use super::pipeline::check_response;
use super::pool::{PeerResponse, build_request, read_whole};
use crate::Error;
use crate::codec::encode_message;
use crate::headers::{TRAILING, set_checksum};
use crate::metrics::Gauge;
use crate::peer_state::PeerState;
use crate::shared::Shared;
use crate::timeout::{TimeLimit, timeout};
use crate::traits::{OpenSnapshot, OpenedSnapshot, SnapshotFormat, WantedData};
use crate::url::PeerUrl;

/// Size in bytes of the chunks in which an image is read.
const PIECE_BYTES: usize = 128 << 10;

/// Maximum number of chunks that are read ahead.
const PIECES_AHEAD_MAX: usize = 4;

/// Maximum size of the response in bytes.
const RESPONSE_BYTES_MAX: usize = 64 << 10;

/// Factor by which the time for storing a received image exceeds the snapshot timeout.
const STORE_TIMEOUT_FACTOR: u32 = 10;

/// Sender of snapshots to one peer, one at a time.
#[derive(Default)]
pub(crate) struct SnapshotSender {
    last: Mutex<Option<OutgoingSnapshot>>,
}

/// Snapshot that is sent by a task.
struct OutgoingSnapshot {
    /// Term of the leader that sends the snapshot.
    term: u64,
    /// Alive while the snapshot is being sent. No other snapshot may start during this time.
    in_progress: Weak<()>,
    task: AbortHandle,
}

impl OutgoingSnapshot {
    fn is_in_progress(&self) -> bool {
        self.in_progress.strong_count() > 0
    }
}

impl SnapshotSender {
    /// Starts sending the snapshot of `message`, whose data `open` opens. A running transfer from an earlier term is
    /// aborted, because the peer would reject it. If any other transfer is running, the new snapshot is reported as
    /// failed instead.
    pub(crate) fn send(
        &self,
        shared: &Arc<Shared>,
        peer: &Arc<PeerState>,
        message: Message,
        open: OpenSnapshot,
    ) {
        let mut last = self.last.lock();
        if let Some(previous) = last.as_ref()
            && previous.is_in_progress()
        {
            if message.term() <= previous.term {
                drop(last);
                peer.counters.snapshot_send_failures.add(1);
                peer.receiver.snapshot_sent(peer.id, false);
                return;
            }
            previous.task.abort();
        }
        // The transfer counts as in progress until it drops this guard.
        let progress_guard = Arc::new(());
        let term = message.term();
        let in_progress = Arc::downgrade(&progress_guard);
        let sending = transfer(
            Arc::clone(shared),
            Arc::clone(peer),
            message,
            open,
            progress_guard,
        );
        *last = Some(OutgoingSnapshot {
            term,
            in_progress,
            task: shared.handle.spawn(sending).abort_handle(),
        });
    }

    /// Aborts a running transfer. Raft gets no report of it.
    pub(crate) fn stop(&self) {
        let last = self.last.lock().take();
        if let Some(sending) = last {
            sending.task.abort();
        }
    }
}

/// Sends one snapshot and reports the result to raft. After a failure, it also marks the peer as inactive and
/// unreachable, and selects its next URL.
///
/// `progress_guard` is the caller's guard against a second transfer to this peer. It is dropped before the report, because
/// raft may then send the next snapshot immediately.
///
/// # Cancel safety
///
/// Cancel safe for the peer, which discards the incomplete snapshot. Raft gets no report in this case.
async fn transfer(
    shared: Arc<Shared>,
    peer: Arc<PeerState>,
    message: Message,
    open: OpenSnapshot,
    progress_guard: Arc<()>,
) {
    let began = Instant::now();
    let inflight = Gauge::increment(&peer.counters, |counters| &counters.snapshots_being_sent);
    let index = message.snapshot_index();
    let url = peer.picker.pick();
    let sent = post(&shared, &peer, &url, message, open).await;
    peer.record_snapshot_result(sent.is_ok());
    drop(inflight);
    drop(progress_guard);
    match sent {
        Ok(SentSnapshot { form, bytes }) => {
            peer.activate();
            tracing::info!(
                "snapshot-index" = index,
                "remote-peer-id" = %peer.id,
                %form,
                bytes,
                "sent database snapshot"
            );
            peer.counters.sent_bytes.add(bytes);
            peer.counters.record_snapshot_sent(began.elapsed());
            peer.receiver.snapshot_sent(peer.id, true);
        }
        Err(error) => {
            tracing::warn!(
                "snapshot-index" = index,
                "remote-peer-id" = %peer.id,
                error = %error,
                "failed to send database snapshot"
            );
            peer.picker.mark_unreachable(&url);
            peer.deactivate("post", "sendMsgSnap", &error);
            peer.counters.snapshot_send_failures.add(1);
            peer.report_lost(1);
            peer.receiver.snapshot_sent(peer.id, false);
        }
    }
}

/// Format and size of a snapshot that arrived.
struct SentSnapshot {
    form: SnapshotFormat,
    bytes: u64,
}

/// Chooses the format of a snapshot, posts it on a new connection, and waits until the peer has stored it.
///
/// A Quorate peer is offered rows, which it can load while they arrive, unless checksums are off or its last snapshot
/// has failed. In all other cases etcd's database image is requested from `open`.
async fn post(
    shared: &Shared,
    peer: &PeerState,
    url: &PeerUrl,
    message: Message,
    open: OpenSnapshot,
) -> Result<SentSnapshot, Error> {
    let index = message.snapshot_index();
    let takes_checksums = || shared.config.checksums && peer.takes_checksums();
    let takes_rows = takes_checksums() && !peer.snapshot_failed();
    // Only Quorate members request checksums.
    let to_quorate = peer.takes_checksums();
    let wanted = if takes_rows {
        WantedData::Rows
    } else if to_quorate {
        WantedData::ImageForQuorate
    } else {
        WantedData::ImageForEtcd
    };
    let ReadAhead {
        form,
        bytes,
        pieces,
        bytes_read,
        ended,
    } = ReadAhead::begin(&shared.threads, move || open(wanted)).await?;
    // Only a peer that has requested a checksum gets one, since an etcd member would store it as a part of the image.
    // This is checked again, because the peer may have requested checksums while the image was being opened.
    let checksummed = takes_checksums();
    tracing::info!(
        "snapshot-index" = index,
        "remote-peer-id" = %peer.id,
        %form,
        bytes,
        to = %url,
        "sending database snapshot"
    );
    let mut head = encode_message(message);
    let head = head.copy_to_bytes(head.remaining());
    let head_bytes = head.len() as u64;
    let body = SnapshotBody::new(head, pieces, checksummed);
    let mut headers = shared.identity.request_headers();
    headers.insert(
        CONTENT_TYPE,
        HeaderValue::from_static("application/octet-stream"),
    );
    if checksummed {
        set_checksum(&mut headers, TRAILING);
    }
    let stall_max = shared.config.snapshot_timeout;
    let mut sender = shared.pool.dial_with_write_timeout(url, stall_max).await?;
    let body = RequestBody::Snapshot(Box::new(body));
    let request = build_request(url, Method::POST, "/raft/snapshot", headers, body)?;
    // While the image is being sent, only a blocked write ends the wait. The time for storing the image starts after its last
    // byte.
    let mut answer = std::pin::pin!(sender.send_request(request));
    let store_timeout = shared.config.snapshot_timeout * STORE_TIMEOUT_FACTOR;
    let answer = tokio::select! {
        answer = &mut answer => answer?,
        () = wait_for_store_timeout(ended, store_timeout) => {
            return Err(Error::TimedOut("the snapshot was not acknowledged"));
        }
    };
    let (parts, body) = answer.into_parts();
    let reading = read_whole(body, RESPONSE_BYTES_MAX);
    let body = timeout(shared.config.response_timeout(), reading)
        .await
        .unwrap_or(Err(Error::TimedOut("the response is incomplete")))?;
    let reply = PeerResponse {
        status: parts.status,
        headers: parts.headers,
        body,
    };
    check_response(shared, peer, &reply, shared.identity.member_id)?;
    let bytes = head_bytes + bytes_read.load(Ordering::Relaxed);
    Ok(SentSnapshot { form, bytes })
}

/// Image that is read ahead by a separate thread.
struct ReadAhead {
    form: SnapshotFormat,
    bytes: Option<u64>,
    pieces: mpsc::Receiver<io::Result<Bytes>>,
    /// Number of bytes read so far.
    bytes_read: Arc<AtomicU64>,
    /// Closed when the thread has finished reading.
    ended: oneshot::Receiver<()>,
}

impl ReadAhead {
    /// Opens the image on another thread, which reads it ahead. If the receiver of the chunks is dropped, the thread stops at the
    /// next chunk.
    async fn begin(
        threads: &ThreadPool,
        open: impl FnOnce() -> io::Result<OpenedSnapshot> + Send + 'static,
    ) -> Result<Self, Error> {
        let bytes_read = Arc::new(AtomicU64::new(0));
        let thread_bytes_read = Arc::clone(&bytes_read);
        let (opened_sender, opened) = oneshot::channel();
        let (piece_sender, pieces) = mpsc::channel(PIECES_AHEAD_MAX);
        let (end_guard, ended) = oneshot::channel();
        threads.spawn("image", move || {
            // Dropping this sender closes `ended`.
            let _end_guard = end_guard;
            // If the caller no longer waits, both the image and the error are dropped.
            match open() {
                Ok(OpenedSnapshot { form, bytes, body }) => {
                    let is_awaited = opened_sender.send(Ok((form, bytes))).is_ok();
                    if is_awaited {
                        read_image(bytes, body, &piece_sender, &thread_bytes_read);
                    }
                }
                Err(error) => drop(opened_sender.send(Err(error))),
            }
        })?;
        let (form, bytes) = opened.await.map_err(|_| Error::Stopped)??;
        Ok(Self {
            form,
            bytes,
            pieces,
            bytes_read,
            ended,
        })
    }
}

/// Waits until the thread has stopped reading the image, and then for the time in which the peer must store it. That is `store_timeout`
/// and as long again as the transfer took, because storing takes longer for a larger image.
async fn wait_for_store_timeout(ended: oneshot::Receiver<()>, store_timeout: Duration) {
    let begun = tokio::time::Instant::now();
    // The body of the request shows if the reading failed, so this result does not matter.
    let _ = ended.await;
    TimeLimit::new(store_timeout + begun.elapsed()).await;
}

/// Reads an image and sends it in chunks to `pieces`. `bytes` is its announced length, and `count` counts the bytes
/// read.
///
/// If the image is shorter or longer than announced, an error is sent. The error aborts the request, so that the
/// receiver does not accept the image as complete.
fn read_image(
    bytes: Option<u64>,
    mut image: Box<dyn Read + Send>,
    pieces: &mpsc::Sender<io::Result<Bytes>>,
    count: &AtomicU64,
) {
    let mut left = bytes;
    loop {
        let piece = match read_piece(&mut image, left) {
            Ok(piece) if piece.is_empty() => return,
            Ok(piece) => piece,
            Err(error) => {
                // If the receiver is gone, the request has already ended.
                let _ = pieces.blocking_send(Err(error));
                return;
            }
        };
        let piece_bytes = piece.len() as u64;
        left = left.map(|left| left - piece_bytes);
        count.fetch_add(piece_bytes, Ordering::Relaxed);
        if pieces.blocking_send(Ok(piece)).is_err() {
            return;
        }
    }
}

/// Reads the next chunk of an image; it is empty at the end. Fails if the image does not end after exactly `left` more
/// bytes, where that is known.
fn read_piece(image: &mut dyn Read, left: Option<u64>) -> io::Result<Bytes> {
    // One more byte than announced is requested, to check that the image ends there.
    let wanted = match left {
        Some(left) => usize::try_from(left + 1)
            .unwrap_or(usize::MAX)
            .min(PIECE_BYTES),
        None => PIECE_BYTES,
    };
    let mut piece = vec![0; wanted];
    let mut filled = 0;
    while filled < wanted {
        match image.read(&mut piece[filled..]) {
            Ok(0) => break,
            Ok(count) => filled += count,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    if let Some(left) = left {
        let filled_bytes = filled as u64;
        let has_ended = filled < wanted;
        let is_too_long = filled_bytes > left;
        let is_too_short = has_ended && filled_bytes < left;
        if is_too_long || is_too_short {
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                "the snapshot size differs from the announced size",
            ));
        }
    }
    piece.truncate(filled);
    Ok(Bytes::from(piece))
}
