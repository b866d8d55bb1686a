//! Records of the checks that a commit has passed, from which `dist` writes its page of evidence.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use crate::workspace::{root, target_dir};

/// Kinds of checks, each with what it shows.
pub(crate) const KINDS: [(&str, &str); 9] = [
    ("tests", "Tests of the repository"),
    ("seeds", "Simulated clusters under faults"),
    ("mutants", "Planted bugs that the simulator finds"),
    ("chaos", "Real clusters under faults"),
    ("recordings", "Recorded responses of etcd"),
    ("mixed", "Clusters with members of etcd"),
    ("upgrades", "Upgrades from the last release, and back"),
    ("robustness", "The robustness suite of etcd"),
    ("platforms", "Packages, images, platforms and the chart"),
];

/// Returns the commit of the working tree and the file of its records, or `None` if the tree differs from it. Each line of the
/// file is a JSON object with `kind`, `command`, `passed` and `count`.
pub(crate) fn records_of_tree() -> Option<(String, PathBuf)> {
    let git = |args: &[&str]| {
        let output = Command::new("git")
            .current_dir(root())
            .args(args)
            .output()
            .ok()?;
        output
            .status
            .success()
            .then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
    };
    git(&["status", "--porcelain"]).filter(String::is_empty)?;
    let commit = git(&["rev-parse", "HEAD"])?;
    let folder = target_dir().ok()?.join("evidence");
    fs::create_dir_all(&folder).ok()?;
    let path = folder.join(&commit);
    Some((commit, path))
}
