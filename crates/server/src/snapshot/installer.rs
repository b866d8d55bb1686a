//! Checks and installs received snapshots, and removes what they replace. Slow work runs on separate threads.
//!
//! `receive` hands the message to the raft loop. If raft accepts it, the member records it in the log
//! (`core/src/member/received_snapshot.rs`), and asks for `install`. The restored stores go back to `Member::handle_installed`.
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread;

use parking_lot::Mutex;
use quorate_backend::{Backend, Table};
use quorate_core::{
    BatchPipeline, Cluster, ClusterMember, ImageError, RECEIVED_SUFFIX, Sequential, Stores,
    image_file, install_image_with, install_received, received_file, rename_received,
    rename_received_for_removal, update_snapshot_metadata,
};
use quorate_disk::Disk;
use quorate_mvcc::KeyIndexBuilder;
use quorate_proto::raftpb::{ConfState, Message};
use quorate_snap::ImageReader;
use quorate_transport::SnapshotFormat;

use super::parallel_load::ParallelLoad;
use crate::metrics::Metrics;
use crate::queue::{Event, Queue};
use crate::recovery;

/// Installs snapshots in parallel with the raft loop, which has at most one installation in progress. Cheap to clone.
#[derive(Clone)]
pub(crate) struct SnapshotInstaller {
    pub(crate) snapshot_dir: Arc<SnapshotDir>,
    pub(crate) recovery: Arc<recovery::Options>,
    pub(crate) queue: Queue,
    pub(crate) metrics: Metrics,
    /// Key index of the newest received row snapshot, with the log index of the database that it belongs to.
    pub(crate) key_index: Arc<Mutex<Option<(u64, KeyIndexBuilder)>>>,
}

impl SnapshotInstaller {
    /// Runs `work` on a new thread. Stops the member if the thread cannot be started.
    fn spawn(&self, name: &str, work: impl FnOnce(&Self) + Send + 'static) {
        let this = self.clone();
        let thread = thread::Builder::new()
            .name(name.to_owned())
            .spawn(move || work(&this));
        if let Err(e) = thread {
            self.queue
                .push(Event::Fatal(format!("cannot start a thread: {e}")));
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

    /// Sets index, term and configuration of a snapshot message to those of the received file `image`.
    ///
    /// Returns the reason if the snapshot must be rejected, and then removes the file if it is a database built from
    /// rows.
    pub(crate) fn accept(&self, message: &mut Message, image: &Path) -> Result<(), String> {
        let result = self.snapshot_dir.match_metadata(message, image);
        if result.is_err() && SnapshotDir::is_database(image) {
            let belongs_to = |of: u64| image.ends_with(received_file(of));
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
                Err(why) => this
                    .queue
                    .push(Event::Fatal(format!("cannot install a snapshot: {why}"))),
            }
        });
    }

    /// Replaces the database with the received snapshot at `index`, and restores all stores from it.
    fn restore(&self, index: u64) -> Result<Stores, String> {
        let mut parallel_load = ParallelLoad::new(&self.recovery.kv);
        let backend = self.snapshot_dir.install_with(index, &mut parallel_load);
        let backend = backend.map_err(|e| e.to_string())?;
        tracing::info!("applySnapshot: opened snapshot backend");
        let key_index = parallel_load.key_index.or_else(|| self.take_index(index));
        recovery::restore_with_index(&backend, &self.recovery, key_index).map_err(|e| e.to_string())
    }

    /// Stores the key index of a received row snapshot, until the snapshot is installed or another one arrives.
    pub(crate) fn store_index(&self, index: u64, key_index: KeyIndexBuilder) {
        *self.key_index.lock() = Some((index, key_index));
    }

    /// Removes and returns the stored key index, if it belongs to the snapshot at log index `index`.
    pub(crate) fn take_index(&self, index: u64) -> Option<KeyIndexBuilder> {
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
}

/// Directory of received snapshots and of the database that they replace.
#[derive(Clone)]
pub struct SnapshotDir {
    /// Disk with the files.
    pub disk: Arc<dyn Disk>,
    /// Directory of the snapshots and of the database.
    pub snap_dir: PathBuf,
    /// Path of the database.
    pub backend_path: PathBuf,
    /// Options of the database.
    pub options: quorate_backend::Options,
}

/// Log position and configuration of a received snapshot.
pub(crate) struct ReceivedMetadata {
    /// Last index that the snapshot covers.
    pub(crate) index: u64,
    /// Term of that entry.
    pub(crate) term: u64,
    /// Configuration at that index.
    pub(crate) conf_state: ConfState,
}

impl SnapshotDir {
    pub(crate) fn new(
        disk: &Arc<dyn Disk>,
        snap_dir: &Path,
        backend_path: PathBuf,
        options: quorate_backend::Options,
    ) -> Self {
        Self {
            disk: Arc::clone(disk),
            snap_dir: snap_dir.to_owned(),
            backend_path,
            options,
        }
    }

    /// Replaces the database by a received snapshot, and opens it. The snapshot is an image, or a database that was
    /// built from rows as they arrived.
    ///
    /// # Errors
    /// The same as for [`install_image_with`].
    pub fn install(&self, index: u64) -> Result<Backend, ImageError> {
        self.install_with(index, &mut Sequential)
    }

    /// Does the same as [`Self::install`], but passes the rows of an image through a pipeline.
    ///
    /// # Errors
    /// The same as for [`install_image_with`].
    pub(crate) fn install_with(
        &self,
        index: u64,
        pipeline: &mut dyn BatchPipeline,
    ) -> Result<Backend, ImageError> {
        if let Some(backend) = install_received(&self.disk, &self.snap_dir, index, self.options)? {
            return Ok(backend);
        }
        install_image_with(&self.disk, &self.snap_dir, index, self.options, pipeline)
    }

    /// Returns the format of a received snapshot; `None` if there is none with that index.
    pub(crate) fn format_of(&self, index: u64) -> Option<SnapshotFormat> {
        let has = |name: String| {
            let exists = self.disk.exists(&self.snap_dir.join(name));
            exists.unwrap_or(false)
        };
        if has(received_file(index)) {
            Some(SnapshotFormat::Rows)
        } else {
            has(image_file(index)).then_some(SnapshotFormat::Image)
        }
    }

    /// Sets index, term and configuration of a snapshot message to those of the received file. Renames the file if its
    /// index differs. `image` is an image, or a database that was built from rows as they arrived.
    ///
    /// # Errors
    /// Returns the reason if the snapshot must be rejected.
    pub fn match_metadata(&self, message: &mut Message, image: &Path) -> Result<(), String> {
        let metadata = if Self::is_database(image) {
            self.read_database_metadata(image)?
        } else {
            read_image_metadata(self.disk.as_ref(), image)?
        };
        if !update_snapshot_metadata(message, metadata.index, metadata.term, metadata.conf_state) {
            return Err("what was received is older than its message says".to_owned());
        }
        rename_received(self.disk.as_ref(), &self.snap_dir, image, metadata.index)
            .map_err(|e| e.to_string())
    }

    /// Returns true if a received file is a database that was built from rows. Such a file never replaces an existing
    /// one, so it belongs to a single transfer. An image may have existed before, and still be needed.
    pub fn is_database(path: &Path) -> bool {
        path.to_string_lossy().ends_with(RECEIVED_SUFFIX)
    }

    /// Renames the received files of a snapshot that is no longer needed. Returns the new paths, which the caller
    /// removes.
    ///
    /// # Errors
    /// Returns the error of the disk. The next start removes a file that could not be renamed.
    pub fn rename_for_removal(&self, index: u64) -> io::Result<Vec<PathBuf>> {
        rename_received_for_removal(self.disk.as_ref(), &self.snap_dir, index)
    }

    /// Reads the log position and the Raft configuration of a database that was built from received rows.
    pub(crate) fn read_database_metadata(&self, path: &Path) -> Result<ReceivedMetadata, String> {
        // Opening a missing database would create it.
        if !self.disk.exists(path).map_err(|e| e.to_string())? {
            return Err("it was installed or removed meanwhile".to_owned());
        }
        let opened = Backend::open(Arc::clone(&self.disk), path, self.options);
        let backend = opened.map_err(|e| e.to_string())?;
        let cluster = Cluster::restore(&backend, 0).map_err(|e| e.to_string())?;
        let applied = backend.durable();
        Ok(ReceivedMetadata {
            index: applied.index,
            term: applied.term,
            conf_state: cluster.conf_state(),
        })
    }
}

/// Reads the log position and the members of an image, and nothing else.
fn read_image_metadata(disk: &dyn Disk, path: &Path) -> Result<ReceivedMetadata, String> {
    let image = ImageReader::open(disk, path).map_err(|e| e.to_string())?;
    let (mut index, mut term) = (None, None);
    for row in image.rows(Table::Meta.name().as_bytes()) {
        let (key, value) = row.map_err(|e| e.to_string())?;
        let number = || <[u8; 8]>::try_from(&value[..]).ok().map(u64::from_be_bytes);
        match &key[..] {
            quorate_backend::CONSISTENT_INDEX_KEY => index = number(),
            quorate_backend::TERM_KEY => term = number(),
            _ => {}
        }
    }
    let mut members = Vec::new();
    for row in image.rows(Table::Members.name().as_bytes()) {
        let (_, json) = row.map_err(|e| e.to_string())?;
        let member: ClusterMember = serde_json::from_slice(&json).map_err(|e| e.to_string())?;
        members.push(member);
    }
    let conf_state = Cluster::conf_state_of(&members);
    match (index, term) {
        (Some(index), Some(term)) if !conf_state.voters.is_empty() => Ok(ReceivedMetadata {
            index,
            term,
            conf_state,
        }),
        (Some(_), Some(_)) => Err("the image does not say who its members are".to_owned()),
        _ => Err("the image does not say where it is in the log".to_owned()),
    }
}

#[cfg(test)]
pub(super) mod tests;
