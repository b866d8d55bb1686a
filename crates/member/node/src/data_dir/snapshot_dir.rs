//! The directory of received snapshots: reads their log positions, and replaces the database with one of them.
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_backend::{Backend, Table};
use quorate_core::{
    BatchPipeline, Cluster, ClusterMember, ImageError, ROWS_SUFFIX, image_file, install_image,
    install_rows, rename_received, rename_received_for_removal, rows_file,
    update_snapshot_metadata,
};
use quorate_disk::Disk;
use quorate_proto::raftpb::{ConfState, Message};
use quorate_snap::ImageReader;
use quorate_transport::SnapshotFormat;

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

    /// Replaces the database by a received snapshot, and opens it. The snapshot is an image, whose rows pass through `pipeline`, or a
    /// database that was built from rows as they arrived.
    ///
    /// # Errors
    /// The same as for [`install_image`].
    pub fn install(
        &self,
        index: u64,
        pipeline: &mut dyn BatchPipeline,
    ) -> Result<Backend, ImageError> {
        if let Some(backend) = install_rows(&self.disk, &self.snap_dir, index, self.options)? {
            return Ok(backend);
        }
        install_image(&self.disk, &self.snap_dir, index, self.options, pipeline)
    }

    /// Returns the format of a received snapshot; `None` if there is none with that index.
    pub(crate) fn format_of(&self, index: u64) -> Option<SnapshotFormat> {
        let has = |name: String| {
            let exists = self.disk.exists(&self.snap_dir.join(name));
            exists.unwrap_or(false)
        };
        if has(rows_file(index)) {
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
            return Err("the received state is older than its message says".to_owned());
        }
        rename_received(self.disk.as_ref(), &self.snap_dir, image, metadata.index)
            .map_err(|e| e.to_string())
    }

    /// Returns true if a received file is a database that was built from rows. Such a file never replaces an existing
    /// one, so it belongs to a single transfer. An image may have existed before, and still be needed.
    pub fn is_database(path: &Path) -> bool {
        path.to_string_lossy().ends_with(ROWS_SUFFIX)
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
            return Err("it has already been installed or removed".to_owned());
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
    let mut index = None;
    let mut term = None;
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
        (Some(_), Some(_)) => Err("the Raft snapshot has no member list".to_owned()),
        _ => Err("the Raft snapshot has no Raft log position".to_owned()),
    }
}

#[cfg(test)]
pub(crate) mod tests;
