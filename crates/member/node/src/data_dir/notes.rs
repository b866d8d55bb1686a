//! Small JSON files in `member`, outside the database. One that is missing or unreadable counts as empty. Earlier releases ignore
//! those that they do not know.
use std::path::Path;

use quorate_backend::crc32c_append;
use quorate_core::Lineage;
use quorate_disk::replace::cancel_replacement;
use quorate_disk::{Disk, OpenMode, read_exact_at, replace_atomic};
use quorate_wal::Identity;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::data_dir::bootstrap::{Error, disk_error};

/// The events that the member has seen.
pub(crate) const EVENTS: &str = "events.json";
/// The [`Forced`] starts.
pub(crate) const FORCED: &str = "forced.json";
/// The newest branches of the member's [`Lineage`], with its ids and a checksum.
pub(crate) const HISTORY: &str = "history";
/// An older version of that lineage with all its branches, which reaches these.
const OLDER_HISTORY: &str = "history.older";
/// Evidence that the member has lost data, with its ids.
pub(crate) const LOST: &str = "lost.json";
/// The member's [`OwnAddresses`](crate::healing::moves::OwnAddresses).
pub(crate) const OWN_URLS: &str = "own-urls.json";
/// Peer URLs of the other voters, if they can be a majority without this member.
pub(crate) const PEERS: &str = "peers.json";
/// The [`Note`](super::Note) of a rejoin.
pub(crate) const REJOIN: &str = "rejoin.json";
/// The [`Repairs`](crate::data_dir::Repairs).
pub(crate) const REPAIRS: &str = "repairs.json";
/// End of the last repair that has failed, in milliseconds since 1970.
pub(crate) const REPAIR_FAILED: &str = "repair-failed.json";
/// End of the last scrub, in milliseconds since 1970.
pub(crate) const SCRUBBED: &str = "scrubbed.json";
/// The record of a shadow, and the snapshot that it has fetched.
pub(crate) const SHADOW: &str = "shadow.json";
pub(crate) const SHADOW_SNAPSHOT: &str = "shadow.snapshot";
/// The notes whose loss would change the course of a start.
pub(crate) const DECISIVE: [&str; 9] = [
    FORCED,
    HISTORY,
    OLDER_HISTORY,
    LOST,
    OWN_URLS,
    PEERS,
    REJOIN,
    REPAIRS,
    SHADOW,
];
/// Largest note that is read, in bytes.
const BYTES_MAX: u64 = 2 << 20;
/// The same for a lineage. It suffices for millions of branches.
const LINEAGE_BYTES_MAX: u64 = 512 << 20;

/// Flags that have had their effect on this directory, and have none at a later start.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Forced {
    /// Last value of `--survivor` with which the member has run.
    pub survivor: Option<String>,
    /// The values before it, newest first. A rollback of the configuration can bring any of them back.
    pub earlier_survivors: Vec<String>,
    /// True if `--force-new-cluster` has been set ever since the member had no data.
    pub has_joined_with_flag: bool,
}

/// Number of earlier values of `--survivor` that are kept.
const EARLIER_SURVIVORS_MAX: usize = 64;

impl Forced {
    /// Returns true if the member has run with this value of `--survivor`.
    pub(crate) fn has_used(&self, survivor: &String) -> bool {
        self.survivor.as_ref() == Some(survivor) || self.earlier_survivors.contains(survivor)
    }

    /// Records that the member runs with this value of `--survivor`.
    pub(crate) fn record_survivor(&mut self, survivor: &String) {
        if !self.has_used(survivor) {
            if let Some(previous) = self.survivor.replace(survivor.clone()) {
                self.earlier_survivors.insert(0, previous);
            }
            self.earlier_survivors.truncate(EARLIER_SURVIVORS_MAX);
        }
    }
}

/// A note that holds only for the member with these ids.
#[derive(Debug, Serialize, Deserialize)]
struct Owned<T> {
    cluster_id: u64,
    member_id: u64,
    value: T,
}

fn read_bytes(disk: &dyn Disk, path: &Path, bytes_max: u64) -> Option<Vec<u8>> {
    let file = disk.open(path, OpenMode::Read).ok()?;
    let mut bytes = vec![0; usize::try_from(file.len().ok()?.min(bytes_max)).ok()?];
    read_exact_at(&*file, &mut bytes, 0).ok()?;
    Some(bytes)
}

/// Reads the note `name`. Returns the default value if the file is missing or unreadable.
pub(crate) fn read<T: DeserializeOwned + Default>(
    disk: &dyn Disk,
    data_dir: &Path,
    name: &str,
) -> T {
    let bytes = read_bytes(disk, &data_dir.join("member").join(name), BYTES_MAX);
    serde_json::from_slice(&bytes.unwrap_or_default()).unwrap_or_default()
}

/// Replaces the note `name` atomically and durably.
pub(crate) fn write(
    disk: &dyn Disk,
    data_dir: &Path,
    name: &str,
    value: &impl Serialize,
) -> Result<(), Error> {
    let path = data_dir.join("member").join(name);
    let bytes = serde_json::to_vec(value).unwrap_or_default();
    replace_atomic(disk, &path, &bytes).map_err(disk_error("write", &path))
}

/// Reads a file that decides whether data may be discarded, and therefore has a checksum. Returns `None` if it is
/// missing or damaged. **Shape**: JSON, and a line with its CRC-32C.
pub(super) fn read_checked<T: DeserializeOwned>(disk: &dyn Disk, path: &Path) -> Option<T> {
    let text = String::from_utf8(read_bytes(disk, path, LINEAGE_BYTES_MAX)?).ok()?;
    let (json, crc) = text.trim_end().rsplit_once('\n')?;
    if crc.parse() != Ok(crc32c_append(0, json.as_bytes())) {
        return None;
    }
    serde_json::from_str(json).ok()
}

/// Writes a file for [`read_checked`].
pub(super) fn write_checked(
    disk: &dyn Disk,
    path: &Path,
    value: &impl Serialize,
) -> std::io::Result<()> {
    let json = serde_json::to_string(value).unwrap_or_default();
    let text = format!("{json}\n{}\n", crc32c_append(0, json.as_bytes()));
    replace_atomic(disk, path, text.as_bytes())
}

/// Removes a note durably, if it exists.
pub(crate) fn remove(disk: &dyn Disk, data_dir: &Path, name: &str) -> Result<(), Error> {
    let dir = data_dir.join("member");
    let path = dir.join(name);
    cancel_replacement(disk, &path).map_err(disk_error("remove", &path))?;
    match disk.remove_file(&path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
        removed => removed
            .and_then(|()| disk.sync_dir(&dir))
            .map_err(disk_error("remove", &path)),
    }
}

impl<T> Owned<T> {
    fn of(self, owner: Identity) -> Option<T> {
        ((self.cluster_id, self.member_id) == (owner.cluster_id, owner.member_id))
            .then_some(self.value)
    }
}

/// Returns the stored history if it is that of `owner`.
pub(crate) fn read_lineage(disk: &dyn Disk, data_dir: &Path, owner: Identity) -> Option<Lineage> {
    let newest = read_checked::<Owned<_>>(disk, &data_dir.join("member").join(HISTORY))?;
    Some(with_older_branches(disk, data_dir, newest.of(owner)?))
}

/// Returns a lineage with the stored branches that precede it. The branches prove that they belong to it, so they need no owner.
fn with_older_branches(disk: &dyn Disk, data_dir: &Path, mut lineage: Lineage) -> Lineage {
    if let Some(older) = read_checked(disk, &data_dir.join("member").join(OLDER_HISTORY)) {
        lineage.join(&older);
    }
    lineage
}

/// Returns the stored evidence that `owner` has lost data. A damaged note counts as evidence, and the note of another
/// member does not.
pub(super) fn read_loss(disk: &dyn Disk, data_dir: &Path, owner: Identity) -> Option<String> {
    let bytes = read_bytes(disk, &data_dir.join("member").join(LOST), BYTES_MAX)?;
    match serde_json::from_slice::<Owned<String>>(&bytes) {
        Ok(note) => note.of(owner),
        Err(_) => Some(quorate_core::LOSS_ADVICE.to_owned()),
    }
}

fn owned<T>(owner: Identity, value: T) -> Owned<T> {
    Owned {
        cluster_id: owner.cluster_id,
        member_id: owner.member_id,
        value,
    }
}

/// Stores the lineage of a member for its next start. Each call writes the newest `count` branches. All branches are written once in
/// so many terms.
///
/// # Errors
/// The directory cannot be changed. The next start may then lack a part of the lineage that is no longer in the WAL.
pub fn store_history(
    disk: &dyn Disk,
    data_dir: &Path,
    owner: Identity,
    lineage: &Lineage,
    count: usize,
) -> Result<(), Error> {
    let newest = lineage.newest(count);
    if newest != *lineage && with_older_branches(disk, data_dir, newest.clone()) != *lineage {
        let path = data_dir.join("member").join(OLDER_HISTORY);
        write_checked(disk, &path, lineage).map_err(disk_error("write", &path))?;
    }
    let path = data_dir.join("member").join(HISTORY);
    write_checked(disk, &path, &owned(owner, newest)).map_err(disk_error("write", &path))
}

/// Stores that a member has lost data, so that it never votes again under its id.
///
/// # Errors
/// The directory cannot be changed.
pub fn store_loss(
    disk: &dyn Disk,
    data_dir: &Path,
    owner: Identity,
    evidence: &str,
) -> Result<(), Error> {
    write(disk, data_dir, LOST, &owned(owner, evidence))
}

/// Stores the peer URLs of the voters that can repair a member.
///
/// # Errors
/// The directory cannot be changed.
pub fn store_sources(disk: &dyn Disk, data_dir: &Path, urls: &[Vec<String>]) -> Result<(), Error> {
    write(disk, data_dir, PEERS, &urls)
}

#[cfg(test)]
mod tests {
    use quorate_disk::SimDisk;

    use super::*;

    #[test]
    fn lineage_is_read_whole_after_each_term() {
        let disk = SimDisk::new(1);
        let dir = Path::new("/data");
        disk.create_dir_all(&dir.join("member")).unwrap();
        let owner = Identity {
            cluster_id: 1,
            member_id: 2,
        };
        let mut lineage = Lineage::default();
        for term in 1..=20 {
            let entry = quorate_wal::Entry {
                term,
                index: term,
                kind: 0,
                data: "request".into(),
            };
            lineage.extend(&[entry], term);
            store_history(&disk, dir, owner, &lineage, 4).unwrap();
            assert_eq!(read_lineage(&disk, dir, owner).as_ref(), Some(&lineage));
        }
        remove(&disk, dir, OLDER_HISTORY).unwrap();
        assert_eq!(read_lineage(&disk, dir, owner), Some(lineage.newest(4)));
    }
}
