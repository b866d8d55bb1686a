//! The command line as the first process of a container, and as its health check.

use std::fs;
use std::net::TcpListener;
use std::process::Command;

use quorate_integration_tests::polling::{eventually, wait_for, wait_until};
use quorate_integration_tests::{Ctl, Failure, Server, ctl_ok, free_port, quoratectl, skip};
use rustix::process::{Pid, Signal, kill_process};

use crate::launch::{new_member, start_member};

const UNSHARE: [&str; 5] = ["--map-root-user", "--pid", "--fork", "--kill-child", "--"];

/// Returns the process that `unshare` has started.
fn first_process(unshare: &Server) -> Pid {
    let children = format!("/proc/{0}/task/{0}/children", unshare.pid());
    eventually("the child", || {
        let pid = fs::read_to_string(&children)?.trim().parse().ok();
        pid.and_then(Pid::from_raw).ok_or(Failure::new("no child"))
    })
}

#[test]
fn commands_end_on_a_signal_as_the_first_process() {
    let probe = Command::new("unshare").args(UNSHARE).arg("true").output();
    if !probe.is_ok_and(|output| output.status.success()) {
        return skip("PID 1, because unshare does not work").unwrap();
    }
    let (setup, _server) = start_member(&[]);
    let dir = tempfile::tempdir().unwrap();
    ctl_ok(&setup.endpoint(), "put a started");
    // `lock` handles the signals itself, and releases its lock.
    for (line, started, code) in [("watch a --rev 1", "started", 2), ("lock l", "l/", 0)] {
        for signal in [Signal::TERM, Signal::INT] {
            let mut command = Command::new("unshare");
            command.args(UNSHARE).arg(quoratectl());
            command.args(["--endpoints", &setup.endpoint()]);
            let log = dir.path().join("output");
            let mut unshare = Server::spawn(command.args(line.split(' ')), log).unwrap();
            wait_for(started, || unshare.log_since_start());
            kill_process(first_process(&unshare), signal).unwrap();
            wait_until("the end", || unshare.poll().unwrap().is_some());
            assert_eq!(
                unshare.poll().unwrap().unwrap().code(),
                Some(code),
                "{line}"
            );
        }
    }
}

#[test]
fn member_that_waits_for_its_peers_is_live_but_not_healthy() {
    let silent_peer = TcpListener::bind(("127.0.0.1", free_port())).unwrap();
    for flag in ["--rejoin=false", "--rejoin"] {
        let setup = new_member(&[]);
        let peer_url = setup.peer_url();
        let passes = |flags: &[&str]| {
            let mut check = Ctl::offline();
            check.line("endpoint health --command-timeout=300ms");
            check.env("ETCDCTL_ENDPOINTS", setup.endpoint());
            check.env("ETCD_LISTEN_PEER_URLS", &peer_url);
            check.args(flags).run().code == 0
        };
        assert!(!passes(&["--liveness"]));
        let other = silent_peer.local_addr().unwrap();
        let members = format!("--initial-cluster=m1={peer_url},m2=http://{other}");
        let _server = setup.spawn_with(&["--name=m1", &members, flag]).unwrap();
        wait_until("a live member", || passes(&["--liveness"]));
        assert!(!passes(&[]));
    }
}

#[test]
fn endpoints_flag_overrides_its_variable_in_a_liveness_check() {
    let listener = TcpListener::bind(("127.0.0.1", free_port())).unwrap();
    let open = listener.local_addr().unwrap().to_string();
    let closed = format!("127.0.0.1:{}", free_port());
    let passes = |flag: &str, variable: &str| {
        let mut check = Ctl::at(flag);
        check.line("endpoint health --liveness --command-timeout=300ms");
        check.env("ETCDCTL_ENDPOINTS", variable);
        check.env("ETCD_LISTEN_PEER_URLS", format!("http://{closed}"));
        check.run().code == 0
    };
    assert!(passes(&open, &closed));
    assert!(!passes(&closed, &open));
}
