//! Tests of a cluster that exceeds its quota, and of its recovery.

use std::process::Command;

use quorate_integration_tests::cluster::{Cluster, ClusterSetup, Place};
use quorate_integration_tests::http1::http_get;
use quorate_integration_tests::polling::eventually;
use quorate_integration_tests::requests::{delete_between, physical_compaction, range_request};
use quorate_integration_tests::{Failure, Outcome, quoratectl};
use quorate_proto::etcdserverpb::alarm_request::AlarmAction;
use quorate_proto::etcdserverpb::{
    AlarmMember, AlarmRequest, AlarmResponse, AlarmType, CompactionResponse, DefragmentRequest,
    DefragmentResponse, DeleteRangeResponse, PutResponse, RangeResponse,
};
use quorate_proto::etcdserverpb::{StatusRequest, StatusResponse};
use tonic::{Code, Status};

use crate::assertions::assert_has;
use crate::launch::{quorate, start_cluster};
use crate::machine::share_machine;
use crate::membership::{leader_and_follower, on_clusters};
use crate::operators::wait_for_line;

/// Quota that a few large values exceed.
const QUOTA: &str = "--quota-backend-bytes=16777216";
const VALUE_BYTES: usize = 500_000;
/// Maximum number of puts until the quota must be exceeded.
const PUTS_MAX: usize = 200;

fn put(cluster: &Cluster, place: Place, key: &str, bytes: usize) -> Result<PutResponse, Status> {
    cluster.put(place, key.as_bytes().to_vec(), vec![7; bytes])
}

fn alarm(
    cluster: &Cluster,
    place: Place,
    action: AlarmAction,
    member_id: u64,
) -> Outcome<Vec<AlarmMember>> {
    let request = AlarmRequest {
        action: action.into(),
        member_id,
        alarm: AlarmType::Nospace.into(),
    };
    let answer: AlarmResponse = cluster.call(place, "Maintenance/Alarm", request)?;
    Ok(answer.alarms)
}

/// Writes until the quota is exceeded. Returns the revision of the last successful put.
fn fill(cluster: &Cluster, place: Place) -> i64 {
    let mut revision = 0;
    for number in 0..PUTS_MAX {
        match put(cluster, place, &format!("big-{number}"), VALUE_BYTES) {
            Ok(answer) => revision = answer.header.unwrap().revision,
            Err(status) if status.code() == Code::ResourceExhausted => return revision,
            // The leader may have changed.
            Err(_) => {}
        }
    }
    panic!("the space does not end");
}

/// Checks that every member reports the alarm, rejects writes and answers reads, whichever member has raised the alarm.
fn assert_nospace_alarm(cluster: &Cluster) {
    for place in cluster.places() {
        eventually("the alarm", || {
            let found = alarm(cluster, place, AlarmAction::Get, 0)?;
            let nospace = AlarmType::Nospace as i32;
            match found.iter().all(|one| one.alarm == nospace) && !found.is_empty() {
                true => Ok(()),
                false => Err(Failure::new(format!("{found:x?}"))),
            }
        });
        let refused = put(cluster, place, "small", 1).unwrap_err();
        assert_eq!(
            (refused.code(), refused.message()),
            (
                Code::ResourceExhausted,
                "etcdserver: mvcc: database space exceeded"
            )
        );
        let read = range_request("big-0");
        let read: RangeResponse = cluster.call(place, "KV/Range", read).unwrap();
        assert_eq!(read.count, 1);
        let health = http_get(&cluster.member(place).endpoint(), "/health");
        assert_has(&health, &[" 503 ", "ALARM NOSPACE"]);
    }
}

/// Deletes all large values, and compacts.
fn discard_all(cluster: &Cluster, place: Place) {
    let request = delete_between("big-", "big.");
    let deleted: DeleteRangeResponse = cluster.call(place, "KV/DeleteRange", request).unwrap();
    assert!(deleted.deleted > 10, "{deleted:?}");
    let request = physical_compaction(deleted.header.unwrap().revision);
    let _: CompactionResponse = cluster.call(place, "KV/Compact", request).unwrap();
}

/// Deletes and compacts all data and defragments all members. This must be possible at any time.
fn free_space(cluster: &Cluster, place: Place) {
    let before = cluster.status(place).unwrap().db_size;
    discard_all(cluster, place);
    for place in cluster.places() {
        eventually("a member gives its space back", || {
            let _: DefragmentResponse =
                cluster.call(place, "Maintenance/Defragment", DefragmentRequest {})?;
            let after = cluster.status(place)?.db_size;
            match after < before / 4 {
                true => Ok(()),
                false => Err(Failure::new(format!("{before} bytes, then {after}"))),
            }
        });
    }
}

#[test]
#[cfg_attr(not(feature = "optimized"), ignore = "needs the profile ci")]
fn writes_fail_above_quota_until_space_is_freed_and_alarm_disarmed() {
    on_clusters(&[QUOTA], |cluster| {
        let (leader, other) = leader_and_follower(cluster);
        assert!(fill(cluster, other) > 10);
        assert_nospace_alarm(cluster);
        free_space(cluster, other);
        if cluster.binaries().len() > 1 {
            let refused = put(cluster, leader, "small", 1).unwrap_err();
            assert_eq!(refused.code(), Code::ResourceExhausted, "as in etcd");
        }
        // Each member may have raised its own alarm.
        eventually("the end of the alarms", || {
            for one in alarm(cluster, other, AlarmAction::Get, 0)? {
                alarm(cluster, other, AlarmAction::Deactivate, one.member_id)?;
            }
            Ok(put(cluster, leader, "small", 1)?)
        });
        for place in cluster.places() {
            eventually("a put", || Ok(put(cluster, place, "after", VALUE_BYTES)?));
            let left = eventually("the list", || alarm(cluster, place, AlarmAction::Get, 0));
            assert!(left.is_empty(), "{left:x?}");
        }
        let hashes = cluster.hashes().unwrap();
        assert!(
            hashes.iter().all(|hash| hash.hash == hashes[0].hash),
            "{hashes:?}"
        );
    });
}

#[test]
fn follower_with_smaller_quota_warns_and_its_alarm_ends_without_an_operator() {
    let _machine_share = share_machine();
    let mut cluster = start_cluster(&[]);
    let (leader, small) = leader_and_follower(&cluster);
    cluster.kill(small).unwrap();
    let quota = "--quota-backend-bytes=8388608";
    cluster.start_with(small, &[quota]).unwrap();
    wait_for_line(&cluster, leader, &["differs between members"]);
    let metric = |value: u8| format!("quorate_server_quota_nearly_full {value}");
    let metrics = || http_get(&cluster.member(small).endpoint(), "/metrics");
    assert!(metrics().contains(&metric(0)));
    for number in 0..16 {
        put(&cluster, small, &format!("big-{number}"), VALUE_BYTES).unwrap();
    }
    let warning = "warning: the database uses 90% of its quota or more";
    let warned: StatusResponse = cluster
        .call(small, "Maintenance/Status", StatusRequest::WITH_WARNINGS)
        .unwrap();
    assert_eq!(warned.warnings, [warning]);
    assert!(cluster.status(small).unwrap().errors.is_empty());
    assert!(metrics().contains(&metric(1)));
    wait_for_line(&cluster, small, &["database uses 90% of its quota"]);

    fill(&cluster, small);
    assert_nospace_alarm(&cluster);
    discard_all(&cluster, leader);
    eventually("a put", || Ok(put(&cluster, small, "after", 1)?));
    assert!(cluster.status(small).unwrap().errors.is_empty());
}

/// The deletions alone fill nine tenths of the quota, and a compaction keeps them until there is a later revision.
#[test]
fn alarm_ends_after_many_long_keys_are_deleted_at_once() {
    let setup = ClusterSetup::one_member(&quorate(), &["--quota-backend-bytes=2097152"]);
    let cluster = Cluster::start(&setup).unwrap();
    let key = |number: usize| format!("big-{number:020000}");
    let refusal = (0..).find_map(|number| put(&cluster, 0, &key(number), 1).err());
    assert_eq!(refusal.unwrap().code(), Code::ResourceExhausted);
    eventually("the alarm", || {
        let alarms = alarm(&cluster, 0, AlarmAction::Get, 0)?;
        alarms.first().copied().ok_or(Failure::new("no alarm"))
    });
    discard_all(&cluster, 0);
    let response = eventually("a put", || Ok(put(&cluster, 0, "after", 1)?));
    let request = physical_compaction(response.header.unwrap().revision);
    let _: CompactionResponse = cluster.call(0, "KV/Compact", request).unwrap();
    for number in 0..50 {
        eventually("a put", || Ok(put(&cluster, 0, &key(number), 1)?));
    }
}

/// One pause would outlast the request. etcd makes none, because it reads less than one batch.
#[test]
fn compaction_pauses_only_after_a_batch_of_revisions() {
    let setup = ClusterSetup::one_member(&quorate(), &["--compaction-sleep-interval=1h"]);
    let cluster = Cluster::start(&setup).unwrap();
    let mut revision = 0;
    for number in (0..40).chain((0..40).step_by(2)) {
        let response = put(&cluster, 0, &number.to_string(), 100_000).unwrap();
        revision = response.header.unwrap().revision;
    }
    let request = physical_compaction(revision);
    let _: CompactionResponse = cluster.call(0, "KV/Compact", request).unwrap();
}

/// Returns the commands that the documentation lists for this case, as a script.
fn documented_recovery() -> String {
    let page = include_str!("../../../docs/operate/alarms.md");
    let block = page.split("```").find(|text| text.contains("alarm disarm"));
    let commands = block.unwrap().strip_prefix("sh\n").unwrap();
    format!("etcdctl() {{ \"$QUORATECTL\" \"$@\"; }}\n{commands}")
}

/// Operators repeat the commands, because they do not know which of them have succeeded.
#[test]
fn the_documented_recovery_from_a_full_quota_can_be_repeated() {
    on_clusters(&[QUOTA], |cluster| {
        let exceeded = (0..PUTS_MAX).find_map(|_| put(cluster, 0, "big", VALUE_BYTES).err());
        assert_eq!(exceeded.unwrap().code(), Code::ResourceExhausted);
        for _ in 0..2 {
            let output = Command::new("bash")
                .args(["-e", "-c", &documented_recovery()])
                .env("QUORATECTL", quoratectl())
                .env("ETCDCTL_ENDPOINTS", cluster.member(0).endpoint())
                .output()
                .unwrap();
            assert!(output.status.success(), "{output:?}");
        }
        put(cluster, 0, "big", VALUE_BYTES).unwrap();
    });
}

#[test]
fn follower_that_replays_compacted_history_raises_no_alarm() {
    const KEYS: usize = 100;
    let _turn = share_machine();
    // The pauses make the compactions much slower than the replay.
    let mut cluster = start_cluster(&[
        QUOTA,
        "--compaction-batch-limit=10",
        "--compaction-sleep-interval=5ms",
    ]);
    let (leader, follower) = leader_and_follower(&cluster);
    let overwrite = |cluster: &Cluster| {
        for number in 0..KEYS {
            let key = format!("key-{number}");
            let answer = eventually("a put", || Ok(put(cluster, leader, &key, 100_000)?));
            if number % 10 == 9 {
                let request = physical_compaction(answer.header.unwrap().revision);
                let _: CompactionResponse = cluster.call(leader, "KV/Compact", request).unwrap();
            }
        }
    };
    overwrite(&cluster);
    cluster.kill(follower).unwrap();
    overwrite(&cluster);
    cluster.start_with(follower, &[]).unwrap();
    eventually("a put", || Ok(put(&cluster, follower, "last", 1)?));
    for place in [leader, follower] {
        let log = cluster.log(place);
        assert!(
            !log.contains("NOSPACE") && !log.contains("raising alarm"),
            "{log}"
        );
    }
    assert!(!cluster.log(follower).contains("applying snapshot"));
}
