//! Tests of the console's API, and the run of its tests in a browser.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::process::Command;

use quorate_integration_tests::Binary;
use serde_json::{Value, json};

use super::{enable_auth, run, start};
use crate::backups::quoratectl;
use crate::healing::assert_has;
use crate::machine::lock_machine;

/// Returns the whole response to a call of the API, with further header `fields`.
fn post(endpoint: &str, name: &str, fields: &str, body: &Value) -> String {
    let (mut socket, body, mut response) = (
        TcpStream::connect(endpoint).unwrap(),
        body.to_string(),
        String::new(),
    );
    let head = format!(
        "POST /console/api/{name} HTTP/1.0\r\nhost: {endpoint}\r\ncontent-type: application/json\r\n{fields}"
    );
    write!(socket, "{head}content-length: {}\r\n\r\n{body}", body.len()).unwrap();
    socket.read_to_string(&mut response).unwrap();
    response
}

fn body_of(response: &str) -> Value {
    serde_json::from_str(response.split_once("\r\n\r\n").unwrap().1).unwrap()
}

#[test]
fn api_has_the_rights_of_its_user_and_no_cors() {
    let (setup, _server) = start(&[]);
    let (endpoint, own) = (
        setup.endpoint(),
        json!({"prefix": "/alice/", "key": "/alice/k", "after": 1}),
    );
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
        let (setup, _server) = start(args);
        assert_has(
            &post(&setup.endpoint(), "session", "", &json!({})),
            &[status],
        );
    }
}

#[test]
fn pages_of_the_tree_have_each_entry_once() {
    let (setup, _server) = start(&["--console-edits"]);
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
    let (mut found, mut from) = (Vec::new(), json!(""));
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
#[ignore = "needs Chromium and Node"]
fn pages_work_in_a_browser() {
    let _machine = lock_machine();
    let chromium =
        std::env::var_os("QUORATE_CHROMIUM").expect("QUORATE_CHROMIUM is the path of Chromium");
    let mut node = Command::new("node");
    node.arg(concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../crates/console/browser-tests/run.js"
    ));
    let status = node
        .arg(Binary::quorate().unwrap().path())
        .arg(quoratectl())
        .arg(chromium)
        .status();
    assert!(status.unwrap().success());
}
