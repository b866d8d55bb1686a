//! Commands that run for long, and outputs that fail.

use std::fs::{self, File};
use std::io;
use std::net::TcpListener;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixDatagram;
use std::time::Duration;

use quorate_integration_tests::http1::http_get;
use quorate_integration_tests::inspect::metric_value;
use quorate_integration_tests::polling::eventually;
use quorate_integration_tests::{Failure, free_port};

use super::program::{Program, assert_ends};
use crate::assertions::assert_has;
use crate::launch::start_member;

#[test]
fn failed_write_to_the_output_fails_the_command_unless_a_pipe_is_closed() {
    let (setup, _server) = start_member(&[]);
    let ctl = Program::etcdctl(&setup);
    ctl.ok("put a b");
    let granted = ctl.ok("lease grant 60");
    let keep_alive = format!("lease keep-alive {}", granted.split(' ').nth(1).unwrap());
    for line in ["version", "get a", "watch a --rev 1", "lock l", &keep_alive] {
        let full = File::options().write(true).open("/dev/full").unwrap();
        assert_ends(
            &ctl.spawn_into(line, full).finish(),
            "cannot write to standard output: No space left on device (os error 28)\nexit 1",
        );
    }
    assert_eq!(ctl.ok("get l/ --prefix"), "");
    for line in ["get a", "watch a --rev 1"] {
        let (_, closed) = io::pipe().unwrap();
        assert_eq!(ctl.spawn_into(line, closed).finish(), "exit 0");
    }
}

#[test]
fn lease_stays_alive_if_the_output_fails_after_its_first_line() {
    let (setup, _server) = start_member(&[]);
    let ctl = Program::etcdctl(&setup);
    let renewals = || -> u64 {
        let metrics = http_get(&setup.endpoint(), "/metrics");
        metric_value(&metrics, "etcd_debugging_lease_renewed_total").unwrap()
    };
    let granted = ctl.ok("lease grant 6");
    let id = granted.split(' ').nth(1).unwrap();
    // Like a terminal, and unlike a pipe, this socket fails with an error of its own once its reader is gone.
    let (reader, output) = UnixDatagram::pair().unwrap();
    let keeping = ctl.spawn_into(&format!("lease keep-alive {id}"), OwnedFd::from(output));
    reader
        .set_read_timeout(Some(Duration::from_secs(60)))
        .unwrap();
    reader.recv(&mut [0; 100]).unwrap();
    drop(reader);
    let before = renewals();
    eventually("a renewal after the one that was not printed", || {
        match renewals() - before {
            count @ 0..2 => Err(Failure::new(format!("{count} renewals"))),
            _ => Ok(()),
        }
    });
    ctl.ok(&format!("lease revoke {id}"));
    let output = keeping.finish();
    assert_has(&output, &["cannot write to standard output"]);
    assert_ends(&output, "exit 1");
}

#[test]
fn value_without_its_quotes_is_refused() {
    let ctl = Program::new("etcdctl").with("ENDPOINTS", &format!("127.0.0.1:{}", free_port()));
    assert_ends(
        &ctl.run("put k hello world"),
        "a value that contains spaces\nexit 128",
    );
}

#[test]
fn snapshot_save_takes_an_endpoint_that_responds_and_leaves_no_part_file() {
    let (setup, _server) = start_member(&[]);
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let silent = listener.local_addr().unwrap();
    let down = format!("127.0.0.1:{}", free_port());
    let all = format!("{down},{silent},{}", setup.endpoint());
    let ctl = Program::new("etcdctl").with("ENDPOINTS", &all);
    let assert_no_file = || assert_eq!(fs::read_dir(ctl.dir.path()).unwrap().count(), 1);

    let refused = ctl.run(&format!("snapshot save b --endpoints {down}"));
    assert_ends(&refused, "connection refused\nexit 5");
    assert_no_file();

    let waiting = ctl.spawn(&format!(
        "snapshot save b --endpoints {silent} --dial-timeout 0"
    ));
    let _connection = listener.accept().unwrap();
    waiting.terminate();
    assert_ends(&waiting.finish(), "Error: context canceled\nexit 5");
    assert_no_file();

    ctl.ok("snapshot save b --dial-timeout 60s");
    ctl.ok("snapshot status b");
}

#[test]
fn mirror_survives_a_compaction_during_the_first_copy() {
    let (from, _source) = start_member(&[]);
    let (to, mut destination) = start_member(&[]);
    let source = Program::etcdctl(&from);
    let copy = Program::etcdctl(&to);
    // More keys than one page has.
    let fill = "for a in 0 1 2 3 4 5 6 7 8 9 a; do (echo; for b in $(seq 100 199); do echo put k$a$b v; done; echo; echo) | ./etcdctl txn || exit; done";
    let mut shell = std::process::Command::new("sh");
    shell.args(["-c", fill]).current_dir(source.dir.path());
    let filled = shell.env("ETCDCTL_ENDPOINTS", from.endpoint()).output();
    assert!(filled.unwrap().status.success());

    let _mirror = source.spawn(&format!("make-mirror {}", to.endpoint()));
    copy.until("get k0100", |output| output.starts_with("k0100"));
    destination.kill().unwrap();
    for line in [
        "put k0100 new",
        "del k9199",
        "put ka199 new",
        "del ka198",
        "compaction 16 --physical",
    ] {
        source.ok(line);
    }
    let _destination = to.start().unwrap();
    let expected = source.run("get k --prefix");
    copy.until("get k --prefix", |output| output == expected);
    source.ok("put z 1");
    copy.until("get z", |output| output == "z\n1\nexit 0");
}

#[test]
fn mirror_resumes_after_a_compaction_only_if_it_has_missed_nothing() {
    let (from, mut running) = start_member(&[]);
    let (to, _destination) = start_member(&[]);
    let source = Program::etcdctl(&from);
    let copy = Program::etcdctl(&to);
    let prefixes = ["quiet", "changed", "deleted"];
    for prefix in prefixes {
        source.ok(&format!("put {prefix} 1"));
    }
    let [_quiet, changed, deleted] = prefixes.map(|prefix| {
        let mirror = source.spawn(&format!("make-mirror --prefix {prefix} {}", to.endpoint()));
        copy.until(&format!("get {prefix}"), |output| {
            output.starts_with(prefix)
        });
        mirror
    });
    running.kill().unwrap();
    // The mirrors do not know the port of this server.
    let hidden = from.with_same_data().unwrap();
    let mut running = hidden.start().unwrap();
    for line in [
        "put changed 2",
        "del deleted",
        "put other 1",
        "put other 2",
        "compaction 8 --physical",
    ] {
        Program::etcdctl(&hidden).ok(line);
    }
    running.terminate().unwrap();
    let _running = from.start().unwrap();
    source.ok("put quiet 2");
    copy.until("get quiet", |output| output == "quiet\n2\nexit 0");
    for mirror in [changed, deleted] {
        assert_ends(&mirror.finish(), "has been compacted\nexit 1");
    }
}
