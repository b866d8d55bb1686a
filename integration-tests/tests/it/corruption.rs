//! Tests of members with corrupt data that no checksum shows: the disk has changed a value, and all checksums are valid.
//!
//! Each test names its rows of the fault catalogue.

use std::fs::File;
use std::io;
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use prost::Message as _;
use quorate_backend::{Backend, Options, Revision, Table};
use quorate_core::{BACKEND_FILE, BboltEncoder, Import, Sequential, import_image};
use quorate_disk::RealDisk;
use quorate_integration_tests::cluster::{Cluster, Place};
use quorate_integration_tests::http1::{Request, http_get};
use quorate_integration_tests::polling::{eventually, wait_for};
use quorate_integration_tests::requests::{operation, physical_compaction, put_op};
use quorate_integration_tests::{Binary, Failure, Outcome, ServerSetup, free_port, try_ctl};
use quorate_proto::etcdserverpb::alarm_request::AlarmAction;
use quorate_proto::etcdserverpb::request_op::Request as Op;
use quorate_proto::etcdserverpb::{
    AlarmMember, AlarmRequest, AlarmResponse, AlarmType, CompactionResponse, Compare, PutResponse,
    RangeRequest, RangeResponse, TxnRequest, TxnResponse, compare,
};
use quorate_proto::mvccpb::KeyValue;
use quorate_snap::ImageReader;
use tonic::{Code, Status};

use crate::assertions::assert_has;
use crate::launch::{cluster_of, quorate, start_cluster};
use crate::machine::share_machine;
use crate::membership::leader_and_follower;
use crate::raw_requests::{connect, send};

/// Time limit for everything that happens without a request, and the interval between two checks.
const TIMEOUT: Duration = Duration::from_secs(60);
/// Log message of a member whose state differs from the majority.
const DIVERGED: &str = "this member holds another state than a majority of the cluster";
/// Key whose value is changed on the disk.
const KEY: &str = "damaged";
const RIGHT: &str = "right";
const WRONG: &str = "wrong";
const WORSE: &str = "worse";

fn put(cluster: &Cluster, place: Place, key: &str, value: &str) -> Result<PutResponse, Status> {
    cluster.put(place, key.as_bytes().to_vec(), value.as_bytes().to_vec())
}

fn fill(cluster: &Cluster, place: Place, count: usize) {
    for number in 0..count {
        let key = format!("key-{number:03}");
        eventually("a put", || Ok(put(cluster, place, &key, "value")?));
    }
}

fn value(cluster: &Cluster, place: Place, serializable: bool) -> Result<String, Status> {
    let request = RangeRequest {
        key: KEY.into(),
        serializable,
        ..RangeRequest::default()
    };
    let answer: RangeResponse = cluster.call(place, "KV/Range", request)?;
    Ok(String::from_utf8(answer.kvs[0].value.to_vec()).unwrap())
}

/// Changes a value in the database of a stopped member. The index, the digest and all checksums remain valid, as if the member
/// had written the value itself.
fn change_value_on_disk(cluster: &Cluster, place: Place, value: &'static str) {
    let snap = cluster.member(place).data_dir().join("member/snap");
    let of_etcd = snap.join("db");
    if snap.join(BACKEND_FILE).is_file() {
        return change_value(&open_backend(&snap.join(BACKEND_FILE)), value);
    }
    let dir = tempfile::tempdir().unwrap();
    let copy = open_backend(&dir.path().join(BACKEND_FILE));
    let image = ImageReader::open(&RealDisk, &of_etcd).unwrap();
    import_image(&image, &copy, Import::default(), &mut Sequential).unwrap();
    change_value(&copy, value);
    let mut changed = BboltEncoder::open(copy.read().unwrap()).unwrap();
    let mut file = File::create(&of_etcd).unwrap();
    io::copy(&mut changed, &mut file).unwrap();
}

fn open_backend(path: &Path) -> Backend {
    Backend::open(Arc::new(RealDisk), path, Options::default()).unwrap()
}

fn change_value(backend: &Backend, value: &'static str) {
    let before = backend.applied();
    let mut found = None;
    let read = backend.read().unwrap();
    let from = Revision::new(0, 0);
    let to = Revision::new(i64::MAX, 0);
    let look = |rev: Revision, tombstone: bool, record: &[u8]| {
        let kv = KeyValue::decode(record).unwrap();
        if kv.key == KEY.as_bytes() && kv.value == RIGHT.as_bytes() {
            found = Some((rev.table_key(tombstone), kv));
            return ControlFlow::Break(());
        }
        ControlFlow::Continue(())
    };
    read.visit_revisions(from, to, look).unwrap();
    drop(read);
    let (key, mut kv) = found.expect("the value has reached the database");
    kv.value = value.into();
    let mut txn = backend.maintenance().unwrap();
    txn.put(Table::Key, key.as_bytes(), kv.encode_to_vec().into());
    txn.commit().unwrap();
    assert_eq!(backend.applied(), before);
}

/// Writes the key and others to a cluster. Then stops a follower and changes the value on its disk. Returns the leader and this
/// follower.
fn damage_follower(cluster: &mut Cluster) -> (Place, Place) {
    let (leader, damaged) = leader_and_follower(cluster);
    fill_and_damage(cluster, leader, damaged);
    (leader, damaged)
}

fn fill_and_damage(cluster: &mut Cluster, leader: Place, damaged: Place) {
    eventually("a put", || Ok(put(cluster, leader, KEY, RIGHT)?));
    fill(cluster, leader, 20);
    cluster.converge().unwrap();
    cluster.begin_stop(damaged).unwrap();
    cluster.end_stop(damaged).unwrap();
    change_value_on_disk(cluster, damaged, WRONG);
}

fn start_damaged(cluster: &mut Cluster, damaged: Place) {
    start_and_check_value(cluster, damaged, WRONG);
}

fn start_and_check_value(cluster: &mut Cluster, damaged: Place, wrong: &str) {
    cluster.begin_start(damaged).unwrap();
    cluster.end_start(damaged).unwrap();
    cluster.converge().unwrap();
    assert_eq!(
        value(cluster, damaged, true).unwrap(),
        wrong,
        "the damage works"
    );
}

/// Sends a transaction that writes different data depending on the value of the damaged key.
fn write_conditionally(cluster: &Cluster, place: Place) -> Result<TxnResponse, Status> {
    let holds = |value: &str| Compare {
        result: compare::CompareResult::Equal.into(),
        target: compare::CompareTarget::Value.into(),
        key: KEY.into(),
        target_union: Some(compare::TargetUnion::Value(value.to_owned().into())),
        ..Compare::default()
    };
    let put = |value: &str| put_op("decided", value.to_owned());
    let wrong = TxnRequest {
        compare: vec![holds(WRONG)],
        success: vec![put("no")],
        failure: vec![put("never")],
    };
    let request = TxnRequest {
        compare: vec![holds(RIGHT)],
        success: vec![put("yes")],
        failure: vec![operation(Op::RequestTxn(wrong))],
    };
    cluster.call(place, "KV/Txn", request)
}

/// Waits until a member has stopped by itself.
fn wait_until_stopped(cluster: &mut Cluster, place: Place) {
    eventually("the end of a member that diverged", || {
        match cluster.has_ended(place) {
            Ok(true) => Ok(()),
            Ok(false) => Err(Failure::new("it runs")),
            Err(failure) => Err(failure),
        }
    });
}

fn alarms(cluster: &Cluster, place: Place) -> Outcome<Vec<AlarmMember>> {
    let request = AlarmRequest {
        action: AlarmAction::Get.into(),
        ..AlarmRequest::default()
    };
    let answer: AlarmResponse = cluster.call(place, "Maintenance/Alarm", request)?;
    Ok(answer.alarms)
}

/// Waits until every member has the CORRUPT alarm for a member, or for no specific member if `id` is 0. Then checks that writes
/// are rejected and reads are answered, as in etcd.
fn assert_corrupt_alarm(cluster: &Cluster, leader: Place, id: u64) {
    for place in cluster.running() {
        eventually("the alarm", || {
            let found = alarms(cluster, place)?;
            let corrupt = AlarmType::Corrupt as i32;
            match &found[..] {
                [only] if only.alarm == corrupt && only.member_id == id => Ok(()),
                _ => Err(Failure::new(format!("{found:x?}, not one of {id:x}"))),
            }
        });
        let refused = put(cluster, place, "refused", "").unwrap_err();
        assert_eq!(
            (refused.code(), refused.message()),
            (Code::DataLoss, "etcdserver: corrupt cluster")
        );
        let health = http_get(&cluster.member(place).endpoint(), "/health");
        assert_has(&health, &[" 503 ", "ALARM CORRUPT"]);
    }
    assert_eq!(value(cluster, leader, false).unwrap(), RIGHT);
}

/// Removes the damaged member, clears its alarm and adds a new member in its place. The cluster must work again.
fn assert_recovers_after_replacement(
    cluster: &mut Cluster,
    leader: Place,
    damaged: Place,
    id: u64,
) {
    cluster.kill(damaged).unwrap();
    cluster.remove(damaged).unwrap();
    eventually("the end of the alarm", || {
        let request = AlarmRequest {
            action: AlarmAction::Deactivate.into(),
            member_id: id,
            alarm: AlarmType::Corrupt.into(),
        };
        let _: AlarmResponse = cluster.call(leader, "Maintenance/Alarm", request)?;
        Ok(put(cluster, leader, "after", "")?)
    });
    assert_replaced(cluster, leader, damaged);
}

fn assert_replaced(cluster: &mut Cluster, leader: Place, damaged: Place) {
    cluster.add(damaged, None, false).unwrap();
    fill(cluster, leader, 30);
    let hashes = cluster.hashes().unwrap();
    assert!(
        hashes.len() == 3 && hashes.iter().all(|hash| hash.hash == hashes[0].hash),
        "{hashes:?}"
    );
    assert_eq!(value(cluster, damaged, false).unwrap(), RIGHT);
}

/// D3, D5: the state of a follower differs. As soon as this can be detected, the follower must repair itself while the others
/// continue. The second time it must stop with a message, again after each start.
#[test]
fn diverged_follower_is_repaired_once_and_then_stops() {
    let _machine_share = share_machine();
    let mut cluster = start_cluster(&[]);
    let (leader, damaged) = damage_follower(&mut cluster);
    start_damaged(&mut cluster, damaged);
    // A scrub of the leader compares all keys, so no entry has to show the difference.
    try_ctl(&cluster.member(leader).endpoint(), None, "scrub").unwrap();
    eventually("the repair", || match value(&cluster, damaged, true)? {
        value if value == RIGHT => Ok(()),
        value => Err(Failure::new(value)),
    });
    assert_has(
        &cluster.log(damaged),
        &["differs in keys (21 on both, but not the same)"],
    );

    cluster.begin_stop(damaged).unwrap();
    cluster.end_stop(damaged).unwrap();
    change_value_on_disk(&cluster, damaged, WRONG);
    start_damaged(&mut cluster, damaged);
    let decided = eventually("a transaction", || {
        Ok(write_conditionally(&cluster, leader)?)
    });
    assert!(decided.succeeded);
    wait_until_stopped(&mut cluster, damaged);
    assert!(cluster.log(damaged).contains("too often within a day"));
    fill(&cluster, leader, 50);
    assert!(cluster.running().len() == 2 && alarms(&cluster, leader).unwrap().is_empty());
    // It stops again after a restart.
    let words = |cluster: &Cluster| cluster.log(damaged).matches(DIVERGED).count();
    let before = words(&cluster);
    cluster.begin_start(damaged).unwrap();
    wait_until_stopped(&mut cluster, damaged);
    assert!(words(&cluster) > before, "it says so again");
    cluster.remove(damaged).unwrap();
    let leader = cluster.wait_leader().unwrap();
    assert_replaced(&mut cluster, leader, damaged);
}

/// A digest is only a reason to compare the states.
#[test]
fn member_with_another_digest_and_the_same_state_continues() {
    let _machine_share = share_machine();
    let mut cluster = start_cluster(&[]);
    let (leader, other) = leader_and_follower(&cluster);
    fill(&cluster, leader, 20);
    cluster.begin_stop(other).unwrap();
    cluster.end_stop(other).unwrap();
    let snap = cluster.member(other).data_dir().join("member/snap");
    let backend = open_backend(&snap.join(BACKEND_FILE));
    let applied = backend.applied();
    backend
        .begin_apply(applied.index, applied.term)
        .commit(applied.digest ^ 2);
    backend.freeze().unwrap().run().unwrap();
    drop(backend);
    cluster.start_with(other, &[]).unwrap();
    eventually("a comparison", || {
        fill(&cluster, leader, 5);
        let has_compared = |place| {
            cluster
                .log(place)
                .contains("compared states; they are equal")
        };
        let is_done = cluster.places().into_iter().any(has_compared);
        is_done.then_some(()).ok_or(Failure::new("not yet"))
    });
    fill(&cluster, other, 20);
    assert!(!cluster.has_ended(other).unwrap() && alarms(&cluster, other).unwrap().is_empty());
}

/// Sends an empty request of a peer, and returns the whole response. The checksum must be that of the path.
fn post_as_peer(endpoint: &str, cluster_id: u64, path: &str, checksum: &str) -> String {
    let request = Request::new(format!("POST {path}"))
        .header("X-Etcd-Cluster-ID", &format!("{cluster_id:x}"))
        .header("X-Quorate-Checksum", checksum)
        .header("X-Server-Version", "3.7.1")
        .header("X-Min-Cluster-Version", "3.0.0")
        .header("Connection", "close");
    let mut socket = connect(endpoint);
    socket.set_read_timeout(Some(TIMEOUT)).unwrap();
    let response = send(&mut socket, request.encode().as_bytes());
    String::from_utf8_lossy(&response).into_owned()
}

/// The leader takes an unknown digest as a reason to compare the states, for which each member reads all its keys.
#[test]
fn new_member_without_state_does_not_report_an_unknown_digest() {
    let _machine_share = share_machine();
    let binary = quorate();
    let short_log = ["--snapshot-count=2", "--snapshot-catchup-entries=1"];
    let leader = ServerSetup::new(&binary).unwrap().with_args(&short_log);
    let _leader_process = leader.start().unwrap();
    for _ in 0..10 {
        try_ctl(&leader.endpoint(), None, "put key value").unwrap();
    }
    wait_for("saved snapshot to disk", || leader.log());
    // No snapshot arrives at this URL.
    let closed_url = format!("http://127.0.0.1:{}", free_port());
    let add = format!("member add new --learner --peer-urls={closed_url} -w json");
    let added = try_ctl(&leader.endpoint(), None, &add).unwrap();
    let added: serde_json::Value = serde_json::from_str(&added).unwrap();
    let id = added["header"]["cluster_id"].as_u64().unwrap();

    let learner = ServerSetup::new(&binary).unwrap();
    let members = format!("default=http://{},new={closed_url}", leader.peer_endpoint());
    let _learner_process = learner
        .spawn_with(&[
            "--name=new",
            "--initial-cluster-state=existing",
            &format!("--initial-cluster={members}"),
            &format!("--initial-advertise-peer-urls={closed_url}"),
        ])
        .unwrap();
    wait_for("peer became active", || learner.log());
    let endpoint = learner.peer_endpoint();
    let response = post_as_peer(&endpoint, id, "/quorate/running-digest", "cf6746f3");
    assert!(response.contains("no entry is applied yet"), "{response}");
}

/// D3, D5: if the leader's state differs, a leader that may not repair itself must stop.
#[test]
fn diverged_leader_stops_and_others_continue() {
    let _machine_share = share_machine();
    let mut cluster = start_cluster(&["--repair=false"]);
    let (_, damaged) = damage_follower(&mut cluster);
    start_damaged(&mut cluster, damaged);
    eventually("the damaged member leads", || {
        let leader = cluster.wait_leader()?;
        if leader != damaged {
            cluster.move_leader(leader, damaged)?;
            return Err(Failure::new("not yet"));
        }
        Ok(())
    });
    eventually("a transaction", || {
        Ok(write_conditionally(&cluster, damaged)?)
    });
    wait_until_stopped(&mut cluster, damaged);
    assert!(cluster.log(damaged).contains(DIVERGED));
    let leader = cluster.wait_leader().unwrap();
    assert_ne!(leader, damaged);
    fill(&cluster, leader, 50);
    assert_eq!(value(&cluster, leader, false).unwrap(), RIGHT);
    cluster.remove(damaged).unwrap();
    assert_replaced(&mut cluster, leader, damaged);
}

/// D3: if two members differ and the third is down, nobody knows which state is right. The alarm names no member, and writes are
/// rejected.
#[test]
fn corrupt_alarm_names_no_member_without_agreeing_majority() {
    let _machine_share = share_machine();
    let mut cluster = start_cluster(&[]);
    let (intact, damaged) = damage_follower(&mut cluster);
    start_damaged(&mut cluster, damaged);

    // Without the third member, one intact state stands against one damaged state.
    let mut places = cluster.places().into_iter();
    let third = places.find(|place| *place != intact && *place != damaged);
    cluster.kill(third.unwrap()).unwrap();

    // The two members apply this transaction differently, whichever of them leads.
    let leader = cluster.wait_leader().unwrap();
    eventually("a transaction", || {
        Ok(write_conditionally(&cluster, leader)?)
    });

    let no_member = 0;
    assert_corrupt_alarm(&cluster, intact, no_member);
    assert_eq!(cluster.running().len(), 2, "nobody stops");
}

/// Returns a cluster whose three members have applied a transaction differently, and the member with the right value.
pub(crate) fn cluster_in_which_all_differ() -> (Cluster, Place) {
    let mut cluster = start_cluster(&[]);
    let (leader, damaged) = damage_follower(&mut cluster);
    start_damaged(&mut cluster, damaged);
    let places = cluster.places();
    let is_sound = |place: &&Place| ![leader, damaged].contains(place);
    let worse = *places.iter().find(is_sound).unwrap();
    cluster.begin_stop(worse).unwrap();
    cluster.end_stop(worse).unwrap();
    change_value_on_disk(&cluster, worse, WORSE);
    start_and_check_value(&mut cluster, worse, WORSE);
    let right = leader;
    eventually("a transaction", || {
        Ok(write_conditionally(&cluster, right)?)
    });
    (cluster, right)
}

/// D3: if all three members differ from each other, none of them stops, whichever is the leader.
#[test]
fn corrupt_alarm_names_no_member_and_none_stops_if_all_differ() {
    let _machine_share = share_machine();
    let (cluster, right) = cluster_in_which_all_differ();
    assert_corrupt_alarm(&cluster, right, 0);
    assert_eq!(cluster.running().len(), 3, "nobody stops");
    for place in cluster.places() {
        assert!(!cluster.log(place).contains(DIVERGED));
    }
}

/// D3: a member with the check at the start enabled does not serve if its state differs.
#[test]
fn initial_corruption_check_stops_diverged_member() {
    let _machine_share = share_machine();
    let mut cluster = start_cluster(&[]);
    let (leader, damaged) = damage_follower(&mut cluster);
    let checked = ["--feature-gates=InitialCorruptCheck=true"];
    let refused = cluster.start_with(damaged, &checked).unwrap_err();
    assert!(
        refused.to_string().contains("ended with"),
        "it ends by itself: {refused}"
    );
    let words = "found data inconsistency with peers";
    assert!(cluster.log(damaged).contains(words), "{refused}");
    fill(&cluster, leader, 30);
    // A member with the right state passes the check.
    let sound = cluster
        .places()
        .into_iter()
        .find(|place| ![leader, damaged].contains(place) && cluster.member(*place).is_running());
    let sound = sound.unwrap();
    start_damaged(&mut cluster, damaged);
    cluster.begin_stop(sound).unwrap();
    cluster.end_stop(sound).unwrap();
    cluster.begin_stop(damaged).unwrap();
    cluster.end_stop(damaged).unwrap();
    cluster.start_with(sound, &checked).unwrap();
    assert_has(
        &cluster.log(sound),
        &["initial corruption checking passed; no corruption"],
    );
}

/// D3: checks that the periodic check or the check of compaction hashes finds a damaged member.
fn assert_check_finds_damage(binaries: Vec<Binary>, args: &[&str], disturb: fn(&Cluster, Place)) {
    let _machine_share = share_machine();
    let foreign = binaries.len() - 1;
    let mut cluster = cluster_of(binaries, args);
    // In a mixed cluster, the first member is the leader and must find that the last one differs.
    let (leader, damaged) = if foreign > 0 {
        eventually("the first member leads", || {
            match cluster.wait_leader()? {
                0 => Ok(()),
                other => {
                    cluster.move_leader(other, 0)?;
                    Err(Failure::new("not yet"))
                }
            }
        });
        fill_and_damage(&mut cluster, 0, foreign);
        (0, foreign)
    } else {
        damage_follower(&mut cluster)
    };
    start_damaged(&mut cluster, damaged);
    disturb(&cluster, leader);
    let id = cluster.id(damaged);
    assert_corrupt_alarm(&cluster, leader, id);
    assert_eq!(cluster.leader(), Some(leader), "it was the one to look");
    assert_recovers_after_replacement(&mut cluster, leader, damaged, id);
}

const PERIODIC_CHECK: &[&str] = &["--corrupt-check-time=1s"];
const COMPACT_HASH_CHECK: &[&str] = &[
    "--feature-gates=CompactHashCheck=true",
    "--compact-hash-check-time=1s",
];

fn do_nothing(_: &Cluster, _: Place) {}

fn compact(cluster: &Cluster, leader: Place) {
    let revision = cluster.converge().unwrap() - 2;
    let request = physical_compaction(revision);
    let _: CompactionResponse = cluster.call(leader, "KV/Compact", request).unwrap();
}

#[test]
fn periodic_corruption_check_raises_alarm_for_diverged_member() {
    let quorate = quorate();
    assert_check_finds_damage(vec![quorate], PERIODIC_CHECK, do_nothing);
}

#[test]
fn periodic_corruption_check_passes_after_compaction_at_revision_0() {
    let _machine_share = share_machine();
    let cluster = start_cluster(PERIODIC_CHECK);
    let leader = cluster.wait_leader().unwrap();
    fill(&cluster, leader, 3);
    let _: CompactionResponse = cluster
        .call(leader, "KV/Compact", physical_compaction(0))
        .unwrap();
    let count_checks = || {
        cluster
            .log(leader)
            .matches("finished peer corruption check")
            .count()
    };
    let earlier = count_checks();
    eventually("two more checks", || match count_checks() >= earlier + 2 {
        true => Ok(()),
        false => Err(Failure::new("not yet")),
    });
    assert!(!cluster.log(leader).contains("hashes of members must match"));
}

#[test]
fn compact_hash_check_raises_alarm_for_diverged_member() {
    let quorate = quorate();
    assert_check_finds_damage(vec![quorate], COMPACT_HASH_CHECK, compact);
}

/// The same with etcd as the leader.
#[test]
#[ignore = "needs a real etcd"]
fn etcd_leader_detects_diverged_quorate_member() {
    let etcd = Binary::etcd().unwrap();
    let binaries = vec![etcd.clone(), etcd, quorate()];
    assert_check_finds_damage(binaries.clone(), PERIODIC_CHECK, do_nothing);
    assert_check_finds_damage(binaries, COMPACT_HASH_CHECK, compact);
}

/// The same with Quorate as the leader and a damaged etcd member.
#[test]
#[ignore = "needs a real etcd"]
fn quorate_leader_detects_diverged_etcd_member() {
    let etcd = Binary::etcd().unwrap();
    let binaries = vec![quorate(), etcd.clone(), etcd];
    assert_check_finds_damage(binaries.clone(), PERIODIC_CHECK, do_nothing);
    assert_check_finds_damage(binaries, COMPACT_HASH_CHECK, compact);
}
