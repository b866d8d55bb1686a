//! Each revision has exactly one line of the audit log.

use std::fs;
use std::path::Path;

use quorate_integration_tests::http1::Request;
use quorate_integration_tests::polling::wait_for;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

use super::{base64, gateway, json, run};
use crate::assertions::assert_has;
use crate::healing::site::{ALL, Site};
use crate::launch::start_member;
use crate::machine::share_machine;

/// Returns the lines that claim a revision.
fn claims(path: &Path) -> Vec<Value> {
    let text = fs::read_to_string(path).unwrap();
    let lines = text.lines().filter_map(|line| line.parse::<Value>().ok());
    lines.filter(|line| line["revision"].is_i64()).collect()
}

fn summary(lines: &[Value]) -> Vec<String> {
    let line = |line: &Value| {
        let fields = ["revision", "user", "method", "keys"].map(|field| line[field].to_string());
        fields.join(" ").replace(['"', '[', ']'], "")
    };
    lines.iter().map(line).collect()
}

#[test]
fn each_route_claims_its_own_revision_with_the_keys_that_have_changed() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("audit.log");
    let file = format!("--audit-log={}", path.display());
    let (setup, mut server) = start_member(&[&file, "--audit-log-level=all", "--enable-v2"]);
    let endpoint = setup.endpoint();
    let lease = json(&endpoint, "lease grant 600")["ID"].as_i64().unwrap();
    run(&endpoint, &["put a 1", "get a", "del missing"]);
    let put = |key: &str| json!({"request_put": {"key": base64(key), "lease": lease.to_string()}});
    let nested = json!({"success": [put("taken")], "failure": [put("untaken")]});
    let read = json!({"request_range": {"key": base64("read")}});
    let txn = json!({"success": [{"request_txn": nested}, read]});
    gateway(&endpoint, "kv/txn", "", &txn);
    let lock = json!({"name": base64("l"), "lease": lease.to_string()});
    gateway(&endpoint, "lock/lock", "", &lock);
    run(&endpoint, &[&format!("lease revoke {lease:x}")]);
    let claimed = Request::new("PUT /v2/keys/x?value=1&ttl=1");
    let claimed = claimed.header("Authorization", &format!("Basic {}", base64("root:wrong")));
    claimed.send(&endpoint).unwrap();
    wait_for("v2 expiry", || fs::read_to_string(&path).unwrap());
    server.terminate().unwrap();

    let lines = summary(&claims(&path));
    let expected = [
        "2  Put a".to_owned(),
        "3  Txn taken".to_owned(),
        format!("4  Lock l/{lease:x}"),
        format!("5  LeaseRevoke l/{lease:x},taken"),
    ];
    assert_eq!(lines[..4], expected);
    assert_eq!(lines.len(), 6, "{lines:?}");
    assert_has(&lines[4], &["6  v2 PUT ", "/x"]);
    assert_has(&lines[5], &["7  v2 expiry ", "/x"]);
}

#[test]
fn crash_neither_repeats_a_line_nor_loses_one() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("audit.log");
    let (setup, server) = start_member(&[&format!("--audit-log={}", path.display())]);
    let put = |key| {
        gateway(
            &setup.endpoint(),
            "kv/put",
            "",
            &json!({"key": base64(key)}),
        )
    };
    put("written");
    put("waiting");
    wait_for("waiting", || fs::read_to_string(&path).unwrap());
    drop(server);
    let text = fs::read_to_string(&path).unwrap();
    fs::write(&path, text.split_inclusive('\n').next().unwrap()).unwrap();
    let mut server = setup.start().unwrap();
    put("later");
    server.terminate().unwrap();
    let lines = claims(&path);
    assert_eq!(
        summary(&lines),
        ["2  Put written", "3  Put waiting", "4  Put later"]
    );
    let recovered = Vec::from_iter(lines.iter().map(|line| line["recovered"] == true));
    assert_eq!(recovered, [false, true, false]);
}

#[test]
fn write_whose_client_has_gone_is_claimed_by_its_own_member_alone() {
    let _turn = share_machine();
    let mut site = Site::new();
    let paths = ALL.map(|n| site.shelf(&format!("audit{n}.log")));
    for n in ALL {
        let file = format!("--audit-log={}", paths[n].display());
        site.start(&[n], &[&file, "--election-timeout=3000"]);
    }
    ALL.iter()
        .for_each(|n| site.server(*n).wait_ready().unwrap());
    ALL.iter().for_each(|n| site.put(*n, &format!("k{n}")));
    let others = [1, 2].map(|n| Pid::from_raw(site.server(n).pid().cast_signed()).unwrap());
    let signal = |signal| others.map(|pid| kill_process(pid, signal).unwrap());
    signal(Signal::STOP);
    let late = site.ctl(0, "put late 1 --command-timeout=300ms");
    signal(Signal::CONT);
    assert_has(&late, &["exit 1"]);
    wait_for("Put late", || summary(&claims(&paths[0])).join("\n"));
    let lines = paths
        .each_ref()
        .map(|path| summary(&claims(path)).join(", "));
    assert_eq!(lines, ["2  Put k0, 5  Put late", "3  Put k1", "4  Put k2"]);
    assert_has(
        &site.ctl(2, "history late"),
        &["by a client at 127.0.0.1:", "using Put"],
    );
    assert_has(
        &claims(&paths[0])[1]["address"].to_string(),
        &["127.0.0.1:"],
    );
}

#[test]
fn revisions_that_come_in_a_snapshot_are_named() {
    let _turn = share_machine();
    let mut site = Site::new();
    let short_log = ["--snapshot-count=10", "--snapshot-catchup-entries=2"];
    site.serve(&ALL, &short_log);
    site.put(2, "before");
    site.kill(&[2]);
    // A member compacts its log after 100 entries.
    for number in 0..220 {
        site.put(0, &format!("k{number}"));
    }
    let path = site.shelf("audit.log");
    site.serve(&[2], &[&format!("--audit-log={}", path.display())]);
    let text = || fs::read_to_string(&path).unwrap();
    wait_for("]}\n", text);
    let lines = Vec::from_iter(text().lines().map(|line| line.parse::<Value>().unwrap()));
    let snapshot = &lines.last().unwrap()["snapshot_revisions"];
    // Revision 2 comes from the member's own log if it knew before its crash that the entry was committed.
    let expected: &[&str] = match snapshot[0].as_i64() {
        Some(2) => &[],
        Some(3) => &["2  Put before"],
        _ => panic!("{lines:?}"),
    };
    assert_eq!(summary(&claims(&path)), expected);
    assert!(snapshot[1].as_i64() >= Some(222), "{lines:?}");
}
