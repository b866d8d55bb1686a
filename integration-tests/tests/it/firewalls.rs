//! Tests of a member that dials the others, but cannot be dialed.

use quorate_integration_tests::polling::eventually;
use quorate_integration_tests::{Binary, Failure, ServerSetup, ctl_ok, free_port, try_ctl};
use rustix::process::Signal;

use crate::launch::{members, quorate, start_all};
use crate::machine::share_machine;

/// Repeats a command until it succeeds on a member.
fn run(member: &ServerSetup, line: &str) {
    eventually(line, || {
        try_ctl(&member.endpoint(), None, line).map_err(Failure::new)
    });
}

fn id_of(member: &ServerSetup) -> String {
    let status = ctl_ok(&member.endpoint(), "endpoint status");
    status.split(", ").nth(1).unwrap().to_owned()
}

/// Moves the leadership from one of the `asked` members to another.
fn move_leader(asked: [&ServerSetup; 2], to: &ServerSetup) {
    let endpoints = asked.map(ServerSetup::endpoint).join(",");
    let line = format!("move-leader {}", id_of(to));
    eventually(&line, || {
        try_ctl(&endpoints, None, &line).map_err(Failure::new)
    });
}

#[test]
fn member_with_a_stale_peer_url_serves_and_votes_after_an_election_that_it_has_missed() {
    let _turn = share_machine();
    let etcd = Binary::reference().unwrap();
    for binary in std::iter::once(quorate()).chain(etcd) {
        let setups: [ServerSetup; 3] = members(&binary, "http", |_| Vec::new());
        let mut servers = start_all(&setups);
        let [first, hidden, third] = &setups;
        servers[1].terminate().unwrap();
        let elsewhere = format!("--listen-peer-urls=http://127.0.0.1:{}", free_port());
        servers[1] = hidden.spawn_with(&[&elsewhere]).unwrap();
        run(hidden, "put a 1");

        servers[1].signal(Signal::STOP).unwrap();
        move_leader([first, third], first);
        run(first, "put a 2");
        move_leader([first, third], third);
        run(third, "put a 3");
        servers[1].signal(Signal::CONT).unwrap();
        run(hidden, "put a 4");

        servers[2].kill().unwrap();
        run(first, "put a 5");
        run(hidden, "put a 6");
    }
}
