//! A shadow spares its source: no long replay, few snapshots, and free space on a common disk.

use std::time::Duration;
use std::{fs, thread};

use futures_util::{StreamExt as _, stream};
use quorate_integration_tests::cluster::{DiskKind, SmallDisk};
use quorate_integration_tests::polling::wait_for;
use quorate_integration_tests::requests::put_request;
use quorate_integration_tests::{Binary, Client, ServerSetup, ctl, runtime, skip};

use super::{Pair, json, run, shadow_of, wait_archived};
use crate::assertions::assert_has;
use crate::launch::{new_member, start_member};

fn write_revisions(setup: &ServerSetup, count: usize) {
    runtime().unwrap().block_on(async {
        let client = Client::connect(&setup.endpoint()).await.unwrap();
        let put = put_request("/hot", "");
        let write = async |_| client.call("KV/Put", put.clone()).await.unwrap();
        stream::iter(0..count).for_each_concurrent(100, write).await;
    });
}

pub(super) fn shadow_replays_a_short_gap_and_copies_after_a_long_one(binary: &Binary) {
    let mut pair = Pair::start(binary, &[]);
    pair.wait_equal();
    for (missed, copies) in [(500, 1), (5_500, 2)] {
        pair.shadow_server.kill().unwrap();
        write_revisions(&pair.source, missed);
        pair.shadow_server = pair.shadow.start().unwrap();
        assert_eq!(pair.wait_equal()["copies"], copies);
    }
    assert_has(
        &pair.shadow.log(),
        &["5500 revisions behind", "will have a gap"],
    );
}

pub(super) fn only_a_new_password_costs_a_snapshot(binary: &Binary) {
    let source = ServerSetup::new(binary)
        .unwrap()
        .with_args(&["--bcrypt-cost=4"]);
    let _source = source.start().unwrap();
    let change = |lines: &[&str]| lines.iter().for_each(|line| drop(run(&source, line)));
    change(&["user add ann:pw", "user add bob:pw"]);
    let shadow = shadow_of(&source.endpoint());
    let _shadow = shadow.start().unwrap();
    let snapshots = || {
        shadow
            .log()
            .matches("fetching a snapshot of the source\",\"purpose")
            .count()
    };

    change(&[
        "user delete bob",
        "role add r",
        "role grant-permission r read /k",
        "user grant-role ann r",
    ]);
    wait_for("Roles: r", || run(&shadow, "user get ann"));
    assert_eq!(run(&shadow, "user list"), "ann\n");
    assert_eq!(json(&shadow, "shadow status")["lacks_passwords"], false);
    assert_eq!(snapshots(), 0);

    change(&["user add bob:new"]);
    wait_for("bob", || run(&shadow, "user list"));
    assert_eq!(snapshots(), 1);
}

#[test]
fn shadow_and_archive_leave_free_space_and_resume() {
    if let Some(reason) = DiskKind::Small.missing_requirement() {
        return skip(reason).unwrap();
    }
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let [data, archive] = dirs
        .each_ref()
        .map(|dir| SmallDisk::mount(dir.path(), 300).unwrap());
    let (source, _source) = start_member(&[]);
    let url = format!("file://{}", dirs[1].path().display());
    let shadow = shadow_of(&source.endpoint()).with_data_dir(&dirs[0].path().join("data"));
    let shadow = shadow.with_args(&[&format!("--backup-url={url}"), "--backup-interval=200ms"]);
    let _shadow = shadow.start().unwrap();
    wait_archived(&shadow, &url, 1);
    for (disk, revision, problem) in [
        (&data, 2, "It is disconnected"),
        (&archive, 3, "the backup fails"),
    ] {
        let logged = shadow.log().len();
        disk.fill_up_to(90 << 20).unwrap();
        run(&source, "put /k 1");
        wait_for("must stay free", || shadow.log().split_off(logged));
        wait_for(problem, || ctl(&shadow.endpoint(), "doctor"));
        disk.free().unwrap();
        wait_archived(&shadow, &url, revision);
    }
}

#[test]
fn large_leader_is_hashed_only_on_request() {
    let setup = || new_member(&[]);
    let source = setup();
    let mut server = source.start().unwrap();
    runtime().unwrap().block_on(async {
        let client = Client::connect(&source.endpoint()).await.unwrap();
        let put = put_request("k", vec![1; 1 << 20]);
        for _ in 0..40 {
            let () = client.call("KV/Put", put.clone()).await.unwrap();
        }
    });
    server.terminate().unwrap();
    let _server = source.start().unwrap();
    let shadow = setup().with_args(&[&format!("--shadow-of={}", source.endpoint())]);
    shadow.start().unwrap().terminate().unwrap();
    let path = shadow.data_dir().join("member/shadow.json");
    let mut record: serde_json::Value = fs::read_to_string(&path).unwrap().parse().unwrap();
    record["copied_unix_ms"] = 1.into();
    fs::write(&path, record.to_string()).unwrap();

    let _shadow = shadow.start().unwrap();
    let status = || ctl(&shadow.endpoint(), "shadow status");
    wait_for("following", status);
    thread::sleep(Duration::from_secs(3));
    assert_has(&status(), &["not compared yet"]);
    wait_for("exit 0", || ctl(&shadow.endpoint(), "shadow promote"));
}
