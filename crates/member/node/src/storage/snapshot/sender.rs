//! The leader's side of a snapshot: encodes the database for the transport.
//!
//! 1. `PeerConnections::perform` hands each `MsgSnap` to the transport, with its read transaction from the member's
//!    `Output::images`. The transaction does not see later writes.
//! 2. The transport (`transport/src/outbound/snapshot.rs`) calls `open` on the thread `image`. It reads the encoded bytes while it
//!    sends them.
use std::io::{self, Read};
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use quorate_backend::ReadTxn;
use quorate_background::{Throttle, lengthen_time_slice};
use quorate_core::{BboltSizer, ImageError, MemberStatus, RowEncoder};
use quorate_transport::{OpenSnapshot, OpenedSnapshot, SnapshotFormat, WantedData};
use tracing::Span;

use crate::error::Failure;
use crate::queue::{Event, Queue};
use crate::storage::warm_up::{WarmUp, WarmUpGuard};

/// Encodes outgoing snapshots. Cheap to clone.
///
/// A read transaction keeps pages and memtables of the backend in use. The transport has at most one transfer for each member,
/// and drops the transaction with it. If one cannot be read, this member stops: its database returns nothing more until it is
/// opened again. A leader that continued without it could not help followers that need a snapshot. With only a damaged value,
/// it passes on its leadership instead.
#[derive(Clone)]
pub(crate) struct SnapshotEncoder {
    view: Arc<MemberStatus>,
    queue: Queue,
    warm_up: WarmUp,
}

impl SnapshotEncoder {
    /// Creates an encoder. `view` shows when reading must pause for the member's other work.
    pub(crate) fn new(view: Arc<MemberStatus>, queue: Queue, warm_up: WarmUp) -> Self {
        Self {
            view,
            queue,
            warm_up,
        }
    }

    /// Returns the function with which the transport opens the snapshot that `txn` reads.
    pub(crate) fn opener(&self, txn: ReadTxn) -> OpenSnapshot {
        let this = self.clone();
        Box::new(move |wanted| this.open(txn, wanted))
    }

    /// Returns a throttled reader of the state that `txn` sees: rows for a Quorate member, and a bbolt image for etcd.
    /// The calling thread reads it. Its priority is not lowered, because the transfer restores the cluster's
    /// redundancy.
    fn open(&self, txn: ReadTxn, wanted: WantedData) -> io::Result<OpenedSnapshot> {
        lengthen_time_slice();
        let txn = txn.into_pass("snapshot for a member");
        match wanted {
            // Quorate members get rows even if the transport asks for an image after a failed transfer: every release
            // reads rows, and an image needs twice the disk space on the follower.
            WantedData::Rows | WantedData::ImageForQuorate => Ok(OpenedSnapshot {
                form: SnapshotFormat::Rows,
                bytes: None,
                body: Box::new(ThrottledReader {
                    stream: RowEncoder::new(txn),
                    throttle: self.new_throttle(),
                    queue: self.queue.clone(),
                }),
            }),
            WantedData::ImageForEtcd => self.open_image(BboltSizer::new(txn)),
        }
    }

    /// Computes the size of a bbolt image in throttled steps, and returns a throttled reader of the image. Fails if the
    /// member begins to shut down meanwhile.
    fn open_image(&self, mut sizer: BboltSizer) -> io::Result<OpenedSnapshot> {
        let mut throttle = self.new_throttle();
        let failed = |error: ImageError| {
            stop_if_unreadable(&self.queue, &error);
            io::Error::other(error)
        };
        loop {
            let has_more = throttle.run(|| sizer.step()).map_err(failed)?;
            if !has_more {
                break;
            }
            if throttle.view.is_stopping() {
                return Err(io::Error::other("the member is shutting down"));
            }
        }
        let stream = sizer.finish().map_err(failed)?;
        Ok(OpenedSnapshot {
            form: SnapshotFormat::Image,
            bytes: Some(stream.image_bytes()),
            body: Box::new(ThrottledReader {
                stream,
                throttle,
                queue: self.queue.clone(),
            }),
        })
    }

    fn new_throttle(&self) -> SnapshotThrottle {
        SnapshotThrottle {
            view: Arc::clone(&self.view),
            throttle: Throttle::new(Arc::clone(&self.view)),
            worked_since_pause: Duration::ZERO,
            span: tracing::info_span!("send_snapshot"),
            _warm_up: self.warm_up.start(),
        }
    }
}

/// Stops this member if the error says that its database cannot be read. Corruption is exempt, because the member
/// decides by itself how to react to that.
fn stop_if_unreadable(queue: &Queue, error: &ImageError) {
    let is_damage = matches!(
        error,
        ImageError::Backend(quorate_backend::Error::Corrupt { .. })
    );
    if error.is_backend_error() && !is_damage {
        let why = format!("cannot read the state of a snapshot: {error}");
        queue.push(Event::Fatal(Failure::Read(why)));
    }
}

/// Duration of work after which a pause may follow.
const WORK_MIN: Duration = Duration::from_micros(250);

/// Pauses between parts of the work while it makes the member's writes slower. It does not pause
/// while the log is long: the entries after the snapshot could be removed from the log before it has arrived, so the
/// follower would need another snapshot, and so on forever.
///
/// A pause is far shorter than the 5 s without data after which a member of etcd gives up. The total duration does not
/// matter to it.
/// Source: etcd v3.7.1 client/pkg/transport/timeout_conn.go, whose deadline for each read replaces `ReadTimeout` of
/// server/embed/etcd.go servePeers.
struct SnapshotThrottle {
    view: Arc<MemberStatus>,
    throttle: Throttle,
    /// Work since the last possible pause.
    worked_since_pause: Duration,
    span: Span,
    _warm_up: Option<WarmUpGuard>,
}

impl SnapshotThrottle {
    /// Runs `work`, then sleeps if the throttle asks for a pause. It does not sleep while the Raft log is long, because
    /// the entries after the snapshot could be compacted before it has arrived.
    fn run<T>(&mut self, work: impl FnOnce() -> T) -> T {
        let started = Instant::now();
        let result = self.span.in_scope(work);
        self.worked_since_pause += started.elapsed();
        if self.worked_since_pause >= WORK_MIN {
            let pause = self
                .throttle
                .delay_after(std::mem::take(&mut self.worked_since_pause));
            if !self.view.log_is_long() {
                thread::sleep(pause);
            }
        }
        result
    }
}

/// Reads an image, or rows, with pauses.
struct ThrottledReader<S> {
    stream: S,
    throttle: SnapshotThrottle,
    queue: Queue,
}

impl<S: Read> Read for ThrottledReader<S> {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        let stream = &mut self.stream;
        let read = self.throttle.run(|| stream.read(buf));
        if let Some(failed) = read.as_ref().err().and_then(ImageError::from_io_error) {
            stop_if_unreadable(&self.queue, failed);
        }
        read
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::queue::InboxBatch;

    /// Returns the events for the raft loop if reading an image fails with this error.
    fn events(error: ImageError) -> Vec<Event> {
        let queue = Queue::default();
        let read = io::Error::other(error);
        stop_if_unreadable(&queue, ImageError::from_io_error(&read).unwrap());
        let mut taken = InboxBatch::default();
        queue.wait_and_take(Instant::now(), None, false, &mut taken);
        taken.events
    }

    #[test]
    fn unreadable_database_during_snapshot_send_stops_member() {
        let failed = quorate_backend::Error::Poisoned;
        let events_of_database = events(ImageError::Backend(failed));
        assert!(matches!(&events_of_database[..], [Event::Fatal(_)]));
        assert!(events(ImageError::RevisionOverflow).is_empty());
        assert!(ImageError::from_io_error(&io::Error::other("the link broke")).is_none());
    }
}
