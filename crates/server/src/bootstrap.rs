//! Opens a data directory: decides between a first start and a restart, opens the log and the backend, and restores the
//! state.
use std::sync::Arc;

use quorate_disk::Disk;
pub use quorate_node::bootstrap::{Error, Opened, Options, SnapshotDir, Start};

use crate::recovery;

/// Opens a data directory. An empty one starts a new cluster or joins one, as [`Options::start`] says.
///
/// # Errors
/// See [`Error`]. A directory stays unchanged if it belongs to another program, has a newer format or is in use.
///
/// # Durability
/// The log's header and the entries of the initial members are on stable storage when it returns.
pub fn open(disk: &Arc<dyn Disk>, options: &Options) -> Result<Opened, Error> {
    quorate_node::bootstrap::open(disk, options, recovery::restore_with_index)
}
