//! Tests of `rollback`.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::process::{Command, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use quorate_integration_tests::{Binary, ServerSetup};

use super::Site;
use crate::backups::quoratectl;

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
    let moment = Instant::now();
    sleep(Duration::from_secs(2));
    for line in [
        "del --prefix /",
        &format!("lease revoke {lease}"),
        "put /b new",
        "put /e 5",
        "put other 6",
    ] {
        ctl(line).unwrap();
    }
    let by_time = || {
        format!(
            "rollback / --to-time {}ms~ago",
            moment.elapsed().as_millis() - 1_000
        )
    };
    let listed = ctl(&format!("{} --dry-run", by_time())).unwrap();
    assert!(
        listed.contains("is revision 5;") && listed.contains("history of the cluster"),
        "{listed}"
    );
    assert!(
        listed.contains("create /a\nchange /b\ncreate /c\nskip   /d\ndelete /e\n"),
        "{listed}"
    );
    assert!(ctl(&by_time()).unwrap_err().contains("nothing was changed"));

    ctl("compaction 9").unwrap();
    site.wait_archived(9);
    let done = ctl(&format!("{} --yes", by_time())).unwrap();
    assert!(
        done.contains("from the archive") && done.contains("rollback '/' --to-revision 9"),
        "{done}"
    );
    assert_eq!(
        ctl("get --from-key /").unwrap(),
        "/a\n1\n/b\n2\n/c\n3\nother\n6\n"
    );
    assert!(
        ctl(&by_time())
            .unwrap()
            .contains("0 to create, 0 to change, 0 to delete")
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
    let plain = ServerSetup::new(&Binary::quorate().unwrap())
        .unwrap()
        .with_data_dir(&member.data_dir());
    let ctl = |line: &str| site.ctl(&plain.endpoint(), line);
    let mut server = plain.start().unwrap();
    ctl("put /a good").unwrap();
    let moment = Instant::now();
    sleep(Duration::from_secs(2));
    ctl("put /a bad").unwrap();
    server.terminate().unwrap();
    let time = || format!("--to-time {}ms~ago", moment.elapsed().as_millis() - 1_000);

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

    let own = ServerSetup::new(&Binary::quorate().unwrap()).unwrap();
    let _server = own.start().unwrap();
    let ctl = |line: &str| site.ctl(&own.endpoint(), line);
    for line in ["put /a 1", "put /a 2", "compaction 3"] {
        ctl(line).unwrap();
    }
    let refused = ctl("rollback / --yes --to-revision 2").unwrap_err();
    assert!(refused.contains("another cluster id"), "{refused}");
    assert!(!refused.contains("retrying"), "{refused}");
    let named = |moment| ctl(&format!("rollback / --yes --timeline {timeline} {moment}"));
    let refused = named("--to-time 1ms~ago").unwrap_err();
    assert!(refused.contains("ends before that time"), "{refused}");
    named("--to-revision 2").unwrap();
    assert_eq!(ctl("get /a").unwrap(), "/a\nother\n");
}

/// Changes a key while the command waits for the answer to its question.
fn leaves_a_key_that_is_changed_meanwhile(binary: &Binary) {
    let (site, member) = (Site::in_directory(), ServerSetup::new(binary).unwrap());
    let _server = member.start().unwrap();
    let ctl = |line: &str| site.ctl(&member.endpoint(), line).unwrap();
    for line in ["put /a 1", "put /b 2", "put /c 3", "del --prefix /"] {
        ctl(line);
    }
    let mut command = Command::new(quoratectl());
    command.env_clear().args([
        "--endpoints",
        &member.endpoint(),
        "rollback",
        "/",
        "--to-revision=4",
    ]);
    let mut child = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    let (mut output, mut text) = (BufReader::new(child.stdout.take().unwrap()), String::new());
    while !text.contains("3 to create") {
        assert!(output.read_line(&mut text).unwrap() > 0, "{text}");
    }
    ctl("put /b mine");
    child.stdin.take().unwrap().write_all(b"y\n").unwrap();
    output.read_to_string(&mut text).unwrap();
    assert_eq!(child.wait().unwrap().code(), Some(1));
    assert!(text.contains("/b: it was changed meanwhile"), "{text}");
    assert_eq!(ctl("get --prefix /"), "/a\n1\n/b\nmine\n/c\n3\n");
}

#[test]
fn a_key_that_is_changed_meanwhile_is_left_and_named() {
    leaves_a_key_that_is_changed_meanwhile(&Binary::quorate().unwrap());
}

#[test]
#[ignore = "needs a real etcd"]
fn a_prefix_of_etcd_is_rolled_back() {
    leaves_a_key_that_is_changed_meanwhile(&Binary::etcd().unwrap());
}
