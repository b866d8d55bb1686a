//! Tests of `du`, `top`, `slow`, `history`, the audit log and the console.

mod audit;
mod commands;
pub(crate) mod console;
mod events;
mod revisions;
mod routes;
mod undo;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use quorate_integration_tests::http1::Request;
use quorate_integration_tests::{ctl, ctl_ok};
use serde_json::Value;

/// Runs commands that must succeed.
#[track_caller]
fn run(endpoint: &str, lines: &[&str]) {
    for line in lines {
        ctl_ok(endpoint, line);
    }
}

#[track_caller]
fn json(endpoint: &str, line: &str) -> Value {
    let text = ctl(endpoint, &format!("{line} -w json --command-timeout=30s"));
    let line = text.lines().rfind(|line| line.starts_with('{'));
    serde_json::from_str(line.unwrap_or_default()).unwrap_or_else(|_| panic!("{text}"))
}

/// Turns authentication on, with `root` and with `alice`, who may use the prefix `/alice/`. Their password is `sesame`.
fn enable_auth(endpoint: &str) {
    let lines = [
        "user add root:sesame",
        "user grant-role root root",
        "user add alice:sesame",
        "role add own",
        "role grant-permission own readwrite --prefix /alice/",
        "user grant-role alice own",
        "auth enable",
    ];
    run(endpoint, &lines);
}

fn base64(bytes: impl AsRef<[u8]>) -> String {
    STANDARD.encode(bytes)
}

/// Calls a path of the JSON gateway, with a token unless that is empty.
fn gateway(endpoint: &str, path: &str, token: &str, body: &Value) -> Value {
    let mut request = Request::new(format!("POST /v3/{path}")).body(body.to_string());
    if !token.is_empty() {
        request = request.header("Authorization", token);
    }
    request.send(endpoint).unwrap().json()
}

/// Logs in with the password `sesame`.
fn token(endpoint: &str, name: &str) -> String {
    let login = serde_json::json!({"name": name, "password": "sesame"});
    let response = gateway(endpoint, "auth/authenticate", "", &login);
    response["token"].as_str().unwrap().to_owned()
}
