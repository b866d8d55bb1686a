//! Tests of `--check`, and of a member that heals inside another program.

use std::fs;
use std::time::Duration;

use quorate_integration_tests::{Binary, ServerSetup, ctl, ctl_ok};

use super::site::{ALL, Site, files};
use crate::assertions::assert_has;
use crate::launch::new_member;
use crate::machine::share_machine;

#[test]
fn check_prints_the_plan_and_changes_nothing() {
    let _turn = share_machine();
    let check = |site: &mut Site, flags: &[&str]| {
        site.start(&[0], &[flags, &["--check"]].concat());
        site.wait_exit(0)
    };
    let mut site = Site::new();
    let (code, text) = check(&mut site, &[]);
    assert_has(&text, &["Plan: bootstrap the cluster", "Not checked: "]);
    assert!(code == Some(0) && !site.data_dir(0).exists());
    let audit_log = format!("--audit-log={}", site.data_dir(0).display());
    let (_, text) = check(&mut site, &[&audit_log]);
    assert_has(&text, &["whether the audit log can be opened"]);
    assert!(!site.data_dir(0).exists());
    let log_file = site.shelf("member.log");
    let log_outputs = format!("--log-outputs={}", log_file.display());
    let (_, text) = check(&mut site, &[&log_outputs]);
    assert_has(&text, &["whether the log files can be opened"]);
    assert!(!log_file.exists());

    site.serve(&ALL, &[]);
    site.put(0, "real");
    site.kill(&[0]);
    let before = files(&site.data_dir(0));
    assert_has(
        &check(&mut site, &[]).1,
        &["Plan: restart", "The data directory can be opened"],
    );
    assert_has(
        &check(&mut site, &["--force-new-cluster"]).1,
        &["Plan: become a single-member cluster"],
    );
    assert_eq!(files(&site.data_dir(0)), before);

    fs::remove_dir_all(site.data_dir(0)).unwrap();
    site.restore(0, &site.save_backup(1));
    assert_has(
        &check(&mut site, &[]).1,
        &["would not start", "holds another history"],
    );
    site.kill(&[1, 2]);
    assert_has(
        &check(&mut site, &[]).1,
        &["Plan: restart", "The data directory can be opened"],
    );
    site.serve(&[1, 2], &[]);

    fs::remove_dir_all(site.data_dir(0)).unwrap();
    let (code, text) = check(&mut site, &[]);
    assert_has(
        &text,
        &["The member would not start", "already been bootstrapped"],
    );
    assert_eq!(code, Some(1));
    assert_has(&check(&mut site, &["--rejoin"]).1, &["Plan: rejoin"]);
    assert!(!site.data_dir(0).exists());
}

#[test]
#[ignore = "needs a real etcd"]
fn check_makes_the_checks_of_a_take_over_while_etcd_runs() {
    let etcd = ServerSetup::new(&Binary::etcd().unwrap()).unwrap();
    let _running = etcd.start().unwrap();
    ctl_ok(&etcd.endpoint(), "put a 1");
    let setup = new_member(&[]).with_data_dir(&etcd.data_dir());
    let names = || Vec::from_iter(files(&etcd.data_dir()).into_iter().map(|(path, _)| path));
    let before = names();
    let (status, text) = setup.with_args(&["--check"]).start_refused().unwrap();
    assert_has(
        &text,
        &[
            "Plan: convert the etcd files",
            "etcd is running on this data directory",
            "can be converted",
            "Not checked: ",
        ],
    );
    assert!(status.success());
    assert_eq!(names(), before);
    ctl_ok(&etcd.endpoint(), "put a 2");
}

#[test]
fn embedded_member_repairs_itself_only_on_request() {
    let _turn = share_machine();
    let mut site = Site::with_data(&[]);
    site.server(0).terminate().unwrap();
    fs::write(site.data_dir(0).join("member/snap/quorate.db"), [7; 8192]).unwrap();
    let dir = site.data_dir(0);
    let url = site.peer_url(0);
    let own = [
        format!("--data-dir={}", dir.display()),
        format!("--listen-peer-urls={url}"),
        format!("--initial-advertise-peer-urls={url}"),
    ];
    let flags = ["--name=m0", &own[0], &own[1], &own[2]];
    assert!(quorate_server::start(&flags).is_err());
    let server = quorate_server::start(&[&flags[..], &["--repair"]].concat()).unwrap();
    server.wait_until_ready(Duration::from_secs(60)).unwrap();
    assert_has(
        &ctl(&server.client_urls()[0], "get real"),
        &["value-of-real"],
    );
}

#[test]
fn check_fails_without_the_directory_of_the_wal() {
    let setup = new_member(&[]);
    setup.start().unwrap().terminate().unwrap();
    fs::remove_dir_all(setup.data_dir().join("member/wal")).unwrap();
    let setup = setup.with_args(&["--check"]);
    let (status, text) = setup.start_refused().unwrap();
    assert_has(&text, &["would not start", "no write-ahead log"]);
    assert_eq!(status.code(), Some(1));
}
