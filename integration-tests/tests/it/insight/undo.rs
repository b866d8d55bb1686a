//! Tests of the warning about a large deletion, and of printed commands, which are pasted into a shell.

use std::collections::BTreeSet;
use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Command, Stdio};

use quorate_integration_tests::polling::wait_for;
use quorate_integration_tests::{ServerSetup, ctl, quoratectl};
use serde_json::{Value, json};

use super::{base64, gateway, run};
use crate::assertions::{assert_has, assert_lacks};
use crate::launch::start_member;

/// Runs a printed command in a shell, and returns its output.
#[track_caller]
pub(super) fn paste(endpoint: &str, command: &str) -> String {
    let dir = tempfile::tempdir().unwrap();
    std::os::unix::fs::symlink(quoratectl(), dir.path().join("quoratectl")).unwrap();
    let mut shell = Command::new("/bin/sh");
    shell.args(["-c", &format!("{command} --yes")]);
    shell.current_dir(&dir).env("PATH", dir.path());
    let output = shell.env("ETCDCTL_ENDPOINTS", endpoint).output().unwrap();
    assert!(output.status.success(), "{command}: {output:?}");
    assert_eq!(dir.path().read_dir().unwrap().count(), 1, "{command}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

fn own_undo(output: &str) -> &str {
    let mut lines = output.lines();
    let undo = lines.find_map(|line| line.strip_prefix("To undo this: "));
    undo.unwrap()
}

pub(super) fn txn(endpoint: &str, operations: impl IntoIterator<Item = Value>) -> i64 {
    let body = json!({"success": Vec::from_iter(operations)});
    let response = gateway(endpoint, "kv/txn", "", &body);
    let revision = response["header"]["revision"].as_str();
    revision.unwrap().parse().unwrap()
}

pub(super) fn put(key: impl AsRef<[u8]>) -> Value {
    json!({"request_put": {"key": base64(key)}})
}

pub(super) fn delete(key: impl AsRef<[u8]>, end: impl AsRef<[u8]>) -> Value {
    json!({"request_delete_range": {"key": base64(key), "range_end": base64(end)}})
}

pub(super) fn keys(endpoint: &str) -> BTreeSet<String> {
    let all = json!({"key": "AA==", "range_end": "AA=="});
    let response = gateway(endpoint, "kv/range", "", &all);
    let kvs = response["kvs"].as_array().into_iter().flatten();
    kvs.map(|kv| kv["key"].as_str().unwrap().to_owned())
        .collect()
}

/// Returns the warning about the deletion at a revision, and its command as it stands in the file.
fn warning(setup: &ServerSetup, revision: i64) -> (String, String) {
    let part = format!(r#""revision":{revision},"undo":""#);
    wait_for(&part, || setup.log());
    let log = setup.log();
    let line = log.lines().find(|line| line.contains(&part)).unwrap();
    let (_, rest) = line.split_once(&part).unwrap();
    let raw = rest.trim_end_matches("\"}");
    assert_eq!(line.parse::<Value>().unwrap()["undo"], raw);
    (line.to_owned(), raw.to_owned())
}

#[test]
fn printed_commands_work_in_a_shell_for_any_prefix() {
    let (setup, _server) = start_member(&[]);
    let endpoint = setup.endpoint();
    for prefix in [
        &b"/app/it's;>MARK;#/"[..],
        b"/a\"b\\/",
        b"--yes/",
        b"/b\xff\x01/",
        "/\u{202e}$(>MARK)!/".as_bytes(),
        b"/app/",
    ] {
        txn(
            &endpoint,
            (0..100).map(|last| put([prefix, &[last]].concat())),
        );
        let before = keys(&endpoint);
        let end = [&prefix[..prefix.len() - 1], b"0"].concat();
        let (line, undo) = warning(&setup, txn(&endpoint, [delete(prefix, end)]));
        assert_has(&line, &[r#""remote":"127.0.0.1:"#, r#""count":100"#]);
        let output = paste(&endpoint, &undo);
        assert_eq!(keys(&endpoint), before, "{undo}");
        paste(&endpoint, own_undo(&output));
        assert_eq!(keys(&endpoint), BTreeSet::new(), "{output}");
    }
}

#[test]
fn logged_command_undoes_what_was_deleted_and_nothing_else() {
    let (setup, _server) = start_member(&[]);
    let endpoint = setup.endpoint();
    let numbered = |number: usize| format!("/scratch/{number:03}");
    txn(&endpoint, (0..120).map(|number| put(numbered(number))));
    txn(&endpoint, ["/prod/a", "/one", "/one-more"].map(put));
    let branches = json!({
        "success": Vec::from_iter((0..11).map(|at| delete(numbered(10 * at), numbered(10 * at + 10)))),
        "failure": [delete("/prod/", "/prod0")],
    });
    let operations = [
        delete("/empty/", "/empty0"),
        json!({"request_txn": branches}),
        delete("/one", ""),
    ];
    let mut expected = keys(&endpoint);
    let (line, undo) = warning(&setup, txn(&endpoint, operations));
    assert!(
        !line.contains("/prod/") && !line.contains("/empty/"),
        "{line}"
    );

    let later = ["/prod/new", "/scratch/000x", "/empty/new", "/one-new"];
    txn(&endpoint, later.map(put));
    txn(
        &endpoint,
        [delete("/one-more", ""), delete(numbered(115), "")],
    );
    expected.extend(later.map(base64));
    expected.retain(|key| ![base64("/one-more"), base64(numbered(115))].contains(key));
    let mut without = keys(&endpoint);
    let output = paste(&endpoint, &undo);
    assert_eq!(keys(&endpoint), expected, "{undo}");

    txn(&endpoint, [put("/last")]);
    without.insert(base64("/last"));
    paste(&endpoint, own_undo(&output));
    assert_eq!(keys(&endpoint), without, "{output}");
}

#[test]
fn deletion_of_half_of_all_keys_is_logged_and_a_key_that_was_written_since_stays() {
    let (setup, _server) = start_member(&[]);
    let endpoint = setup.endpoint();
    txn(&endpoint, ["a", "b", "c", "d"].map(put));
    txn(&endpoint, [delete("d", "")]);
    let all = json!({"key": "AA==", "range_end": "AA=="});
    gateway(&endpoint, "kv/deleterange", "", &all);
    let (line, undo) = warning(&setup, 4);
    assert_has(&line, &[r#""range":"*""#, r#""count":3"#]);
    assert_eq!(setup.log().matches("deleted many keys").count(), 1);
    gateway(
        &endpoint,
        "kv/put",
        "",
        &json!({"key": base64("a"), "value": base64("new")}),
    );
    // The exit code says that a part of the mistake stays.
    let output = paste(&endpoint, &format!("! {undo}"));
    assert_has(
        &output,
        &[
            "2 to create, 0 to change, 0 to delete",
            "left   a: it was changed later",
        ],
    );
}

#[test]
fn revocation_of_a_lease_with_many_keys_is_logged() {
    let (setup, _server) = start_member(&[]);
    let endpoint = setup.endpoint();
    gateway(&endpoint, "lease/grant", "", &json!({"ID": 7, "TTL": 600}));
    let leased = |key: &str| json!({"request_put": {"key": base64(key), "lease": 7}});
    txn(&endpoint, ["/l/a", "/l/b"].map(leased));
    gateway(&endpoint, "lease/revoke", "", &json!({"ID": 7}));
    wait_for("lease 0000000000000007", || setup.log());
    assert_lacks(&setup.log(), r#""undo":"#);
}

#[test]
fn time_is_resolved_by_a_member_with_a_separate_http_port() {
    let (setup, _server) = start_member(&["--listen-client-http-urls=http://127.0.0.1:0"]);
    let endpoint = setup.endpoint();
    run(&endpoint, &["put /a/1 v"]);
    wait_for("is revision 2", || {
        ctl(&endpoint, "undo /a/ --dry-run --to-time=1sago")
    });
}

#[test]
fn key_cannot_forge_the_undo_command_in_a_pipe() {
    let (setup, _server) = start_member(&[]);
    let endpoint = setup.endpoint();
    let revision = txn(&endpoint, [put("/a/x\nTo undo this: forged\x1b[8m")]);
    txn(&endpoint, [delete("/a/", "/a0")]);
    let output = paste(
        &endpoint,
        &format!("TMPDIR=/missing quoratectl rollback /a/ --to-revision {revision}"),
    );
    assert!(
        own_undo(&output).starts_with("quoratectl rollback") && !output.contains('\x1b'),
        "{output}"
    );
}

#[test]
fn namespace_that_another_client_creates_during_the_prompt_is_not_offered_for_deletion() {
    let (setup, _server) = start_member(&[]);
    let endpoint = setup.endpoint();
    let namespace = "/registry/namespaces/shop";
    run(
        &endpoint,
        &[
            &format!(r#"put {namespace} {{"metadata":{{"uid":"old"}}}}"#),
            &format!(r#"put {namespace} {{"metadata":{{"uid":"old","deletionTimestamp":"t"}}}}"#),
            &format!("del {namespace}"),
        ],
    );
    let mut command = Command::new(quoratectl());
    command.args(["undo", "--namespace=shop", "--endpoints", &endpoint]);
    command.stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut undo = command.stderr(Stdio::piped()).spawn().unwrap();
    let mut messages = BufReader::new(undo.stderr.take().unwrap()).lines();
    assert!(messages.any(|line| line.unwrap().contains("[y/N]")));
    let create = format!(r#"put {namespace} {{"metadata":{{"uid":"new"}}}}"#);
    run(&endpoint, &[&create]);
    undo.stdin.take().unwrap().write_all(b"y\n").unwrap();
    let output = undo.wait_with_output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    assert_has(&text, &[&format!("left   {namespace}")]);
    assert!(!text.contains("kubectl delete"), "{text}");
    assert_eq!(output.status.code(), Some(1));
}
