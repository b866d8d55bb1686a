//! Commands `make-mirror`, `check`, `top` and `completion`.

use std::fs::File;
use std::io::{BufRead as _, BufReader, Write as _};
use std::process::Command;
use std::time::Duration;

use quorate_integration_tests::{Ctl, free_port};
use rustix::pty::{OpenptFlags, ioctl_tiocgptpeer, openpt, unlockpt};

use super::program::{Program, assert_ends};
use super::wait;
use crate::assertions::assert_has;
use crate::launch::{new_member, start_member};
use crate::proxy::Proxy;

#[test]
fn mirror_copies_keys_and_follows_changes_across_a_restart() {
    let (from, mut running) = start_member(&[]);
    let (to, _destination) = start_member(&[]);
    let source = Program::etcdctl(&from);
    let copy = Program::etcdctl(&to);
    for line in ["put a/1 x", "put a/2 y", "put other z"] {
        source.ok(line);
    }
    let _mirror = source.spawn(&format!(
        "make-mirror --prefix a/ --dest-prefix b/ {}",
        to.endpoint()
    ));
    let expect = |keys: &str| {
        copy.until("get '' --prefix", |output| {
            output.replace('\n', " ") == format!("{keys} exit 0")
        })
    };
    expect("b/1 x b/2 y");
    source.ok("del a/ --prefix");
    source.ok("put a/3 v");
    expect("b/3 v");
    running.kill().unwrap();
    let _running = from.start().unwrap();
    source.ok("put a/4 w");
    expect("b/3 v b/4 w");
    // Both deletions were one transaction, and nothing was copied twice.
    assert!(copy.ok("get b/4 -w fields").contains("\"Revision\" : 6\n"));
}

#[test]
fn mirror_starts_at_a_revision_unless_it_is_compacted() {
    let (from, _source) = start_member(&[]);
    let (to, _destination) = start_member(&["--max-txn-ops=2"]);
    let source = Program::etcdctl(&from);
    let copy = Program::etcdctl(&to);
    for line in [
        "put a/0 x",
        "put a/1 x",
        "put a/2 x",
        "del a/ --prefix",
        "put a/3 y",
        "compaction 3",
    ] {
        source.ok(line);
    }
    let line = format!("make-mirror {} --prefix a/ --max-txn-ops 2", to.endpoint());
    let compacted = source.run(&format!("{line} --rev 2"));
    assert_ends(
        &compacted,
        "Error: etcdserver: mvcc: required revision has been compacted\nexit 1",
    );
    assert_ends(
        &source.run(&format!("{line} --no-dest-prefix --dest-prefix b")),
        "choose one\nexit 128",
    );
    let _mirrors = [
        source.spawn(&format!("{line} --rev 4")),
        source.spawn(&format!("{line} --rev 6 --no-dest-prefix")),
    ];
    copy.until("get '' --prefix", |output| output == "3\ny\na/3\ny\nexit 0");
}

#[test]
fn checks_report_and_leave_no_keys() {
    let (setup, _server) = start_member(&[]);
    let ctl = Program::etcdctl(&setup);
    ctl.ok("put used/k v");
    assert_eq!(
        ctl.run("check perf --load x"),
        "Error: unknown load option x\nexit 4"
    );
    assert_eq!(
        ctl.run("check perf --prefix used/"),
        "Error: prefix \"used/\" has keys. Delete with 'etcdctl del --prefix used/' first\nexit 3"
    );
    let output = ctl.ok("check datascale --auto-compact --auto-defrag");
    assert_has(&output, &["Compacted with revision 10003\nDefragmenting"]);
    assert_has(&output, &["\nPASS: Approximate system memory used : "]);
    let perf = ctl.spawn("check perf");
    ctl.until(
        "get /etcdctl-check-perf/ --prefix --count-only -w fields",
        |output| !output.contains("\"Count\" : 0\n"),
    );
    perf.interrupt();
    let output = perf.finish();
    assert!(
        output.contains(" writes/s\n") && !output.contains("ERROR"),
        "{output}"
    );
    assert_eq!(ctl.ok("get '' --prefix"), "used/k\nv");
}

#[test]
fn top_shows_the_member_with_its_metrics() {
    let (setup, _server) = start_member(&[]);
    let ctl = Program::new("quoratectl").with("ENDPOINTS", &setup.endpoint());
    ctl.ok("put a b");
    ctl.until("top -n 1 --interval 100ms", |output| {
        let row = output
            .lines()
            .find(|line| line.contains(" default \u{2502}"))
            .unwrap_or_default();
        let cells: Vec<&str> = row.split('\u{2502}').map(str::trim).collect();
        // The role, the rate of puts, and the number of keys.
        output.contains("members 1, leader default")
            && cells.len() == 15
            && [cells[2], cells[4], cells[9]] == ["leader", "0", "1"]
    });
}

#[test]
fn top_shows_the_member_behind_a_proxy_that_advertises_another_address() {
    let (setup, _server) = start_member(&[]);
    let flags = format!("--advertise-client-url 127.0.0.1:{}", free_port());
    let proxy = Proxy::grpc(&setup.endpoint(), &flags);
    let ctl = Program::new("quoratectl").with("ENDPOINTS", &proxy.endpoint);
    ctl.until("top -n 1 --interval 100ms", |output| {
        output.contains("revision 1") && !output.contains("no response")
    });
}

#[test]
fn top_in_a_terminal_keeps_a_name_on_its_line_and_ends_with_q() {
    let setup = new_member(&[]);
    let cluster = format!("--initial-cluster=a\nb=http://{}", setup.peer_endpoint());
    let setup = setup.with_args(&["--name=a\nb", &cluster]);
    let _server = setup.start().unwrap();
    let flags = OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC;
    let mut user = File::from(openpt(flags).unwrap());
    unlockpt(&user).unwrap();
    let terminal = || ioctl_tiocgptpeer(&user, flags).unwrap();
    let ctl = Program::new("quoratectl");
    // The number of frames only ends a run that fails.
    let mut top = Command::new("setsid")
        .args(["--ctty", "--wait"])
        .arg(&ctl.path)
        .args(["top", "-n", "120", "--endpoints", &setup.endpoint()])
        .stdin(terminal())
        .stdout(terminal())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(&user).lines().map(Result::unwrap);
    let summary = lines.find(|line| line.contains(", leader ")).unwrap();
    user.write_all(b"q").unwrap();
    let end = wait(&mut top, Duration::from_secs(30));
    let is_escaped = summary.contains(r"leader a\nb, term");
    assert_eq!((is_escaped, &*end), (true, "exit 0"), "{summary}");
}

#[test]
fn long_commands_show_their_progress_on_a_terminal() {
    let (setup, _server) = start_member(&[]);
    let ctl = Program::new("quoratectl");
    ctl.ok(&format!("put /a 1 --endpoints {}", setup.endpoint()));
    let flags = OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC;
    for (line, progress) in [
        ("snapshot save backup.db", "B of "),
        ("snapshot restore backup.db", "\x1b[Kchecking the snapshot"),
        ("export / > keys", "exporting: 0 of 1 keys"),
        ("import keys", "importing: 0 of 1 keys"),
    ] {
        let mut user = File::from(openpt(flags).unwrap());
        unlockpt(&user).unwrap();
        let status = Command::new("sh")
            .args(["-c", &format!("./quoratectl {line}")])
            .env("ETCDCTL_ENDPOINTS", setup.endpoint())
            .current_dir(&ctl.dir)
            .stderr(ioctl_tiocgptpeer(&user, flags).unwrap())
            .status();
        assert!(status.unwrap().success(), "{line}");
        // The end of a terminal is an error.
        let mut shown = Vec::new();
        let _ = std::io::Read::read_to_end(&mut user, &mut shown);
        assert_has(&String::from_utf8_lossy(&shown), &[progress]);
    }
}

#[test]
fn release_is_named_except_under_the_name_of_etcdctl() {
    let (setup, _server) = start_member(&[]);
    assert_has(
        &setup.log(),
        &[&format!("http://{}/console/", setup.endpoint())],
    );
    for (name, is_named) in [("quoratectl", true), ("etcdctl", false)] {
        for line in ["version", "endpoint status", "endpoint status -w table"] {
            let program = Program::new(name);
            let mut ctl = Ctl::of(&program.path);
            let output = ctl.line(line).flag("--endpoints", setup.endpoint()).run();
            assert_eq!(output.text().contains("Quorate"), is_named, "{name} {line}");
        }
    }
}

#[test]
fn bash_completes_with_the_script() {
    for (name, line, expected) in [
        (
            "etcdctl",
            "lease ",
            "grant keep-alive list revoke timetolive",
        ),
        ("etcdutl", "hashkv --write-out=j", "json"),
    ] {
        let program = Program::new(name);
        let script = program.ok("completion bash");
        let call = format!(
            "{script}\nCOMP_LINE=$1; COMP_POINT=${{#1}}; _{name}_complete; echo -n \"${{COMPREPLY[*]}}\""
        );
        let line = format!("{} {line}", program.path.display());
        let output = Command::new("bash")
            .args(["-c", &call, "bash", &line])
            .output()
            .unwrap();
        assert_eq!(String::from_utf8_lossy(&output.stdout), expected);
    }
}
