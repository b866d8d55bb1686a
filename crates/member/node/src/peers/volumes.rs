//! Members remember each other's volumes, so that one whose volume is not mounted is not taken for one with an empty disk.
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use quorate_core::{LineageSummary, Volumes};
use quorate_disk::mounts;
use quorate_proto::etcdserverpb::Member;

use crate::config::Config;
use crate::data_dir::SNAP_DIR;

/// The volumes of each member, as of its last contact. Nothing of it is stored: a member that restarts learns it from the others.
#[derive(Clone, Debug, Default)]
pub struct KnownVolumes(BTreeMap<u64, Volumes>);

impl KnownVolumes {
    /// Returns the knowledge of a member that has just started.
    #[must_use]
    pub fn new(own_id: u64, own: Volumes) -> Self {
        Self(BTreeMap::from([(own_id, own)]))
    }

    /// Takes in what a summary tells about these `members`. Its sender knows best about itself, and otherwise only fills gaps.
    pub fn learn(&mut self, summary: &LineageSummary, members: &[Member]) {
        for member in members {
            if let Some(told) = summary.volumes.get(&member.id)
                && (member.id == summary.member_id || !self.0.contains_key(&member.id))
            {
                self.0.insert(member.id, told.clone());
            }
        }
    }

    /// Returns the volumes of these `members`, by their IDs.
    #[must_use]
    pub fn of(&self, members: &[Member]) -> BTreeMap<u64, Volumes> {
        let entry = |member: &Member| Some((member.id, self.0.get(&member.id)?.clone()));
        members.iter().filter_map(entry).collect()
    }
}

/// Returns the volumes of this member's directories.
pub(crate) fn own_volumes(config: &Config) -> Volumes {
    let entry = |dir: PathBuf| {
        let point = mounts::mount_point_of(&dir)?;
        Some((dir.display().to_string(), point.display().to_string()))
    };
    directories(config).into_iter().filter_map(entry).collect()
}

/// Returns the directories of a member that may each have a volume.
pub(crate) fn directories(config: &Config) -> [PathBuf; 3] {
    let data_dir = &config.data_dir;
    [data_dir.clone(), data_dir.join(SNAP_DIR), config.wal_dir()]
}

/// Returns the mount point of a volume that has held a directory `before`, if that directory is `now` on a file system above it.
pub(crate) fn missing_volume<'a>(before: &'a Volumes, now: &Volumes) -> Option<&'a Path> {
    before.iter().find_map(|(dir, point)| {
        let current = now.get(dir)?;
        let is_missing = point != current && Path::new(point).starts_with(current);
        is_missing.then(|| Path::new(point))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::start::applicant::tests::members;

    fn volumes(dir: &str, point: &str) -> Volumes {
        Volumes::from([(dir.to_owned(), point.to_owned())])
    }

    #[test]
    fn volume_is_missing_only_if_the_same_directory_has_fallen_to_a_file_system_above() {
        let before = volumes("/mnt/a/etcd", "/mnt/a");
        let missing = |dir, point| missing_volume(&before, &volumes(dir, point));
        assert_eq!(missing("/mnt/a/etcd", "/"), Some(Path::new("/mnt/a")));
        assert_eq!(missing("/mnt/a/etcd", "/mnt/a"), None);
        assert_eq!(missing("/mnt/a/etcd", "/mnt/a/etcd"), None);
        assert_eq!(missing("/var/lib/etcd", "/"), None);
    }

    #[test]
    fn only_a_member_itself_corrects_what_is_known_about_it() {
        let members = members("ABC");
        let summary = |member_id, point| LineageSummary {
            member_id,
            volumes: (1..=9).map(|id| (id, volumes("/a", point))).collect(),
            ..LineageSummary::default()
        };
        let mut known = KnownVolumes::new(1, volumes("/a", "own"));
        known.learn(&summary(2, "by 2"), &members);
        known.learn(&summary(3, "by 3"), &members);
        let points = Vec::from_iter(known.0.values().map(|volumes| &volumes["/a"]));
        assert_eq!(points, ["own", "by 2", "by 3"]);
    }
}
