//! Mounts of a test, in its own temporary directories.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use quorate_integration_tests::skip;

use crate::c_compiler::compile;

/// A mount, which ends when this is dropped.
pub(super) struct Mount(PathBuf);

impl Mount {
    /// Runs `mount` with these arguments and the directory, which may also be an existing file. Reports a skipped test if that is
    /// not permitted.
    pub(super) fn new(args: &[&str], dir: &Path) -> Option<Mount> {
        if !dir.exists() {
            fs::create_dir_all(dir).unwrap();
        }
        let output = Command::new("mount").args(args).arg(dir).output();
        if !output.is_ok_and(|output| output.status.success()) {
            skip(&format!("`mount {}` is not possible", args.join(" "))).unwrap();
            return None;
        }
        Some(Mount(dir.to_owned()))
    }

    /// Mounts a file system with the rules of SMB on `dir/share`. Reports a skipped test if that is not possible.
    pub(super) fn smb_share(dir: &Path) -> Option<Mount> {
        if !Path::new("/usr/include/fuse3/fuse.h").exists() {
            skip("the rules of SMB: the headers of libfuse 3 are missing").unwrap();
            return None;
        }
        let [program, backing, share] =
            ["smb_share", "backing", "share"].map(|name| dir.join(name));
        compile(include_str!("smb_share.c"), &program, &["-lfuse3"]);
        fs::create_dir(&backing).unwrap();
        fs::create_dir(&share).unwrap();
        let mut server = Command::new(program);
        server.env("BACKING_DIR", backing).arg("-s").arg(&share);
        if !server.status().unwrap().success() {
            skip("the rules of SMB: FUSE cannot be mounted").unwrap();
            return None;
        }
        Some(Mount(share))
    }

    pub(super) fn path(&self) -> &Path {
        &self.0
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
