//! Three members whose flags and volumes a test changes at will, as an operator does.

use std::fs;
use std::hash::{DefaultHasher, Hasher as _};
use std::path::{Path, PathBuf};

use quorate_integration_tests::inspect::{copy_dir, files_below};
use quorate_integration_tests::polling::eventually;
use quorate_integration_tests::{Ctl, Failure, Server, ServerSetup, ctl, ctl_ok};
use tempfile::TempDir;

use super::wait_for;
use crate::launch::{members, quorate};

pub(crate) const ALL: [usize; 3] = [0, 1, 2];

pub(crate) struct Site {
    servers: [Option<Server>; 3],
    setups: [ServerSetup; 3],
    shelf: TempDir,
}

impl Site {
    /// Prepares the members `m0`, `m1` and `m2` of one new cluster.
    pub(crate) fn new() -> Self {
        let timing = ["--heartbeat-interval=50", "--election-timeout=500"];
        Self {
            setups: members(&quorate(), "http", |_| timing.map(String::from).to_vec()),
            servers: [None, None, None],
            shelf: tempfile::tempdir().unwrap(),
        }
    }

    /// Starts all three, and puts the key `real`.
    pub(crate) fn with_data(flags: &[&str]) -> Self {
        let mut site = Self::new();
        site.serve(&ALL, flags);
        site.put(0, "real");
        site.expect_key(&ALL, "real");
        site
    }

    pub(crate) fn with_variables(mut self, variables: &[(String, String)]) -> Self {
        self.setups = self.setups.map(|setup| setup.with_variables(variables));
        self
    }

    pub(crate) fn endpoint(&self, n: usize) -> String {
        self.setups[n].endpoint()
    }

    pub(crate) fn peer_url(&self, n: usize) -> String {
        self.setups[n].peer_url()
    }

    pub(crate) fn log(&self, n: usize) -> String {
        self.setups[n].log()
    }

    pub(crate) fn data_dir(&self, n: usize) -> PathBuf {
        self.setups[n].data_dir()
    }

    pub(crate) fn shelf(&self, name: &str) -> PathBuf {
        self.shelf.path().join(name)
    }

    pub(crate) fn server(&mut self, n: usize) -> &mut Server {
        self.servers[n].as_mut().unwrap()
    }

    pub(crate) fn start(&mut self, members: &[usize], flags: &[&str]) {
        for n in members {
            self.servers[*n] = Some(self.setups[*n].spawn_with(flags).unwrap());
        }
    }

    /// Starts members, and waits until they serve.
    pub(crate) fn serve(&mut self, members: &[usize], flags: &[&str]) {
        self.start(members, flags);
        members
            .iter()
            .for_each(|n| self.server(*n).wait_ready().unwrap());
    }

    pub(crate) fn kill(&mut self, members: &[usize]) {
        for n in members {
            let server = self.server(*n);
            if server.poll().unwrap().is_none() {
                server.kill().unwrap();
            }
        }
    }

    /// Waits until a member exits, and returns its exit code and what it has logged.
    pub(crate) fn wait_exit(&mut self, n: usize) -> (Option<i32>, String) {
        let server = self.server(n);
        let status = eventually("an exit", || {
            server
                .poll()?
                .ok_or_else(|| Failure::new(server.log_since_start()))
        });
        (status.code(), server.log_since_start())
    }

    #[track_caller]
    pub(crate) fn wait_logged(&mut self, n: usize, part: &str) {
        wait_for(part, || self.server(n).log_since_start());
    }

    pub(crate) fn ctl(&self, n: usize, line: &str) -> String {
        ctl(&self.setups[n].endpoint(), line)
    }

    #[track_caller]
    pub(crate) fn ctl_ok(&self, n: usize, line: &str) -> String {
        ctl_ok(&self.setups[n].endpoint(), line)
    }

    #[track_caller]
    pub(crate) fn put(&self, n: usize, key: &str) {
        wait_for("exit 0", || {
            self.ctl(n, &format!("put {key} value-of-{key}"))
        });
    }

    #[track_caller]
    pub(crate) fn expect_key(&self, members: &[usize], key: &str) {
        for n in members {
            wait_for(&format!("value-of-{key}"), || {
                self.ctl(*n, &format!("get {key}"))
            });
        }
    }

    #[track_caller]
    pub(crate) fn expect_three_voters(&self) {
        wait_for("3 of 3 voters", || self.ctl(0, "doctor"));
    }

    /// Moves the volumes of stopped members to the shelf.
    pub(crate) fn take_volumes(&self, members: &[usize], label: &str) {
        for n in members {
            fs::rename(self.data_dir(*n), self.shelf(&format!("{label}{n}"))).unwrap();
        }
    }

    /// Copies the volumes of stopped members to the shelf.
    pub(crate) fn copy_volumes(&self, members: &[usize], label: &str) {
        for n in members {
            copy_dir(&self.data_dir(*n), &self.shelf(&format!("{label}{n}"))).unwrap();
        }
    }

    /// Replaces the volumes of stopped members by those on the shelf.
    pub(crate) fn return_volumes(&self, members: &[usize], label: &str) {
        for n in members {
            fs::remove_dir_all(self.data_dir(*n)).unwrap();
            fs::rename(self.shelf(&format!("{label}{n}")), self.data_dir(*n)).unwrap();
        }
    }

    /// Restores a backup into the empty directory of a member.
    pub(crate) fn restore(&self, n: usize, backup: &Path) {
        let named = ALL.map(|n| format!("m{n}={}", self.peer_url(n))).join(",");
        Ctl::offline()
            .restore(backup, &self.data_dir(n))
            .flag("--name", format!("m{n}"))
            .flag("--initial-cluster", named)
            .flag("--initial-advertise-peer-urls", self.peer_url(n))
            .ok();
    }

    /// Saves a backup through a member.
    pub(crate) fn save_backup(&self, n: usize) -> PathBuf {
        let path = self.shelf("backup.db");
        self.ctl_ok(n, &format!("snapshot save {}", path.display()));
        path
    }
}

/// Returns the path and a checksum of each file below a directory.
pub(crate) fn files(dir: &Path) -> Vec<(PathBuf, u64)> {
    let mut paths = files_below(dir).unwrap();
    paths.sort();
    let read = |path: PathBuf| (path.clone(), checksum(&fs::read(path).unwrap()));
    paths.into_iter().map(read).collect()
}

fn checksum(bytes: &[u8]) -> u64 {
    let mut hasher = DefaultHasher::new();
    hasher.write(bytes);
    hasher.finish()
}
