//! Mounts of a test, in its own temporary directories.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use quorate_integration_tests::skip;

/// A mount, which ends when this is dropped.
pub(super) struct Mount(PathBuf);

impl Mount {
    /// Runs `mount` with these arguments and the directory. Reports a skipped test if that is not permitted.
    pub(super) fn new(args: &[&str], dir: &Path) -> Option<Mount> {
        fs::create_dir_all(dir).unwrap();
        let output = Command::new("mount").args(args).arg(dir).output();
        if !output.is_ok_and(|output| output.status.success()) {
            skip(&format!("`mount {}` is not possible", args.join(" "))).unwrap();
            return None;
        }
        Some(Mount(dir.to_owned()))
    }

    pub(super) fn tmpfs(dir: &Path) -> Option<Mount> {
        Self::new(&["-t", "tmpfs", "quorate-it"], dir)
    }

    pub(super) fn bind(source: &Path, dir: &Path) -> Option<Mount> {
        Self::new(&["--bind", source.to_str().unwrap()], dir)
    }
}

impl Drop for Mount {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("-l").arg(&self.0).status();
    }
}
