//! Memory limit and memory pressure of the process's control group, in version 1 or 2.
use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};

/// The control groups of a process. It may be moved to others at any time.
#[derive(Debug)]
pub(crate) struct ControlGroups {
    proc_self: PathBuf,
    mounts: Vec<Mount>,
}

/// Memory pressure in a group of version 2.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Pressure {
    /// Total time for which its tasks have waited for memory.
    pub(crate) stalled_us: u64,
    /// Its memory, including the page cache.
    pub(crate) used_bytes: u64,
}

impl ControlGroups {
    /// Finds the mounted hierarchies. `proc_self` is the folder `/proc/self`.
    pub(crate) fn find(proc_self: &Path) -> Self {
        let mounts = read_text(&proc_self.join("mountinfo"));
        Self {
            proc_self: proc_self.to_owned(),
            mounts: mounts.lines().filter_map(Mount::parse).collect(),
        }
    }

    /// Finds the groups that the process is in now.
    pub(crate) fn present(&self) -> PresentGroups<'_> {
        PresentGroups {
            mounts: &self.mounts,
            groups: read_text(&self.proc_self.join("cgroup")),
        }
    }
}

/// The groups of the process at one moment.
pub(crate) struct PresentGroups<'a> {
    mounts: &'a [Mount],
    /// Text of `/proc/self/cgroup`.
    groups: String,
}

impl PresentGroups<'_> {
    /// Returns the lowest memory limit of the process's group and of those above it, in bytes. Returns `None` if none can be read.
    /// Without a limit, version 1 has a huge number.
    pub(crate) fn memory_limit(&self) -> Option<u64> {
        let limit = |mount: &Mount| mount.memory_limit(&self.groups);
        self.mounts.iter().filter_map(limit).min()
    }

    /// Returns the pressure in the process's group. Returns `None` for version 1, or if the kernel does not track it.
    pub(crate) fn pressure(&self) -> Option<Pressure> {
        let mut mounts = self.mounts.iter().filter(|mount| mount.is_v2);
        mounts.find_map(|mount| mount.pressure(&self.groups))
    }
}

/// Mounted hierarchy of control groups that may limit memory.
#[derive(Debug)]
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
        let kind = file_system.next()?;
        let _source = file_system.next()?;
        let options = file_system.next()?;
        let is_v2 = kind == "cgroup2";
        let is_v1_memory = kind == "cgroup" && has_memory(options);
        if !is_v2 && !is_v1_memory {
            return None;
        }
        // The paths follow the mount ID, the parent ID and the device numbers. Spaces and backslashes are escaped in octal.
        let unescape = |path: &str| path.replace("\\040", " ").replace("\\134", "\\").into();
        let mut paths = mount.split(' ').skip(3).map(unescape);
        let root = paths.next()?;
        let point = paths.next()?;
        Some(Self { root, point, is_v2 })
    }

    /// Returns the path of the process's group below the mounted one, or `None` if it lies outside this mount. `groups`
    /// is the text of `/proc/self/cgroup`, with lines of the form `ID:CONTROLLERS:PATH`.
    fn own_group<'a>(&self, groups: &'a str) -> Option<&'a Path> {
        let group = groups.lines().find_map(|line| {
            let (_hierarchy_id, fields) = line.split_once(':')?;
            let (controllers, path) = fields.split_once(':')?;
            // The line of version 2 lists no controllers.
            let is_ours = if self.is_v2 {
                controllers.is_empty()
            } else {
                has_memory(controllers)
            };
            is_ours.then_some(Path::new(path))
        })?;
        group.strip_prefix(&self.root).ok()
    }

    /// Returns the lowest memory limit in bytes, from the process's group up to the mounted one. `groups` is the text
    /// of `/proc/self/cgroup`.
    fn memory_limit(&self, groups: &str) -> Option<u64> {
        let group = self.own_group(groups)?;
        let names: &[&str] = if self.is_v2 {
            &["memory.max", "memory.high"]
        } else {
            &["memory.limit_in_bytes"]
        };
        let mut paths = Vec::new();
        for folder in group.ancestors().map(|group| self.point.join(group)) {
            paths.extend(names.iter().map(|name| folder.join(name)));
        }
        // In version 1, `memory.stat` also has the limit of ancestors outside the mount. It is skipped for the
        // machine's root group, recognized by its `release_agent` file, which has no limit and whose statistics are
        // slow to read.
        let group_folder = self.point.join(group);
        if !self.is_v2 && !group_folder.join("release_agent").exists() {
            paths.push(group_folder.join("memory.stat"));
        }
        let limit = |path: &PathBuf| parse_limit(&read_text(path));
        paths.iter().filter_map(limit).min()
    }

    /// Reads the memory use and the total stall time of the process's group. Source: Linux `Documentation/accounting/psi.rst`.
    fn pressure(&self, groups: &str) -> Option<Pressure> {
        let folder = self.point.join(self.own_group(groups)?);
        let used_bytes = read_text(&folder.join("memory.current"))
            .trim()
            .parse()
            .ok()?;
        let stalls = read_text(&folder.join("memory.pressure"));
        let of_some_tasks = stalls.lines().find(|line| line.starts_with("some "))?;
        let (_, total) = of_some_tasks.split_once("total=")?;
        let stalled_us = total.parse().ok()?;
        Some(Pressure {
            stalled_us,
            used_bytes,
        })
    }
}

/// Returns the content of a file; empty if it cannot be read.
pub(crate) fn read_text(path: &Path) -> String {
    // The kernel's files report no size. With `fs::read`, each would be read in many small parts, so the buffer is
    // allocated in advance. `take` hides the file's size hint from `read_to_end`.
    let mut bytes = Vec::with_capacity(4096);
    match File::open(path).and_then(|file| file.take(u64::MAX).read_to_end(&mut bytes)) {
        Ok(_) => String::from_utf8_lossy(&bytes).into_owned(),
        Err(_) => String::new(),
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
    use std::fs;

    use super::*;

    /// Returns the limit of a process in `groups`. `mount` has the root and the file system of the folder with `files`.
    #[expect(
        clippy::disallowed_methods,
        reason = "these files stand for those of the kernel"
    )]
    fn limit(groups: &str, mount: (&str, &str), files: &[(&str, &str)]) -> Option<u64> {
        let dir = tempfile::tempdir().unwrap();
        let point = dir.path().join("fs");
        let (root, file_system) = mount;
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
        ControlGroups::find(dir.path()).present().memory_limit()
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
