//! Commands `snapshot save` of etcdctl, and `snapshot status` and `restore` of etcdutl, which only work on files.

mod initial_cluster;
mod restore;
mod save;
mod status;
mod target;

use std::path::Path;

use crate::cli::command::{Command, Heading};
use crate::failure::{Failure, Outcome};

pub(crate) const COMMAND: Command = Command::parent(
    "snapshot <subcommand>",
    "Saves, inspects and restores snapshots",
    &[restore::COMMAND, save::COMMAND, status::COMMAND],
)
.under(Heading::Maintenance);

pub(crate) const OF_ETCDUTL: Command = Command::parent(
    "snapshot <subcommand>",
    "Inspects and restores snapshots",
    &[restore::COMMAND, status::COMMAND],
);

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
