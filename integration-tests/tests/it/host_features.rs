//! Tests of the features that depend on the host: the journal of systemd, memory and processors.

use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;
use std::{fs, thread};

use quorate_integration_tests::polling::{eventually, wait_for, wait_until};
use quorate_integration_tests::{Failure, KillOnDrop, free_port, skip};
use rustix::io::Errno;
use rustix::process::{Resource, getrlimit};

use crate::assertions::assert_has;
use crate::c_compiler::compile;
use crate::launch::quorate;

const TIMEOUT: Duration = Duration::from_secs(60);
/// Number of the capability to lock any amount of memory.
const CAP_IPC_LOCK: u32 = 14;

/// Returns the command for a server in `dir`, which a shell starts after the words of `prefix`.
fn server(dir: &Path, prefix: &str, flag: &str) -> Command {
    let [client, peer] = [(); 2].map(|()| format!("http://127.0.0.1:{}", free_port()));
    let mut command = Command::new("sh");
    command
        .args(["-c", &format!("{prefix} \"$0\" \"$@\"")])
        .arg(quorate().path())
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
    let _server = KillOnDrop(command().spawn().unwrap());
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
    assert_has(
        &log,
        &["RLIMIT_MEMLOCK is 65536 bytes", "LimitMEMLOCK=infinity"],
    );
}

#[test]
fn heap_and_database_file_are_locked() {
    if !may_lock_without_limit() && getrlimit(Resource::Memlock).maximum.is_some() {
        return skip("all: this process has a limit of locked memory").unwrap();
    }
    let dir = tempfile::tempdir().unwrap();
    let server = KillOnDrop(
        server(dir.path(), "exec", "--memory-mlock")
            .spawn()
            .unwrap(),
    );
    let maps = eventually("the database is locked", || {
        let maps = fs::read_to_string(format!("/proc/{}/smaps", server.0.id())).unwrap();
        let after_file = maps
            .split_once("member/snap/db")
            .map_or("", |(_, after)| after);
        let locked = after_file
            .lines()
            .find_map(|line| line.strip_prefix("Locked:"));
        match locked.is_some_and(|size| size.trim() != "0 kB") {
            true => Ok(maps),
            false => Err(Failure::new(maps)),
        }
    });
    let flags = maps.lines().filter(|line| line.starts_with("VmFlags:"));
    let writable: Vec<&str> = flags.filter(|flags| flags.contains(" wr ")).collect();
    assert!(
        !writable.is_empty() && writable.iter().all(|flags| flags.contains(" lo ")),
        "{maps}"
    );
}

/// Starts a server, and returns it when it serves, with its log so far.
fn serving(dir: &Path, prefix: &str, flag: &str) -> (KillOnDrop, String) {
    let path = dir.join("log");
    let log = fs::File::create(&path).unwrap();
    let server = KillOnDrop(server(dir, prefix, flag).stderr(log).spawn().unwrap());
    let log = || fs::read_to_string(&path).unwrap();
    wait_for("serving client traffic", log);
    (server, log())
}

/// Returns the number with this name in the text of a file `status` of `/proc`.
fn status_number(status: &str, name: &str) -> u64 {
    let value = status.lines().find_map(|line| line.strip_prefix(name));
    let number = value.unwrap().split_whitespace().next();
    number.unwrap().parse().unwrap()
}

#[test]
fn server_has_no_huge_pages() {
    let dir = tempfile::tempdir().unwrap();
    let (server, _) = serving(dir.path(), "exec", "--name=default");
    let status = fs::read_to_string(format!("/proc/{}/status", server.0.id())).unwrap();
    assert_eq!(status_number(&status, "THP_enabled:"), 0);
}

#[test]
fn idle_connection_threads_sleep() {
    let dir = tempfile::tempdir().unwrap();
    let (server, _) = serving(dir.path(), "GOMAXPROCS=7 exec", "--memory-limit=1GiB");
    let sleeps = || -> Vec<u64> {
        let tasks = fs::read_dir(format!("/proc/{}/task", server.0.id())).unwrap();
        let statuses =
            tasks.filter_map(|task| fs::read_to_string(task.ok()?.path().join("status")).ok());
        let of_connections = statuses.filter(|status| status.starts_with("Name:\tconn-"));
        of_connections
            .map(|status| status_number(&status, "voluntary_ctxt_switches:"))
            .collect()
    };
    // The threads may still be starting. With a tick every 20 ms, no second would be that quiet.
    eventually("the threads are idle", || {
        let before = sleeps();
        thread::sleep(Duration::from_secs(1));
        let after = sleeps();
        if before.len() == 7 && before.iter().zip(&after).all(|(old, new)| new - old <= 5) {
            return Ok(());
        }
        Err(Failure::new(format!("{before:?} {after:?}")))
    });
}

#[test]
fn memory_limit_comes_from_the_flag_or_else_from_the_environment() {
    for (flag, mib, source) in [
        ("--max-procs=64", 96, "GOMEMLIMIT"),
        ("--memory-limit=128MiB", 128, "--memory-limit"),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let (_server, log) = serving(dir.path(), "GOMEMLIMIT=96MiB GOMAXPROCS=64 exec", flag);
        let expected = format!(
            r#""memory-limit-bytes":{},"memory-limit-source":"{source}","processors":64,"connection-threads":{},"#,
            mib << 20,
            mib / 32
        );
        assert!(log.contains(&expected), "{log}");
        let small_cache = format!(r#""cache-bytes":{},"#, (mib << 20) / 32);
        assert_eq!(log.contains(&small_cache), source != "GOMEMLIMIT", "{log}");
    }
}

#[test]
fn background_threads_yield_to_a_process_of_any_priority() {
    let dir = tempfile::tempdir().unwrap();
    let (server, _) = serving(dir.path(), "exec nice -n 5", "--name=default");
    let nice = |task: &Path| -> Option<i32> {
        let stat = fs::read_to_string(task.join("stat")).ok()?;
        stat.rsplit_once(") ")?.1.split(' ').nth(16)?.parse().ok()
    };
    let process = Path::new("/proc").join(server.0.id().to_string());
    let expected = (nice(&process).unwrap() + 10).min(19);
    wait_until("a thread has the expected priority", || {
        let tasks = fs::read_dir(process.join("task")).unwrap();
        let highest = tasks.filter_map(|task| nice(&task.ok()?.path())).max();
        highest == Some(expected)
    });
}

/// Returns the prefix for [`server`] with which a system call fails.
fn refusing(dir: &Path, call: &str, error: Errno) -> String {
    let program = dir.join("refuse_call");
    compile(include_str!("refuse_call.c"), &program, &[]);
    format!("exec {} {call} {}", program.display(), error.raw_os_error())
}

#[test]
fn sandbox_without_threads_is_named_as_the_cause() {
    let dir = tempfile::tempdir().unwrap();
    let prefix = refusing(dir.path(), "clone3", Errno::PERM);
    for flag in ["--name=default", "--log-level=bogus"] {
        let log = refusal(server(dir.path(), &prefix, flag));
        assert_has(&log, &["cannot start a thread", "clone3"]);
    }
}

#[test]
fn kernel_that_cannot_lock_pages_on_use_only_causes_a_warning() {
    let dir = tempfile::tempdir().unwrap();
    let prefix = refusing(dir.path(), "mlockall", Errno::INVAL);
    let (_server, log) = serving(dir.path(), &prefix, "--memory-mlock");
    assert_has(&log, &["locks only the database file"]);
}
