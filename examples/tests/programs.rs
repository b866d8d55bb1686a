//! Runs the example programs.
#![expect(clippy::unwrap_used, reason = "a test ends where something is wrong")]

use std::io::{BufRead as _, BufReader, Lines, Write as _};
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::{Duration, Instant};

/// A running `durable_store`. Dropping it kills it.
struct Store {
    child: Child,
    responses: Lines<BufReader<ChildStdout>>,
}

impl Store {
    fn start(dir: &Path) -> Self {
        let mut command = Command::new(env!("CARGO_BIN_EXE_durable_store"));
        command
            .arg(dir)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped());
        let mut child = command.spawn().unwrap();
        let responses = BufReader::new(child.stdout.take().unwrap()).lines();
        Self { child, responses }
    }

    fn send(&mut self, line: &str) {
        writeln!(self.child.stdin.as_ref().unwrap(), "{line}").unwrap();
    }

    fn ask(&mut self, line: &str) -> String {
        self.send(line);
        self.responses.next().unwrap().unwrap()
    }
}

impl Drop for Store {
    fn drop(&mut self) {
        self.child.kill().unwrap();
        self.child.wait().unwrap();
    }
}

#[test]
fn durable_store_has_all_acknowledged_writes_after_each_kill() {
    let dir = tempfile::tempdir().unwrap();
    let mut acknowledged = 0;
    for writes in [1, 98, 1, 150, 0] {
        let mut store = Store::start(dir.path());
        for n in 0..acknowledged {
            assert_eq!(store.ask(&format!("get key{n}")), format!("value{n}"));
        }
        // Twenty further writes are under way at the kill.
        for n in acknowledged..acknowledged + writes + 20 {
            store.send(&format!("put key{n} value{n}"));
        }
        for response in store.responses.by_ref().take(writes) {
            assert!(response.unwrap().starts_with("revision "));
            acknowledged += 1;
        }
    }
    assert_eq!(acknowledged, 250);
}

#[test]
fn durable_store_refuses_to_start_without_its_log_or_its_database() {
    for (lost, writes) in [("wal", 2), ("wal", 110), ("db", 110)] {
        let dir = tempfile::tempdir().unwrap();
        let mut store = Store::start(dir.path());
        (0..writes).for_each(|_| drop(store.ask("put key value")));
        drop(store);
        std::fs::rename(dir.path().join(lost), dir.path().join("gone")).unwrap();
        assert!(!Store::start(dir.path()).child.wait().unwrap().success());
    }
}

#[test]
fn key_of_the_durable_store_expires_after_a_kill_and_stays_deleted() {
    let dir = tempfile::tempdir().unwrap();
    let mut store = Store::start(dir.path());
    assert_eq!(store.ask("put short value 2"), "revision 2");
    assert_eq!(store.ask("put long value 600"), "revision 3");
    drop(store);
    let mut store = Store::start(dir.path());
    let deadline = Instant::now() + Duration::from_secs(60);
    while store.ask("get short") == "value" {
        assert!(Instant::now() < deadline);
        std::thread::sleep(Duration::from_millis(100));
    }
    drop(store);
    let mut store = Store::start(dir.path());
    assert_eq!(store.ask("get short"), "not found");
    assert_eq!(store.ask("get long"), "value");
}

#[cfg(feature = "etcd-client")]
#[test]
fn three_members_go_on_without_their_leader() {
    let output = Command::new(env!("CARGO_BIN_EXE_three_members"))
        .output()
        .unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{output:?}");
    assert!(
        text.ends_with("greeting is hello\nfarewell is goodbye\n"),
        "{text}"
    );
}
