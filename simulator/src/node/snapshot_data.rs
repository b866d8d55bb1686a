//! Data of a snapshot, as an image or as rows: reading it on the sender, storing and checking it on the receiver.
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use quorate_backend::TableRow;
use quorate_core::{
    BatchPipeline, BboltEncoder, BboltSizer, CONF_STATE_KEY, ImageError, IncomingImage, RowEncoder,
    Sequential, SnapshotSource,
};
use quorate_disk::Disk;
use quorate_proto::raftpb::Message;
use quorate_server::bootstrap::SnapshotDir;

use super::Machine;

/// Data of a snapshot on its way.
#[derive(Clone, Debug)]
pub(crate) struct SnapshotData {
    pub(crate) bytes: Bytes,
    /// True for rows, false for an image.
    pub(crate) is_rows: bool,
    pub(crate) end: SnapshotEnd,
}

/// End of a snapshot that is on its way.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SnapshotEnd {
    /// The snapshot arrives as it was sent.
    Complete,
    /// The end of the snapshot is missing.
    Truncated,
    /// The snapshot has a wrong checksum.
    BadChecksum,
}

/// Reads the data of a snapshot as a whole, either as rows or as an image.
///
/// # Errors
/// The reason for the failure, and true if the member must stop because of it, as in the server's snapshot sender.
pub(crate) fn read_snapshot_data(
    source: SnapshotSource,
    is_rows: bool,
    step_rows: usize,
) -> Result<SnapshotData, (String, bool)> {
    let bytes = if is_rows {
        read_all(RowEncoder::new(source.state).with_step_rows(step_rows))?
    } else {
        let sizer = BboltSizer::for_member(source.state).with_step_rows(step_rows);
        read_all(measure(sizer).map_err(|e| describe_error(&e))?)?
    };
    Ok(SnapshotData {
        bytes,
        is_rows,
        end: SnapshotEnd::Complete,
    })
}

fn measure(mut sizer: BboltSizer) -> Result<BboltEncoder, ImageError> {
    while sizer.step()? {}
    sizer.finish()
}

/// Pipeline that imports an image in batches of this many rows.
pub(super) struct Batches(pub(super) usize);

impl BatchPipeline for Batches {
    fn carry(
        &mut self,
        read: &mut (dyn FnMut() -> Result<Option<Vec<TableRow>>, ImageError> + Send),
        write: &mut dyn FnMut(&[TableRow]) -> Result<(), ImageError>,
    ) -> Result<(), ImageError> {
        Sequential.carry(read, write)
    }

    fn batch_rows_max(&self) -> usize {
        self.0
    }
}

/// Replaces the voters in an image by those of an older cluster. Members of etcd send such images if their data was restored from
/// a backup. The receiver must use the list of members instead.
pub(crate) fn with_older_voters(image: &Bytes) -> Bytes {
    let row = [CONF_STATE_KEY, b"{"].concat();
    let Some(at) = image.windows(row.len()).position(|part| part == row) else {
        return image.clone();
    };
    let mut bytes = image.to_vec();
    let text = &mut bytes[at + row.len()..];
    let end = text.iter().position(|byte| *byte == b'}').unwrap_or(0);
    for at in 0..end {
        if text[at].is_ascii_digit() && !text[at + 1].is_ascii_digit() {
            text[at] = b'9' - (text[at] - b'0');
        }
    }
    bytes.into()
}

/// Reads a snapshot to its end. The error is a text, and true if the member must stop.
fn read_all(mut stream: impl Read) -> Result<Bytes, (String, bool)> {
    let mut bytes = Vec::new();
    let read = stream.read_to_end(&mut bytes);
    read.map_err(|e| {
        ImageError::from_io_error(&e).map_or_else(|| (e.to_string(), false), describe_error)
    })?;
    Ok(bytes.into())
}

/// Returns the text of an error, and true if it is an error of the backend, which stops the member.
fn describe_error(e: &ImageError) -> (String, bool) {
    (e.to_string(), e.is_backend_error())
}

/// Number of bytes that the transport appends at once.
const CHUNK_BYTES: usize = 64 << 10;

impl Machine {
    /// Stores a received image, and returns its path.
    ///
    /// # Errors
    /// The error of the disk. Nothing of the image is left then.
    pub(crate) fn store_image(&mut self, index: u64, image: &[u8]) -> io::Result<PathBuf> {
        self.images_received += 1;
        let disk: Arc<dyn Disk> = Arc::new(self.disk.clone());
        let mut incoming = IncomingImage::begin(&disk, &Self::snap_dir(), self.images_received)?;
        for chunk in image.chunks(CHUNK_BYTES) {
            incoming.append(chunk)?;
        }
        incoming.persist(index)
    }

    /// Aligns the metadata in a snapshot message with the received file at `path`, like the server's snapshot
    /// receiver.
    ///
    /// # Errors
    /// The reason why the snapshot is rejected. A received database is removed then.
    pub(crate) fn match_metadata(
        &mut self,
        message: &mut Message,
        path: &Path,
    ) -> Result<(), String> {
        let running = self.running.as_mut().ok_or("it does not run")?;
        let aligned = running.snapshot_dir.match_metadata(message, path);
        if aligned.is_err() && SnapshotDir::is_database(path) {
            let _ = self.disk.remove_file(path);
        }
        aligned
    }

    /// Removes the data of a received snapshot that is not needed.
    pub(crate) fn discard_image(&mut self, index: u64) {
        let Some(running) = self.running.as_mut() else {
            return;
        };
        // The next start removes files that are left here.
        for path in running
            .snapshot_dir
            .rename_for_removal(index)
            .unwrap_or_default()
        {
            let _ = self.disk.remove_file(&path);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn voters_in_image_are_replaced_by_those_of_older_cluster() {
        let image = Bytes::from_static(b"..confState{\"voters\":[1,20,345],\"auto_leave\":false}2");
        let older = &b"..confState{\"voters\":[8,29,344],\"auto_leave\":false}2"[..];
        assert_eq!(with_older_voters(&image), older);
        let other = Bytes::from_static(b"no such row: [1]");
        assert_eq!(with_older_voters(&other), other);
    }
}
