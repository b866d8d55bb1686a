//! The follower's side of a snapshot, from its first bytes to the restored stores. Slow work runs on separate threads.
//!
//! 1. The transport calls `create` for a request, `append` for its bytes, and `keep` at its end. An image is stored as it is.
//!    Rows are decoded, and the thread `fill` loads them into a new database and a new key index while they arrive. `keep` syncs
//!    the file, and names it after its log index.
//! 2. The transport passes the raft message and the file to [`SnapshotReceiver::receive`], which queues the message for the
//!    raft loop.
//! 3. If raft accepts it, the member records it in the log (`core/src/member/received_snapshot.rs`). The raft loop then calls
//!    [`SnapshotReceiver::install`], which puts the new database in the place of the old one, and restores all stores from it.
//! 4. The raft loop passes the stores to `Member::handle_installed`, and the old ones to [`SnapshotReceiver::finish_install`].
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use parking_lot::Mutex;
use quorate_core::{IncomingImage, RowDecoder, Stores, rows_file};
use quorate_mvcc::KeyIndexBuilder;
use quorate_proto::raftpb::Message;
use quorate_transport::{SnapshotFile, SnapshotFormat, SnapshotStore};

use super::SnapshotDir;
use super::incoming_rows::IncomingRows;
use super::parallel_load::ParallelLoad;
use crate::error::Failure;
use crate::metrics::Metrics;
use crate::queue::{Event, Queue};
use crate::recovery::{self, Restore};
use crate::workers::Workers;

/// Receives and installs snapshots, in parallel with the raft loop. Cheap to clone.
///
/// The start of a new row snapshot aborts those in progress, each when its next bytes arrive, so that only one key index is
/// built at a time. The raft loop has at most one installation in progress.
#[derive(Clone)]
pub(crate) struct SnapshotReceiver {
    pub(super) snapshot_dir: Arc<SnapshotDir>,
    pub(super) recovery: Arc<recovery::Options>,
    restore: Restore,
    queue: Queue,
    workers: Workers,
    pub(super) metrics: Metrics,
    /// Number of transfers so far.
    transfers: Arc<AtomicU64>,
    /// Number of the newest row snapshot.
    pub(super) newest_rows: Arc<AtomicU64>,
    /// Key index of the newest received row snapshot, with the log index of the database that it belongs to.
    key_index: Arc<Mutex<Option<(u64, KeyIndexBuilder)>>>,
}

impl SnapshotReceiver {
    /// Creates a receiver that restores stores with the options in `recovery`, and reports to the raft loop's `queue`.
    pub(crate) fn new(
        snapshot_dir: SnapshotDir,
        recovery: recovery::Options,
        restore: Restore,
        queue: Queue,
        workers: Workers,
        metrics: Metrics,
    ) -> Self {
        Self {
            snapshot_dir: Arc::new(snapshot_dir),
            recovery: Arc::new(recovery),
            restore,
            queue,
            workers,
            metrics,
            transfers: Arc::default(),
            newest_rows: Arc::default(),
            key_index: Arc::default(),
        }
    }

    /// Checks a received snapshot and passes it to the raft loop, or logs why it is rejected. Runs on the caller's
    /// thread, so that the snapshot is queued before the leader gets its response. Otherwise the leader would send
    /// entries that this member rejects, and start again.
    pub(crate) fn receive(&self, mut message: Message, image: &Path) {
        let index = message.snapshot_index();
        match self.accept(&mut message, image) {
            Ok(()) => self.queue.push(Event::PeerSnapshot(Box::new(message))),
            Err(why) => {
                tracing::warn!(error = %why, path = %image.display(), "refused a snapshot from the leader");
                if !SnapshotDir::is_database(image) {
                    self.queue.push(Event::SnapshotRejected(index));
                }
            }
        }
    }

    /// Sets index, term and configuration of a snapshot message to those of the received file `image`. They may be higher: a
    /// leader of etcd may send a state that is newer than its message.
    ///
    /// Returns the reason if the snapshot must be rejected, and then removes the file if it is a database built from
    /// rows.
    pub(super) fn accept(&self, message: &mut Message, image: &Path) -> Result<(), String> {
        let result = self.snapshot_dir.match_metadata(message, image);
        if result.is_err() && SnapshotDir::is_database(image) {
            let belongs_to = |of: u64| image.ends_with(rows_file(of));
            drop(self.key_index.lock().take_if(|(of, _)| belongs_to(*of)));
            // The next start removes a file that is left.
            let _ = self.snapshot_dir.disk.remove_file(image);
        }
        result
    }

    /// Starts a thread that installs the received snapshot at `index`, and passes the restored stores to the raft loop.
    /// A failure stops the member.
    pub(crate) fn install(&self, index: u64) {
        self.metrics.set_installing(true);
        self.spawn("install", move |this| {
            let _span = tracing::info_span!("install_snapshot", index).entered();
            let form = this
                .snapshot_dir
                .format_of(index)
                .map(tracing::field::display);
            tracing::info!(
                "incoming-leader-snapshot-index" = index,
                form,
                "applying snapshot"
            );
            let restored = this.restore(index);
            match restored {
                Ok(stores) => {
                    this.queue.push(Event::SnapshotInstalled(Box::new(stores)));
                }
                // The next start installs the snapshot, or reports why it cannot.
                Err(why) => this.queue.push(Event::Fatal(why)),
            }
        });
    }

    /// Replaces the database with the received snapshot at `index`, and restores all stores from it, as a start does.
    ///
    /// A database that was loaded from rows is renamed over the old one. An image is first checked and loaded into a new one.
    pub(super) fn restore(&self, index: u64) -> Result<Stores, Failure> {
        let mut parallel_load = ParallelLoad::new(&self.recovery.kv);
        let backend = self.snapshot_dir.install_with(index, &mut parallel_load);
        let backend = backend.map_err(Failure::InstallSnapshot)?;
        tracing::info!("applySnapshot: opened snapshot backend");
        let key_index = parallel_load.key_index.or_else(|| self.take_index(index));
        (self.restore)(&backend, &self.recovery, key_index).map_err(Failure::RestoreSnapshot)
    }

    /// Stores the key index of a received row snapshot, until the snapshot is installed or another one arrives.
    pub(super) fn store_index(&self, index: u64, key_index: KeyIndexBuilder) {
        *self.key_index.lock() = Some((index, key_index));
    }

    /// Removes and returns the stored key index, if it belongs to the snapshot at log index `index`.
    fn take_index(&self, index: u64) -> Option<KeyIndexBuilder> {
        let passed = self.key_index.lock().take_if(|(of, _)| *of == index);
        passed.map(|(_, passed)| passed)
    }

    /// Removes the received files of a snapshot that is no longer needed.
    pub(crate) fn discard_received(&self, index: u64) {
        drop(self.take_index(index));
        let log_failure = move |e: io::Error| {
            tracing::warn!(error = %e, index, "cannot remove the image of a snapshot");
        };
        match self.snapshot_dir.rename_for_removal(index) {
            Ok(aside) if aside.is_empty() => {}
            Ok(aside) => self.spawn("forget", move |this| {
                for path in aside {
                    this.snapshot_dir
                        .disk
                        .remove_file(&path)
                        .unwrap_or_else(log_failure);
                }
            }),
            Err(e) => log_failure(e),
        }
    }

    /// Returns true if the received file of this message's snapshot still exists. It may have been removed since it
    /// arrived.
    pub(crate) fn has_received(&self, message: &Message) -> bool {
        self.snapshot_dir
            .format_of(message.snapshot_index())
            .is_some()
    }

    /// Ends an installation and closes the stores that were replaced. They stay open as long as readers use them.
    pub(crate) fn finish_install(&self, old: Stores) {
        self.metrics.set_installing(false);
        self.spawn("close", move |_| drop(old));
    }

    /// Runs `work` on a new thread. Stops the member if the thread cannot be started.
    fn spawn(&self, name: &str, work: impl FnOnce(&Self) + Send + 'static) {
        let this = self.clone();
        if let Err(e) = self.workers.spawn(name, move || work(&this)) {
            self.queue.push(Event::Fatal(Failure::Thread(e)));
        }
    }
}

impl SnapshotStore for SnapshotReceiver {
    fn create(&self) -> io::Result<Box<dyn SnapshotFile>> {
        Ok(Box::new(IncomingSnapshot {
            payload: Payload::Unknown(Vec::new()),
            transfer: self.transfers.fetch_add(1, Ordering::Relaxed),
            receiver: self.clone(),
            started: self.metrics.now(),
        }))
    }
}

/// A snapshot whose bytes are arriving.
struct IncomingSnapshot {
    payload: Payload,
    /// Number of this transfer.
    transfer: u64,
    receiver: SnapshotReceiver,
    started: Instant,
}

enum Payload {
    /// The first bytes, which are too few to detect the format.
    Unknown(Vec<u8>),
    Image(Box<IncomingImage>),
    Rows(Box<IncomingRows>),
}

impl IncomingSnapshot {
    /// Decides from the first bytes whether rows or an image arrive, and prepares to store that format.
    fn detect_format(&mut self, first_bytes: &[u8]) -> io::Result<()> {
        self.payload = if RowDecoder::is_row_format(first_bytes) {
            let rows = IncomingRows::start(&self.receiver)?;
            Payload::Rows(Box::new(rows))
        } else {
            let dir = &self.receiver.snapshot_dir;
            let image = IncomingImage::begin(&dir.disk, &dir.snap_dir, self.transfer)?;
            Payload::Image(Box::new(image))
        };
        Ok(())
    }
}

impl SnapshotFile for IncomingSnapshot {
    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        match &mut self.payload {
            Payload::Unknown(begin) => {
                begin.extend_from_slice(bytes);
                if begin.len() < RowDecoder::PREFIX_BYTES {
                    return Ok(());
                }
                let begin = std::mem::take(begin);
                self.detect_format(&begin)?;
                self.append(&begin)
            }
            Payload::Image(image) => image.append(bytes),
            Payload::Rows(state) => state.append(bytes),
        }
    }

    fn form(&self) -> SnapshotFormat {
        match self.payload {
            Payload::Rows(_) => SnapshotFormat::Rows,
            Payload::Unknown(_) | Payload::Image(_) => SnapshotFormat::Image,
        }
    }

    fn keep(mut self: Box<Self>, index: u64) -> io::Result<PathBuf> {
        if let Payload::Unknown(begin) = &mut self.payload {
            let begin = std::mem::take(begin);
            self.detect_format(&[])?;
            self.append(&begin)?;
        }
        let metrics = &self.receiver.metrics;
        let kept = match self.payload {
            Payload::Unknown(_) => unreachable!("it was decided"),
            Payload::Image(image) => {
                let started = metrics.now();
                let kept = image.persist(index);
                metrics.observe_received_sync(started);
                kept
            }
            Payload::Rows(state) => state.persist(index),
        }?;
        metrics.observe_received_save(self.started);
        Ok(kept)
    }
}

#[cfg(test)]
mod tests;
