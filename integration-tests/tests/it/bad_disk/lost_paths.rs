//! Tests of a running member whose files are deleted, moved or hidden by a mount.

use std::fs;
use std::path::Path;
use std::time::Duration;

use quorate_integration_tests::http1::{Request, http_get};
use quorate_integration_tests::inspect::metric_value;
use quorate_integration_tests::polling::{wait_for, wait_until};
use quorate_integration_tests::{Client, Ctl, Server, ServerSetup, ctl, runtime};
use rustix::process::Signal;

use super::damage::{fails, ok};
use super::mounts::Mount;
use super::{put, read_files};
use crate::assertions::assert_has;
use crate::healing::site::{ALL, Site};
use crate::launch::{new_member, start_member};

const LOST: &str = "no longer leads to";
const REFUSED: &str = "files were deleted, moved or hidden by a mount";

/// Returns a member whose WAL segments have 2 MiB.
fn with_small_segments() -> ServerSetup {
    new_member(&["--quota-backend-bytes=16000000"])
}

/// Writes more than two such segments, without filling the quota. Ends at the first failure, and returns true if there was none.
fn fill_segments(setup: &ServerSetup) -> bool {
    let runtime = runtime();
    runtime.unwrap().block_on(async {
        let client = Client::connect(&setup.endpoint()).await.unwrap();
        for n in 0..10 {
            if put(&client, n, 500_000).await.is_err() {
                return false;
            }
        }
        true
    })
}

/// Waits until a member has noticed a loss, and checks that it refuses writes and says why.
fn expect_suspended(setup: &ServerSetup, server: &Server) {
    wait_for(LOST, || server.log_since_start());
    wait_for(LOST, || http_get(&setup.endpoint(), "/readyz"));
    fails(setup, "put late 1", &[REFUSED]);
}

/// Saves a snapshot of a member, and returns the value of `k` in it.
fn rescue(setup: &ServerSetup, flags: &str) -> String {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("rescue.db");
    ok(setup, &format!("{flags}snapshot save {}", file.display()));
    let target = new_member(&[]);
    restore(&file, &target);
    let _server = target.start().unwrap();
    ok(&target, &format!("{flags}get k --print-value-only"))
}

fn restore(file: &Path, target: &ServerSetup) {
    let peer = target.peer_url();
    let line = format!(
        "snapshot restore {} --data-dir {} --initial-cluster default={peer} --initial-advertise-peer-urls {peer}",
        file.display(),
        target.data_dir().display()
    );
    ok(target, &line);
}

#[test]
fn single_member_with_deleted_files_refuses_writes_and_keeps_the_only_copy() {
    for deleted in ["member", "member/wal", "member/snap/db"] {
        let (setup, mut server) = start_member(&[]);
        ok(&setup, "put k v");
        let path = setup.data_dir().join(deleted);
        wait_until("the deletion", || {
            fs::remove_dir_all(&path).is_ok() || fs::remove_file(&path).is_ok()
        });
        expect_suspended(&setup, &server);
        assert_eq!(ok(&setup, "get k"), "k\nv\n");
        let report = ctl(&setup.endpoint(), "doctor");
        assert_has(&report, &[REFUSED, "snapshot save rescue.db"]);
        assert_eq!(rescue(&setup, ""), "v\n");
        assert!(server.poll().unwrap().is_none());
    }
}

#[test]
fn advice_does_not_overwrite_an_earlier_rescue() {
    let (setup, server) = start_member(&[]);
    wait_until("the deletion", || {
        fs::remove_dir_all(setup.data_dir()).is_ok()
    });
    expect_suspended(&setup, &server);
    let dir = tempfile::tempdir().unwrap();
    fs::File::create(dir.path().join("rescue.db")).unwrap();
    let mut doctor = Ctl::at(&setup.endpoint());
    doctor.line("doctor").command().current_dir(dir.path());
    assert_has(&doctor.run().stdout, &["snapshot save 2-rescue.db"]);
}

#[test]
fn rescue_works_with_a_login() {
    let (setup, server) = start_member(&["--bcrypt-cost=4"]);
    for line in ["put k v", "user add root:secret", "auth enable"] {
        ok(&setup, line);
    }
    wait_until("the deletion", || {
        fs::remove_dir_all(setup.data_dir()).is_ok()
    });
    wait_for(LOST, || server.log_since_start());
    fails(&setup, "--user=root:secret put late 1", &[REFUSED]);
    assert_eq!(rescue(&setup, "--user=root:secret "), "v\n");
}

/// The next segment is due before the periodic check, and cannot be created.
#[test]
fn failed_write_into_a_deleted_directory_does_not_end_the_only_copy() {
    let setup = with_small_segments();
    let server = setup.start().unwrap();
    ok(&setup, "put k v");
    wait_until("the deletion", || {
        fs::remove_dir_all(setup.data_dir()).is_ok()
    });
    assert!(!fill_segments(&setup));
    expect_suspended(&setup, &server);
    assert_eq!(ok(&setup, "get k"), "k\nv\n");
    assert_eq!(rescue(&setup, ""), "v\n");
    assert!(!setup.data_dir().exists());
}

#[test]
fn directory_that_is_restored_at_the_old_path_is_not_touched() {
    let setup = with_small_segments();
    let mut server = setup.start().unwrap();
    ok(&setup, "put k v");
    let file = setup.data_dir().with_file_name("backup.db");
    ok(&setup, &format!("snapshot save {}", file.display()));
    let replacement = new_member(&[]);
    restore(&file, &replacement);
    let before = read_files(&replacement.data_dir());
    fs::rename(setup.data_dir(), setup.data_dir().with_file_name("old")).unwrap();
    std::os::unix::fs::symlink(replacement.data_dir(), setup.data_dir()).unwrap();
    fill_segments(&setup);
    expect_suspended(&setup, &server);
    server.terminate().unwrap();
    assert!(read_files(&replacement.data_dir()) == before);
}

#[test]
fn volume_that_is_mounted_late_is_not_touched() {
    let (good, mut server) = start_member(&[]);
    ok(&good, "put k v");
    server.terminate().unwrap();
    let before = read_files(&good.data_dir());
    let setup = with_small_segments();
    let mut server = setup.start().unwrap();
    let Some(_volume) = Mount::bind(&good.data_dir(), &setup.data_dir()) else {
        return;
    };
    fill_segments(&setup);
    expect_suspended(&setup, &server);
    server.terminate().unwrap();
    assert!(read_files(&good.data_dir()) == before);
    let _server = setup.start().unwrap();
    assert_eq!(ok(&setup, "get k"), "k\nv\n");
}

#[test]
fn member_resumes_when_its_directory_is_back() {
    let (setup, mut server) = start_member(&[]);
    let aside = setup.data_dir().with_file_name("aside");
    fs::rename(setup.data_dir(), &aside).unwrap();
    expect_suspended(&setup, &server);
    fs::rename(&aside, setup.data_dir()).unwrap();
    wait_for("200 OK", || http_get(&setup.endpoint(), "/readyz"));
    ok(&setup, "put k v");
    server.kill().unwrap();
    let _server = setup.start().unwrap();
    assert_eq!(ok(&setup, "get k --prefix"), "k\nv\n");
}

#[test]
fn member_of_a_cluster_waits_for_its_files_and_counts_as_down() {
    let mut site = Site::with_data(&[]);
    site.take_volumes(&[0], "moved");
    site.wait_logged(0, "the cluster has all data of this member");
    assert!(site.server(0).poll().unwrap().is_none());
    assert!(!site.data_dir(0).exists());
    site.put(1, "without");
    // The clients of etcd repeat a write at their next endpoint after this text.
    let refused = runtime().unwrap().block_on(async {
        let client = Client::connect(&site.endpoint(0)).await.unwrap();
        put(&client, 0, 8).await.unwrap_err()
    });
    assert_eq!(refused.message(), "there is no connection available");
    // The two that would remain have no quorum.
    let members = site.ctl_ok(1, "member list");
    let second = members.lines().find(|line| line.contains(", m2,")).unwrap();
    let removal = format!("member remove {}", second.split_once(',').unwrap().0);
    assert_has(&site.ctl(1, &removal), &["unhealthy cluster"]);

    // Its acknowledgement would complete the quorum.
    site.take_volumes(&[1], "moved");
    site.wait_logged(1, LOST);
    let refused = site.ctl(2, "--command-timeout=4s put unsafe 1");
    assert!(!refused.contains("exit 0"), "{refused}");
    let read = site.ctl(1, "get without --consistency=s");
    assert_has(&read, &["value-of-without"]);
    assert!(site.server(1).poll().unwrap().is_none());

    for n in [0, 1] {
        fs::rename(site.shelf(&format!("moved{n}")), site.data_dir(n)).unwrap();
    }
    site.wait_logged(0, "files are back");
    site.wait_logged(1, "files are back");
    site.put(1, "after");
    site.expect_key(&ALL, "without");
}

#[test]
fn member_that_a_forced_peer_dismisses_keeps_the_only_copy() {
    let mut site = Site::with_data(&[]);
    site.kill(&[0]);
    site.put(1, "newest");
    site.expect_key(&[1, 2], "newest");
    site.take_volumes(&[1, 2], "moved");
    site.wait_logged(1, LOST);
    site.serve(&[0], &["--force-new-cluster"]);
    site.wait_logged(1, "its open files may have newer data");
    let read = site.ctl(1, "get newest --consistency=s");
    assert_has(&read, &["value-of-newest"]);

    fs::rename(site.shelf("moved1"), site.data_dir(1)).unwrap();
    assert_has(&site.wait_exit(1).1, &["keep this data directory"]);
}

#[test]
fn member_with_rejoin_heals_itself_once_the_cluster_has_its_data() {
    let mut site = Site::with_data(&["--rejoin"]);
    site.put(0, "before");
    wait_until("the deletion", || {
        fs::remove_dir_all(site.data_dir(0)).is_ok()
    });
    site.wait_logged(0, "the cluster has all its data");
    wait_for("3 of 3 voters are healthy", || site.ctl(1, "doctor"));
    site.put(0, "after");
    site.expect_key(&ALL, "before");
    assert!(site.server(0).poll().unwrap().is_none());
}

#[test]
fn member_with_rejoin_does_not_serve_the_foreign_directory_at_its_path() {
    let mut site = Site::new();
    let alone = format!("--initial-cluster=m0={}", site.peer_url(0));
    site.serve(&[0], &[&alone, "--initial-cluster-token=other"]);
    site.put(0, "foreign");
    site.kill(&[0]);
    site.take_volumes(&[0], "foreign");
    site.serve(&ALL, &["--rejoin"]);
    site.put(0, "own");
    site.take_volumes(&[0], "moved");
    fs::rename(site.shelf("foreign0"), site.data_dir(0)).unwrap();
    site.wait_logged(0, "matches neither the flags nor the files");
    let read = site.ctl(0, "--command-timeout=1s get foreign --consistency=s");
    assert!(!read.contains("value-of-foreign"), "{read}");
}

#[test]
fn intact_member_becomes_the_survivor_among_members_without_files() {
    let mut site = Site::with_data(&[]);
    site.put(2, "before");
    site.take_volumes(&[0, 1], "moved");
    site.wait_logged(0, LOST);
    site.wait_logged(1, LOST);
    site.kill(&[2]);
    site.serve(&[2], &["--survivor=m2"]);
    site.put(2, "after");
    site.expect_key(&[2], "before");
}

#[test]
fn member_that_another_lineage_outvotes_keeps_the_only_copy() {
    let mut site = Site::with_data(&[]);
    site.put(2, "newest");
    site.kill(&[0, 1]);
    wait_for("no leader", || site.ctl(2, "endpoint status"));
    site.take_volumes(&ALL, "moved");
    site.wait_logged(2, LOST);
    // The other two bootstrap a cluster without data, unless they find this member.
    site.server(2).signal(Signal::STOP).unwrap();
    site.serve(&[0, 1], &[]);
    site.put(0, "other");
    site.server(2).signal(Signal::CONT).unwrap();
    site.wait_logged(2, "holds another history than this one");
    let rescue = site.shelf("rescue.db");
    site.ctl_ok(2, &format!("snapshot save {}", rescue.display()));
    let read = site.ctl(2, "get newest --consistency=s");
    assert_has(&read, &["value-of-newest"]);

    fs::rename(site.shelf("moved2"), site.data_dir(2)).unwrap();
    assert_has(&site.wait_exit(2).1, &["holds another history"]);
}

#[test]
fn deleted_link_does_not_leave_an_old_database_behind() {
    let (setup, mut server) = start_member(&[]);
    ok(&setup, "put k old");
    let link = setup.data_dir().join("member/snap/quorate.db");
    assert!(fill_segments(&setup));
    ok(&setup, "del k0 --prefix");
    ok(&setup, "compaction 13 --physical");
    fs::remove_file(&link).unwrap();
    ok(&setup, "defrag");
    ok(&setup, "put k new");
    server.terminate().unwrap();
    assert_eq!(fs::read_link(&link).unwrap(), Path::new("db"));
    assert!(!server.log_since_start().contains(LOST));
}

/// Lets a member replace its segments and its database for several checks, and asserts that it has noticed no loss.
fn assert_stays_healthy(setup: &ServerSetup, meanwhile: impl FnOnce()) {
    // The second run finds the files of the first.
    setup.start().unwrap().terminate().unwrap();
    let server = setup.start().unwrap();
    meanwhile();
    assert!(fill_segments(setup));
    ok(setup, "del k0 --prefix");
    ok(setup, "compaction 12 --physical");
    ok(setup, "defrag");
    std::thread::sleep(Duration::from_millis(2_500));
    ok(setup, "put k v");
    let log = server.log_since_start();
    assert!(!log.contains(LOST), "{log}");
}

#[test]
fn linked_directories_are_no_loss() {
    let setup = with_small_segments();
    let elsewhere = tempfile::tempdir().unwrap();
    for name in ["data/member", "snap", "wal"] {
        fs::create_dir_all(elsewhere.path().join(name)).unwrap();
    }
    let link = |target: &str, path: &Path| {
        std::os::unix::fs::symlink(elsewhere.path().join(target), path).unwrap();
    };
    link("data", &setup.data_dir());
    link("snap", &setup.data_dir().join("member/snap"));
    link("wal", &setup.data_dir().join("member/wal"));
    assert_stays_healthy(&setup, || {});
}

#[test]
fn renamed_working_directory_is_no_loss_for_a_relative_path() {
    let setup = with_small_segments().with_args(&["--data-dir=relative"]);
    let server = setup.start().unwrap();
    let working_dir = setup.data_dir().parent().unwrap().to_owned();
    let renamed = working_dir.with_added_extension("renamed");
    fs::rename(&working_dir, &renamed).unwrap();
    std::thread::sleep(Duration::from_millis(2_500));
    let accepts_writes = fill_segments(&setup);
    fs::rename(&renamed, &working_dir).unwrap();
    let log = server.log_since_start();
    assert!(accepts_writes && !log.contains(LOST), "{log}");
}

#[test]
fn bind_mount_of_the_same_directory_is_no_loss() {
    let setup = with_small_segments();
    let dir = setup.data_dir();
    let Some(_before) = Mount::bind(&dir, &dir) else {
        return;
    };
    let mut _later = None;
    assert_stays_healthy(&setup, || _later = Mount::bind(&dir, &dir));
}

#[test]
fn copy_up_of_an_overlay_is_no_loss() {
    let lower = with_small_segments();
    lower.start().unwrap().terminate().unwrap();
    let top = tempfile::tempdir().unwrap();
    let Some(_upper) = Mount::tmpfs(top.path()) else {
        return;
    };
    let [upper, work] = ["upper", "work"].map(|name| top.path().join(name));
    fs::create_dir(&upper).unwrap();
    fs::create_dir(&work).unwrap();
    let options = format!(
        "lowerdir={},upperdir={},workdir={}",
        lower.data_dir().display(),
        upper.display(),
        work.display()
    );
    let setup = with_small_segments();
    let args = ["-t", "overlay", "-o", &options, "quorate-it"];
    let Some(_overlay) = Mount::new(&args, &setup.data_dir()) else {
        return;
    };
    let server = setup.start().unwrap();
    std::thread::sleep(Duration::from_millis(1_500));
    assert!(!server.log_since_start().contains(LOST));
    drop(server);
    assert_stays_healthy(&setup, || {});
}

#[test]
fn doctor_names_the_intact_member_and_reports_its_recovery() {
    let mut site = Site::with_data(&[]);
    site.take_volumes(&[0], "moved");
    site.wait_logged(0, LOST);
    site.put(2, "newest");
    site.take_volumes(&[1], "moved");
    site.wait_logged(1, LOST);
    wait_for("--survivor=m2", || site.ctl(2, "doctor"));
    assert_eq!(site.ctl(2, "doctor").matches("snapshot save").count(), 1);

    site.kill(&ALL);
    site.serve(&[2], &["--survivor=m2"]);
    assert_has(&site.ctl(2, "doctor"), &["have yet to join: 2"]);
    site.serve(&[0, 1], &["--survivor=m2"]);
    site.expect_three_voters();
    site.expect_key(&ALL, "newest");
    assert!(!site.ctl(2, "doctor").contains("under way"));
}

#[test]
fn doctor_never_advises_to_restore_an_old_copy_without_files() {
    let mut site = Site::with_data(&[]);
    site.take_volumes(&[0], "moved");
    site.wait_logged(0, LOST);
    site.put(2, "newest");
    let metric = |n, name| metric_value::<u64>(&http_get(&site.endpoint(n), "/metrics"), name);
    wait_until("a report of the newest revision", || {
        metric(0, "quorate_server_peer_revision")
            == metric(2, "etcd_debugging_mvcc_current_revision")
    });
    site.kill(&[1, 2]);
    wait_for("a peer has reported revision", || site.ctl(0, "doctor"));

    site.start(&[2], &[]);
    wait_for("--survivor=m2", || site.ctl(0, "doctor"));
    site.server(2).signal(Signal::STOP).unwrap();
    let report = site.ctl(0, "doctor --command-timeout=1s");
    assert_has(&report, &["may be running, and has not reported its data"]);
    assert!(!report.contains("restore that snapshot"), "{report}");
}

#[test]
fn member_without_files_sends_away_a_client_with_a_newer_token() {
    let mut site = Site::with_data(&["--bcrypt-cost=4"]);
    for line in ["user add root:secret", "auth enable"] {
        site.ctl_ok(0, line);
    }
    site.take_volumes(&[0], "moved");
    site.wait_logged(0, LOST);
    let login =
        Request::new("POST /v3/auth/authenticate").body(r#"{"name":"root","password":"secret"}"#);
    let mut response = String::new();
    // The second token has an index that the member without files has not applied.
    for _ in 0..2 {
        wait_for("\"token\"", || {
            response = login.fetch(&site.endpoint(1)).unwrap();
            response.clone()
        });
    }
    let (_, rest) = response.split_once("\"token\":\"").unwrap();
    let (token, _) = rest.split_once('"').unwrap();
    let put = Request::new("POST /v3/kv/put")
        .header("Authorization", token)
        .body(r#"{"key":"YQ=="}"#);
    let respond = |n| {
        put.fetch_within(&site.endpoint(n), Some(Duration::from_secs(60)))
            .unwrap()
    };
    assert_has(&respond(0), &["there is no connection available"]);
    assert_has(&respond(1), &["200 OK"]);
}

#[test]
fn doctor_reports_lost_files_although_nobody_can_log_in() {
    let mut site = Site::with_data(&["--bcrypt-cost=4"]);
    for line in ["user add root:secret", "auth enable"] {
        site.ctl_ok(0, line);
    }
    for n in ALL {
        wait_until("the deletion", || {
            fs::remove_dir_all(site.data_dir(n)).is_ok()
        });
    }
    for n in ALL {
        site.wait_logged(n, LOST);
    }
    assert_has(&site.ctl(0, "doctor"), &[REFUSED, "do not stop the member"]);
    for n in ALL {
        assert!(site.server(n).poll().unwrap().is_none());
    }
}

#[test]
fn deleted_older_segment_does_not_prevent_a_restart() {
    let (setup, mut server) = start_member(&[]);
    let wal_dir = setup.data_dir().join("member/wal");
    let segments = || {
        let paths = fs::read_dir(&wal_dir).unwrap();
        let paths = paths.map(|entry| entry.unwrap().path());
        Vec::from_iter(paths.filter(|path| path.extension().is_some_and(|kind| kind == "wal")))
    };
    while segments().len() < 2 {
        assert!(fill_segments(&setup));
    }
    let before = segments();
    fs::remove_file(before.iter().min().unwrap()).unwrap();
    wait_for("a WAL segment was deleted", || server.log_since_start());
    let newest = before.iter().max().unwrap();
    wait_until("the snapshot", || {
        segments().iter().any(|path| path > newest)
    });
    ok(&setup, "put k v");
    server.kill().unwrap();
    let _server = setup.start().unwrap();
    assert_eq!(ok(&setup, "get k"), "k\nv\n");
}
