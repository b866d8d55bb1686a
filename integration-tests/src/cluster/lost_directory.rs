//! The data directory of a running member is deleted, moved or hidden by a mount.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::disk::SmallDisk;
use super::member::{DiskKind, Member};
use crate::failure::{Failure, Outcome};
use crate::polling::retry;

/// Time in which a member must have logged the loss, and is no longer ready.
pub(super) const NOTICE_TIMEOUT: Duration = Duration::from_secs(5);
/// Words of that log message.
const NOTICED: &str = "no longer leads to";
/// Time limit of a deletion, which fails if the member creates a file meanwhile.
const DELETE_TIMEOUT: Duration = Duration::from_secs(5);
/// Directories that take the place of the member's, parents first. Any file that it creates by path would appear in them.
const DECOYS: [&str; 3] = ["member", "member/snap", "member/wal"];
/// Size of the file system that hides a directory, in MiB.
const OVERMOUNT_MIB: u64 = 128;

/// Way in which a running member loses its data directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DirectoryLoss {
    /// The directory is deleted.
    Deleted,
    /// The directory is renamed.
    Moved,
    /// Another file system is mounted on the directory.
    Overmounted,
}

/// A member's path that leads to empty directories instead of its files.
#[derive(Debug)]
pub(super) struct LostDirectory {
    loss: DirectoryLoss,
    path: PathBuf,
    overmount: Option<SmallDisk>,
    /// Number of earlier losses in the member's log.
    logged_before: usize,
}

impl DirectoryLoss {
    /// Returns the reason why this process cannot cause it, if there is one.
    #[must_use]
    pub fn missing_requirement(self) -> Option<&'static str> {
        match self {
            DirectoryLoss::Deleted | DirectoryLoss::Moved => None,
            DirectoryLoss::Overmounted => DiskKind::Small.missing_requirement(),
        }
    }
}

impl LostDirectory {
    /// Takes the directory from a running member.
    pub(super) fn take(member: &Member, loss: DirectoryLoss) -> Outcome<LostDirectory> {
        let logged_before = member.log().matches(NOTICED).count();
        LostDirectory::take_path(member.data_dir(), loss, logged_before)
    }

    /// Checks that the member has logged the loss, and is not ready.
    pub(super) fn check_noticed(&self, member: &Member, is_ready: bool) -> Outcome {
        let loss = self.loss;
        let name = member.name();
        if is_ready {
            return Err(Failure::new(format!(
                "{name} is still ready with its directory {loss:?}"
            )));
        }
        if member.log().matches(NOTICED).count() == self.logged_before {
            return Err(Failure::new(format!(
                "{name} has not logged that its directory is {loss:?}"
            )));
        }
        Ok(())
    }

    /// Checks that nothing was created in the directories that are now at the path.
    pub(super) fn check_untouched(&self) -> Outcome {
        let decoys = DECOYS.map(|name| self.path.join(name));
        for dir in decoys.iter().chain([&self.path]) {
            for entry in fs::read_dir(dir)? {
                let path = entry?.path();
                if !decoys.contains(&path) {
                    let path = path.display();
                    return Err(Failure::new(format!(
                        "{path} was created in a foreign directory"
                    )));
                }
            }
        }
        Ok(())
    }

    /// Lets the path lead to the member's files again. After a deletion, it leads nowhere.
    pub(super) fn give_back(self) -> Outcome {
        match self.loss {
            DirectoryLoss::Deleted => fs::remove_dir_all(&self.path)?,
            DirectoryLoss::Moved => {
                fs::remove_dir_all(&self.path)?;
                fs::rename(moved_path(&self.path), &self.path)?;
            }
            DirectoryLoss::Overmounted => drop(self.overmount),
        }
        Ok(())
    }

    fn take_path(path: PathBuf, loss: DirectoryLoss, logged_before: usize) -> Outcome<Self> {
        let mut overmount = None;
        match loss {
            DirectoryLoss::Deleted => retry(DELETE_TIMEOUT, || Ok(fs::remove_dir_all(&path)?))?,
            DirectoryLoss::Moved => fs::rename(&path, moved_path(&path))?,
            DirectoryLoss::Overmounted => overmount = Some(SmallDisk::mount(&path, OVERMOUNT_MIB)?),
        }
        for name in DECOYS {
            fs::create_dir_all(path.join(name))?;
        }
        Ok(LostDirectory {
            loss,
            path,
            overmount,
            logged_before,
        })
    }
}

fn moved_path(path: &Path) -> PathBuf {
    path.with_extension("moved")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::skip::skip;

    #[test]
    fn file_that_is_created_by_path_is_found_and_is_not_given_back() {
        use DirectoryLoss::{Deleted, Moved, Overmounted};
        for loss in [Deleted, Moved, Overmounted] {
            if let Some(reason) = loss.missing_requirement() {
                skip(&format!("{loss:?}: {reason}")).unwrap();
                continue;
            }
            let dir = tempfile::tempdir().unwrap();
            let path = dir.path().join("data");
            fs::create_dir_all(path.join("member/wal")).unwrap();
            let own = path.join("member/wal/own");
            let foreign = path.join("member/wal/foreign");
            fs::write(&own, "").unwrap();

            let lost = LostDirectory::take_path(path, loss, 0).unwrap();
            assert_eq!(lost.check_untouched(), Ok(()));
            fs::write(&foreign, "").unwrap();
            let failure = lost.check_untouched().unwrap_err().to_string();
            assert!(failure.contains("wal/foreign was created"), "{failure}");

            lost.give_back().unwrap();
            assert_eq!(own.exists(), loss != Deleted);
            assert!(!foreign.exists());
        }
    }
}
