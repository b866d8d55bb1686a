//! The leader's side of a snapshot: holds the state of the database until the transport reads it, and encodes it.
//!
//! 1. `PeerConnections::perform` puts each read transaction of the member's `Actions::images` into [`PendingSnapshots`]. Then it
//!    hands the `MsgSnap` to the transport, like any other message. The transaction does not see later writes.
//! 2. The transport (`transport/src/outbound/snapshot.rs`) calls `open` with the message's index, on the thread `image`. It reads
//!    the encoded bytes while it sends them.
use std::collections::BTreeMap;
use std::io::{self, Read};
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quorate_backend::ReadTxn;
use quorate_background::{Throttle, lower_thread_priority};
use quorate_core::{BboltSizer, ImageError, MemberStatus, RowEncoder, SnapshotSource};
use quorate_proto::MemberId;
use quorate_transport::{ImageSource, OpenedSnapshot, SnapshotFormat};
use tracing::Span;

use crate::error::Failure;
use crate::queue::{Event, Queue};

/// Holds the database state of each outgoing snapshot, until it is read or a newer one for the same member replaces it.
/// Cheap to clone.
///
/// A state keeps pages and memtables of the backend in use, so there is at most one per member. If one cannot be read, this
/// member stops: its database returns nothing more until it is opened again. A leader that continued without it could
/// not help followers that need a snapshot. With only a damaged value, it passes on its leadership instead.
#[derive(Clone)]
pub(crate) struct PendingSnapshots {
    by_member: Arc<Mutex<BTreeMap<MemberId, SnapshotSource>>>,
    view: Arc<MemberStatus>,
    queue: Queue,
}

impl PendingSnapshots {
    /// Creates an empty collection. `view` shows when reading a state must pause for the member's other work.
    pub(crate) fn new(view: Arc<MemberStatus>, queue: Queue) -> Self {
        Self {
            by_member: Arc::default(),
            view,
            queue,
        }
    }

    /// Stores the state for a snapshot until the sender reads it.
    pub(crate) fn insert(&self, source: SnapshotSource) {
        self.by_member.lock().insert(source.to, source);
    }

    /// Drops the state for a member whose snapshot was sent or abandoned.
    pub(crate) fn remove(&self, id: MemberId) {
        self.by_member.lock().remove(&id);
    }

    /// Drops all states.
    pub(crate) fn clear(&self) {
        self.by_member.lock().clear();
    }

    /// Removes and returns the state of a snapshot at `index`, or fails with `NotFound`. Lowers the priority of the
    /// calling thread, which then reads the state.
    fn take(&self, index: u64) -> io::Result<ReadTxn> {
        lower_thread_priority();
        let mut pending = self.by_member.lock();
        let found = pending.iter().find(|(_, s)| s.index == index);
        let found = found.map(|(id, _)| *id);
        let source = found.and_then(|id| pending.remove(&id)).ok_or_else(|| {
            io::Error::new(io::ErrorKind::NotFound, "the snapshot's state is gone")
        })?;
        Ok(source.state)
    }

    /// Measures the state of the snapshot at `index` with the sizer that `measure` creates, and returns a throttled
    /// reader of its image.
    fn open_image(
        &self,
        index: u64,
        measure: fn(ReadTxn) -> BboltSizer,
    ) -> io::Result<OpenedSnapshot> {
        let mut measure = measure(self.take(index)?);
        let mut throttle = self.new_throttle();
        let failed = |e: ImageError| {
            stop_if_unreadable(&self.queue, &e);
            io::Error::other(e)
        };
        while throttle.run(|| measure.step()).map_err(failed)? {}
        let stream = measure.finish().map_err(failed)?;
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
        }
    }
}

impl ImageSource for PendingSnapshots {
    fn open(&self, index: u64, takes_rows: bool) -> io::Result<OpenedSnapshot> {
        if !takes_rows {
            return self.open_image(index, BboltSizer::new);
        }
        let stream = RowEncoder::new(self.take(index)?);
        Ok(OpenedSnapshot {
            form: SnapshotFormat::Rows,
            bytes: None,
            body: Box::new(ThrottledReader {
                stream,
                throttle: self.new_throttle(),
                queue: self.queue.clone(),
            }),
        })
    }

    /// Opens an image that also has the running digest, for a Quorate member that has failed to take rows.
    fn open_image_for_quorate(&self, index: u64) -> io::Result<OpenedSnapshot> {
        self.open_image(index, BboltSizer::for_member)
    }
}

/// Stops this member if the error says that its database cannot be read. For damage the member decides that itself.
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
}

impl SnapshotThrottle {
    /// Runs `work`, then sleeps if the throttle asks for a pause and the log is not long.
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
