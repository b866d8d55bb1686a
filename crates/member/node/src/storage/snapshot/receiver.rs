//! The follower's side of a snapshot, from its first bytes to the restored stores. Slow work runs on separate threads.
//!
//! 1. The transport calls `create` for a request, `append` for its bytes, and `deliver` at its end. An image is stored as it is.
//!    Rows are decoded, and the thread `fill` loads them into a new database and a new key index while they arrive. `deliver`
//!    syncs the file, and names it after its log index.
//! 2. [`SnapshotReceiver::receive`] queues the raft message and the key index for the raft loop.
//! 3. If raft accepts it, the member records it in the log (`core/src/parts/raft_node/received_snapshot.rs`). The raft loop then calls
//!    [`SnapshotReceiver::install`], which puts the new database in the place of the old one, and restores all stores from it.
//! 4. The raft loop passes the stores to `Member::handle_installed`, and the old ones to [`SnapshotReceiver::finish_install`].
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use quorate_core::{IncomingImage, Member, RowDecoder, Stores};
use quorate_mvcc::KeyIndexBuilder;
use quorate_proto::raftpb::Message;
use quorate_transport::{Receiver, SnapshotFile, SnapshotFormat, SnapshotStore};

use super::incoming_rows::IncomingRows;
use super::parallel_load::ParallelLoad;
use crate::data_dir::bootstrap::SnapshotDir;
use crate::data_dir::recovery::{self, Restore};
use crate::error::Failure;
use crate::queue::{Event, LoadedKeys, Queue, ReceivedSnapshot};
use crate::report::metrics::Metrics;
use crate::tasks::{self, Task, Workers};

/// Receives and installs snapshots, in parallel with the raft loop. Cheap to clone.
///
/// The start of a new row snapshot aborts those in progress, each when its next bytes arrive, so that only one key index is
/// built at a time. The raft loop has at most one installation in progress.
#[derive(Clone)]
pub(crate) struct SnapshotReceiver {
    pub(crate) snapshot_dir: Arc<SnapshotDir>,
    pub(super) recovery: Arc<recovery::Options>,
    restore: Restore,
    queue: Queue,
    pub(super) workers: Workers,
    pub(super) metrics: Metrics,
    /// Number of transfers so far.
    transfers: Arc<AtomicU64>,
    /// Number of the newest row snapshot.
    pub(super) newest_rows: Arc<AtomicU64>,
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
        }
    }

    /// Checks a received snapshot and passes it to the raft loop, or logs why it is rejected. Runs on the caller's
    /// thread, so that the snapshot is queued before the leader gets its response. Otherwise the leader would send
    /// entries that this member rejects, and start again.
    pub(crate) fn receive(&self, mut message: Message, image: &Path, keys: Option<LoadedKeys>) {
        let index = message.snapshot_index();
        match self.accept(&mut message, image) {
            Ok(()) => {
                let snapshot = ReceivedSnapshot { message, keys };
                self.queue.push(Event::PeerSnapshot(Box::new(snapshot)));
            }
            Err(why) => {
                tracing::warn!(error = %why, path = %image.display(), "rejected a Raft snapshot from the leader");
                // A rejected database has already been removed. An image with this index may have been received before,
                // and still be needed, so the member decides about it.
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
            // The next start removes a file that is left.
            let _ = self.snapshot_dir.disk.remove_file(image);
        }
        result
    }

    /// Starts a job that installs the received snapshot at `index`, and passes the restored stores to the raft loop.
    /// A failure stops the member.
    pub(crate) fn install(&self, index: u64, key_index: Option<KeyIndexBuilder>) {
        self.metrics.set_installing(true);
        self.spawn(tasks::INSTALL, move |this| {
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
            let restored = this.restore(index, key_index);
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
    /// A database that was loaded from rows is renamed over the old one, and `key_index` is the index that was built
    /// with it, if that is still available. An image is first checked and loaded into a new database, which also builds
    /// its index.
    pub(crate) fn restore(
        &self,
        index: u64,
        key_index: Option<KeyIndexBuilder>,
    ) -> Result<Stores, Failure> {
        let mut parallel_load = ParallelLoad::new(&self.recovery.kv);
        let backend = self.snapshot_dir.install(index, &mut parallel_load);
        let backend = backend.map_err(Failure::InstallSnapshot)?;
        tracing::info!("applySnapshot: opened snapshot backend");
        let key_index = parallel_load.key_index.or(key_index);
        (self.restore)(&backend, &self.recovery, key_index).map_err(Failure::RestoreSnapshot)
    }

    /// Removes the received files of a snapshot that is no longer needed. They are renamed at once, and removed on the
    /// pool, so that the raft loop does not wait for that.
    pub(crate) fn discard_received(&self, index: u64) {
        let log_failure = move |e: io::Error| {
            tracing::warn!(error = %e, index, "cannot remove the database file of a Raft snapshot");
        };
        match self.snapshot_dir.rename_for_removal(index) {
            Ok(renamed_paths) if renamed_paths.is_empty() => {}
            Ok(renamed_paths) => self.spawn(tasks::FORGET, move |this| {
                for path in renamed_paths {
                    this.snapshot_dir
                        .disk
                        .remove_file(&path)
                        .unwrap_or_else(log_failure);
                }
            }),
            Err(e) => log_failure(e),
        }
    }

    /// Passes a snapshot to the member, unless its file was removed since it arrived. The leader then sends it again.
    pub(crate) fn pass_to(&self, member: &mut Member, snapshot: ReceivedSnapshot) {
        let ReceivedSnapshot { message, keys } = snapshot;
        let has_file = self
            .snapshot_dir
            .format_of(message.snapshot_index())
            .is_some();
        if has_file {
            let key_index = keys.and_then(|keys| self.if_newest(keys));
            member.handle_snapshot_received(message, key_index);
        }
    }

    /// Returns the key index, unless newer rows have begun to arrive. They may have taken the name of its database.
    fn if_newest(&self, keys: LoadedKeys) -> Option<KeyIndexBuilder> {
        (keys.number == self.newest_rows.load(Ordering::Relaxed)).then_some(keys.key_index)
    }

    /// Ends an installation and closes the stores that were replaced. They stay open as long as readers use them.
    pub(crate) fn finish_install(&self, old: Stores) {
        self.metrics.set_installing(false);
        self.spawn(tasks::CLOSE, move |_| drop(old));
    }

    /// Runs `work` on the pool. Stops the member if the pool has no thread.
    fn spawn(&self, task: Task, work: impl FnOnce(&Self) + Send + 'static) {
        let this = self.clone();
        if let Err(e) = self.workers.spawn_job(task, move || work(&this)) {
            self.queue.push(Event::Fatal(Failure::Thread(e)));
        }
    }
}

impl SnapshotStore for SnapshotReceiver {
    fn create(&self) -> io::Result<Box<dyn SnapshotFile>> {
        Ok(Box::new(IncomingSnapshot::new(self)))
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
    fn new(receiver: &SnapshotReceiver) -> Self {
        Self {
            payload: Payload::Unknown(Vec::new()),
            transfer: receiver.transfers.fetch_add(1, Ordering::Relaxed),
            receiver: receiver.clone(),
            started: receiver.metrics.now(),
        }
    }

    /// Makes the received file durable as the snapshot at log index `index`. Returns its path, and for the row format
    /// also the key index that was built meanwhile.
    fn persist(mut self, index: u64) -> io::Result<(PathBuf, Option<LoadedKeys>)> {
        // A snapshot that is too short to detect its format counts as an image.
        if let Payload::Unknown(first_bytes) = &mut self.payload {
            let first_bytes = std::mem::take(first_bytes);
            self.detect_format(&[])?;
            self.append(&first_bytes)?;
        }
        let metrics = &self.receiver.metrics;
        let (path, keys) = match self.payload {
            Payload::Unknown(_) => unreachable!("it was decided"),
            Payload::Image(image) => {
                let started = metrics.now();
                let persisted = image.persist(index);
                metrics.observe_received_sync(started);
                (persisted?, None)
            }
            Payload::Rows(rows) => {
                let (path, keys) = rows.persist(index)?;
                (path, Some(keys))
            }
        };
        metrics.observe_received_save(self.started);
        Ok((path, keys))
    }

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
    /// Stores the next bytes. The first ones are buffered until they suffice to detect the format.
    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        match &mut self.payload {
            Payload::Unknown(first_bytes) => {
                first_bytes.extend_from_slice(bytes);
                if first_bytes.len() < RowDecoder::PREFIX_BYTES {
                    return Ok(());
                }
                let first_bytes = std::mem::take(first_bytes);
                self.detect_format(&first_bytes)?;
                self.append(&first_bytes)
            }
            Payload::Image(image) => image.append(bytes),
            Payload::Rows(rows) => rows.append(bytes),
        }
    }

    fn form(&self) -> SnapshotFormat {
        match self.payload {
            Payload::Rows(_) => SnapshotFormat::Rows,
            Payload::Unknown(_) | Payload::Image(_) => SnapshotFormat::Image,
        }
    }

    fn keep(self: Box<Self>, index: u64) -> io::Result<PathBuf> {
        self.persist(index).map(|(path, _)| path)
    }

    fn deliver(self: Box<Self>, message: Message, _: &dyn Receiver) -> io::Result<()> {
        let receiver = self.receiver.clone();
        let (path, keys) = self.persist(message.snapshot_index())?;
        receiver.receive(message, &path, keys);
        Ok(())
    }
}

#[cfg(test)]
mod tests;
