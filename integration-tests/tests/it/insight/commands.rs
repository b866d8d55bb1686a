//! Tests of the commands.

use std::io::Write as _;
use std::net::TcpStream;

use quorate_integration_tests::cluster::{Cluster, ClusterSetup, DiskKind, LinkRules, Stall};
use quorate_integration_tests::http1::{Request, http_get};
use quorate_integration_tests::polling::wait_for;
use quorate_integration_tests::{Binary, ServerSetup, ctl, skip};
use serde_json::Value;

use super::{enable_auth, json, run};
use crate::archive::put_mebibytes;
use crate::assertions::assert_has;
use crate::healing::{among_etcd, lead};
use crate::launch::{direct_cluster, quorate, start_member};
use crate::machine::share_machine;

#[test]
fn du_agrees_with_a_scan_and_names_history_also_after_a_restart() {
    let (setup, mut server) = start_member(&[]);
    let endpoint = setup.endpoint();
    // Growth counts from the time mark of the start, which a write within 10 ms would replace.
    std::thread::sleep(std::time::Duration::from_millis(20));
    let large = format!("put /app/big/k {}", "x".repeat(30_000));
    run(
        &endpoint,
        &[
            "put /app/a 1",
            "put /other/b 2",
            &large,
            &large,
            &large,
            "put /app/gone 3",
            "del /app/gone",
        ],
    );
    let sums = |line| {
        let root = json(&endpoint, line)["root"].take();
        ["keys", "live_bytes", "history_bytes"].map(|sum| root[sum].as_i64().unwrap())
    };
    let [keys, live, history] = sums("du");
    let scanned = sums("du --scan");
    assert_eq!([keys, live, 0], scanned);
    assert!(
        keys == 3 && (60_000..60_200).contains(&history),
        "{history}"
    );
    assert_eq!(json(&endpoint, "du")["root"]["growth_bytes"], live);
    assert_has(
        ctl(&endpoint, "du").lines().nth(1).unwrap(),
        &["30 kB", "60 kB", "/app/big/k"],
    );

    server.terminate().unwrap();
    let _server = setup.start().unwrap();
    assert_eq!(sums("du"), [keys, live, history]);
    run(&endpoint, &["put /other/b 3", "compaction 9 --physical"]);
    assert_eq!(
        (sums("du /app/"), sums("du /none")),
        (sums("du /app/ --scan"), [0; 3])
    );
}

#[test]
fn history_has_times_deletions_and_differences_and_hides_secrets() {
    let (setup, _server) = start_member(&[]);
    let endpoint = setup.endpoint();
    let secret = r#"put s {"apiVersion":"v1","kind":"Secret","data":{"pin":"MTIzNA=="}}"#;
    run(
        &endpoint,
        &[
            r#"put k {"a":1,"b":2}"#,
            r#"put k {"a":1,"b":3}"#,
            "del k",
            "put k again",
            secret,
        ],
    );
    let text = ctl(&endpoint, "history k");
    assert_has(
        &text,
        &[
            "revision 5, about 20",
            ": created\nby a client at 127.0.0.1:",
            "using Put\n    again",
            ": deleted",
            "-   \"b\": 2\n  +   \"b\": 3",
        ],
    );
    assert_has(
        &ctl(&endpoint, "history k --limit 1"),
        &["again", "older versions"],
    );
    for line in ["history s", "get s --decode"] {
        assert!(!ctl(&endpoint, line).contains("MTIzNA"));
        assert_has(
            &ctl(&endpoint, &format!("{line} --show-secrets")),
            &["kind: Secret", "pin: MTIzNA=="],
        );
    }
    run(&endpoint, &["compaction 5 --physical"]);
    assert_eq!(
        json(&endpoint, "history k")["versions"]
            .as_array()
            .unwrap()
            .len(),
        1
    );
}

#[test]
fn only_root_sees_statistics_and_others_the_history_of_their_keys() {
    let (setup, _server) = start_member(&[]);
    let endpoint = setup.endpoint();
    run(&endpoint, &["put /alice/k 1", "put /bob/k 1"]);
    enable_auth(&endpoint);
    for line in ["du", "slow", "top keys --once", "history /bob/k"] {
        assert_has(
            &ctl(&endpoint, &format!("--user=alice:sesame {line}")),
            &["permission denied", "exit 1"],
        );
        assert_has(&ctl(&endpoint, line), &["exit 1"]);
        run(&endpoint, &[&format!("--user=root:sesame {line}")]);
    }
    run(&endpoint, &["--user=alice:sesame history /alice/k"]);
}

#[test]
fn top_adds_up_all_members_and_names_those_that_are_missing() {
    let _turn = share_machine();
    let mut cluster = direct_cluster(vec![quorate()], &[]);
    let endpoints = [0, 1, 2].map(|place| cluster.member(place).endpoint());
    lead(&cluster, 0);
    wait_for("true", || {
        run(&endpoints[1], &["put /app/hot/a 1", "put /app/hot/a 2"]);
        run(&endpoints[2], &["get /app/hot/a", "get --prefix /app/"]);
        let all = json(&endpoints[0], "top keys --once");
        let hot = &all["keys"][0];
        let client = &all["clients"][0]["item"];
        let is_both = ["reads", "writes", "scanned"]
            .iter()
            .all(|count| hot[count].as_f64() > Some(0.0));
        (hot["item"] == "/app/hot/a"
            && is_both
            && client["address"] == "127.0.0.1"
            && client["library"] != "")
            .to_string()
    });
    assert!(!http_get(&endpoints[1], "/metrics").contains("/app/"));
    cluster.kill(2).unwrap();
    assert_has(
        &ctl(&endpoints[0], "top clients --once"),
        &["127.0.0.1", "Not included: m2", "exit 0"],
    );
}

#[test]
fn top_names_a_watcher_whose_client_does_not_read() {
    let (setup, _server) = start_member(&[]);
    let endpoint = setup.endpoint();
    let body = r#"{"create_request":{"key":"AA==","range_end":"AA=="}}"#;
    let mut socket = TcpStream::connect(&endpoint).unwrap();
    let request = Request::new("POST /v3/watch").header("User-Agent", "sleepy");
    socket
        .write_all(request.body(body).encode().as_bytes())
        .unwrap();
    wait_for("sleepy", || {
        put_mebibytes(&endpoint, 8);
        json(&endpoint, "top clients --once")["lagging_watchers"].to_string()
    });
}

#[test]
fn slow_names_the_stage_that_was_delayed() {
    if let Some(obstacle) = DiskKind::Slow.missing_requirement() {
        return skip(obstacle).unwrap();
    }
    let _turn = share_machine();
    let setup = ClusterSetup::three_members(vec![quorate()], &["--election-timeout=3000"]);
    let cluster = Cluster::start(&ClusterSetup {
        disk: DiskKind::Slow,
        ..setup
    })
    .unwrap();
    lead(&cluster, 0);
    let endpoint = cluster.member(0).endpoint();
    let longest_stage = |line: &str, key: &str| {
        run(&endpoint, &[line]);
        let calls = json(&endpoint, "slow --limit 99")["calls"].take();
        let call = calls
            .as_array()
            .unwrap()
            .iter()
            .find(|call| call["keys"] == key);
        let stages = call
            .and_then(|call| call["stages_us"].as_object())
            .unwrap_or_else(|| panic!("{calls}"));
        stages
            .iter()
            .max_by_key(|(_, micros)| Value::as_u64(micros))
            .unwrap()
            .0
            .clone()
    };
    (1..3).for_each(|follower| cluster.network().set(0, follower, LinkRules::slow(800, 0)));
    assert_eq!(
        [longest_stage("put a 1", "a"), longest_stage("get b", "b")],
        ["quorum", "read_index"]
    );
    cluster.network().heal();
    run(&endpoint, &["put healed 1"]);
    cluster.stall_disk(0, Stall::slow(800)).unwrap();
    assert_eq!(longest_stage("put c 1", "c"), "log_sync");
    assert_has(
        &ctl(&endpoint, "slow"),
        &["Put c -> ", "WAL fsync", "on m0, from 127.0.0.1:"],
    );
}

#[test]
#[ignore = "needs a real etcd"]
fn du_and_history_work_against_etcd() {
    let setup = ServerSetup::new(&Binary::etcd().unwrap()).unwrap();
    let _server = setup.start().unwrap();
    let endpoint = setup.endpoint();
    (0..40).for_each(|number| run(&endpoint, &[&format!("put /a/{} {number}", number % 20)]));
    assert_has(&ctl(&endpoint, "du"), &["20", "from a key scan", "exit 0"]);
    assert_has(
        &ctl(&endpoint, "history /a/1"),
        &[
            "- 1\n  + 21",
            "does not report timestamps, deletions",
            "exit 0",
        ],
    );
    assert_has(
        &ctl(&endpoint, "slow"),
        &["requires a member running this release", "exit 1"],
    );
    assert_eq!(ctl(&endpoint, "events"), ctl(&endpoint, "slow"));
    assert_eq!(ctl(&endpoint, "ls /"), "/a/\nexit 0");
    assert_eq!(ctl(&endpoint, "ls /a/").lines().count(), 21);
}

#[test]
#[ignore = "needs a real etcd"]
fn commands_find_the_quorate_member_among_etcd() {
    let _turn = share_machine();
    let cluster = direct_cluster(among_etcd(false), &[]);
    let endpoint = cluster.member(2).endpoint();
    run(&endpoint, &["put k 1", "del k"]);
    assert_has(&ctl(&endpoint, "history k"), &["deleted"]);
    wait_for("Not included: m1: it is etcd", || {
        ctl(&endpoint, "top keys --once")
    });
}
