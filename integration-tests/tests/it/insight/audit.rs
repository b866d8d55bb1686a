//! Tests of the audit log, and of the warning about a large deletion.

use std::fs;
use std::path::Path;

use quorate_integration_tests::{Binary, ServerSetup};
use serde_json::Value;

use super::{enable_auth, json, run, start};
use crate::healing::{assert_has, ctl, wait_for};
use crate::metrics::http_get;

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
    let (setup, mut server) = start(&[&format!("--audit-log={}", path.display())]);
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
        &format!(" LeaseGrant - ID={lease:x} ok\n"),
        " RoleGrantPermission - name=own permType=READWRITE key=/alice/ range_end=/alice0 ok\n",
        " Authenticate - name=alice ok\n",
        "alice Put /alice/a - ok\n",
        "alice Put /bob/a - etcdserver: permission denied\n",
        "alice DeleteRange /alice/* - ok\n",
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
        let (setup, mut server) = start(&[&args[0], &args[1], "--audit-log-max-size=1"]);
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
    let (setup, _server) = start(&["--audit-log=/dev/full"]);
    run(&setup.endpoint(), &["put a 1", "put a 2"]);
    wait_for("quorate_audit_dropped_lines_total 2", || {
        http_get(&setup.endpoint(), "/metrics")
    });
    let refused = ServerSetup::new(&Binary::quorate().unwrap())
        .unwrap()
        .with_args(&["--audit-log=/dev/full/x"]);
    assert_has(
        &refused.start_refused().unwrap().1,
        &["cannot open --audit-log"],
    );
}

#[test]
fn removed_audit_log_is_created_again() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("audit.log");
    let (setup, _server) = start(&[&format!("--audit-log={}", path.display())]);
    fs::remove_file(&path).unwrap();
    run(&setup.endpoint(), &["put later 1"]);
    wait_for("later", || fs::read_to_string(&path).unwrap_or_default());
}

#[test]
fn large_deletion_is_logged_with_a_command_that_undoes_it() {
    let (setup, _server) = start(&[]);
    let (endpoint, undo) = (setup.endpoint(), "rollback '/app/' --to-revision 7");
    run(
        &endpoint,
        &[
            "put /app/a 1",
            "put /app/b 2",
            "put /app/c 3",
            "put /app/d 4",
            "put /keep 5",
            "del /app/d",
            "del --prefix /app/",
        ],
    );
    wait_for(undo, || setup.log());
    let log = setup.log();
    let lines = Vec::from_iter(
        log.lines()
            .filter(|line| line.contains("deleted many keys")),
    );
    assert_eq!(lines.len(), 1);
    assert_has(
        lines[0],
        &[
            r#""remote":"127.0.0.1:"#,
            r#""range":"/app/*""#,
            r#""count":3"#,
            r#""revision":8"#,
        ],
    );
    run(&endpoint, &[&(undo.replace('\'', "") + " --yes")]);
    assert_has(&ctl(&endpoint, "get /app/c"), &["3"]);
}
