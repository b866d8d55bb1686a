//! Tests of `du`, `top`, `slow`, `history`, the audit log and the console.

mod audit;
mod commands;
mod console;

use quorate_integration_tests::{Binary, Server, ServerSetup};
use serde_json::Value;

use crate::healing::{assert_has, ctl};

fn start(args: &[&str]) -> (ServerSetup, Server) {
    let setup = ServerSetup::new(&Binary::quorate().unwrap())
        .unwrap()
        .with_args(args);
    let server = setup.start().unwrap();
    (setup, server)
}

/// Runs commands that must succeed.
#[track_caller]
fn run(endpoint: &str, lines: &[&str]) {
    for line in lines {
        assert_has(&ctl(endpoint, line), &["exit 0"]);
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
