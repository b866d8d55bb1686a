//! Tests of `doctor --bug-report`.

use std::fs;
use std::path::Path;
use std::process::Command;

use quorate_integration_tests::polling::wait_for;
use quorate_integration_tests::{Binary, ServerSetup, ctl};

use super::site::{ALL, Site};
use crate::assertions::assert_has;
use crate::machine::share_machine;

/// Writes a bug report, and returns the names and the contents of its files.
fn bug_report(endpoints: &str, flags: &str) -> String {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("report.tar.gz");
    let line = format!(
        "doctor --command-timeout=2s --bug-report {} {flags}",
        path.display()
    );
    assert_has(&ctl(endpoints, &line), &["Wrote the bug report"]);
    assert_has(&ctl(endpoints, &line), &["cannot create", "exit 1"]);
    unpack(&path, "-tzf") + &unpack(&path, "-xOzf")
}

fn unpack(path: &Path, mode: &str) -> String {
    let output = Command::new("tar").arg(mode).arg(path).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn report_has_all_members_no_secrets_and_key_names_only_on_request() {
    const ROOT: &str = "--user=root:hidden-password";
    let _turn = share_machine();
    let mut site = Site::new();
    let rules = site.shelf("limits.yaml");
    fs::write(&rules, "limits:\n- {prefix: /private-full/, keys: 1}\n").unwrap();
    let flags = [
        "--root-password=hidden-password",
        "--initial-cluster-token=hidden-token",
        "--bcrypt-cost=4",
        "--metrics-with-prefixes",
        &format!("--limits-file={}", rules.display()),
    ];
    site.serve(&ALL, &flags);
    for key in ["/private-full/1", "/private-gone/1", "/private-gone/2"] {
        wait_for("exit 0", || {
            site.ctl(0, &format!("{ROOT} put {key} hidden-value"))
        });
    }
    site.ctl_ok(0, &format!("{ROOT} del --prefix /private-gone/"));
    wait_for("/private-gone/", || site.ctl(0, &format!("{ROOT} events")));
    wait_for("/private-full/", || site.ctl(0, &format!("{ROOT} doctor")));

    let report = bug_report(&site.endpoint(0), ROOT);
    for part in [
        "/flags.txt",
        "--bcrypt-cost=4",
        "\netcd_server_has_leader 1",
        "raft_term:",
    ] {
        assert!(report.matches(part).count() >= 3, "{part}");
    }
    assert_has(&report, &["m2 started", "\"deletion\"", "3 of 3 voters"]);
    let with_names = bug_report(&site.endpoint(0), &format!("{ROOT} --key-names"));
    assert_has(&with_names, &["/private-gone/", "/private-full/"]);

    // Without a quorum there is no login.
    site.kill(&[1, 2]);
    wait_for("Reads and writes fail", || {
        site.ctl(0, "doctor --command-timeout=2s")
    });
    let in_outage = bug_report(&site.endpoint(0), ROOT);
    assert_has(
        &in_outage,
        &["Reads and writes fail", "\netcd_server_has_leader 0"],
    );
    for (text, secret) in [
        (&report, "private-"),
        (&in_outage, "private-"),
        (&with_names, "hidden-"),
        (&in_outage, "hidden-"),
    ] {
        assert_eq!(text.lines().find(|line| line.contains(secret)), None);
    }
}

#[test]
#[ignore = "needs a real etcd"]
fn report_of_etcd_has_its_version_status_and_metrics() {
    let setup = ServerSetup::new(&Binary::etcd().unwrap()).unwrap();
    let _server = setup.start().unwrap();
    let parts = [
        "\"etcdserver\":\"3.",
        "raft_term:",
        "\netcd_server_has_leader 1",
    ];
    assert_has(&bug_report(&setup.endpoint(), ""), &parts);
}
