//! The v2 API in a cluster.

use std::thread;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use quorate_integration_tests::cluster::LinkRules;
use quorate_integration_tests::http1::{Connection, Request, Response};

use super::wait_until;
use crate::launch::start_cluster;

#[test]
fn any_member_serves_and_watches_and_ttls_survive_the_leader() {
    let _machine_share = crate::machine::share_machine();
    let mut cluster = start_cluster(&["--enable-v2"]);
    let leader = cluster.wait_leader().unwrap();
    let endpoints: Vec<String> = (0..3)
        .map(|place| cluster.member(place).endpoint())
        .collect();
    let call = |place: usize, line: &str| Request::new(line).send(&endpoints[place]).unwrap();
    let first = (leader + 1) % 3;
    let second = (leader + 2) % 3;
    wait_until("all are listed", || {
        call(first, "GET /v2/machines").body.split(", ").count() == 3
    });
    let leader_id = call(first, "GET /v2/members/leader").json()["id"].clone();
    assert_eq!(
        call(second, "GET /v2/stats/self").json()["leaderInfo"]["leader"],
        leader_id
    );
    assert_eq!(call(first, "GET /v2/stats/leader").status, 403);
    assert_eq!(
        call(leader, "GET /v2/stats/leader").json()["followers"]
            .as_object()
            .unwrap()
            .len(),
        2
    );

    share_a_queue_and_a_counter(&call);

    let index = call(leader, "PUT /v2/keys/lock?ttl=1").json()["node"]["modifiedIndex"]
        .as_u64()
        .unwrap();
    cluster.kill(leader).unwrap();
    let watch = Request::new(format!(
        "GET /v2/keys/lock?wait=true&waitIndex={}",
        index + 1
    ));
    let event = Connection::open(&endpoints[first])
        .unwrap()
        .call(&watch)
        .unwrap()
        .json();
    assert_eq!(event["action"], "expire");

    let remove = format!("DELETE /v2/members/{}", leader_id.as_str().unwrap());
    wait_until("the removal", || {
        matches!(call(first, &remove).status, 204 | 410)
    });
    wait_until("the member is known as removed", || {
        call(second, &remove).status == 410
    });
}

/// Lets clients of all three members add keys to one queue and increment one counter.
fn share_a_queue_and_a_counter(call: &(impl Fn(usize, &str) -> Response + Sync)) {
    call(0, "PUT /v2/keys/counter?value=0");
    let work = |place| {
        for _ in 0..5 {
            assert_eq!(call(place, "POST /v2/keys/queue").status, 201);
            wait_until("the swap", || {
                let read = call(place, "GET /v2/keys/counter").json();
                let count = read["node"]["value"].as_str().unwrap_or("0");
                let index = read["node"]["modifiedIndex"].as_u64();
                let query = format!(
                    "prevIndex={}&value={}",
                    index.unwrap_or(u64::MAX),
                    count.parse::<u64>().unwrap() + 1
                );
                call(place, &format!("PUT /v2/keys/counter?{query}")).status == 200
            });
        }
    };
    thread::scope(|scope| (0..6).for_each(|client| drop(scope.spawn(move || work(client % 3)))));
    assert_eq!(
        call(1, "GET /v2/keys/counter?quorum=true").json()["node"]["value"],
        "30"
    );
    let queue = call(2, "GET /v2/keys/queue?quorum=true&sorted=true").json();
    let queue = queue["node"]["nodes"].as_array().unwrap();
    assert!(queue.len() == 30 && queue.is_sorted_by_key(|node| node["createdIndex"].as_u64()));
}

/// Enables v2 authentication, and then sets the key `/a` to `secret`.
fn write_protected_key(endpoint: &str) {
    for (line, body) in [
        (
            "PUT /v2/auth/users/root",
            r#"{"user":"root","password":"r"}"#,
        ),
        ("PUT /v2/auth/enable", ""),
        ("PUT /v2/keys/a?value=secret", ""),
    ] {
        let request = Request::new(line).user("root:r").body(body);
        assert!(request.send(endpoint).unwrap().status < 300, "{line}");
    }
}

#[test]
fn lagging_member_lets_no_v3_client_delete_a_protected_key() {
    let _machine_share = crate::machine::share_machine();
    let mut cluster = start_cluster(&["--enable-v2", "--bcrypt-cost=4"]);
    let leader = cluster.wait_leader().unwrap();
    let follower = (leader + 1) % 3;
    let [at_leader, at_follower] = [leader, follower].map(|place| cluster.member(place).endpoint());
    let mut connection = Connection::open(&at_follower).unwrap();
    connection.call(&Request::new("GET /version")).unwrap();
    cluster.pause(follower, true).unwrap();
    write_protected_key(&at_leader);
    let all = r#"{"key":"AA==","range_end":"AA==","prev_kv":true}"#;
    let deletion =
        thread::spawn(move || connection.call(&Request::new("POST /v3/kv/deleterange").body(all)));
    // If the request comes only after the pause, it is refused all the same.
    thread::sleep(Duration::from_millis(100));
    cluster.pause(follower, false).unwrap();
    let response = deletion.join().unwrap().unwrap();
    assert!(response.status >= 400, "{response:?}");
    let read = Request::new("GET /v2/keys/a?quorum=true").user("root:r");
    wait_until("the key is read", || {
        read.send(&at_leader).unwrap().status == 200
    });
}

#[test]
fn v3_write_that_v2_authentication_overtakes_changes_nothing() {
    const DELAY_MS: u64 = 1_500;
    let _machine_share = crate::machine::share_machine();
    let cluster = start_cluster(&["--enable-v2", "--bcrypt-cost=4"]);
    let leader = cluster.wait_leader().unwrap();
    let follower = (leader + 1) % 3;
    let [at_leader, at_follower] = [leader, follower].map(|place| cluster.member(place).endpoint());
    wait_until("the follower serves", || {
        let read = Request::new("GET /v2/keys?quorum=true");
        read.send(&at_follower).unwrap().status == 200
    });
    let slow = LinkRules::slow(DELAY_MS, 0);
    cluster.network().set(follower, leader, slow);
    // The key is `/v2store/002/k//1/a`.
    let put = r#"{"key":"L3Yyc3RvcmUvMDAyL2svLzEvYQ==","value":"eA==","prev_kv":true}"#;
    let writes = [
        ("put", put.to_owned()),
        ("txn", format!(r#"{{"success":[{{"request_put":{put}}}]}}"#)),
        (
            "deleterange",
            r#"{"key":"AA==","range_end":"AA==","prev_kv":true}"#.to_owned(),
        ),
    ];
    let responses = thread::scope(|threads| {
        let calls = writes.each_ref().map(|(method, body)| {
            let request = Request::new(format!("POST /v3/kv/{method}")).body(body);
            let endpoint = &at_follower;
            threads.spawn(move || request.send(endpoint).unwrap())
        });
        // The follower checks the writes after one delay, and the leader has them after two.
        thread::sleep(Duration::from_millis(DELAY_MS * 4 / 3));
        write_protected_key(&at_leader);
        calls.map(|call| call.join().unwrap())
    });
    // On a slow machine, a write may come first, and succeed.
    for response in responses {
        assert!([200, 403].contains(&response.status), "{response:?}");
        assert!(!response.body.contains("c2VjcmV0"), "{response:?}");
    }
    let read = Request::new("GET /v2/keys/a?quorum=true").user("root:r");
    let node = read.send(&at_leader).unwrap().json();
    assert_eq!(node["node"]["value"], "secret");
}

#[test]
fn v3_write_of_v2_keys_may_be_as_large_as_any_other() {
    let _machine_share = crate::machine::share_machine();
    // At this size, the guard also lengthens the request's length by a byte.
    let cluster = start_cluster(&["--enable-v2", "--max-request-bytes=16390"]);
    let endpoint = cluster.member(cluster.wait_leader().unwrap()).endpoint();
    let accepted_lengths = |key: &str| {
        let is_accepted = |length: &usize| {
            let value = BASE64_STANDARD.encode("x".repeat(*length));
            let body = format!(
                r#"{{"key":"{}","value":"{value}"}}"#,
                BASE64_STANDARD.encode(key)
            );
            let put = Request::new("POST /v3/kv/put").body(&body);
            put.send(&endpoint).unwrap().status == 200
        };
        Vec::from_iter((16_340..16_360).filter(is_accepted))
    };
    let others = accepted_lengths("/v3store/002/k//1/a");
    assert!((1..20).contains(&others.len()), "{others:?}");
    assert_eq!(accepted_lengths("/v2store/002/k//1/a"), others);
}
