//! The machines of an operator who follows a page.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::{env, fs};

use quorate_integration_tests::polling::eventually;
use quorate_integration_tests::{Failure, Outcome, Server, free_port};
use tempfile::TempDir;

use super::page::Block;
use crate::launch::quorate;

/// Members `m1`, `m2`, ..., and the shell variables that the pages use. All share one working directory.
pub(super) struct Site {
    servers: BTreeMap<usize, Server>,
    /// Client URL and peer URL of each member.
    urls: Vec<(String, String)>,
    /// True if the flags of each member list only the members up to itself.
    is_grown: bool,
    /// Flags of each member, in which `NAME` stands for its name.
    pub(super) further_flags: &'static str,
    variables: BTreeMap<&'static str, String>,
    dir: TempDir,
}

pub(super) fn free_url() -> String {
    format!("http://127.0.0.1:{}", free_port())
}

/// Returns a shell that stops at the first error, with the binaries under test on its `PATH`.
pub(super) fn shell(dir: &Path, script: &str) -> Command {
    let binary = quorate();
    let binaries = binary.path().parent().unwrap().display();
    let mut shell = Command::new("bash");
    shell.args(["-e", "-u", "-c", script]).stdin(Stdio::null());
    shell.current_dir(dir).env_clear();
    shell.env("PATH", format!("{binaries}:{}", env::var("PATH").unwrap()));
    shell
}

impl Site {
    /// Starts a cluster in which `$KEY` has the value `first`.
    pub(super) fn start(count: usize) -> Self {
        let mut site = Self::new(count, false);
        site.serve_all(&"quorate $FLAGS".into());
        site.sh("quoratectl put $KEY first");
        site
    }

    /// Does the same, but adds the members one by one, as kubeadm does.
    pub(super) fn grow(count: usize) -> Self {
        let mut site = Self::new(count, true);
        let start = "quorate $FLAGS".into();
        site.serve(1, &start).wait_ready().unwrap();
        for member in 2..=count {
            let add = "quoratectl member add $NAME --peer-urls $PEER_URL".into();
            site.on(member).wait_for("added", &add);
            site.serve(member, &start).wait_ready().unwrap();
        }
        site.sh("quoratectl put $KEY first");
        site
    }

    /// Creates the machines, and starts no member.
    pub(super) fn new(count: usize, is_grown: bool) -> Self {
        let mut site = Self {
            is_grown,
            servers: BTreeMap::new(),
            urls: Vec::new(),
            further_flags: "",
            variables: BTreeMap::new(),
            dir: tempfile::tempdir().unwrap(),
        };
        site.set_urls((0..count).map(|_| (free_url(), free_url())).collect());
        site.set("ETCDCTL_COMMAND_TIMEOUT", "10s");
        site.set(
            "BACKUP_URL",
            &format!("file://{}", site.path("archive").display()),
        );
        site.set("KEY", "/app/config");
        site
    }

    /// Returns the client URL and the peer URL of each member.
    pub(super) fn urls(&self) -> &[(String, String)] {
        &self.urls
    }

    /// Changes these for the following starts and commands.
    pub(super) fn set_urls(&mut self, urls: Vec<(String, String)>) {
        let peers = (1..).zip(&urls).map(|(n, (_, url))| format!("m{n}={url}"));
        self.set("INITIAL_CLUSTER", &Vec::from_iter(peers).join(","));
        let clients = Vec::from_iter(urls.iter().map(|(url, _)| url.as_str()));
        self.set("ETCDCTL_ENDPOINTS", &clients.join(","));
        self.urls = urls;
    }

    /// Returns the log of a running member since its start.
    pub(super) fn log(&self, member: usize) -> String {
        self.servers[&member].log_since_start()
    }

    pub(super) fn set(&mut self, name: &'static str, value: &str) {
        self.variables.insert(name, value.trim().to_owned());
    }

    /// Sets a variable to the output of a script.
    pub(super) fn set_from(&mut self, name: &'static str, script: &'static str) {
        self.set(name, &self.sh(script));
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Sets the variables of a member's machine for the following commands.
    pub(super) fn on(&mut self, member: usize) -> &mut Self {
        let (client, peer) = self.urls[member - 1].clone();
        let name = format!("m{member}");
        let mut initial = self.variables["INITIAL_CLUSTER"].clone();
        if self.is_grown {
            initial = Vec::from_iter(initial.split(',').take(member)).join(",");
            if member > 1 {
                initial += " --initial-cluster-state existing";
            }
        }
        let flags = format!(
            "--name {name} --data-dir {name} --listen-client-urls {client} --advertise-client-urls {client} \
             --listen-peer-urls {peer} --initial-advertise-peer-urls {peer} --initial-cluster {initial} {}",
            self.further_flags.replace("NAME", &name)
        );
        self.set("FLAGS", &flags);
        self.set("NAME", &name);
        self.set("DATA_DIR", &name);
        self.set("PEER_URL", &peer);
        self
    }

    /// Runs a block, and returns its standard output. Fails unless it succeeds and prints what the page shows.
    pub(super) fn try_run(&self, block: &Block) -> Outcome<String> {
        let output = shell(self.dir.path(), block.script)
            .envs(&self.variables)
            .output()?;
        let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
        let all = format!("{stdout}{}", String::from_utf8_lossy(&output.stderr));
        match block.missing_line(&all) {
            _ if !output.status.success() => Err(Failure::new(all).during(block.script)),
            Some(line) => Err(Failure::new(format!("no {line:?} in\n{all}"))),
            None => Ok(stdout),
        }
    }

    #[track_caller]
    pub(super) fn run(&self, block: &Block) -> String {
        self.try_run(block).unwrap()
    }

    /// Runs a script of the test's own.
    #[track_caller]
    pub(super) fn sh(&self, script: &'static str) -> String {
        self.run(&script.into())
    }

    /// Retries a block that checks a result, until it succeeds and prints `part`.
    #[track_caller]
    pub(super) fn wait_for(&self, part: &str, block: &Block) {
        eventually(part, || match self.try_run(block)? {
            output if output.contains(part) => Ok(()),
            output => Err(Failure::new(output)),
        });
    }

    /// Starts a block in another terminal. `binary` replaces the shell, so that it gets the test's signals.
    pub(super) fn spawn(&self, binary: &str, block: &Block, log: &str) -> Server {
        let script = format!("{binary}() {{ exec {binary} \"$@\"; }}\n{}", block.script);
        let mut shell = shell(self.dir.path(), &script);
        Server::spawn(shell.envs(&self.variables), self.path(log)).unwrap()
    }

    /// Starts a member with a block whose last command runs the server.
    pub(super) fn serve(&mut self, member: usize, block: &Block) -> &mut Server {
        self.stop(member);
        let server = self
            .on(member)
            .spawn("quorate", block, &format!("m{member}.log"));
        self.servers.entry(member).or_insert(server)
    }

    /// Starts all members with the same block, and waits until they serve.
    pub(super) fn serve_all(&mut self, block: &Block) {
        self.stop_all();
        for member in 1..=self.urls.len() {
            self.serve(member, block);
        }
        for server in self.servers.values_mut() {
            server.wait_ready().unwrap();
        }
    }

    pub(super) fn stop(&mut self, member: usize) {
        if let Some(mut server) = self.servers.remove(&member)
            && server.poll().unwrap().is_none()
        {
            server.terminate().unwrap();
        }
    }

    pub(super) fn stop_all(&mut self) {
        (1..=self.urls.len()).for_each(|member| self.stop(member));
    }

    pub(super) fn kill_all(&mut self) {
        for (_, mut server) in std::mem::take(&mut self.servers) {
            server.kill().unwrap();
        }
    }

    /// Stops a member, and removes its data directory.
    pub(super) fn lose(&mut self, member: usize) {
        self.stop(member);
        fs::remove_dir_all(self.path(&format!("m{member}"))).unwrap();
    }

    /// Sets `$TIME` to a time at which nothing is written. Times map to revisions to within a second.
    pub(super) fn note_time(&mut self) {
        self.set_from("TIME", "sleep 2; date -u +%FT%TZ; sleep 2");
    }

    /// Waits until all members are voters, and each has this value for `$KEY`.
    #[track_caller]
    pub(super) fn expect_value(&self, value: &str) {
        let read = "urls=${ETCDCTL_ENDPOINTS//,/ }
            for ETCDCTL_ENDPOINTS in $urls; do quoratectl get $KEY --print-value-only; done";
        self.wait_for(&format!("{value}\n").repeat(self.urls.len()), &read.into());
        let voters = "quoratectl member list | grep -c false$";
        self.wait_for(&self.urls.len().to_string(), &voters.into());
    }
}
