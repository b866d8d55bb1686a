//! Tests of the server's log messages and of its exit status.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::process::ExitStatusExt as _;

use quorate_integration_tests::http1::http_get;
use quorate_integration_tests::polling::{eventually, wait_for};
use quorate_integration_tests::requests::range_request;
use quorate_integration_tests::{Client, Failure, ServerSetup};
use quorate_proto::etcdserverpb::{LeaseRevokeRequest, LeaseRevokeResponse, RangeResponse};
use serde_json::Value;

use crate::assertions::assert_has;
use crate::launch::{new_member, start_member};

/// Number of the signal that stops the server.
const TERMINATED: i32 = 15;

/// Waits for the first log line with a message and returns it.
fn wait_for_log_line(setup: &ServerSetup, message: &str) -> Value {
    eventually(message, || {
        let log = setup.log();
        let mut lines = log
            .lines()
            .filter_map(|line| serde_json::from_str::<Value>(line).ok());
        lines
            .find(|line| line["msg"] == message)
            .ok_or_else(|| Failure::new(log))
    })
}

async fn put_and_get(client: &Client) {
    client.put("a", "secret").await.unwrap();
    let range = range_request("a");
    let _: RangeResponse = client.call("KV/Range", range).await.unwrap();
}

#[tokio::test]
async fn slow_and_failed_requests_are_logged_without_values() {
    let limits = [
        "--warning-unary-request-duration=1ns",
        "--warning-apply-duration=1ns",
    ];
    let (setup, _server) = start_member(&limits);
    let client = Client::connect(&setup.endpoint()).await.unwrap();
    put_and_get(&client).await;
    let revoke = LeaseRevokeRequest { id: 9 };
    let refused: Result<LeaseRevokeResponse, _> = client.call("Lease/LeaseRevoke", revoke).await;
    assert!(refused.is_err());
    let stats = wait_for_log_line(&setup, "request stats");
    assert_eq!(stats["level"], "warn");
    assert_eq!(stats["response type"], "/etcdserverpb.KV/Put");
    assert_eq!(stats["request content"], "key:\"a\" value_size:6");
    let slow = wait_for_log_line(&setup, "apply request took too long");
    assert_eq!(slow["expected-duration"], "1ns");
    for key in ["took", "prefix", "request", "response"] {
        assert!(slow[key].is_string(), "{slow}");
    }
    for part in ["read-only range ", "lease not found"] {
        wait_for(part, || setup.log());
    }
    assert!(!setup.log().contains("secret"));
}

#[tokio::test]
async fn sigterm_is_in_exit_status_and_loose_permissions_are_logged() {
    let setup = new_member(&[]);
    fs::create_dir(setup.data_dir()).unwrap();
    fs::set_permissions(setup.data_dir(), fs::Permissions::from_mode(0o755)).unwrap();
    let mut server = setup.start().unwrap();
    let client = Client::connect(&setup.endpoint()).await.unwrap();
    put_and_get(&client).await;
    let status = server.terminate().unwrap();
    assert_eq!(status.signal(), Some(TERMINATED), "{status}");
    assert_eq!(
        wait_for_log_line(&setup, "Initialize and start etcd server")["dir-type"],
        "empty"
    );
    let warning = wait_for_log_line(&setup, "check file permission");
    assert!(
        warning["error"].as_str().unwrap().contains("drwxr-xr-x"),
        "{warning}"
    );
    assert_eq!(
        wait_for_log_line(&setup, "received signal; shutting down")["signal"],
        "terminated"
    );
    assert_eq!(
        wait_for_log_line(&setup, "closed etcd server")["name"],
        "default"
    );
    let _again = setup.start().unwrap();
    assert_eq!(
        wait_for_log_line(&setup, "server has already been initialized")["dir-type"],
        "member"
    );
}

#[tokio::test]
async fn metrics_listeners_serve_only_metrics_and_health() {
    let port = quorate_integration_tests::free_port();
    let url = format!("--listen-metrics-urls=http://127.0.0.1:{port}");
    let (_setup, _server) = start_member(&[&url]);
    let endpoint = format!("127.0.0.1:{port}");
    let metrics = http_get(&endpoint, "/metrics");
    assert_has(&metrics, &["\netcd_server_has_leader 1\n"]);
    assert!(http_get(&endpoint, "/health").contains("\"health\":\"true\""));
    assert!(http_get(&endpoint, "/version").contains(" 404 "));
}

#[test]
fn large_log_file_is_rotated_and_invalid_log_output_is_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("etcd.log");
    fs::write(&file, vec![b'x'; 1 << 20]).unwrap();
    let output = format!("--log-outputs=stderr,{}", file.display());
    let args = [
        "--enable-log-rotation",
        "--log-rotation-config-json={\"maxsize\":1}",
        &output,
    ];
    let (_setup, mut server) = start_member(&args);
    server.terminate().unwrap();
    assert_eq!(
        fs::read_dir(dir.path()).unwrap().count(),
        2,
        "one is put aside"
    );
    assert!(
        fs::read_to_string(&file)
            .unwrap()
            .contains("ready to serve client requests")
    );

    let missing = ["--log-outputs=/does/not/exist/etcd.log"];
    let site = new_member(&missing);
    let (status, text) = site.start_refused().unwrap();
    assert_eq!(status.code(), Some(1));
    assert!(text.contains("open sink"), "{text}");
}
