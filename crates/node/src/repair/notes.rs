//! Small JSON files in `member`, outside the database. One that is missing or unreadable counts as empty.
use std::io;
use std::path::Path;

use quorate_disk::{RealDisk, replace_atomic};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Peer URLs of the other voters, if they can be a majority without this member.
pub(crate) const PEERS: &str = "peers.json";
/// The [`History`](super::History) of repairs.
pub(crate) const REPAIRS: &str = "repairs.json";
/// End of the last repair that has failed, in milliseconds since 1970.
pub(crate) const REPAIR_FAILED: &str = "repair-failed.json";
/// End of the last scrub, in milliseconds since 1970.
pub(crate) const SCRUBBED: &str = "scrubbed.json";

pub(crate) fn read<T: DeserializeOwned + Default>(data_dir: &Path, name: &str) -> T {
    let bytes = std::fs::read(data_dir.join("member").join(name)).unwrap_or_default();
    serde_json::from_slice(&bytes).unwrap_or_default()
}

pub(crate) fn write(data_dir: &Path, name: &str, value: &impl Serialize) -> io::Result<()> {
    replace_atomic(
        &RealDisk,
        &data_dir.join("member").join(name),
        &serde_json::to_vec(value)?,
    )
}
