//! Commands `snapshot save` of etcdctl, and `snapshot status` and `restore` of etcdutl, which only work on files.

mod initial_cluster;
mod restore;
mod save;
mod status;
mod target;

use std::path::Path;

use crate::failure::{Failure, Outcome};

pub(super) use restore::restore;
pub(super) use save::save;
pub(super) use status::status;

/// Rejects a backup that exists and is not a regular file, such as a pipe, since reading it needs random access.
fn check_is_plain(backup: &Path) -> Outcome {
    match backup.metadata() {
        Ok(metadata) if !metadata.is_file() => Err(Failure::error(format!(
            "{} is not a regular file; save the snapshot to a file first",
            backup.display()
        ))),
        _ => Ok(()),
    }
}
