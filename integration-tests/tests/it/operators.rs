//! Tests of a cluster from the view of operators and their tools: log messages, versions during a downgrade and an upgrade, and
//! membership changes during an election.
//!
//! If a real etcd is available, the same tests also run against it.
use std::fs;
use std::time::{Duration, Instant};

use quorate_integration_tests::cluster::{Cluster, Place};
use quorate_integration_tests::polling::{eventually, wait_until};
use quorate_integration_tests::requests::put_request;
use quorate_integration_tests::{Binary, Client, runtime};
use quorate_proto::etcdserverpb::downgrade_request::DowngradeAction;
use quorate_proto::etcdserverpb::{
    DowngradeRequest, DowngradeResponse, MemberAddRequest, MemberAddResponse, MemberRemoveRequest,
    MemberRemoveResponse, PutResponse,
};
use tonic::Status;

use crate::launch::{cluster_of, new_member, quorate, start_cluster};
use crate::machine::share_machine;
use crate::membership::leader_and_follower;

/// Time limit for everything that happens without a request.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Arguments for a WAL snapshot after a few entries.
pub(crate) const SMALL_LOG: [&str; 2] = ["--snapshot-count=100", "--snapshot-catchup-entries=50"];

/// Runs a test on a cluster of three members for each program.
fn on_clusters(args: &[&str], test: fn(&mut Cluster)) {
    let _machine_share = share_machine();
    let etcd = Binary::reference().unwrap();
    for binary in std::iter::once(quorate()).chain(etcd) {
        test(&mut cluster_of(vec![binary], args));
    }
}

/// Waits until the log of a member has a line that contains all these texts.
#[track_caller]
pub(crate) fn wait_for_line(cluster: &Cluster, place: Place, parts: &[&str]) {
    let has_line = || {
        let log = cluster.log(place);
        log.lines()
            .any(|line| parts.iter().all(|part| line.contains(part)))
    };
    eventually(&format!("no line with {parts:?} of member {place}"), || {
        has_line()
            .then_some(())
            .ok_or_else(|| cluster.failure("the logs"))
    });
}

pub(crate) fn fill(cluster: &Cluster, place: Place, count: usize) {
    for number in 0..count {
        let request = put_request(format!("key-{number}").into_bytes(), "");
        wait_until("a put", || {
            let put: Result<PutResponse, Status> = cluster.call(place, "KV/Put", request.clone());
            put.is_ok()
        });
    }
}

#[test]
fn leader_member_and_snapshot_changes_are_logged_as_in_etcd() {
    on_clusters(&SMALL_LOG, |cluster| {
        let (leader, other) = leader_and_follower(cluster);
        let id = format!("{:x}", cluster.id(leader));
        for line in [
            "\"starting an etcd server\"",
            "\"configuring peer listeners\"",
            "\"starting local member\"",
            "\"starting etcd server\"",
            "\"now serving peer/client/metrics\"",
            "\"added member\"",
            "switched to configuration voters=(",
            "became candidate at term",
            "became leader at term",
            "\"published local member to cluster through raft\"",
            "\"set initial cluster version\"",
            "\"new-storage-version\":\"3.7.0\"",
            "\"enabled capabilities for version\"",
            "ready to serve client requests",
        ] {
            wait_for_line(cluster, leader, &[line]);
        }
        for place in cluster.places() {
            let elected = format!("elected leader {id} at term");
            wait_for_line(
                cluster,
                place,
                &["\"logger\":\"raft\"", "raft.node: ", &elected],
            );
        }
        fill(cluster, leader, 150);
        wait_for_line(
            cluster,
            leader,
            &["\"triggering snapshot\"", "\"snapshot-forced\":false"],
        );
        wait_for_line(cluster, leader, &["saved snapshot", "\"snapshot-index\":"]);

        add_and_remove_member(cluster, other);
        restart_leader(cluster);
    });
}

fn add_and_remove_member(cluster: &mut Cluster, other: Place) {
    let learner = cluster.spare().unwrap();
    cluster.add(learner, None, true).unwrap();
    cluster.promote(learner).unwrap();
    let learner_id = format!("\"{:x}\"", cluster.id(learner));
    wait_for_line(
        cluster,
        other,
        &[
            "\"added member\"",
            &learner_id,
            "\"added-peer-is-learner\":true",
        ],
    );
    wait_for_line(cluster, other, &["\"promote member\"", &learner_id]);
    cluster.remove(learner).unwrap();
    wait_for_line(cluster, other, &["\"removed member\"", &learner_id]);
    let applied = "\"applied a configuration change through raft\"";
    let tells = |place: &Place| cluster.log(*place).contains(applied);
    wait_until("nobody tells that a change was applied", || {
        cluster.places().iter().any(tells)
    });
}

fn restart_leader(cluster: &mut Cluster) {
    let leader = cluster.wait_leader().unwrap();
    cluster.begin_stop(leader).unwrap();
    cluster.end_stop(leader).unwrap();
    for line in [
        "\"received signal; shutting down\"",
        "\"closing etcd server\"",
        "\"leadership transfer starting\"",
        "starts to transfer leadership to",
        "\"leadership transfer finished\"",
        "\"closed etcd server\"",
    ] {
        wait_for_line(cluster, leader, &[line]);
    }
    cluster.begin_start(leader).unwrap();
    cluster.end_start(leader).unwrap();
    for line in [
        "\"restarting local member\"",
        "\"recovered/added member from store\"",
        "\"set cluster version from store\"",
    ] {
        wait_for_line(cluster, leader, &[line]);
    }
}

#[test]
fn initial_member_without_data_stops_as_already_bootstrapped() {
    on_clusters(&[], |cluster| {
        // Each peer must list the member as started, or it exits later and with another message.
        cluster.converge().unwrap();
        let (leader, other) = leader_and_follower(cluster);
        cluster.kill(other).unwrap();
        // As in etcd, the peers have a second to respond. If a busy machine is slower, the member also exits later.
        for _ in 0..3 {
            fs::remove_dir_all(cluster.member(other).data_dir()).unwrap();
            for _ in 0..2 {
                cluster.begin_start(other).unwrap();
                let ended = cluster.end_stop(other).unwrap();
                assert_eq!(ended.code(), Some(1));
            }
            if cluster.log(other).contains("\"discovery failed\"") {
                break;
            }
        }
        let why = format!(
            "\"error\":\"member {:x} has already been bootstrapped\"",
            cluster.id(other)
        );
        wait_for_line(cluster, other, &["\"discovery failed\"", &why]);
        assert_eq!(cluster.list().unwrap().len(), 3);
        fill(cluster, leader, 5);
    });
}

#[test]
fn removed_member_logs_reason_and_cleanup_advice() {
    on_clusters(&[], |cluster| {
        let (_, other) = leader_and_follower(cluster);
        cluster.remove(other).unwrap();
        let why = "\"error\":\"the member has been permanently removed from the cluster\"";
        wait_for_line(cluster, other, &["\"server error\"", why]);
        let advice = "\"data-dir used by this member must be removed\"";
        wait_for_line(cluster, other, &[advice]);
    });
}

fn downgrade(cluster: &Cluster, action: DowngradeAction) {
    let request = DowngradeRequest {
        action: action.into(),
        version: "3.6".to_owned(),
    };
    wait_until("a downgrade", || {
        cluster.places().into_iter().any(|place| {
            let done: Result<DowngradeResponse, Status> =
                cluster.call(place, "Maintenance/Downgrade", request.clone());
            done.is_ok()
        })
    });
}

fn wait_for_storage_version(cluster: &Cluster, version: &str) {
    for place in cluster.places() {
        wait_until("the storage version does not follow", || {
            let status = cluster.status(place);
            status.is_ok_and(|status| status.storage_version == version)
        });
    }
}

#[test]
fn downgrade_forces_snapshot_and_lowers_storage_version() {
    on_clusters(&[], |cluster| {
        wait_for_storage_version(cluster, "3.7.0");
        downgrade(cluster, DowngradeAction::Enable);
        wait_for_storage_version(cluster, "3.6.0");
        for place in cluster.places() {
            wait_for_line(
                cluster,
                place,
                &["\"updated cluster version\"", "\"to\":\"3.6\""],
            );
            wait_for_line(
                cluster,
                place,
                &["\"triggering snapshot\"", "\"snapshot-forced\":true"],
            );
            wait_for_line(cluster, place, &["\"The server is ready to downgrade\""]);
        }
        downgrade(cluster, DowngradeAction::Cancel);
        wait_for_storage_version(cluster, "3.7.0");
    });
}

/// Sends a downgrade request to a member.
fn try_downgrade(
    cluster: &Cluster,
    place: Place,
    action: DowngradeAction,
    version: &str,
) -> Result<(), Status> {
    let request = DowngradeRequest {
        action: action.into(),
        version: version.to_owned(),
    };
    let done: Result<DowngradeResponse, Status> =
        cluster.call(place, "Maintenance/Downgrade", request);
    done.map(drop)
}

/// Waits until every member rejects a downgrade request with the same text.
fn wait_rejected_by_all(cluster: &Cluster, action: DowngradeAction, version: &str, text: &str) {
    for place in cluster.places() {
        wait_until("a downgrade is refused in other words", || {
            let refused = try_downgrade(cluster, place, action, version);
            refused.is_err_and(|status| status.message() == text)
        });
    }
}

#[test]
#[ignore = "needs a real etcd"]
fn downgrade_of_mixed_cluster_works_with_any_leader_and_endpoint() {
    let _machine_share = share_machine();
    let etcd = Binary::etcd().unwrap();
    let quorate = quorate();
    let cluster = cluster_of(vec![etcd.clone(), quorate, etcd], &[]);
    wait_for_storage_version(&cluster, "3.7.0");
    for (leader, asked) in [(1, 0), (0, 1), (1, 1), (0, 2)] {
        wait_until("leadership does not move", || {
            let now = cluster.wait_leader().unwrap();
            now == leader || {
                // The leadership may have moved by itself.
                let _ = cluster.move_leader(now, leader);
                false
            }
        });
        for place in cluster.places() {
            wait_until("a downgrade is no good", || {
                try_downgrade(&cluster, place, DowngradeAction::Validate, "3.6").is_ok()
            });
        }
        wait_rejected_by_all(
            &cluster,
            DowngradeAction::Validate,
            "3.5",
            "etcdserver: invalid downgrade target version",
        );
        wait_until("a downgrade does not begin", || {
            try_downgrade(&cluster, asked, DowngradeAction::Enable, "3.6").is_ok()
        });
        wait_for_storage_version(&cluster, "3.6.0");
        wait_rejected_by_all(
            &cluster,
            DowngradeAction::Enable,
            "3.6",
            "etcdserver: invalid downgrade target version",
        );
        wait_until("a downgrade does not end", || {
            try_downgrade(&cluster, asked, DowngradeAction::Cancel, "").is_ok()
        });
        wait_for_storage_version(&cluster, "3.7.0");
        println!("led by {leader}, asked of {asked}");
    }
    cluster.converge().unwrap();
    let hashes = cluster.hashes().unwrap();
    assert!(
        hashes.iter().all(|hash| hash.hash == hashes[0].hash),
        "{hashes:?}"
    );
}

/// Removes the leader, and adds another member through one that does not know yet that the leader is gone.
#[test]
fn membership_change_survives_removal_of_leader() {
    let _machine_share = share_machine();
    let cluster = start_cluster(&[]);
    let (leader, other) = leader_and_follower(&cluster);
    let endpoint = cluster.endpoints()[other].endpoint.clone();
    let remove = MemberRemoveRequest {
        id: cluster.id(leader),
    };
    let add = MemberAddRequest {
        peer_ur_ls: vec!["http://127.0.0.1:9".to_owned()],
        is_learner: true,
    };
    let runtime = runtime().unwrap();
    runtime.block_on(async {
        let client = Client::connect(&endpoint).await.unwrap();
        let deadline = Instant::now() + TIMEOUT;
        // Members accept changes only after their links have been active for a while.
        loop {
            let removed: Result<MemberRemoveResponse, Status> =
                client.call("Cluster/MemberRemove", remove).await;
            match removed {
                Ok(_) => break,
                Err(status) => assert!(Instant::now() < deadline, "{status}"),
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        // An addition needs more active links than a removal. A refused one was never proposed.
        let added: MemberAddResponse = loop {
            let added =
                tokio::time::timeout(TIMEOUT, client.call("Cluster/MemberAdd", add.clone()));
            match added.await.expect("the change was lost") {
                Err(status) if status.message().ends_with("unhealthy cluster") => {
                    assert!(Instant::now() < deadline, "{status}")
                }
                added => break added.unwrap(),
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        };
        assert_eq!(added.members.len(), 3);
        assert!(added.member.unwrap().is_learner);
    });
}

#[test]
fn settings_of_older_versions_of_etcd_work_with_a_warning() {
    let setup = new_member(&[])
        .with_variables(&[("ETCD_EXPERIMENTAL_CORRUPT_CHECK_TIME".into(), "3m".into())])
        // kubeadm writes the first two.
        .with_args(&[
            "--experimental-initial-corrupt-check=true",
            "--experimental-watch-progress-notify-interval=5s",
            "--proxy=off",
        ]);
    let _server = setup.start().unwrap();
    let log = setup.log();
    for setting in [
        r#""initial-corrupt-check":true"#,
        r#""corrupt-check-time-interval":"3m0s""#,
    ] {
        assert!(log.contains(setting), "{log}");
    }
    let warnings = Vec::from_iter(log.lines().filter(|line| line.contains("\"warn\"")));
    for name in [
        "--watch-progress-notify-interval",
        "ETCD_CORRUPT_CHECK_TIME",
        "--proxy",
    ] {
        let count = warnings.iter().filter(|line| line.contains(name)).count();
        assert_eq!(count, 1, "{name} in {warnings:#?}");
    }
}
