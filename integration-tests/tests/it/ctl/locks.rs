//! Commands `lock` and `elect` while members, tokens and keys go away.

use std::fs::{self, File};
use std::io;
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use super::program::{Program, Running, assert_ends};
use crate::launch::start_member;

/// Command that runs until the file `done` exists, or its directory is gone.
const JOB: &str =
    "sh -c 'echo $ETCD_LOCK_KEY >key; while [ -e key -a ! -e done ]; do /bin/sleep 0.05; done'";

/// Starts `lock`, and returns it with its key once its command runs.
fn start(ctl: &Program, flags: &str, command: &str) -> (Running, String) {
    let running = ctl.spawn(&format!("lock job {flags} -- {command}"));
    (running, ctl.wait_for("key", "\n").trim().to_owned())
}

fn end_job(ctl: &Program) {
    File::create(ctl.dir.path().join("done")).unwrap();
}

/// Forwards connections to `target` until the returned flag is set. Then it drops all bytes, as a member that hangs.
fn relay(target: String) -> (String, Arc<AtomicBool>) {
    struct Link(TcpStream, Arc<AtomicBool>);
    impl io::Write for Link {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            if self.1.load(Ordering::SeqCst) {
                Ok(bytes.len())
            } else {
                self.0.write(bytes)
            }
        }
        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let hangs = Arc::new(AtomicBool::new(false));
    let flag = Arc::clone(&hangs);
    thread::spawn(move || -> io::Result<()> {
        loop {
            let client = listener.accept()?.0;
            let server = TcpStream::connect(&target)?;
            for (mut from, to) in [(client.try_clone()?, server.try_clone()?), (server, client)] {
                let mut to = Link(to, Arc::clone(&flag));
                thread::spawn(move || {
                    io::copy(&mut from, &mut to).and(to.0.shutdown(Shutdown::Both))
                });
            }
        }
    });
    (address.to_string(), hangs)
}

#[test]
fn lost_lock_stops_the_command_and_its_children() {
    let (setup, _server) = start_member(&[]);
    // The child ignores SIGTERM, and would outlive its parent.
    let command = "sh -c '(trap \"\" TERM; exec /bin/sleep 60) & echo $! >pid; echo $ETCD_LOCK_KEY >key; wait'";
    for is_revoked in [false, true] {
        let ctl = Program::etcdctl(&setup);
        let (running, key) = start(&ctl, "--ttl 10", command);
        let pid = ctl.wait_for("pid", "\n");
        ctl.ok(&match key.split_once('/') {
            Some((_, lease)) if is_revoked => format!("lease revoke {lease}"),
            _ => format!("del {key}"),
        });
        let output = running.finish();
        assert!(output.contains("Error: lock lost: its "), "{output}");
        assert_ends(&output, "; the command was stopped\nexit 1");
        let state = fs::read_to_string(format!("/proc/{}/stat", pid.trim()));
        assert!(!state.is_ok_and(|state| state.contains("(sleep) S")));
    }
}

#[test]
fn command_is_stopped_if_no_renewal_is_confirmed() {
    let (setup, _server) = start_member(&[]);
    let (endpoint, hangs) = relay(setup.endpoint());
    let ctl = Program::new("etcdctl").with("ENDPOINTS", &endpoint);
    let (running, _) = start(&ctl, "--ttl 5", JOB);
    hangs.store(true, Ordering::SeqCst);
    assert_ends(
        &running.finish(),
        "lock lost: no member renewed its lease in time; the command was stopped\nexit 1",
    );
}

#[test]
fn lock_moves_on_from_a_member_that_hangs() {
    let (setup, _server) = start_member(&[]);
    let (first, hangs) = relay(setup.endpoint());
    let ctl = Program::etcdctl(&setup);
    let endpoints = format!("--endpoints {first},{}", setup.endpoint());
    let (running, key) = start(&ctl, &format!("--ttl 9 {endpoints}"), JOB);
    hangs.store(true, Ordering::SeqCst);
    let waiter = ctl.spawn(&format!("lock job {endpoints} -- /bin/ls done"));
    // A lease that is granted now outlasts all earlier renewals.
    let granted = ctl.ok("lease grant 9");
    let clock = granted.split(' ').nth(1).unwrap();
    ctl.until(&format!("lease timetolive {clock}"), |output| {
        output.contains("expired")
    });
    assert_eq!(ctl.ok(&format!("get {key} --keys-only")), key);
    end_job(&ctl);
    assert_ends(&running.finish(), "exit 0");
    assert_eq!(waiter.finish(), "done\nexit 0");
}

#[test]
fn holders_of_a_lock_or_an_election_notice_a_deleted_key() {
    let (setup, _server) = start_member(&[]);
    let ctl = Program::etcdctl(&setup);
    for (line, end) in [
        ("lock a", "Error: session expired"),
        ("elect a v", "Error: elect: session expired"),
    ] {
        let running = ctl.spawn_to_file(line, "key");
        ctl.wait_for("key", "a/");
        ctl.ok("del a/ --prefix");
        assert_ends(&running.finish(), &format!("{end}\nexit 1"));
    }
}

#[test]
fn streams_log_in_again_after_a_restart() {
    let (setup, mut member) = start_member(&["--bcrypt-cost=4"]);
    let ctl = Program::etcdctl(&setup).with("USER", "root:pw");
    for line in [
        "user add root:pw",
        "user grant-role root root",
        "auth enable",
        "put k before",
    ] {
        ctl.ok(line);
    }
    let granted = ctl.ok("lease grant 30");
    let lease = granted.split(' ').nth(1).unwrap();
    let (holder, _) = start(&ctl, "--ttl 30", JOB);
    let waiter = ctl.spawn("lock job --ttl 30 -- /bin/ls done");
    let leader = ctl.spawn_to_file("elect e first", "leader");
    let _observers = [
        ctl.spawn_to_file("watch k --rev 1", "events"),
        ctl.spawn_to_file("elect -l e", "leaders"),
        ctl.spawn_to_file(&format!("lease keep-alive {lease}"), "renewals"),
    ];
    ctl.until("get job/ --prefix", |keys| {
        keys.matches("job/").count() == 2
    });
    for (file, text) in [
        ("events", "before"),
        ("leader", "first"),
        ("leaders", "first"),
        ("renewals", "\n"),
    ] {
        ctl.wait_for(file, text);
    }

    member.kill().unwrap();
    let renewals = ctl.wait_for("renewals", "\n");
    let _member = setup.start().unwrap();
    ctl.ok("put k after");
    assert_eq!(
        ctl.wait_for("events", "after"),
        "PUT\nk\nbefore\nPUT\nk\nafter\n"
    );
    ctl.wait_for("renewals", &format!("{renewals}lease {lease} keepalived"));
    let _next = ctl.spawn("elect e second");
    leader.interrupt();
    assert_ends(&leader.finish(), "exit 0");
    ctl.wait_for("leaders", "second");
    end_job(&ctl);
    assert_ends(&holder.finish(), "exit 0");
    let output = waiter.finish();
    assert!(
        output.starts_with("done\n") && output.ends_with("exit 0"),
        "{output}"
    );
}
