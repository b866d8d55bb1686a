//! The old state from a snapshot file of etcd or Quorate.

use std::error::Error;
use std::path::{Path, PathBuf};

use quorate_core::ImageError;
use quorate_core::quorate_mvcc::{Options, Reader, Store};
use quorate_disk::RealDisk;
use quorate_snap::{HashStatus, ImageReader};

use super::report::TextOutput;
use crate::commands::backup::opened::on_thread;
use crate::failure::{Failure, Outcome};
use crate::shared::offline::{check_exists, load_image};
use crate::terminal::show_progress;

/// Loads the snapshot file at `path`, and prints its range of revisions to `text`. Returns `revision`, or else the
/// file's newest one, and a reader of the file's keys. Fails if the file does not contain that revision.
pub(super) async fn open(
    text: TextOutput,
    path: PathBuf,
    revision: Option<i64>,
) -> Outcome<(i64, Reader)> {
    let name = path.display().to_string();
    show_progress("loading the snapshot");
    let reader = on_thread(move || load(&path).map_err(|e| Failure::error(e.to_string()))).await?;
    let first = reader.compact_revision().max(1);
    let last = reader.current_revision();
    text.line(&format!(
        "{name} is at revision {last}, with history since revision {first}"
    ));
    match revision.unwrap_or(last) {
        revision if (first..=last).contains(&revision) => Ok((revision, reader)),
        revision => Err(Failure::error(format!(
            "{name} does not contain revision {revision}, only {first} to {last}"
        ))),
    }
}

/// Verifies the hash of a snapshot file, and loads it into a temporary store.
fn load(path: &Path) -> Result<Reader, Box<dyn Error>> {
    check_exists(path)?;
    let image = ImageReader::open(&RealDisk, path)?;
    match image.check_hash()? {
        HashStatus::Whole => {}
        HashStatus::Broken => return Err(ImageError::BrokenSeal(path.to_owned()).into()),
        HashStatus::Absent => {
            let why =
                "has no integrity hash: it is truncated or was not created by `snapshot save`";
            return Err(format!("{} {why}", path.display()).into());
        }
    }
    let (store, _) = Store::restore(&load_image(&image, path)?, Options::default())?;
    Ok(store.reader())
}
