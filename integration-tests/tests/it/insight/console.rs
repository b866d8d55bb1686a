//! Tests of the console's API, and the run of its tests in a browser.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{Shutdown, TcpStream};
use std::process::Command;
use std::time::Duration;

use quorate_integration_tests::http1::Request;
use quorate_integration_tests::{Binary, Ctl, ServerSetup, client_tls, quoratectl, runtime};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::{base64, enable_auth, gateway, run};
use crate::assertions::assert_has;
use crate::launch::{quorate, start_member};
use crate::machine::lock_machine;
use crate::tls::Secured;

/// Returns the whole response to a call of the API, with further header `fields`.
pub(crate) fn post(endpoint: &str, name: &str, fields: &str, body: &Value) -> String {
    let mut request = Request::new(format!("POST /console/api/{name}"))
        .host(endpoint)
        .header("Content-Type", "application/json");
    for field in fields.lines() {
        let (name, value) = field.split_once(": ").unwrap();
        request = request.header(name, value);
    }
    request.body(body.to_string()).fetch(endpoint).unwrap()
}

fn body_of(response: &str) -> Value {
    serde_json::from_str(response.split_once("\r\n\r\n").unwrap().1).unwrap()
}

#[test]
fn api_has_the_rights_of_its_user_and_no_cors() {
    let (setup, _server) = start_member(&[]);
    let endpoint = setup.endpoint();
    let own = json!({"prefix": "/alice/", "key": "/alice/k", "after": 1});
    enable_auth(&endpoint);
    assert_has(&post(&endpoint, "keys", "", &own), &[" 401 "]);
    let login = post(
        &endpoint,
        "login",
        "",
        &json!({"name": "alice", "password": "sesame"}),
    );
    assert!(
        !login.contains("access-control") && !login.contains("cookie"),
        "{login}"
    );
    let token = format!(
        "authorization: {}\r\n",
        body_of(&login)["token"].as_str().unwrap()
    );
    for name in ["keys", "search", "history", "changes"] {
        assert_has(&post(&endpoint, name, &token, &own), &[" 200 "]);
        assert_has(
            &post(&endpoint, name, &token, &json!({"key": "x", "after": 1})),
            &[" 403 "],
        );
    }
    for name in [
        "cluster", "space", "traffic", "heat", "slow", "users", "backups", "put",
    ] {
        assert_has(&post(&endpoint, name, &token, &own), &[" 403 "]);
    }
    assert_has(
        &post(
            &endpoint,
            "keys",
            &(token + "origin: http://127.0.0.1:1\r\n"),
            &own,
        ),
        &[" 403 "],
    );
}

#[test]
fn console_is_off_where_the_gateway_is() {
    for (args, status) in [
        (&["--enable-grpc-gateway=false"][..], " 404 "),
        (&["--enable-grpc-gateway=false", "--console"], " 200 "),
        (&["--console=false"], " 404 "),
    ] {
        let (setup, _server) = start_member(args);
        assert_has(
            &post(&setup.endpoint(), "session", "", &json!({})),
            &[status],
        );
    }
}

#[test]
fn pages_of_the_tree_have_each_entry_once() {
    let (setup, _server) = start_member(&["--console-edits"]);
    let endpoint = setup.endpoint();
    let names = (0..130).flat_map(|number| [format!("/{number:03}"), format!("/{number:03}/")]);
    let names = Vec::from_iter(names.chain([r"/\xff".to_owned()]));
    for name in &names {
        let keys = if name.ends_with('/') {
            vec![format!("{name}a"), format!("{name}b/c")]
        } else {
            vec![name.clone()]
        };
        keys.iter().for_each(|key| {
            assert_has(
                &post(&endpoint, "put", "", &json!({"key": key})),
                &[" 200 "],
            )
        });
    }
    run(&endpoint, &["put 0 outside"]);
    let mut found = Vec::new();
    let mut from = json!("");
    while !from.is_null() {
        let mut page = body_of(&post(
            &endpoint,
            "keys",
            "",
            &json!({"prefix": "/", "from": from}),
        ));
        found.extend(
            page["entries"]
                .as_array()
                .unwrap()
                .iter()
                .map(|entry| entry["name"].clone()),
        );
        from = page["next"].take();
    }
    assert_eq!(found, names);
    assert_has(
        &post(
            &endpoint,
            "delete",
            "",
            &json!({"key": "/000", "revision": 1}),
        ),
        &[" 409 "],
    );
}

#[test]
fn certificate_is_a_user_only_on_request() {
    let secured = Secured::new();
    let root = secured.user("root");
    for (flag, status) in [("--console", " 401 "), ("--console-cert-auth", " 200 ")] {
        let setup = ServerSetup::new(&secured.quorate()).unwrap();
        let setup = setup.with_args(&["--client-cert-auth", "--bcrypt-cost=4", flag]);
        let _server = setup.start().unwrap();
        let endpoint = setup.endpoint();
        crate::tls::enable_auth(&endpoint, &root);
        let exchange = async {
            let socket = tokio::net::TcpStream::connect(&endpoint).await.unwrap();
            let tls = client_tls(&root, "http/1.1").unwrap();
            let mut stream = tls.connect("localhost", socket).await.unwrap();
            let request =
                Request::new("POST /console/api/keys").header("content-type", "application/json");
            let request = request.body("{}").encode_as("HTTP/1.0");
            stream.write_all(request.as_bytes()).await.unwrap();
            let mut response = String::new();
            stream.read_to_string(&mut response).await.unwrap();
            response
        };
        let response = runtime().unwrap().block_on(exchange);
        assert_has(&response, &[status]);
    }
}

#[test]
fn call_ends_when_its_client_leaves() {
    let (setup, _server) = start_member(&["--bcrypt-cost=4"]);
    enable_auth(&setup.endpoint());
    // This token is newer than the log, so its call waits.
    let request = api("keys", &json!({})).header("Authorization", "abcdefghijklmnop.999999");
    let mut socket = TcpStream::connect(setup.endpoint()).unwrap();
    socket.write_all(request.encode().as_bytes()).unwrap();
    socket.shutdown(Shutdown::Write).unwrap();
    socket
        .set_read_timeout(Some(Duration::from_secs(20)))
        .unwrap();
    socket.read_to_end(&mut Vec::new()).unwrap();
}

fn api(name: &str, body: &Value) -> Request {
    let request = Request::new(format!("POST /console/api/{name}"));
    let request = request.header("Content-Type", "application/json");
    request.body(body.to_string())
}

/// Calls the API, and checks the size of the response.
#[track_caller]
fn bounded(endpoint: &str, name: &str, body: &Value) -> Value {
    let response = api(name, body).send(endpoint).unwrap();
    assert_eq!(response.status, 200, "{name}: {}", response.body);
    assert!(
        response.body.len() < 3 << 20,
        "{name}: {}",
        response.body.len()
    );
    response.json()
}

#[test]
fn large_versions_are_listed_and_shown_one_by_one_and_cut() {
    let (setup, _server) = start_member(&[]);
    let endpoint = setup.endpoint();
    for digit in ["1,", "2,", "3,"] {
        let value = base64(format!("[{}0]", digit.repeat(300_000)));
        gateway(
            &endpoint,
            "kv/put",
            "",
            &json!({"key": base64("list"), "value": value}),
        );
    }
    let page = bounded(&endpoint, "history", &json!({"key": "list"}));
    let newest = &page["versions"][0];
    let oldest = &page["versions"][2];
    assert!(newest["value"]["is_cut"] == true && newest["is_diff_cut"] == true);
    assert!(oldest["is_omitted"] == true && oldest["change"] == "created");
    assert!(page["editable_text"].is_null());
    let one = bounded(
        &endpoint,
        "history",
        &json!({"key": "list", "before": 3, "count": 1}),
    );
    let text = one["versions"][0]["value"]["text"].as_str().unwrap();
    assert!(text.starts_with("[\n  1,\n"));
}

#[test]
fn long_keys_are_cut_in_all_lists() {
    let (setup, _server) = start_member(&[]);
    let endpoint = setup.endpoint();
    gateway(&endpoint, "lease/grant", "", &json!({"ID": 1, "TTL": 600}));
    for number in 0..4 {
        let key = base64(format!("{number}{}", "\x01".repeat(400_000)));
        gateway(&endpoint, "kv/put", "", &json!({"key": key, "lease": 1}));
    }
    for (name, list) in [
        ("keys", "/entries"),
        ("search", "/keys"),
        ("changes", "/changes"),
        ("leases", "/leases/0/first_keys"),
    ] {
        let response = bounded(&endpoint, name, &json!({"after": 1}));
        let list = response.pointer(list).unwrap().to_string();
        assert_eq!(list.matches('…').count(), 4, "{name}");
    }
    let long = json!({"prefix": "a".repeat(100_000)});
    assert_eq!(api("space", &long).send(&endpoint).unwrap().status, 400);
}

#[test]
#[ignore = "needs a real etcd"]
fn console_of_quoratectl_browses_and_edits_etcd() {
    let setup = ServerSetup::new(&Binary::etcd().unwrap()).unwrap();
    let _etcd = setup.start().unwrap();
    run(&setup.endpoint(), &["put /a/1 old"]);
    let mut command = Ctl::at(&setup.endpoint());
    let mut console = command.line("console --allow-edits").spawn();
    let mut url = String::new();
    let mut output = BufReader::new(console.stdout.take().unwrap());
    output.read_line(&mut url).unwrap();
    let (_, url) = url.trim().split_once("http://").unwrap();
    let (address, secret) = url.split_once("/console/#secret=").unwrap();
    let call = |name, body| post(address, name, &format!("Authorization: {secret}"), &body);
    let responses = [
        call("cluster", json!({})),
        call("keys", json!({"prefix": "/a/"})),
        call("space", json!({})),
        call("put", json!({"key": "/a/1", "revision": 2, "value": "new"})),
        call("history", json!({"key": "/a/1"})),
        call("day", json!({})),
    ];
    console.kill().unwrap();
    console.wait().unwrap();
    let expected = [
        r#""is_leader":true"#,
        r#""name":"/a/1""#,
        r#""has_history":false"#,
        r#""revision":3"#,
        "--to-revision 2 --until-revision 3",
        "501 Not Implemented",
    ];
    for (response, part) in responses.iter().zip(expected) {
        assert_has(response, &[part]);
    }
}

#[test]
#[ignore = "needs Chromium and Node"]
fn pages_work_in_a_browser() {
    let _machine = lock_machine();
    let chromium =
        std::env::var_os("QUORATE_CHROMIUM").expect("QUORATE_CHROMIUM is the path of Chromium");
    let mut node = Command::new("node");
    node.arg(concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../crates/features/console/browser-tests/run.js"
    ));
    let status = node
        .arg(quorate().path())
        .arg(quoratectl())
        .arg(chromium)
        .status();
    assert!(status.unwrap().success());
}

#[test]
fn changes_read_only_the_beginning_of_a_huge_revision() {
    let (setup, _server) = start_member(&["--max-txn-ops=5000"]);
    let endpoint = setup.endpoint();
    for batch in 0..5 {
        let puts =
            (0..5_000).map(|n| json!({"request_put": {"key": base64(format!("/a/{batch}/{n}"))}}));
        gateway(
            &endpoint,
            "kv/txn",
            "",
            &json!({"success": Vec::from_iter(puts)}),
        );
    }
    run(&endpoint, &["del --prefix /a/", "put /b/k v"]);
    let changes = |after| {
        body_of(&post(
            &endpoint,
            "changes",
            "",
            &json!({"prefix": "/b/", "after": after}),
        ))
    };
    assert_eq!(
        changes(6),
        json!({"revision": 7, "changes": [], "has_gap": true})
    );
    let put = json!({"key": "/b/k", "revision": 8, "is_deletion": false});
    assert_eq!(
        changes(7),
        json!({"revision": 8, "changes": [put], "has_gap": false})
    );
    assert_eq!(
        changes(8),
        json!({"revision": 8, "changes": [], "has_gap": false})
    );
}

#[test]
fn preview_of_deletions_leaves_out_the_pods_of_controllers() {
    let (setup, _server) = start_member(&[]);
    let endpoint = setup.endpoint();
    let owners = json!([{"uid": "owner", "controller": true}]);
    for (name, owners) in [("bare", json!([])), ("owned", owners)] {
        let key = base64(format!("/registry/pods/{name}/web"));
        let metadata = json!({"uid": name, "ownerReferences": owners});
        let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata});
        let put = json!({"key": key, "value": base64(pod.to_string())});
        gateway(&endpoint, "kv/put", "", &put);
        gateway(&endpoint, "kv/deleterange", "", &json!({"key": key}));
    }
    let preview = bounded(&endpoint, "undo", &json!({"prefix": "/registry/"}));
    let deletions = preview["deletions"].as_array().unwrap();
    let keys = Vec::from_iter(deletions.iter().map(|deletion| &deletion["first_keys"]));
    assert_eq!(keys, [&json!(["/registry/pods/bare/web"])]);
}
