use std::io::{BufRead as _, BufReader, Lines};
use std::path::Path;
use std::process::{Child, ChildStderr, Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};

/// A member with free ports that the system chooses.
struct Member {
    process: Child,
    log: Lines<BufReader<ChildStderr>>,
}

impl Member {
    fn start(data_dir: &Path) -> Self {
        let mut process = Command::new(env!("CARGO_BIN_EXE_quorate"))
            .arg(format!("--data-dir={}", data_dir.display()))
            .args([
                "--listen-client-urls=http://127.0.0.1:0",
                "--advertise-client-urls=http://127.0.0.1:0",
                "--listen-peer-urls=http://127.0.0.1:0",
                "--initial-advertise-peer-urls=http://127.0.0.1:0",
                "--initial-cluster=default=http://127.0.0.1:0",
            ])
            .env_clear()
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let log = BufReader::new(process.stderr.take().unwrap()).lines();
        Self { process, log }
    }

    /// Reads the log up to a message. Returns the line with this message.
    fn wait_for(&mut self, message: &str) -> String {
        let mut lines = self.log.by_ref().map(Result::unwrap);
        let found = lines.find(|line| line.contains(message));
        found.unwrap_or_else(|| panic!("it ended without {message:?}"))
    }

    /// Stops the member with SIGTERM, and checks that it ends by this signal.
    fn terminate(mut self) {
        kill_process(Pid::from_child(&self.process), Signal::TERM).unwrap();
        let status = self.process.wait().unwrap();
        assert_eq!(status.code(), None, "{status}");
    }
}

#[test]
fn start_waits_for_locked_data_dir_until_unlocked_or_signalled() {
    const WAITS: &str =
        "the data directory is in use by another process; waiting for that process to exit";
    const SERVES: &str = "serving client traffic";
    let dir = tempfile::tempdir().unwrap();
    let mut first = Member::start(dir.path());
    first.wait_for(SERVES);
    let mut second = Member::start(dir.path());
    second.wait_for(WAITS);
    let mut third = Member::start(dir.path());
    third.wait_for(WAITS);
    third.terminate();
    first.terminate();
    second.wait_for(SERVES);
    second.terminate();
}

#[test]
fn log_contains_actual_port_if_port_0_is_configured() {
    let dir = tempfile::tempdir().unwrap();
    let mut member = Member::start(dir.path());
    let line = member.wait_for("serving client traffic");
    assert!(!line.contains("127.0.0.1:0"), "{line}");
    member.terminate();
}
