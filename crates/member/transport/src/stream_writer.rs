//! Queue and writer for a stream that a peer opened.
use std::collections::VecDeque;
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use hyper::body::{Body, Frame};
use parking_lot::Mutex;
use quorate_proto::MemberId;
use quorate_proto::raftpb::Message;
use tokio::time::{Instant, Sleep};

use bytes::Buf;

use crate::Config;
use crate::codec::{
    BATCH_BYTES_MAX, Chunks, StreamKind, add_checksum, approximate_size, encode_batch,
    encode_heartbeat,
};
use crate::peer_state::PeerState;
use crate::timeout_stream::{SharedWriter, WriteTimeout};

/// Maximum number of messages queued for a stream. Additional ones are dropped.
///
/// Source: etcd v3.7.1 server/etcdserver/api/rafthttp/stream.go `streamBufSize`.
const QUEUED_MESSAGES_MAX: usize = 4096;

/// Default maximum size in bytes of the messages queued for a stream. The first message is always accepted. Queued entries share their
/// memory with raft's log, so a peer that does not read must not keep that memory alive.
pub(crate) const QUEUED_BYTES_MAX: usize = 256 << 20;

/// Maximum size in bytes of messages that the sending thread writes itself. The stream's task writes larger ones.
const DIRECT_WRITE_BYTES_MAX: usize = 64 << 10;

/// Queue of messages with at most one attached stream.
pub(crate) struct StreamWriter {
    kind: StreamKind,
    peer: Arc<PeerState>,
    queued_bytes_max: Arc<AtomicUsize>,
    state: Mutex<State>,
}

struct State {
    /// Number of the last attached stream. Older streams are ignored.
    generation: u64,
    attached: bool,
    /// True if the last attached stream has checksums.
    checksummed: bool,
    /// True if the stream ends as soon as the queue is empty.
    closing: bool,
    queue: VecDeque<Message>,
    /// **Invariant:** the approximate size of all queued messages in bytes.
    queued_bytes: usize,
    waker: Option<Waker>,
    /// Direct access to the connection of the stream.
    direct_writer: Option<DirectWriter>,
}

/// Writes messages to the connection of a stream without waking the stream's task.
struct DirectWriter {
    shared_writer: Arc<SharedWriter>,
    /// True if batches have checksums.
    checksummed: bool,
    /// True if a message was written since the last heartbeat was due.
    was_used: bool,
}

/// Result of queueing messages.
pub(crate) enum PushResult {
    /// The messages were sent or queued, except for the dropped ones.
    Queued { dropped: usize },
    /// No stream is attached. The caller must send the messages in another way.
    Detached(Vec<Message>),
}

impl StreamWriter {
    pub(crate) fn new(
        kind: StreamKind,
        peer: Arc<PeerState>,
        queued_bytes_max: Arc<AtomicUsize>,
    ) -> Arc<Self> {
        Arc::new(Self {
            kind,
            peer,
            queued_bytes_max,
            state: Mutex::new(State {
                generation: 0,
                attached: false,
                checksummed: false,
                closing: false,
                queue: VecDeque::new(),
                queued_bytes: 0,
                waker: None,
                direct_writer: None,
            }),
        })
    }

    /// Sends messages if a stream is attached. A few small messages are written immediately if nothing is queued and the socket
    /// accepts them. Otherwise they are queued for the stream's task, or dropped if the queue is full. Never blocks.
    pub(crate) fn push(&self, messages: Vec<Message>) -> PushResult {
        let mut state = self.state.lock();
        if !state.attached || state.closing {
            return PushResult::Detached(messages);
        }
        let mut dropped = 0;
        let waker = match self.try_write_direct(&mut state, messages) {
            Ok(waker) => waker,
            Err(messages) => {
                dropped = self.enqueue(&mut state, messages);
                state.waker.take()
            }
        };
        drop(state);
        if let Some(waker) = waker {
            waker.wake();
        }
        PushResult::Queued { dropped }
    }

    /// Queues the messages that fit, and returns the number of dropped ones. An empty queue accepts a message of any size.
    fn enqueue(&self, state: &mut State, messages: Vec<Message>) -> usize {
        let mut dropped = 0;
        for message in messages {
            let bytes = approximate_size(&message);
            let is_full = state.queue.len() >= QUEUED_MESSAGES_MAX
                || state.queued_bytes + bytes > self.queued_bytes_max.load(Ordering::Relaxed);
            if is_full && !state.queue.is_empty() {
                dropped += 1;
                continue;
            }
            state.queued_bytes += bytes;
            state.queue.push_back(message);
        }
        dropped
    }

    /// Writes messages directly to the connection, on the calling thread. `Err` gives them back if that is not possible
    /// now. `Ok(Some(_))` means that only a part was written: the caller must wake the stream's task, which writes the
    /// rest.
    fn try_write_direct(
        &self,
        state: &mut State,
        mut messages: Vec<Message>,
    ) -> Result<Option<Waker>, Vec<Message>> {
        let Some(writer) = &mut state.direct_writer else {
            return Err(messages);
        };
        // These messages must not overtake queued ones.
        if !state.queue.is_empty() {
            return Err(messages);
        }
        let total_bytes: usize = messages.iter().map(approximate_size).sum();
        if total_bytes > DIRECT_WRITE_BYTES_MAX {
            return Err(messages);
        }
        let checksummed = writer.checksummed;
        // The closure runs, and takes the messages, only if the connection is free.
        let written = writer.shared_writer.try_write_chunk(|| {
            let batch = encode_batch(self.kind, std::mem::take(&mut messages));
            if checksummed {
                add_checksum(batch)
            } else {
                batch
            }
        });
        let Some((bytes, is_complete)) = written else {
            return Err(messages);
        };
        writer.was_used = true;
        self.peer.counters.sent_bytes.add(bytes as u64);
        Ok(if is_complete {
            None
        } else {
            state.waker.take()
        })
    }

    pub(crate) fn is_attached(&self) -> bool {
        self.state.lock().attached
    }

    /// Returns true if a stream without checksums is attached.
    pub(crate) fn is_attached_without_checksums(&self) -> bool {
        let state = self.state.lock();
        state.attached && !state.checksummed
    }

    /// Creates the response body for a stream that the peer opened, and marks the peer as active. The previous stream
    /// ends, and its queued messages are dropped and reported to raft as lost.
    ///
    /// If the body is chunked, the caller may pass the connection's `shared_writer`. Messages can then bypass the body.
    pub(crate) fn attach(
        self: &Arc<Self>,
        config: &Config,
        checksummed: bool,
        shared_writer: Option<Arc<SharedWriter>>,
    ) -> StreamBody {
        let mut state = self.state.lock();
        state.generation += 1;
        state.attached = true;
        state.checksummed = checksummed;
        state.direct_writer = None;
        let generation = state.generation;
        let lost = state.clear();
        let previous_task = state.waker.take();
        drop(state);
        if let Some(waker) = previous_task {
            // The task of the previous stream sees the new generation, and ends.
            waker.wake();
            tracing::warn!(
                "stream-writer-type" = self.kind.name(),
                "remote-peer-id" = %self.peer.id,
                "closed TCP streaming connection with remote peer"
            );
        }
        if lost > 0 {
            self.peer.report_lost(lost);
        }
        self.peer.activate();
        self.peer.has_dialed.notify_waiters();
        tracing::info!(
            "stream-writer-type" = self.kind.name(),
            "remote-peer-id" = %self.peer.id,
            "established TCP streaming connection with remote peer"
        );
        let interval = config.link_heartbeat_interval();
        StreamBody {
            stream_writer: Arc::clone(self),
            generation,
            checksummed,
            shared_writer,
            write_timeout: WriteTimeout::new(config.write_timeout),
            interval,
            heartbeat: Box::pin(tokio::time::sleep(interval)),
        }
    }

    /// Ends the stream after it has sent its queued messages. New messages are not accepted.
    pub(crate) fn close(&self) {
        let waker = {
            let mut state = self.state.lock();
            state.closing = true;
            state.waker.take()
        };
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    /// Returns the next action for the task of the stream with the number `generation`: write a batch from the queue,
    /// finish a direct write, wait, or end because the stream is replaced or closed.
    ///
    /// If there is nothing to send, registers the task's waker, and enables direct writes on `direct_writer`, the
    /// connection's writer, if there is one. `checksummed` tells whether those need checksums.
    fn next_write(
        &self,
        generation: u64,
        direct_writer: Option<&Arc<SharedWriter>>,
        checksummed: bool,
        cx: &Context<'_>,
    ) -> NextWrite {
        let mut state = self.state.lock();
        let is_replaced = state.generation != generation;
        let is_idle = !is_replaced && state.queue.is_empty() && !state.closing;
        if is_idle {
            state.waker = Some(cx.waker().clone());
            if state.direct_writer.is_none()
                && let Some(direct_writer) = direct_writer
            {
                // The HTTP library has buffered the response head by now, but may not have flushed it. Block direct
                // writes until its next flush, so that they do not overtake the head.
                direct_writer.begin_http_write();
                state.direct_writer = Some(DirectWriter {
                    shared_writer: Arc::clone(direct_writer),
                    checksummed,
                    was_used: false,
                });
            }
            // A direct write may have been left unfinished while this task was running, when no waker was registered to
            // tell it.
            if direct_writer.is_some_and(|direct_writer| direct_writer.has_unwritten()) {
                return NextWrite::Unwritten;
            }
            return NextWrite::Empty;
        }
        // From here on the stream's task writes, so direct writes must stop, and one that has begun must end first.
        if let Some(direct_writer) = direct_writer {
            let has_connection = direct_writer.begin_http_write();
            if !has_connection {
                return NextWrite::Unwritten;
            }
        }
        if is_replaced || state.queue.is_empty() {
            return NextWrite::End;
        }
        let mut batch = Vec::with_capacity(state.queue.len());
        let mut batch_bytes = 0;
        while batch_bytes < BATCH_BYTES_MAX
            && let Some(message) = state.queue.pop_front()
        {
            batch_bytes += approximate_size(&message);
            batch.push(message);
        }
        state.queued_bytes -= batch_bytes;
        NextWrite::Batch(batch)
    }

    /// Decides whether the stream with the number `generation` sends the link heartbeat that is due. If it does, direct writes
    /// stop until the heartbeat is flushed.
    fn on_heartbeat_due(&self, generation: u64) -> HeartbeatAction {
        let mut state = self.state.lock();
        if state.generation != generation {
            return HeartbeatAction::Skip;
        }
        if let Some(writer) = &mut state.direct_writer
            && writer.was_used
        {
            // Direct writes have kept the stream alive since the last heartbeat was due.
            writer.was_used = false;
            return HeartbeatAction::Skip;
        }
        if state.begin_http_write() {
            HeartbeatAction::Send
        } else {
            HeartbeatAction::Skip
        }
    }

    /// Records that the stream with the number `generation` has ended, unless a newer one has replaced it. If the
    /// writer was not closed, drops the queued messages and reports the peer to raft as unreachable. Marks the peer as
    /// inactive only if messages were dropped.
    fn detach(&self, generation: u64) {
        let lost = {
            let mut state = self.state.lock();
            if state.generation != generation || !state.attached {
                return;
            }
            state.attached = false;
            state.waker = None;
            state.direct_writer = None;
            if state.closing {
                return;
            }
            state.clear()
        };
        tracing::warn!(
            "stream-writer-type" = self.kind.name(),
            "remote-peer-id" = %self.peer.id,
            "lost TCP streaming connection with remote peer"
        );
        if lost > 0 {
            self.peer
                .deactivate("write", self.kind.name(), &"messages were dropped");
        }
        // Bytes in the socket's buffer may be lost as well, so raft gets a report even if the queue was empty.
        self.peer.report_lost(lost);
    }
}

impl State {
    /// Stops direct writes, so that the stream's task can write. Returns false if a direct write must be finished
    /// first.
    fn begin_http_write(&self) -> bool {
        self.direct_writer
            .as_ref()
            .is_none_or(|writer| writer.shared_writer.begin_http_write())
    }

    /// Drops all queued messages and returns their number.
    fn clear(&mut self) -> usize {
        self.queued_bytes = 0;
        let lost = self.queue.len();
        self.queue = VecDeque::new();
        lost
    }
}

enum NextWrite {
    Batch(Vec<Message>),
    Empty,
    /// A direct write is not finished.
    Unwritten,
    End,
}

enum HeartbeatAction {
    Send,
    /// No heartbeat is sent: messages were sent in the meantime, a direct write is not finished, or the stream is no longer
    /// attached.
    Skip,
}

/// Body of a stream. It contains batches of messages and link heartbeats.
pub(crate) struct StreamBody {
    stream_writer: Arc<StreamWriter>,
    generation: u64,
    /// True if batches have checksums.
    checksummed: bool,
    shared_writer: Option<Arc<SharedWriter>>,
    /// Time limit for finishing a direct write.
    write_timeout: WriteTimeout,
    interval: Duration,
    heartbeat: Pin<Box<Sleep>>,
}

impl StreamBody {
    /// Returns the peer if this is the stream that carries entries.
    pub(crate) fn receiver_of_entries(&self) -> Option<MemberId> {
        let writer = &self.stream_writer;
        (writer.kind == StreamKind::MsgApp).then_some(writer.peer.id)
    }

    /// Waits until a heartbeat must be sent. Restarts the timer each time it fires, also if that heartbeat is skipped.
    fn poll_heartbeat(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        loop {
            std::task::ready!(self.heartbeat.as_mut().poll(cx));
            self.reset_heartbeat();
            if matches!(
                self.stream_writer.on_heartbeat_due(self.generation),
                HeartbeatAction::Send
            ) {
                return Poll::Ready(());
            }
        }
    }

    fn reset_heartbeat(&mut self) {
        let next = Instant::now() + self.interval;
        self.heartbeat.as_mut().reset(next);
    }

    /// Writes the rest of a direct write.
    fn poll_unwritten(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Some(shared_writer) = &self.shared_writer else {
            return Poll::Ready(Ok(()));
        };
        shared_writer.poll_unwritten(cx, &mut self.write_timeout)
    }
}

impl Body for StreamBody {
    type Data = Chunks;
    type Error = io::Error;

    /// Yields the next batch of queued messages, or a link heartbeat if the stream has been idle. First finishes a direct write.
    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<io::Result<Frame<Chunks>>>> {
        let this = self.get_mut();
        let writer = Arc::clone(&this.stream_writer);
        let chunks = loop {
            if let Err(error) = std::task::ready!(this.poll_unwritten(cx)) {
                return Poll::Ready(Some(Err(error)));
            }
            match writer.next_write(
                this.generation,
                this.shared_writer.as_ref(),
                this.checksummed,
                cx,
            ) {
                NextWrite::End => return Poll::Ready(None),
                NextWrite::Unwritten => {}
                NextWrite::Batch(batch) => {
                    this.reset_heartbeat();
                    break encode_batch(writer.kind, batch);
                }
                NextWrite::Empty => {
                    std::task::ready!(this.poll_heartbeat(cx));
                    break Chunks::from(encode_heartbeat(writer.kind));
                }
            }
        };
        let chunks = if this.checksummed {
            add_checksum(chunks)
        } else {
            chunks
        };
        writer
            .peer
            .counters
            .sent_bytes
            .add(chunks.remaining() as u64);
        Poll::Ready(Some(Ok(Frame::data(chunks))))
    }
}

impl Drop for StreamBody {
    fn drop(&mut self) {
        self.stream_writer.detach(self.generation);
    }
}
