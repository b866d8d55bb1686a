//! A shadow that follows its source.

use std::process::Command;
use std::thread::sleep;
use std::time::Duration;

use quorate_integration_tests::http1::Request;
use quorate_integration_tests::inspect::copy_dir;
use quorate_integration_tests::polling::wait_for;
use quorate_integration_tests::requests::{put_op, txn_request};
use quorate_integration_tests::{Binary, Client, Ctl, ServerSetup, ctl, runtime};
use quorate_proto::etcdserverpb as pb;

use super::{Pair, json, run, shadow_of, wait_archived};
use crate::archive::quiet_moment;
use crate::assertions::assert_has;

pub(super) fn grant(setup: &ServerSetup, ttl_s: u32) -> String {
    let text = run(setup, &format!("lease grant {ttl_s}"));
    text.split(' ').nth(1).unwrap().to_owned()
}

fn raft_index(setup: &ServerSetup) -> u64 {
    json(setup, "endpoint status")[0]["Status"]["raftIndex"]
        .as_u64()
        .unwrap()
}

pub(super) fn get(setup: &ServerSetup, path: &str) -> (u16, String) {
    let response = Request::new(format!("GET {path}"))
        .send(&setup.endpoint())
        .unwrap();
    (response.status, response.body)
}

/// Puts the keys `/many/0` and so on, 100 in each revision.
fn put_many(setup: &ServerSetup, count: usize) {
    let put = |number| put_op(format!("/many/{number}"), "");
    runtime().unwrap().block_on(async {
        let client = Client::connect(&setup.endpoint()).await.unwrap();
        for first in (0..count).step_by(100) {
            let txn = txn_request((first..first + 100).map(put).collect());
            let _: pb::TxnResponse = client.call("KV/Txn", txn).await.unwrap();
        }
    });
}

pub(super) fn shadow_has_revisions_and_leases_of_its_source_through_restarts(binary: &Binary) {
    let mut pair = Pair::start(
        binary,
        &[
            "--auto-compaction-mode=revision",
            "--auto-compaction-retention=1",
        ],
    );
    let long = grant(&pair.source, 600);
    let short = grant(&pair.source, 2);
    run(&pair.source, &format!("put /long 1 --lease {long}"));
    run(&pair.source, &format!("put /short 1 --lease {short}"));
    put_many(&pair.source, 2_000);
    run(&pair.source, "del /many/1 --prefix");
    pair.shadow_server.kill().unwrap();
    wait_for("already expired", || {
        run(&pair.source, &format!("lease timetolive {short}"))
    });
    pair.shadow_server = pair.shadow.start().unwrap();
    pair.wait_equal();
    assert_has(
        &run(&pair.shadow, &format!("lease timetolive {long} --keys")),
        &["TTL(600s)", "/long"],
    );

    pair.source_server.kill().unwrap();
    pair.source_server = pair.source.start().unwrap();
    run(&pair.source, "put /after 1");
    pair.wait_equal();
    run(&pair.source, &format!("compact {}", pair.revision() - 1));
    wait_for("compacted", || {
        ctl(&pair.shadow.endpoint(), "get /old/a --rev 3")
    });
    let index = || raft_index(&pair.source);
    let before = index();
    let compared = pair.wait_equal()["comparisons"].as_u64();
    sleep(Duration::from_millis(1_500));
    wait_for("true", || {
        (pair.wait_equal()["comparisons"].as_u64() > compared).to_string()
    });
    assert_eq!(pair.wait_equal()["copies"], 1);
    assert_eq!(index(), before, "the shadow has written to its source");

    let limits = "nothing about latency or CPU usage";
    assert_has(
        &run(&pair.shadow, "shadow status"),
        &["following", "equal at revision", "size in use", limits],
    );
    assert_has(
        &ctl(&pair.shadow.endpoint(), "doctor"),
        &["This is a read-only shadow of", limits],
    );
    assert_has(
        &get(&pair.shadow, "/metrics").1,
        &[
            "quorate_shadow_state{state=\"following\"} 1",
            "quorate_shadow_lag_revisions 0",
        ],
    );
    assert_has(
        &ctl(&pair.source.endpoint(), "shadow status"),
        &["not a shadow", "exit 1"],
    );
}

pub(super) fn shadow_refuses_writes_and_stale_reads(binary: &Binary) {
    let mut pair = Pair::start(binary, &["--enable-v2"]);
    for line in [
        "put k v",
        "del /old/a",
        "compact 4",
        "lease grant 9",
        "role add r",
        "member add m --peer-urls http://127.0.0.1:1",
    ] {
        pair.assert_refused(line, "is a shadow");
    }
    let v2 = Request::new("PUT /v2/keys/k?value=v").send(&pair.shadow.endpoint());
    assert_eq!(v2.unwrap().status, 403);
    for value in 0..10 {
        run(&pair.source, &format!("put /fresh {value}"));
        assert_eq!(
            run(&pair.shadow, "get /fresh"),
            format!("/fresh\n{value}\n")
        );
    }
    assert_eq!(get(&pair.shadow, "/readyz").0, 200);

    pair.source_server.kill().unwrap();
    pair.assert_refused("get /fresh --command-timeout 1s", "is a shadow");
    assert_eq!(
        run(&pair.shadow, "get /fresh --consistency s"),
        "/fresh\n9\n"
    );
    assert_eq!(
        (
            get(&pair.shadow, "/readyz").0,
            get(&pair.shadow, "/livez").0
        ),
        (503, 200)
    );
    pair.assert_refused("shadow status", "disconnected");

    pair.shadow_server.terminate().unwrap();
    let (_, log) = pair
        .shadow
        .with_same_data()
        .unwrap()
        .start_refused()
        .unwrap();
    assert_has(&log, &["is a shadow", "--shadow-of"]);
    let (_, log) = shadow_of(&pair.source.endpoint())
        .with_data_dir(&pair.source.data_dir())
        .start_refused()
        .unwrap();
    assert_has(&log, &["refusing --shadow-of"]);
    // The refusal has left the directory to its owner.
    pair.source_server = pair.source.start().unwrap();
    assert_eq!(run(&pair.source, "get /fresh"), "/fresh\n9\n");
}

pub(super) fn shadow_behind_a_compaction_copies_again(binary: &Binary) {
    let dir = tempfile::tempdir().unwrap();
    let url = format!("file://{}", dir.path().display());
    let mut pair = Pair::with_archive(binary, &url);
    let lease = grant(&pair.source, 600);
    run(&pair.source, &format!("put /leased 1 --lease {lease}"));
    pair.wait_equal();
    pair.shadow_server.kill().unwrap();
    for line in [
        &format!("lease revoke {lease}")[..],
        "del /old/a",
        "put /new 1",
    ] {
        run(&pair.source, line);
    }
    run(
        &pair.source,
        &format!("compact --physical {}", pair.revision()),
    );
    pair.shadow_server = pair.shadow.start().unwrap();
    assert_eq!(pair.wait_equal()["copies"], 2);
    assert!(
        pair.shadow
            .data_dir()
            .join("member/quorate.db.previous")
            .exists()
    );
    wait_archived(&pair.shadow, &url, 8);
    run(&pair.source, "put /new 2");
    pair.wait_equal();

    wait_for(
        "closed by a base at revision 8\n  restorable:   revisions 8 to",
        || {
            ctl(
                &pair.shadow.endpoint(),
                &format!("backup status --url {url}"),
            )
        },
    );
    let in_gap = format!("rollback /old --to-revision 7 --url {url} --yes");
    assert_has(
        &ctl(&pair.source.endpoint(), &in_gap),
        &["does not cover that time or revision\n", "exit 1"],
    );
}

pub(super) fn shadow_of_a_shadow_outlasts_a_new_copy(binary: &Binary) {
    let mut pair = Pair::start(binary, &[]);
    let second = shadow_of(&pair.shadow.endpoint());
    let _second = second.start().unwrap();
    let index = raft_index(&pair.shadow);
    let revision = pair.revision();
    pair.shadow_server.kill().unwrap();
    (0..30).for_each(|_| drop(run(&pair.source, "put /new 1")));
    run(
        &pair.source,
        &format!("compact --physical {}", revision + 30),
    );
    pair.shadow_server = pair.shadow.start().unwrap();
    assert_eq!(pair.wait_equal()["copies"], 2);
    // Only a restored source has more revisions than entries.
    assert!(raft_index(&pair.shadow) >= index + 30);
    run(&pair.source, "put /new 2");
    wait_for("/new\n2\n", || ctl(&second.endpoint(), "get /new"));
}

pub(super) fn snapshot_of_a_wiped_source_replaces_no_copy(binary: &Binary) {
    let mut pair = Pair::start(binary, &[]);
    pair.shadow_server.kill().unwrap();
    pair.source_server.kill().unwrap();
    let data = pair.source.data_dir();
    std::fs::remove_dir_all(&data).unwrap();

    // Another cluster at its address may be a mistake that passes.
    let stranger = pair
        .source
        .spawn_with(&["--initial-cluster-token=other"])
        .unwrap();
    pair.shadow_server = pair.shadow.start().unwrap();
    wait_for("now belongs to cluster", || {
        ctl(&pair.shadow.endpoint(), "shadow status")
    });
    pair.shadow_server.kill().unwrap();
    drop(stranger);

    std::fs::remove_dir_all(&data).unwrap();
    pair.source_server = pair.source.start().unwrap();
    (0..20).for_each(|_| drop(run(&pair.source, "put /other 1")));
    run(
        &pair.source,
        &format!("compact --physical {}", pair.revision()),
    );
    pair.shadow_server = pair.shadow.start().unwrap();
    wait_for("probably restored", || {
        ctl(&pair.shadow.endpoint(), "shadow status")
    });
    assert_eq!(
        run(&pair.shadow, "get /old/a --consistency s"),
        "/old/a\n2\n"
    );
}

pub(super) fn shadow_of_a_restored_source_stops_and_keeps_its_data(binary: &Binary) {
    let dir = tempfile::tempdir().unwrap();
    let url = format!("file://{}", dir.path().display());
    let mut pair = Pair::with_archive(binary, &url);
    let data = pair.source.data_dir();
    let old = pair.source.data_dir().with_extension("old");
    pair.source_server.kill().unwrap();
    copy_dir(&data, &old).unwrap();
    pair.source_server = pair.source.start().unwrap();
    run(&pair.source, "put /precious 1");
    pair.wait_equal();
    wait_archived(&pair.shadow, &url, 5);
    pair.shadow_server.kill().unwrap();
    pair.source_server.kill().unwrap();
    std::fs::remove_dir_all(&data).unwrap();

    std::fs::rename(&old, &data).unwrap();
    pair.source_server = pair.source.start().unwrap();
    for value in 0..3 {
        run(&pair.source, &format!("put /other {value}"));
    }
    for _ in 0..2 {
        pair.shadow_server = pair.shadow.start().unwrap();
        wait_for(".parted", || {
            String::from_utf8(
                Command::new("find")
                    .arg(dir.path())
                    .output()
                    .unwrap()
                    .stdout,
            )
            .unwrap()
        });
        wait_for("probably restored", || {
            ctl(&pair.shadow.endpoint(), "shadow status")
        });
        assert_has(
            &ctl(&pair.shadow.endpoint(), "doctor"),
            &["has stopped following"],
        );
        assert_eq!(
            run(&pair.shadow, "get /ot /q --consistency s"),
            "/precious\n1\n"
        );
        pair.assert_refused("shadow promote", "is not following its source");
        pair.shadow_server.kill().unwrap();
    }
    // The archive has another revision 5 than the source has had since.
    run(&pair.source, "compact 7");
    let refusal = ctl(
        &pair.source.endpoint(),
        &format!("rollback /p --to-revision 5 --url {url} --yes"),
    );
    assert_has(&refusal, &["--timeline", "exit 1"]);
}

pub(super) fn restore_while_the_shadow_is_down_changes_neither_side(binary: &Binary) {
    let dir = tempfile::tempdir().unwrap();
    let url = format!("file://{}", dir.path().join("archive").display());
    let mut pair = Pair::with_archive(binary, &url);
    let data = pair.source.data_dir();
    let old = dir.path().join("old");
    pair.source_server.kill().unwrap();
    copy_dir(&data, &old).unwrap();
    pair.source_server = pair.source.start().unwrap();
    (0..3).for_each(|number| drop(run(&pair.source, &format!("put /old/lost{number} 1"))));
    wait_archived(&pair.shadow, &url, 7);
    pair.shadow_server.kill().unwrap();
    pair.source_server.kill().unwrap();
    std::fs::remove_dir_all(&data).unwrap();
    copy_dir(&old, &data).unwrap();

    // Only the version of the key shows that the histories differ.
    pair.source_server = pair.source.start().unwrap();
    (0..20).for_each(|_| drop(run(&pair.source, "put /old/a 1")));
    run(&pair.source, "compact --physical 24");
    for moment in ["7", "4 --until-revision 7"] {
        let rollback = format!("rollback /old/ --to-revision {moment} --url {url} --yes");
        assert_has(
            &ctl(&pair.source.endpoint(), &rollback),
            &["a different lineage", "exit 1"],
        );
    }
    assert_eq!(pair.revision(), 24);
    pair.shadow_server = pair.shadow.start().unwrap();
    wait_for("probably restored", || {
        ctl(&pair.shadow.endpoint(), "shadow status")
    });
    assert_eq!(
        run(&pair.shadow, "get /old/lost2 --consistency s"),
        "/old/lost2\n1\n"
    );
}

pub(super) fn archive_of_a_shadow_undoes_a_compacted_deletion_in_its_source(binary: &Binary) {
    let dir = tempfile::tempdir().unwrap();
    let url = format!("file://{}", dir.path().display());
    let mut pair = Pair::with_archive(binary, &url);
    run(&pair.source, "put /old/c 4");
    let keys = run(&pair.source, "get /old --prefix");
    let before = pair.revision();
    run(&pair.source, "del /old --prefix");
    pair.wait_equal();
    run(
        &pair.source,
        &format!("compact --physical {}", pair.revision()),
    );
    let status = || {
        ctl(
            &pair.source.endpoint(),
            &format!("backup status --url {url}"),
        )
    };
    wait_for(&format!("to {}, from", before + 1), status);
    assert_has(&status(), &["shadow of:"]);

    run(
        &pair.source,
        &format!("rollback /old --to-revision {before} --url {url} --yes"),
    );
    assert_eq!(run(&pair.source, "get /old --prefix"), keys);
    pair.wait_equal();

    // The shadow gets both puts at once, so it cannot know the value at a time between them.
    pair.shadow_server.kill().unwrap();
    run(&pair.source, "put /late 1");
    let time = quiet_moment();
    run(&pair.source, "put /late 2");
    pair.shadow_server = pair.shadow.start().unwrap();
    wait_archived(&pair.shadow, &url, pair.revision());
    let refused = Ctl::offline()
        .args(["backup", "restore", "--url", &url, "--to-time", &time])
        .arg(dir.path().join("late.db"))
        .run();
    assert_ne!(refused.code, 0, "{refused:?}");
    assert_has(&refused.stderr, &["--to-revision"]);
}
