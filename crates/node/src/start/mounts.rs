//! Finds a volume that should be mounted and is not. Its mount point looks like a disk that has lost its data.
#![expect(
    clippy::disallowed_methods,
    reason = "it reads only files of the system"
)]
use std::fs;
use std::path::{Path, PathBuf};

/// Returns the mount point in `/etc/fstab` that contains `dir`, if nothing is mounted there.
pub(super) fn missing_volume(dir: &Path) -> Option<PathBuf> {
    let wanted = fs::read_to_string("/etc/fstab").ok()?;
    let mounted = fs::read_to_string("/proc/self/mounts").ok()?;
    missing_among(&wanted, &mounted, dir)
}

/// Returns a mount point in the table `wanted` that contains `dir` and is not in the table `mounted`. Ignores `/`.
fn missing_among(wanted: &str, mounted: &str, dir: &Path) -> Option<PathBuf> {
    let dir = resolved(dir);
    let is_mounted = |point: &PathBuf| mount_points(mounted).any(|other| other == *point);
    let mut containing_dir = mount_points(wanted)
        .map(|point| resolved(&point))
        .filter(|point| dir.starts_with(point));
    containing_dir.find(|point| point.parent().is_some() && !is_mounted(point))
}

/// Returns the mount points in a table in the format of `/etc/fstab`, which has them in its second column, and writes a
/// space as `\040`.
fn mount_points(table: &str) -> impl Iterator<Item = PathBuf> {
    let lines = table
        .lines()
        .filter(|line| !line.trim_start().starts_with('#'));
    let points = lines.filter_map(|line| line.split_whitespace().nth(1));
    points
        .filter(|point| point.starts_with('/'))
        .map(|point| point.replace("\\040", " ").into())
}

/// Resolves the links in the part of a path that exists.
fn resolved(path: &Path) -> PathBuf {
    let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    let resolve = |ancestor: &Path| {
        let canonical = ancestor.canonicalize().ok()?;
        let remainder = path.strip_prefix(ancestor).ok()?;
        Some(canonical.join(remainder))
    };
    path.ancestors()
        .find_map(resolve)
        .unwrap_or_else(|| path.clone())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_listed_volume_around_the_directory_counts() {
        let wanted = "a / ext4\nb none swap\n#c /none/off xfs\nd /none/my\\040etcd/ xfs nofail\n";
        let missing = |mounted, dir| missing_among(wanted, mounted, Path::new(dir));
        assert_eq!(
            missing("", "/none/my etcd/data"),
            Some("/none/my etcd".into())
        );
        assert_eq!(
            missing("d /none/my\\040etcd xfs", "/none/my etcd/data"),
            None
        );
        assert_eq!(missing("", "/none/my etcd2"), None);
        assert_eq!(missing("", "/none/off/data"), None);
    }
}
