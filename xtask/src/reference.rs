//! The real programs of etcd, with which `ci --reference` runs all tests.

use std::error::Error;
use std::path::{self, Path, PathBuf};
use std::process::Command;

/// Servers in the folder, and the variable in which the tests look for each.
const SERVERS: [(&str, &str); 4] = [
    ("etcd", "QUORATE_REFERENCE_ETCD"),
    ("3.8/etcd", "QUORATE_REFERENCE_ETCD_3_8"),
    ("3.6/etcd", "QUORATE_REFERENCE_ETCD_3_6"),
    ("3.5/etcd", "QUORATE_REFERENCE_ETCD_3_5"),
];

/// Other programs in the folder. The tests look for them next to their server.
const TOOLS: [&str; 4] = ["etcdctl", "etcdutl", "3.6/etcdutl", "3.5/etcdutl"];

/// A folder that has all programs of etcd that the tests need.
#[derive(Clone, Debug)]
pub(crate) struct Reference {
    dir: PathBuf,
}

impl Reference {
    /// Checks that `dir` has all programs. The error lists the missing ones.
    pub(crate) fn in_dir(dir: &Path) -> Result<Self, Box<dyn Error>> {
        let dir = path::absolute(dir)?;
        let programs = SERVERS.iter().map(|(file, _)| *file).chain(TOOLS);
        let missing: Vec<_> = programs.filter(|file| !dir.join(file).is_file()).collect();
        if missing.is_empty() {
            return Ok(Self { dir });
        }
        Err(format!("{} lacks {}", dir.display(), missing.join(", ")).into())
    }

    /// Tells the tests of `command` where the programs are, and forbids them to skip anything.
    pub(crate) fn pass_to(&self, command: &mut Command) {
        command.envs(SERVERS.map(|(file, variable)| (variable, self.dir.join(file))));
        command.env("QUORATE_NO_SKIPS", "1");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn folder_without_all_programs_is_refused_with_their_names() {
        let error = Reference::in_dir(&crate::workspace::root()).unwrap_err();
        let missing =
            "lacks etcd, 3.8/etcd, 3.6/etcd, 3.5/etcd, etcdctl, etcdutl, 3.6/etcdutl, 3.5/etcdutl";
        assert!(error.to_string().ends_with(missing), "{error}");
    }
}
