//! Tests of `rollback`.

mod obstacles;
mod snapshot;

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::process::Command;
use std::time::UNIX_EPOCH;

use quorate_integration_tests::{Binary, Client, Ctl, ServerSetup, ctl, quoratectl, runtime};
use serde_json::{Value, json};
use tonic::metadata::MetadataMap;
use tonic_prost::ProstCodec;

use super::quiet_moment;
use super::{Site, wait_for};
use crate::assertions::assert_has;
use crate::healing;
use crate::launch::{new_member, quorate, start_member};
use crate::machine::share_machine;

/// Runs a command with `-w json`. Returns its exit code, and its whole standard output as one value.
fn run_json(member: &ServerSetup, line: &str) -> (i32, Value) {
    let output = Ctl::at(&member.endpoint()).line(line).line("-w json").run();
    let json = serde_json::from_str(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"));
    (output.code, json)
}

/// Runs the printed undo in a shell.
fn undo(report: &Value) {
    let mut shell = Command::new("/bin/sh");
    let line = report["undo"].as_str().unwrap();
    let arguments = line.strip_prefix("quoratectl ").unwrap();
    shell
        .env_clear()
        .arg("-c")
        .arg(format!("\"$0\" {arguments} --yes"));
    let output = shell.arg(quoratectl()).output().unwrap();
    assert!(output.status.success(), "{line}: {output:?}");
}

#[test]
fn a_deletion_is_undone_by_time_from_history_and_from_the_archive() {
    let site = Site::in_directory();
    let member = site.member(&["--max-txn-ops=2"]);
    let _server = member.start().unwrap();
    let ctl = |line: &str| site.ctl(&member.endpoint(), line);
    site.wait_archived(1);
    let lease = ctl("lease grant 600")
        .unwrap()
        .split(' ')
        .nth(1)
        .unwrap()
        .to_owned();
    for line in [
        "put /a 1",
        "put /b 2",
        "put /c 3",
        &format!("put /d 4 --lease {lease}"),
    ] {
        ctl(line).unwrap();
    }
    let moment = quiet_moment();
    for line in [
        "del --prefix /",
        &format!("lease revoke {lease}"),
        "put /b new",
        "put /e 5",
        "put other 6",
    ] {
        ctl(line).unwrap();
    }
    let by_time = || format!("rollback / --to-time {moment}");
    let listed = ctl(&format!("{} --dry-run", by_time())).unwrap();
    assert_has(&listed, &["is revision 5;", "the cluster's history"]);
    assert_has(
        &listed,
        &["create /a\nchange /b\ncreate /c\nskip   /d\ndelete /e\n"],
    );
    assert!(ctl(&by_time()).unwrap_err().contains("nothing was changed"));

    ctl("compaction 9").unwrap();
    site.wait_archived(9);
    let done = ctl(&format!("{} --yes", by_time())).unwrap();
    assert_has(&done, &["from the archive", "rollback '/' --to-revision 9"]);
    assert_eq!(
        ctl("get --from-key /").unwrap(),
        "/a\n1\n/b\n2\n/c\n3\nother\n6\n"
    );
    assert_has(
        &ctl(&by_time()).unwrap(),
        &["0 to create, 0 to change, 0 to delete"],
    );
    ctl("rollback / --to-revision 9 --yes").unwrap();
    assert_eq!(ctl("get --prefix /").unwrap(), "/b\nnew\n/e\n5\n");
    ctl("rol list").unwrap();
}

#[test]
fn a_time_whose_revision_is_not_known_is_refused() {
    let site = Site::in_directory();
    let member = site.member(&[]);
    let mut server = member.start().unwrap();
    site.wait_archived(1);
    server.terminate().unwrap();
    let plain = new_member(&[]).with_data_dir(&member.data_dir());
    let ctl = |line: &str| site.ctl(&plain.endpoint(), line);
    let mut server = plain.start().unwrap();
    ctl("put /a good").unwrap();
    let moment = quiet_moment();
    ctl("put /a bad").unwrap();
    server.terminate().unwrap();
    let time = || format!("--to-time {moment}");

    let mut server = plain.start().unwrap();
    let refused = ctl(&format!("rollback / --yes {}", time())).unwrap_err();
    assert!(refused.contains("one of the revisions 1 to 3"), "{refused}");
    server.terminate().unwrap();
    let _server = member.start().unwrap();
    site.wait_archived(3);
    let refused = site
        .backup(&format!("restore out.db {}", time()))
        .unwrap_err();
    assert!(refused.contains("one of the revisions 1 to 3"), "{refused}");
}

#[test]
fn the_archive_of_another_cluster_is_read_only_if_its_timeline_is_named() {
    let site = Site::in_directory();
    let other = site.member(&[]);
    let mut server = other.start().unwrap();
    site.wait_archived(1);
    site.ctl(&other.endpoint(), "put /a other").unwrap();
    server.terminate().unwrap();
    let status = site.backup("status").unwrap();
    let timeline = status.split(' ').nth(1).unwrap();

    let (own, _server) = start_member(&[]);
    let ctl = |line: &str| site.ctl(&own.endpoint(), line);
    for line in ["put /a 1", "put /a 2", "compaction 3"] {
        ctl(line).unwrap();
    }
    let refused = ctl("rollback / --yes --to-revision 2").unwrap_err();
    assert!(refused.contains("another cluster's timeline"), "{refused}");
    assert!(!refused.contains("retrying"), "{refused}");
    let named = |moment| ctl(&format!("rollback / --yes --timeline {timeline} {moment}"));
    let refused = named("--to-time 1ms~ago").unwrap_err();
    assert!(refused.contains("ends before that time"), "{refused}");
    named("--to-revision 2").unwrap();
    assert_eq!(ctl("get /a").unwrap(), "/a\nother\n");
}

/// Changes a key while the command waits for the answer to its question.
fn leaves_a_key_that_is_changed_meanwhile(binary: &Binary) {
    let site = Site::in_directory();
    let member = ServerSetup::new(binary).unwrap();
    let _server = member.start().unwrap();
    let ctl = |line: &str| site.ctl(&member.endpoint(), line).unwrap();
    for line in ["put /a 1", "put /b 2", "put /c 3", "del --prefix /"] {
        ctl(line);
    }
    let mut child = Ctl::at(&member.endpoint())
        .line("rollback / --to-revision=4")
        .spawn();
    let mut output = BufReader::new(child.stdout.take().unwrap());
    let mut text = String::new();
    while !text.contains("3 to create") {
        assert!(output.read_line(&mut text).unwrap() > 0, "{text}");
    }
    ctl("put /b mine");
    child.stdin.take().unwrap().write_all(b"y\n").unwrap();
    output.read_to_string(&mut text).unwrap();
    assert_eq!(child.wait().unwrap().code(), Some(1));
    assert!(text.contains("/b: another client changed it"), "{text}");
    assert_eq!(ctl("get --prefix /"), "/a\n1\n/b\nmine\n/c\n3\n");
}

#[test]
fn a_key_that_is_changed_meanwhile_is_left_and_named() {
    leaves_a_key_that_is_changed_meanwhile(&quorate());
}

#[test]
#[ignore = "needs a real etcd"]
fn a_prefix_of_etcd_is_rolled_back() {
    leaves_a_key_that_is_changed_meanwhile(&Binary::etcd().unwrap());
}

#[test]
fn the_printed_undo_works_in_a_shell_for_any_prefix() {
    let (member, _server) = start_member(&[]);
    for (key, hex) in [
        (r"/b\xff\x01/", "2f62ff012f"),
        ("-x", "2d78"),
        ("it's", "69742773"),
    ] {
        let mut txn = Ctl::at(&member.endpoint()).line("txn").spawn();
        write!(txn.stdin.take().unwrap(), "\nput -- \"{key}\" 1\n\n\n").unwrap();
        assert!(txn.wait().unwrap().success());
        let line = format!("rollback --prefix-hex {hex} --to-revision 1 --yes");
        let (_, report) = run_json(&member, &line);
        assert_eq!(report["written"], 1, "{report}");
        undo(&report);
        let (_, again) = run_json(&member, &format!("{line} --dry-run"));
        assert_eq!(again["changes"], json!([{"action": "delete", "key": key}]));
    }
}

#[test]
fn json_is_all_that_standard_output_gets_also_from_the_archive_of_backup_url() {
    let site = Site::in_directory();
    let member = site.member(&[]);
    let _server = member.start().unwrap();
    site.wait_archived(1);
    for line in ["put /a 1", "del /a", "put /b 2", "compaction 4"] {
        site.ctl(&member.endpoint(), line).unwrap();
    }
    site.wait_archived(4);
    let (code, refused) = run_json(&member, "rollback / --to-revision 2");
    let error = refused["error"].as_str().unwrap();
    assert!(code == 1 && error.contains("is compacted"), "{refused}");

    let url = format!("--backup-url {}", site.url);
    let (code, report) = run_json(&member, &format!("rollback / --to-revision 2 --yes {url}"));
    let expected = json!({
        "revision": 2,
        "source": "archive",
        "counts": {"created": 1, "changed": 0, "deleted": 1, "skipped": 0, "superseded": 0, "derived": 0, "refused": 0},
        "changes": [{"action": "create", "key": "/a"}, {"action": "delete", "key": "/b"}],
        "left": [],
        "written": 2,
        "undo": format!("quoratectl rollback '/' --to-revision 4 --endpoints '{}' --until-revision 5", member.endpoint()),
        "error": null,
    });
    assert_eq!((code, report), (0, expected));
    assert_eq!(run_json(&member, &format!("backup list {url}")).0, 0);
    let both = site.backup(&format!("list {url} --url {}2", site.url));
    assert!(both.unwrap_err().contains("different archives"));
}

#[test]
fn each_endpoint_is_asked_until_one_knows_the_time() {
    let _turn = share_machine();
    let mut site = healing::site::Site::with_data(&[]);
    site.kill(&[0]);
    site.put(1, "/a");
    let seconds = UNIX_EPOCH.elapsed().unwrap().as_secs() + 1;
    let line = format!("rollback / --dry-run --to-time @{seconds}");
    wait_for("0 to create", || site.ctl(1, &line));
    site.serve(&[0], &[]);
    assert_has(&site.ctl(0, &line), &["was catching up then", "exit 1"]);
    let both = format!("{},{}", site.endpoint(0), site.endpoint(1));
    assert_has(&ctl(&both, &line), &["0 to create", "exit 0"]);

    let ask = |client_ms: u64| {
        let request = json!({"key": "/a", "moment_ms": [seconds * 1_000, client_ms]});
        let response: String = runtime().unwrap().block_on(async {
            let client = Client::connect(&site.endpoint(1)).await.unwrap();
            let path = "/quorate.Insight/History";
            let call = client.unary(
                path,
                request.to_string(),
                ProstCodec::default(),
                MetadataMap::new(),
            );
            call.await.unwrap()
        });
        response.parse::<Value>().unwrap()["moment"].take()
    };
    let now_ms = UNIX_EPOCH.elapsed().unwrap().as_secs() * 1_000;
    assert!(ask(now_ms).is_array() && ask(now_ms + 60_000).is_null());
}
