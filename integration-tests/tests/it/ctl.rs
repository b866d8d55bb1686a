//! Compares the command line with etcdctl 3.7.1, each with its own server.
//!
//! `ctl_script.txt` and `ctl_cluster_script.txt` contain command lines and, after `----`, their expected output and exit status.
//! Lines of standard error begin with `! `. If `QUORATE_REWRITE` is set, the expected part is written again with the programs in
//! `QUORATECTL_BIN` and `QUORATE_BIN`, which were the real etcdctl and etcd. Ids, ports, leases and times are replaced by fixed
//! names. A command line takes such a value as `$NAME`.

mod commands;
mod connections;
mod container;
mod failover;
mod locks;
mod offline;
mod program;
mod shell;
mod streams;
mod utilities;

use std::env;
use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::path::{Path, PathBuf};
use std::process::Child;
use std::thread;
use std::time::{Duration, Instant};

use quorate_integration_tests::{Ctl, ctl_ok};

use crate::launch::start_member;

/// Time limit for commands that do not end by themselves.
const ENDLESS: Duration = Duration::from_secs(3);
const LIMIT: Duration = Duration::from_secs(20);

/// Returns a link with the name etcdctl to the command line under test, since the program prints its own name.
fn program(dir: &Path) -> PathBuf {
    program::link(dir, "etcdctl")
}

struct Session {
    program: PathBuf,
    endpoint: String,
    /// Texts that differ between runs, with their replacements.
    masks: Vec<(String, &'static str)>,
    lease: String,
}

impl Session {
    fn new(program: PathBuf, endpoint: String) -> Session {
        let mut session = Session {
            program,
            masks: vec![(endpoint.clone(), "ENDPOINT")],
            endpoint,
            lease: String::new(),
        };
        session.read_ids();
        session
    }

    /// Reads the cluster and member ids, which depend on the ports.
    fn read_ids(&mut self) {
        let answer = self.run("member list -w json", "");
        let field = |name: &str| {
            let from = answer.find(name).unwrap() + name.len();
            let digits = answer[from..].chars().take_while(char::is_ascii_digit);
            digits.collect::<String>()
        };
        let peer = answer
            .split("\"peerURLs\":[\"http://")
            .nth(1)
            .unwrap()
            .split('"')
            .next()
            .unwrap()
            .to_owned();
        self.masks.push((peer, "PEER"));
        for (name, mask) in [("\"cluster_id\":", "CLUSTER"), ("\"member_id\":", "MEMBER")] {
            let id = field(name);
            let hex = format!("{:x}", id.parse::<u64>().unwrap());
            self.masks.push((id, mask));
            self.masks.push((hex, mask));
        }
    }

    /// Runs a command line. Returns its output and exit status, with replacements.
    fn run(&mut self, line: &str, stdin: &str) -> String {
        let mut line = line.replace("$LEASE", &self.lease);
        // The last text of a mask is the one that command lines take.
        for (text, mask) in self.masks.iter().rev() {
            line = line.replace(&format!("${mask}"), text);
        }
        let mut child = Ctl::of(&self.program)
            .flag("--endpoints", &self.endpoint)
            .args(split(&line))
            .spawn();
        // A command that reads no input may have ended already.
        let _ = child.stdin.take().unwrap().write_all(stdin.as_bytes());
        let is_endless = line.starts_with("watch ") || line.starts_with("lease keep-alive");
        let ended = wait(&mut child, if is_endless { ENDLESS } else { LIMIT });
        let out = read(child.stdout.take().unwrap());
        let errors = read(child.stderr.take().unwrap());
        if let Some(lease) = out
            .strip_prefix("lease ")
            .filter(|_| line.starts_with("lease grant"))
        {
            self.lease = lease[..16].to_owned();
            self.masks.push((self.lease.clone(), "LEASE"));
            let number = i64::from_str_radix(&self.lease, 16).unwrap().to_string();
            self.masks.push((number, "LEASE"));
        }
        if let Some(id) = out.split_whitespace().nth(1)
            && line.starts_with("member add")
        {
            let number = u64::from_str_radix(id, 16).unwrap().to_string();
            self.masks.push((number, "ADDED"));
            self.masks.push((id.to_owned(), "ADDED"));
        }
        let own = |line: &&str| !line.starts_with("{\"level\"") && !line.starts_with("stty:");
        let errors: String = errors
            .lines()
            .filter(own)
            .map(|line| format!("! {line}\n"))
            .collect();
        self.mask(format!("{out}{errors}{ended}"))
    }

    fn mask(&self, mut text: String) -> String {
        for (from, to) in &self.masks {
            text = text.replace(from, to);
        }
        text.lines().map(mask_line).collect::<Vec<_>>().join("\n")
    }
}

/// Replaces times, and removes the padding and the order that depend on ids.
fn mask_line(line: &str) -> String {
    for word in ["took = ", "]. took "] {
        if let Some((before, _)) = line.split_once(word) {
            return format!("{before}{word}TIME");
        }
    }
    if let Some(members) = line.strip_prefix("ETCD_INITIAL_CLUSTER=") {
        let mut members: Vec<&str> = members.trim_matches('"').split(',').collect();
        members.sort_unstable();
        return format!("ETCD_INITIAL_CLUSTER=\"{}\"", members.join(","));
    }
    if line.starts_with("Member ") {
        return line.split_whitespace().collect::<Vec<_>>().join(" ");
    }
    line.trim_end().to_owned()
}

fn read(mut from: impl std::io::Read) -> String {
    let mut bytes = Vec::new();
    from.read_to_end(&mut bytes).unwrap();
    String::from_utf8_lossy(&bytes).into_owned()
}

/// Waits for the end of a command and returns its exit status. Kills it after the time limit.
fn wait(child: &mut Child, limit: Duration) -> String {
    let deadline = Instant::now() + limit;
    while Instant::now() < deadline {
        if let Some(status) = child.try_wait().unwrap() {
            return format!("exit {}", status.code().unwrap());
        }
        thread::sleep(Duration::from_millis(5));
    }
    child.kill().unwrap();
    child.wait().unwrap();
    "does not end".to_owned()
}

/// Splits a line into words. `'...'` is a single word.
fn split(line: &str) -> Vec<String> {
    let mut words = Vec::new();
    let mut rest = line.trim();
    while !rest.is_empty() {
        let (word, after) = match rest.strip_prefix('\'') {
            Some(quoted) => quoted.split_once('\'').unwrap(),
            None => rest.split_once(' ').unwrap_or((rest, "")),
        };
        words.push(word.to_owned());
        rest = after.trim_start();
    }
    words
}

#[test]
fn quoratectl_output_matches_etcdctl() {
    run_script("tests/it/ctl_script.txt");
}

#[test]
fn output_of_cluster_commands_matches_etcdctl() {
    run_script("tests/it/ctl_cluster_script.txt");
}

fn run_script(path: &str) {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join(path);
    let text = fs::read_to_string(&script).unwrap();
    let (setup, _server) = start_member(&[]);
    let dir = tempfile::tempdir().unwrap();
    let mut session = Session::new(program(dir.path()), setup.endpoint());
    // Peer address of a member that never starts.
    let spare = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = spare.local_addr().unwrap().to_string();
    session.masks.push((address, "SPARE"));
    let mut fresh = String::new();
    let mut wrong = Vec::new();
    for block in text.split("\n\n").filter(|block| !block.trim().is_empty()) {
        let (line, want) = block
            .split_once("\n----\n")
            .unwrap_or((block.trim_end(), ""));
        let (command, stdin) = line.split_once(" <<< ").unwrap_or((line, ""));
        let got = session.run(command, &stdin.replace("\\n", "\n"));
        // An empty line would end the block.
        let got = got.replace("\n\n", "\n~\n").replace("\n\n", "\n~\n");
        let got = if got.starts_with('\n') {
            format!("~{got}")
        } else {
            got
        };
        if got != want.trim_end() {
            wrong.push(format!("{line}\n  want {want:?}\n  got  {got:?}"));
        }
        fresh += &format!("{line}\n----\n{got}\n\n");
    }
    if env::var_os("QUORATE_REWRITE").is_some() {
        fs::write(script, fresh.trim_end().to_owned() + "\n").unwrap();
        return;
    }
    assert!(
        wrong.is_empty(),
        "{} answers differ\n{}",
        wrong.len(),
        wrong.join("\n")
    );
}

#[test]
fn unresponsive_endpoint_does_not_block_quoratectl() {
    let (setup, _server) = start_member(&[]);
    // The kernel accepts connections for this listener although no process does.
    let still = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let endpoints = format!("{},{}", still.local_addr().unwrap(), setup.endpoint());
    let dir = tempfile::tempdir().unwrap();
    let mut session = Session::new(program(dir.path()), endpoints);
    assert_eq!(session.run("put a b", ""), "OK\nexit 0");
}

#[test]
fn lease_is_reported_as_expired_while_no_server_is_reachable() {
    let (setup, mut server) = start_member(&[]);
    let dir = tempfile::tempdir().unwrap();
    let program = program(dir.path());
    let granted = ctl_ok(&setup.endpoint(), "lease grant 5");
    let id = granted.split(' ').nth(1).unwrap();
    let mut child = Ctl::of(&program)
        .flag("--endpoints", setup.endpoint())
        .args(["lease", "keep-alive", id])
        .spawn();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    assert!(lines.next().unwrap().unwrap().contains("keepalived"));
    server.kill().unwrap();
    let begun = Instant::now();
    while child.try_wait().unwrap().is_none() && begun.elapsed() < LIMIT {
        thread::sleep(Duration::from_millis(50));
    }
    child.kill().unwrap();
    child.wait().unwrap();
    let last = lines.last().map(Result::unwrap);
    assert_eq!(last, Some(format!("lease {id} expired or revoked.")));
}
