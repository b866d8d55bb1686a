//! Tests of the audit log.

use std::fs;
use std::path::Path;

use quorate_integration_tests::ctl;
use quorate_integration_tests::http1::{Request, http_get};
use quorate_integration_tests::polling::wait_for;
use serde_json::{Value, json};

use super::{base64, enable_auth, gateway, json, run, token};
use crate::assertions::assert_has;
use crate::launch::{direct_cluster, new_member, quorate, start_member};

/// Number of calls of each kind that callers without rights make.
const ROUNDS: u64 = 120;

/// Returns each line as user, method, keys, target and result.
fn summary(path: &Path) -> String {
    let line = |line: &str| {
        let line: Value = serde_json::from_str(line).unwrap_or_default();
        let fields =
            ["user", "method", "keys", "target", "result"].map(|field| line[field].to_string());
        fields
            .join(" ")
            .replace(['"', '[', ']'], "")
            .replace("null", "-")
            + "\n"
    };
    fs::read_to_string(path)
        .unwrap()
        .lines()
        .map(line)
        .collect()
}

#[test]
fn audit_log_names_users_keys_and_results_and_no_secret() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("audit.log");
    let (setup, mut server) = start_member(&[&format!("--audit-log={}", path.display())]);
    let endpoint = setup.endpoint();
    let lease = json(&endpoint, "lease grant 2")["ID"].as_i64().unwrap();
    run(&endpoint, &[&format!("put --lease {lease:x} brief sesame")]);
    wait_for(" LeaseExpiry brief ", || summary(&path));
    enable_auth(&endpoint);
    for line in [
        "put /alice/a sesame",
        "get /alice/a",
        "put /bob/a sesame",
        "del --prefix /alice/",
    ] {
        ctl(&endpoint, &format!("--user=alice:sesame {line}"));
    }
    run(&endpoint, &["--user=root:sesame auth disable"]);
    server.terminate().unwrap();
    let lines = [
        &format!(" LeaseGrant - ID={lease:016x} ok\n"),
        " RoleGrantPermission - name=own permType=READWRITE key=/alice/ range_end=/alice0 ok\n",
        " Authenticate - name=alice ok\n",
        "alice Put /alice/a - ok\n",
        "alice Put /bob/a - etcdserver: permission denied\n",
        "alice DeleteRange /alice/a /alice/* ok\n",
        "root AuthDisable - - ok\n",
    ];
    assert_has(&summary(&path), &lines);
    let text = fs::read_to_string(&path).unwrap();
    assert_has(
        &text,
        &[r#""address":"127.0.0.1:"#, r#""revision":5,"deleted":1"#],
    );
    assert!(
        !text.contains("sesame") && !text.contains(r#""method":"Range""#),
        "{text}"
    );
}

#[test]
fn levels_choose_the_calls_and_the_file_is_rotated() {
    for (level, methods) in [
        ("admin", &["Compact"][..]),
        ("all", &["Put", "Range", "Compact"]),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("audit.log");
        fs::write(&path, vec![b'\n'; 1 << 20]).unwrap();
        let args = [
            format!("--audit-log={}", path.display()),
            format!("--audit-log-level={level}"),
        ];
        let (setup, mut server) = start_member(&[&args[0], &args[1], "--audit-log-max-size=1"]);
        run(&setup.endpoint(), &["put a 1", "get a", "compaction 2"]);
        server.terminate().unwrap();
        let lines = summary(&path);
        assert_eq!(
            Vec::from_iter(lines.lines().filter_map(|line| line.split(' ').nth(1))),
            methods
        );
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 2);
    }
}

#[test]
fn audit_log_that_cannot_be_written_stops_no_call_and_counts_its_lines() {
    let (setup, _server) = start_member(&["--audit-log=/dev/full"]);
    run(&setup.endpoint(), &["put a 1", "put a 2"]);
    wait_for("quorate_audit_dropped_lines_total 2", || {
        http_get(&setup.endpoint(), "/metrics")
    });
    let refused = new_member(&["--audit-log=/dev/full/x"]);
    assert_has(
        &refused.start_refused().unwrap().1,
        &["cannot open --audit-log"],
    );
}

#[test]
fn removed_audit_log_is_created_again() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("audit.log");
    let (setup, _server) = start_member(&[&format!("--audit-log={}", path.display())]);
    fs::remove_file(&path).unwrap();
    run(&setup.endpoint(), &["put later 1"]);
    wait_for("later", || fs::read_to_string(&path).unwrap_or_default());
}

#[test]
fn callers_without_rights_cannot_push_a_change_out_of_the_audit_log() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("audit.log");
    let file = format!("--audit-log={}", path.display());
    let (setup, mut server) = start_member(&[&file, "--bcrypt-cost=4", "--enable-v2"]);
    let endpoint = setup.endpoint();
    run(&endpoint, &["user add idle\u{9b}:sesame"]);
    enable_auth(&endpoint);
    let alice = token(&endpoint, "alice");
    let idle = token(&endpoint, "idle\u{9b}");
    let puts = |prefix: &str| {
        let key = |number| base64(format!("{prefix}{number}{}", "\x01".repeat(1_024)));
        let put = |number| json!({"request_put": {"key": key(number)}});
        json!({"success": Vec::from_iter((0..128).map(put))})
    };
    gateway(&endpoint, "kv/txn", "", &puts(""));
    let put = json!({"key": "YQ=="});
    let empty = json!({"success": [{"request_txn": {}}]});
    let login = json!({"name": "\x01".repeat(2_000)});
    for _ in 0..ROUNDS {
        gateway(&endpoint, "kv/put", "", &put);
        gateway(&endpoint, "kv/put", "wrong", &put);
        gateway(&endpoint, "kv/txn", "", &empty);
        gateway(&endpoint, "auth/authenticate", "", &login);
        gateway(&endpoint, "kv/put", &idle, &put);
        gateway(&endpoint, "lease/grant", &idle, &json!({"TTL": 600}));
        Request::new("PUT /v2/keys/a").send(&endpoint).unwrap();
    }
    gateway(&endpoint, "kv/put", &alice, &put);
    gateway(&endpoint, "kv/txn", &alice, &puts("/alice/"));
    server.terminate().unwrap();

    let text = fs::read_to_string(&path).unwrap();
    let mut lines = Vec::from_iter(
        text.lines()
            .skip_while(|line| !line.contains("AuthEnable"))
            .skip(1),
    );
    let change = lines.iter().position(|line| line.contains("/alice/0"));
    let change = lines.remove(change.unwrap());
    assert!(change.len() <= 8 << 10 && change.contains(r#""more_keys":12"#));
    assert!(lines.iter().all(|line| line.len() <= 1 << 10));
    assert!(text.contains("permission denied") && !text.contains('\u{9b}'));
    let lines = lines.iter().map(|line| line.parse::<Value>().unwrap());
    let (counts, calls): (Vec<_>, Vec<_>) = lines.partition(|line| line["skipped"].is_u64());
    assert!(calls.iter().any(|line| line["user"] == "alice"));
    let skipped: u64 = counts
        .iter()
        .filter_map(|line| line["skipped"].as_u64())
        .sum();
    assert!(calls.len() < 300, "{}", calls.len());
    // Beside the rounds there are two refusals, and the logins of which that of alice has its rights.
    assert_eq!(calls.len() as u64 + skipped, 7 * ROUNDS + 4);
}

#[test]
fn calls_without_a_user_are_not_kept_as_slow() {
    let mut cluster = direct_cluster(vec![quorate()], &["--bcrypt-cost=4"]);
    let endpoint = cluster.member(0).endpoint();
    enable_auth(&endpoint);
    // This token is newer than the log, so its call waits for a quorum.
    cluster.kill(1).unwrap();
    cluster.kill(2).unwrap();
    let request = Request::new("POST /v3/kv/range").header("Grpc-Timeout", "100m");
    let request = request.header("Authorization", "abcdefghijklmnop.999999");
    let body = json!({"key": base64("/stranger")}).to_string();
    assert_eq!(request.body(body).send(&endpoint).unwrap().status, 504);
    cluster.begin_start(1).unwrap();
    cluster.end_start(1).unwrap();
    let slow = json(&endpoint, "--user=root:sesame slow").to_string();
    assert!(!slow.contains("/stranger"), "{slow}");
}
