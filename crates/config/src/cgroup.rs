//! Memory limit of the process's control group, in version 1 or 2.
use std::fs;
use std::path::{Path, PathBuf};

/// Returns the lowest memory limit of the process's control group and of those above it, in bytes. `proc_self` is the folder
/// `/proc/self`. Returns `None` if none can be read. Without a limit, version 1 has a huge number.
pub(crate) fn memory_limit(proc_self: &Path) -> Option<u64> {
    let read =
        |name| Some(String::from_utf8_lossy(&fs::read(proc_self.join(name)).ok()?).into_owned());
    let (groups, mounts) = (read("cgroup")?, read("mountinfo")?);
    let mounts = mounts.lines().filter_map(Mount::parse);
    mounts.filter_map(|mount| mount.memory_limit(&groups)).min()
}

/// Mounted hierarchy of control groups that may limit memory.
struct Mount {
    /// Group that is mounted. In a container it is often the container's own.
    root: PathBuf,
    point: PathBuf,
    is_v2: bool,
}

impl Mount {
    /// Parses a line of `mountinfo`. Returns `None` for any other mount. Source: proc_pid_mountinfo(5).
    fn parse(line: &str) -> Option<Self> {
        let (mount, file_system) = line.split_once(" - ")?;
        let mut file_system = file_system.split(' ');
        let (kind, options) = (file_system.next()?, file_system.nth(1)?);
        let is_v2 = kind == "cgroup2";
        let unescape = |path: &str| path.replace("\\040", " ").replace("\\134", "\\").into();
        let mut paths = mount.split(' ').skip(3).map(unescape);
        let (root, point) = (paths.next()?, paths.next()?);
        (is_v2 || kind == "cgroup" && has_memory(options)).then_some(Self { root, point, is_v2 })
    }

    /// Returns the lowest limit from the process's group up to the mounted one. `groups` is the text of `/proc/self/cgroup`.
    fn memory_limit(&self, groups: &str) -> Option<u64> {
        let group = groups.lines().find_map(|line| {
            let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
            let is_ours = if self.is_v2 {
                controllers.is_empty()
            } else {
                has_memory(controllers)
            };
            is_ours.then_some(Path::new(path))
        })?;
        let group = group.strip_prefix(&self.root).ok()?;
        let files: &[&str] = if self.is_v2 {
            &["memory.max", "memory.high"]
        } else {
            &["memory.limit_in_bytes", "memory.stat"]
        };
        let folders = group.ancestors().map(|group| self.point.join(group));
        let paths = folders.flat_map(|folder| files.iter().map(move |file| folder.join(file)));
        paths
            .filter_map(|path| parse_limit(&fs::read_to_string(path).ok()?))
            .min()
    }
}

fn has_memory(list: &str) -> bool {
    list.split(',').any(|name| name == "memory")
}

/// Parses a file that has only a limit, or `memory.stat` of version 1, which knows the limits of groups that are not mounted.
fn parse_limit(text: &str) -> Option<u64> {
    let mut lines = text.lines();
    let inherited = lines.find_map(|line| line.strip_prefix("hierarchical_memory_limit "));
    inherited.unwrap_or(text).trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the limit of a process in `groups`. `mount` has the root and the file system of the folder with `files`.
    #[expect(
        clippy::disallowed_methods,
        reason = "these files stand for those of the kernel"
    )]
    fn limit(groups: &str, mount: (&str, &str), files: &[(&str, &str)]) -> Option<u64> {
        let dir = tempfile::tempdir().unwrap();
        let (point, (root, file_system)) = (dir.path().join("fs"), mount);
        let mounts = format!(
            "20 1 8:1 / / rw - ext4 /dev/sda rw\n30 20 0:26 {root} {} rw shared:4 - {file_system}\n",
            point.display()
        );
        fs::write(dir.path().join("mountinfo"), mounts).unwrap();
        fs::write(dir.path().join("cgroup"), groups).unwrap();
        for (path, text) in files {
            fs::create_dir_all(point.join(path).parent().unwrap()).unwrap();
            fs::write(point.join(path), text).unwrap();
        }
        memory_limit(dir.path())
    }

    #[test]
    fn lowest_limit_of_the_group_and_its_parents_counts() {
        let v2 = ("/", "cgroup2 cgroup2 rw");
        let files = [
            ("memory.max", "max\n"),
            ("a/memory.max", "300\n"),
            ("a/b/memory.max", "max\n"),
            ("a/c/memory.max", "500\n"),
            ("a/c/memory.high", "200\n"),
        ];
        assert_eq!(limit("0::/a/b\n", v2, &files), Some(300));
        assert_eq!(limit("0::/a/c\n", v2, &files), Some(200));
        assert_eq!(limit("0::/\n", v2, &files), None);
        assert_eq!(limit("0::/\n", v2, &[("memory.max", "70\n")]), Some(70));
    }

    #[test]
    fn container_of_version_1_has_its_own_group_mounted() {
        let v1 = ("/docker/1", "cgroup cgroup rw,memory");
        let groups = "5:cpu:/other\n4:memory:/docker/1\n0::/\n";
        let own = ("memory.limit_in_bytes", "500\n");
        let stat = ("memory.stat", "cache 1\nhierarchical_memory_limit 400\n");
        assert_eq!(limit(groups, v1, &[own]), Some(500));
        assert_eq!(limit(groups, v1, &[own, stat]), Some(400));
        assert_eq!(limit(groups, ("/", "cgroup cgroup rw,cpu"), &[own]), None);
    }
}
