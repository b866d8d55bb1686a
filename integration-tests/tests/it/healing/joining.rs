//! Tests of `--join`, read replicas and `member replace`.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpStream;
use std::thread;
use std::time::Duration;

use quorate_integration_tests::cluster::Cluster;
use quorate_integration_tests::http1::{Request, http_get};
use quorate_integration_tests::{Binary, ServerSetup, ctl, ctl_ok};

use super::{among_etcd, lead, wait_for};
use crate::assertions::assert_has;
use crate::launch::{direct_cluster, new_member, quorate, start_member};
use crate::machine::share_machine;

fn joiner(url: &str, args: &[&str]) -> ServerSetup {
    new_member(&["--name=new", &format!("--join={url}")]).with_args(args)
}

fn voters(endpoint: &str) -> String {
    format!(
        "{} voters",
        ctl(endpoint, "member list").matches(", false").count()
    )
}

fn join_and_be_promoted(binaries: Vec<Binary>) {
    let _turn = share_machine();
    let cluster = direct_cluster(binaries, &[]);
    lead(&cluster, 2);
    let setup = joiner(&cluster.member(2).peer_url(), &[]);
    let mut server = setup.start().unwrap();
    assert_eq!(voters(&cluster.member(2).endpoint()), "3 voters");
    server.kill().unwrap();
    let mut server = setup.start().unwrap();
    wait_for("4 voters", || voters(&cluster.member(2).endpoint()));
    ctl_ok(&setup.endpoint(), "put a 1");

    server.kill().unwrap();
    std::fs::remove_dir_all(setup.data_dir()).unwrap();
    assert_has(&setup.start_refused().unwrap().1, &["data was lost"]);
}

#[test]
fn member_joins_by_one_flag_and_is_promoted() {
    join_and_be_promoted(vec![quorate()]);
}

#[test]
#[ignore = "needs a real etcd"]
fn member_joins_by_one_flag_under_a_leader_of_etcd() {
    join_and_be_promoted(among_etcd(false));
}

#[test]
fn learner_that_the_leader_cannot_reach_is_not_promoted() {
    let (first, _first) = start_member(&[]);
    let unused = new_member(&[]);
    let wrong = format!(
        "--initial-advertise-peer-urls=http://{}",
        unused.peer_endpoint()
    );
    let setup = joiner(&first.peer_url(), &[&wrong]);
    let _learner = setup.start().unwrap();
    wait_for("cannot reach this learner at its peer URLs", || setup.log());
    assert_eq!(voters(&first.endpoint()), "1 voters");
}

#[test]
fn read_replica_waits_for_its_cluster_and_serves_as_a_learner() {
    let first = new_member(&[]);
    let setup = joiner(&first.peer_url(), &["--read-replica"]);
    let mut replica = setup.spawn().unwrap();
    wait_for("cannot join the cluster yet", || setup.log());
    assert!(!setup.data_dir().join("member/snap/quorate.db").exists());
    let _first = first.start().unwrap();
    replica.wait_ready().unwrap();
    ctl_ok(&setup.endpoint(), "put a 1");
    assert_eq!(ctl(&setup.endpoint(), "get a"), "a\n1\nexit 0");
    assert_has(&http_get(&setup.endpoint(), "/readyz"), &["ok"]);
    assert_eq!(voters(&setup.endpoint()), "1 voters");
}

#[test]
fn read_replica_without_its_leader_ends_the_watches_that_require_one() {
    let (first, mut leader) = start_member(&[]);
    let join = first.peer_url();
    let setup = joiner(&join, &["--read-replica"]);
    let _replica = setup.start().unwrap();
    let mut stream = TcpStream::connect(setup.endpoint()).unwrap();
    stream
        .set_read_timeout(Some(Duration::from_secs(30)))
        .unwrap();
    let body = r#"{"create_request":{"key":"YQ=="}}"#;
    let request = Request::new("POST /v3/watch")
        .header("Grpc-Metadata-Hasleader", "true")
        .body(body);
    stream.write_all(request.encode().as_bytes()).unwrap();
    let mut lines = BufReader::new(stream).lines().map(Result::unwrap);
    assert!(lines.any(|line| line.contains(r#""created":true"#)));
    leader.kill().unwrap();
    assert!(lines.any(|line| line.contains("etcdserver: no leader")));
}

/// Replaces the first member, and checks that a second run has nothing to do.
fn replace_first(cluster: &Cluster, first_step: &str) {
    let endpoint = cluster.member(1).endpoint();
    let id = cluster.id(0);
    let setup = joiner(&cluster.member(1).peer_url(), &["--read-replica"]);
    let line = format!(
        "member replace {id:x} --command-timeout=2s --peer-urls http://{}",
        setup.peer_endpoint()
    );
    assert_has(
        &ctl(&endpoint, &format!("{line} --dry-run")),
        &[first_step, "exit 0"],
    );
    assert_eq!(voters(&endpoint), "3 voters");
    thread::scope(|scope| {
        let command = scope.spawn(|| ctl(&endpoint, &line));
        wait_for("unstarted", || ctl(&endpoint, "member list"));
        let _server = setup.start().unwrap();
        assert_has(&command.join().unwrap(), &["was replaced by", "exit 0"]);
        let list = ctl(&endpoint, "member list");
        assert!(
            list.contains("new") && !list.contains(&format!("{id:x}")),
            "{list}"
        );
        assert_eq!(voters(&endpoint), "3 voters");
        assert!(ctl(&endpoint, &line).starts_with("Member"));
    });
}

#[test]
fn live_leader_is_replaced_after_its_successor_is_promoted() {
    let _turn = share_machine();
    let cluster = direct_cluster(vec![quorate()], &[]);
    lead(&cluster, 0);
    replace_first(&cluster, "1. add the new member");
}

#[test]
fn replacement_that_may_do_harm_is_not_begun_unasked() {
    let _turn = share_machine();
    let mut cluster = direct_cluster(vec![quorate()], &[]);
    let endpoint = cluster.member(1).endpoint();
    let join = cluster.member(1).peer_url();
    let unused = new_member(&[]);
    let hidden = format!("--advertise-client-urls=http://{}", unused.endpoint());
    let replica = joiner(&join, &["--read-replica"]);
    let _replica = replica.start().unwrap();
    let replace = |id: u64, setup: &ServerSetup| {
        let line = format!(
            "member replace {id:x} --command-timeout=2s --peer-urls http://{}",
            setup.peer_endpoint()
        );
        ctl(&endpoint, &line)
    };
    assert_has(
        &replace(1, &replica),
        &["would become a voter", "nothing was changed"],
    );
    assert_has(
        &replace(cluster.id(0), &unused),
        &["--max-learners", "nothing was changed"],
    );
    cluster.kill(0).unwrap();
    cluster.start_with(0, &[&hidden]).unwrap();
    assert_has(
        &replace(cluster.id(0), &unused),
        &["still connected to the cluster", "nothing was changed"],
    );
    assert_eq!(voters(&endpoint), "3 voters");
}

#[test]
fn dead_member_is_removed_before_its_successor_is_added() {
    let _turn = share_machine();
    let mut cluster = direct_cluster(vec![quorate()], &[]);
    lead(&cluster, 1);
    cluster.kill(0).unwrap();
    replace_first(&cluster, "1. remove the old member");
}
