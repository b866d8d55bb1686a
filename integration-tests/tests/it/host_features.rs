//! Tests of the features that depend on the host: the journal of systemd, and locked memory.

use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};
use std::{fs, thread};

use quorate_integration_tests::{Binary, free_port, skip};
use rustix::process::{Resource, getrlimit};

const TIMEOUT: Duration = Duration::from_secs(60);
/// Number of the capability to lock any amount of memory.
const CAP_IPC_LOCK: u32 = 14;

/// Process that is killed when the test ends.
struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

/// Returns the command for a server in `dir`, which a shell starts after the words of `prefix`.
fn server(dir: &Path, prefix: &str, flag: &str) -> Command {
    let [client, peer] = [(); 2].map(|()| format!("http://127.0.0.1:{}", free_port()));
    let mut command = Command::new("sh");
    command
        .args(["-c", &format!("{prefix} \"$0\" \"$@\"")])
        .arg(Binary::quorate().unwrap().path())
        .args([
            "--listen-client-urls",
            &client,
            "--advertise-client-urls",
            &client,
        ])
        .args([
            "--listen-peer-urls",
            &peer,
            "--initial-advertise-peer-urls",
            &peer,
        ])
        .args([&format!("--initial-cluster=default={peer}"), flag])
        .env("QUORATE_JOURNAL_SOCKET", dir.join("journal"))
        .current_dir(dir)
        .stderr(Stdio::null());
    command
}

/// Returns the log of a server that must refuse to start.
fn refusal(mut command: Command) -> String {
    let output = command.stderr(Stdio::piped()).output().unwrap();
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    String::from_utf8(output.stderr).unwrap()
}

#[test]
fn server_logs_to_journal_and_does_not_start_without_one() {
    let dir = tempfile::tempdir().unwrap();
    let command = || server(dir.path(), "exec", "--log-outputs=systemd/journal");
    assert!(refusal(command()).contains("can't find journal"));
    let journal = UnixDatagram::bind(dir.path().join("journal")).unwrap();
    journal.set_read_timeout(Some(TIMEOUT)).unwrap();
    let _server = Process(command().spawn().unwrap());
    let mut bytes = vec![0; 1 << 20];
    let mut entries = std::iter::repeat_with(|| {
        let len = journal.recv(&mut bytes).unwrap();
        String::from_utf8(bytes[..len].to_vec()).unwrap()
    });
    let entry = entries
        .find(|entry| entry.contains("ready to serve client requests"))
        .unwrap();
    assert!(
        entry.starts_with("PRIORITY=6\nMESSAGE={\"level\":\"info\""),
        "{entry}"
    );
    assert!(
        entry.ends_with("}\nPACKAGE=server\nSYSLOG_IDENTIFIER=quorate\n"),
        "{entry}"
    );
}

/// Returns true if the capability counts: in a user namespace it does not.
fn may_lock_without_limit() -> bool {
    let status = fs::read_to_string("/proc/self/status").unwrap();
    let mask = status
        .lines()
        .find_map(|line| line.strip_prefix("CapEff:"))
        .unwrap();
    let users = fs::read_to_string("/proc/self/uid_map").unwrap_or_default();
    u64::from_str_radix(mask.trim(), 16).unwrap() >> CAP_IPC_LOCK & 1 == 1
        && users.contains("4294967295")
}

#[test]
fn limit_of_locked_memory_is_refused_with_remedy() {
    let without_capability = "setpriv --inh-caps=-ipc_lock --bounding-set=-ipc_lock";
    let prefix = if may_lock_without_limit() {
        without_capability
    } else {
        ""
    };
    if !Command::new("sh")
        .args(["-c", &format!("{prefix} true")])
        .status()
        .unwrap()
        .success()
    {
        return skip("all: setpriv cannot drop CAP_IPC_LOCK").unwrap();
    }
    let dir = tempfile::tempdir().unwrap();
    let log = refusal(server(
        dir.path(),
        &format!("ulimit -l 64; exec {prefix}"),
        "--memory-mlock",
    ));
    assert!(
        log.contains("RLIMIT_MEMLOCK is 65536 bytes") && log.contains("LimitMEMLOCK=infinity"),
        "{log}"
    );
}

#[test]
fn heap_and_database_file_are_locked() {
    if !may_lock_without_limit() && getrlimit(Resource::Memlock).maximum.is_some() {
        return skip("all: this process has a limit of locked memory").unwrap();
    }
    let dir = tempfile::tempdir().unwrap();
    let server = Process(
        server(dir.path(), "exec", "--memory-mlock")
            .spawn()
            .unwrap(),
    );
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let maps = fs::read_to_string(format!("/proc/{}/smaps", server.0.id())).unwrap();
        let after_file = maps
            .split_once(quorate_core::BACKEND_FILE)
            .map_or("", |(_, after)| after);
        let locked = after_file
            .lines()
            .find_map(|line| line.strip_prefix("Locked:"));
        if locked.is_some_and(|size| size.trim() != "0 kB") {
            let flags = maps.lines().filter(|line| line.starts_with("VmFlags:"));
            let writable: Vec<&str> = flags.filter(|flags| flags.contains(" wr ")).collect();
            return assert!(
                !writable.is_empty() && writable.iter().all(|flags| flags.contains(" lo ")),
                "{maps}"
            );
        }
        assert!(Instant::now() < deadline, "{maps}");
        thread::sleep(Duration::from_millis(20));
    }
}
