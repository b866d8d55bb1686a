//! A shadow that becomes an ordinary member.

use std::sync::atomic::{AtomicBool, Ordering};

use quorate_integration_tests::polling::wait_for;
use quorate_integration_tests::requests::{watch_request, watcher_between};
use quorate_integration_tests::{Binary, Client, ServerSetup, ctl, runtime};
use quorate_proto::etcdserverpb as pb;

use super::following::grant;
use super::{Pair, json, run, shadow_of, wait_archived};
use crate::assertions::assert_has;
use crate::launch::start_member;

/// Returns the first response of a watch of all keys that is no confirmation.
fn watch(setup: &ServerSetup, start_revision: i64) -> pb::WatchResponse {
    let create = pb::WatchCreateRequest {
        start_revision,
        ..watcher_between("/", "0")
    };
    let request = watch_request(create);
    runtime().unwrap().block_on(async {
        let client = Client::connect(&setup.endpoint()).await.unwrap();
        let (_sender, mut responses) = client
            .stream::<_, pb::WatchResponse>("Watch/Watch", request)
            .await
            .unwrap();
        responses.message().await.unwrap();
        responses.message().await.unwrap().unwrap()
    })
}

pub(super) fn planned_promotion_continues_history_watches_and_leases(binary: &Binary) {
    let mut pair = Pair::start(binary, &[]);
    let lease = grant(&pair.source, 600);
    let is_done = AtomicBool::new(false);
    let refusal = std::thread::scope(|scope| {
        scope.spawn(|| {
            while !is_done.load(Ordering::Relaxed) {
                run(&pair.source, "put /busy 1");
            }
        });
        wait_for("/busy", || ctl(&pair.shadow.endpoint(), "get /busy"));
        let refusal = ctl(&pair.shadow.endpoint(), "shadow promote");
        is_done.store(true, Ordering::Relaxed);
        refusal
    });
    assert_has(&refusal, &["stop its clients", "exit 1"]);

    let unused = grant(&pair.source, 500);
    let last = pair.revision() + 1;
    run(&pair.source, &format!("put /last 1 --lease {lease}"));
    let text = run(&pair.shadow, "shadow promote");
    assert_has(
        &text,
        &[
            &format!("at revision {last},"),
            "The source accepts writes until you stop it",
        ],
    );
    assert_eq!(
        json(&pair.shadow, "put /first 1")["header"]["revision"],
        last + 1
    );
    assert_eq!(
        watch(&pair.shadow, last).events[0],
        watch(&pair.source, last).events[0]
    );
    assert_eq!(run(&pair.shadow, "get /old/a --rev 3"), "/old/a\n2\n");
    assert_has(
        &run(&pair.shadow, &format!("lease keep-alive --once {unused}")),
        &["TTL(500)"],
    );
    run(&pair.source, "put /ignored 1");

    // Its old flags do not make it a shadow again.
    pair.shadow_server.kill().unwrap();
    pair.shadow_server = pair.shadow.start().unwrap();
    pair.assert_refused("shadow status", "not a shadow");
    let (second, _second) = start_member(&[
        "--name=second",
        "--initial-cluster=",
        &format!("--join=http://{}", pair.shadow.peer_endpoint()),
    ]);
    wait_for("OK", || ctl(&second.endpoint(), "put /second 1"));
    assert_eq!(run(&second, "get /f /m --keys-only"), "/first\n\n/last\n\n");
}

pub(super) fn forced_promotion_raises_the_revision(binary: &Binary) {
    let mut pair = Pair::start(binary, &[]);
    let lease = grant(&pair.source, 3);
    run(&pair.source, &format!("put /leased 1 --lease {lease}"));
    run(&pair.shadow, "get /leased");
    pair.source_server.kill().unwrap();
    std::thread::sleep(std::time::Duration::from_secs(4));
    assert_eq!(
        run(&pair.shadow, "get /leased --consistency s"),
        "/leased\n1\n"
    );
    pair.assert_refused("shadow promote", "is not following its source");

    let text = run(&pair.shadow, "shadow promote --force");
    assert_has(
        &text,
        &[
            "after revision 5.",
            "s old",
            "now 1000000005",
            "The source accepts writes until you stop it",
        ],
    );
    assert_eq!(run(&pair.shadow, "get /leased"), "/leased\n1\n");
    assert_eq!(watch(&pair.shadow, 6).compact_revision, 1_000_000_005);
    wait_for("already expired", || {
        run(&pair.shadow, &format!("lease timetolive {lease}"))
    });
    run(&pair.shadow, "put /new 1");
    pair.shadow_server.kill().unwrap();
    pair.shadow_server = pair.shadow.start().unwrap();
    assert_eq!(
        json(&pair.shadow, "get /new")["kvs"][0]["mod_revision"],
        1_000_000_007
    );
}

pub(super) fn rehearsal_with_the_flags_of_the_source_is_not_taken_for_its_history(binary: &Binary) {
    let dir = tempfile::tempdir().unwrap();
    let source = ServerSetup::new(binary).unwrap();
    let _source = source.start().unwrap();
    run(&source, "put /a 1");
    let url = format!("file://{}", dir.path().display());
    let peer = source.peer_endpoint();
    let shadow = shadow_of(&source.endpoint()).with_args(&[
        &format!("--backup-url={url}"),
        "--backup-interval=200ms",
        &format!("--initial-advertise-peer-urls=http://{peer}"),
        &format!("--initial-cluster=default=http://{peer}"),
    ]);
    let _shadow = shadow.start().unwrap();
    let header = |setup| json(setup, "get /a")["header"].take();
    assert_eq!(header(&shadow)["member_id"], header(&source)["member_id"]);
    assert_ne!(header(&shadow)["cluster_id"], header(&source)["cluster_id"]);

    wait_archived(&shadow, &url, 2);
    run(&shadow, "shadow promote");
    run(&shadow, "put /a rehearsal");
    wait_archived(&shadow, &url, 3);
    for line in ["put /a real", "put /a junk", "compact 4"] {
        run(&source, line);
    }
    let rollback = format!("rollback /a --to-revision 3 --url {url} --yes");
    assert_has(
        &ctl(&source.endpoint(), &rollback),
        &["--timeline", "exit 1"],
    );
    assert_eq!(run(&source, "get /a"), "/a\njunk\n");
}

pub(super) fn shadow_above_its_quota_follows_and_says_that_it_cannot_be_promoted(binary: &Binary) {
    let pair = Pair::start(binary, &["--quota-backend-bytes=200000"]);
    (0..3).for_each(|_| {
        drop(run(
            &pair.source,
            &format!("put /large {}", "x".repeat(99_999)),
        ))
    });
    pair.wait_equal();
    wait_for("of the quota that will apply after promotion", || {
        ctl(&pair.shadow.endpoint(), "doctor")
    });
    pair.assert_refused("shadow promote", "exceeds the quota");
}

pub(super) fn lease_that_the_shadow_has_lengthened_does_not_hinder_a_promotion(binary: &Binary) {
    let mut pair = Pair::start(
        binary,
        &["--heartbeat-interval=1000", "--election-timeout=50000"],
    );
    let lease = grant(&pair.source, 70);
    run(&pair.source, &format!("put /leased 1 --lease {lease}"));
    pair.wait_equal();
    pair.shadow_server.terminate().unwrap();
    pair.shadow_server = pair.shadow.start().unwrap();
    run(&pair.shadow, "shadow promote");
    assert_has(
        &run(&pair.shadow, &format!("lease timetolive {lease}")),
        &["TTL(75s)"],
    );
}
