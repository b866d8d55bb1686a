//! Large requests and responses, and the end of watches.

use quorate_integration_tests::http1::{Connection, Request};

use super::{Member, wait_until};

#[test]
fn requests_above_the_limits_get_errors() {
    let member = Member::start(&[]);
    let put = |path: &str, bytes| {
        let request = Request::new(format!("PUT /v2/keys{path}"))
            .form(format!("value={}", "x".repeat(bytes)));
        member.send(&request).json()
    };
    assert_eq!(put(&"/d".repeat(256), 1)["action"], "set");
    assert_eq!(put(&"/d".repeat(257), 1)["errorCode"], 209);
    assert_eq!(
        put(&format!("/{}", "k".repeat(16 * 1024)), 1)["errorCode"],
        209
    );
    assert_eq!(
        put("/a", 2 << 20)["cause"],
        "etcdserver: request is too large"
    );
    assert_eq!(put("/a", 10 << 20)["cause"], "http: POST too large");
    assert_eq!(member.call("DELETE /v2/keys/d?recursive=true").status, 200);
}

#[test]
fn large_listing_is_complete_and_uses_the_given_prefix() {
    let member = Member::start(&["--v2-prefix=/old"]);
    let value = "x".repeat(300_000);
    for _ in 0..5 {
        member.send(&Request::new("POST /v2/keys/q").form(format!("value={value}")));
    }
    let listing = member.call("GET /v2/keys/q").json();
    let nodes = listing["node"]["nodes"].as_array().unwrap();
    assert!(nodes.len() == 5 && nodes.iter().all(|node| node["value"] == value));
    assert_eq!(
        member.ctl("get --print-value-only /old/act").unwrap(),
        "create\n"
    );
}

#[test]
fn watches_end_with_their_client_or_the_server() {
    let mut member = Member::start(&[]);
    let watch = |_| {
        let mut connection = Connection::open(&member.setup.endpoint()).unwrap();
        connection
            .begin(&Request::new("GET /v2/keys/a?wait=true"))
            .unwrap();
        connection
    };
    let mut connections: Vec<_> = (0..20).map(watch).collect();
    let watchers = || member.call("GET /v2/stats/store").json()["watchers"].clone();
    assert_eq!(watchers(), 20);
    connections.truncate(1);
    wait_until("closed watches are removed", || watchers() == 1);

    member.call("PUT /v2/keys/a");
    let connection = &mut connections[0];
    assert!(
        connection.next_chunk().unwrap().is_some() && connection.next_chunk().unwrap().is_none()
    );
    assert_eq!(
        connection
            .begin(&Request::new("GET /v2/keys/a?wait=true"))
            .unwrap()
            .status,
        200
    );
    member.server.terminate().unwrap();
    assert_eq!(connection.next_chunk().unwrap(), None);
}

#[test]
fn nodes_expire_and_are_deleted_without_space() {
    let member = Member::start(&["--quota-backend-bytes=1048576"]);
    member.call("PUT /v2/keys/d/a?value=1");
    member.call("PUT /v2/keys/lock?value=1&ttl=3");
    let large = Request::new("PUT /v2/keys/large").form(format!("value={}", "x".repeat(1 << 20)));
    assert_eq!(member.send(&large).json()["errorCode"], 300);
    wait_until("the alarm is active", || {
        member.ctl("alarm list").unwrap().contains("NOSPACE")
    });
    assert_eq!(member.call("PUT /v2/keys/b").json()["errorCode"], 300);
    assert_eq!(member.call("DELETE /v2/keys/d?recursive=true").status, 200);
    assert_eq!(member.call("GET /v2/keys/d/a").status, 404);
    wait_until("the lock expires", || {
        member.call("GET /v2/keys/lock").status == 404
    });
}
