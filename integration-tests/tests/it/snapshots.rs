//! Tests of a follower that receives a snapshot, in either format.

use std::fs;
use std::ops::Range;

use quorate_integration_tests::cluster::{Cluster, LinkMode, LinkRules, Place};
use quorate_integration_tests::polling::eventually;
use quorate_integration_tests::requests::{key_watcher, put_op, put_request, watch_request};
use quorate_integration_tests::{Binary, Client, Failure, runtime};
use quorate_proto::etcdserverpb::{
    HashRequest, HashResponse, PutResponse, TxnRequest, TxnResponse, WatchResponse,
};
use tokio::time::timeout;

use crate::launch::{cluster_of, quorate, start_cluster};
use crate::machine::share_machine;
use crate::membership::leader_and_follower;
use crate::operators::{SMALL_LOG, TIMEOUT, fill, wait_for_line};

/// Number of entries that a member misses. This is more than [`SMALL_LOG`] keeps.
const MISSED: usize = 300;

fn make_leader(cluster: &Cluster, leader: Place) {
    // On a busy machine a member may not be able to become the leader immediately.
    eventually("the lead of a member", || {
        let leads = cluster.wait_leader()?;
        if leads != leader {
            cluster.move_leader(leads, leader)?;
        }
        Ok(())
    });
}

/// Lets a member miss more entries than the log keeps while `leader` leads, and waits until it has caught up.
fn catch_up(cluster: &mut Cluster, leader: Place, behind: Place) {
    make_leader(cluster, leader);
    cluster.kill(behind).unwrap();
    fill(cluster, leader, MISSED);
    assert_eq!(cluster.wait_leader().unwrap(), leader);
    cluster.begin_start(behind).unwrap();
    cluster.end_start(behind).unwrap();
    cluster.converge().unwrap();
}

/// Puts a value of 1 MiB for each number.
fn put_mebibytes(cluster: &Cluster, place: Place, numbers: Range<u8>) {
    for n in numbers {
        let put = put_request(format!("large/{n}"), vec![n; 1 << 20]);
        let _: PutResponse = eventually("a put", || {
            Ok(cluster.call(place, "KV/Put", put.clone())?)
        });
    }
}

/// Appends entries of 1 MiB that store nothing. A member that has missed more bytes than the database has gets a snapshot.
fn outgrow_database(cluster: &Cluster, place: Place, count: usize) {
    let txn = TxnRequest {
        failure: vec![put_op("never", vec![0; 1 << 20])],
        ..TxnRequest::default()
    };
    for _ in 0..count {
        let _: TxnResponse = eventually("a txn", || {
            Ok(cluster.call(place, "KV/Txn", txn.clone())?)
        });
    }
}

fn wait_for_sent_line(cluster: &Cluster, leader: Place, behind: Place, form: &str) {
    let form = format!("\"form\":\"{form}\"");
    let to = format!("{:x}", cluster.id(behind));
    for message in [
        "\"sending database snapshot\"",
        "\"sent database snapshot\"",
    ] {
        wait_for_line(cluster, leader, &[message, &to, &form]);
    }
}

fn wait_for_received_line(cluster: &Cluster, behind: Place, form: &str) {
    let form = format!("\"form\":\"{form}\"");
    for message in [
        "\"received and saved database snapshot\"",
        "\"applying snapshot\"",
    ] {
        wait_for_line(cluster, behind, &[message, &form]);
    }
}

/// Waits until the hashes of all databases are equal. They cover all data, not only keys.
pub(crate) fn assert_equal_databases(cluster: &Cluster) {
    eventually("equal databases", || {
        cluster.converge()?;
        let mut hashes = Vec::new();
        for place in cluster.places() {
            let hash: HashResponse = cluster.call(place, "Maintenance/Hash", HashRequest {})?;
            hashes.push(hash.hash);
        }
        if hashes.iter().all(|hash| *hash == hashes[0]) {
            Ok(())
        } else {
            Err(Failure::new(format!("hashes of the members: {hashes:?}")))
        }
    });
}

#[test]
fn quorate_members_send_snapshots_as_rows() {
    let _machine_share = share_machine();
    let mut cluster = start_cluster(&SMALL_LOG);
    let (leader, behind) = leader_and_follower(&cluster);
    catch_up(&mut cluster, leader, behind);
    wait_for_sent_line(&cluster, leader, behind, "rows");
    wait_for_received_line(&cluster, behind, "rows");
    assert_equal_databases(&cluster);
    cluster.remove(behind).unwrap();
    cluster.add(behind, None, false).unwrap();
    assert_equal_databases(&cluster);
}

#[test]
#[ignore = "needs a real etcd"]
fn snapshots_to_and_from_etcd_members_are_sent_as_images() {
    let etcd = Binary::etcd().unwrap();
    let _machine_share = share_machine();
    let binaries = vec![etcd.clone(), etcd, quorate()];
    let mut cluster = cluster_of(binaries, &SMALL_LOG);
    let [theirs, other, ours] = [0, 1, 2];
    catch_up(&mut cluster, theirs, ours);
    wait_for_received_line(&cluster, ours, "image");
    catch_up(&mut cluster, ours, other);
    wait_for_sent_line(&cluster, ours, other, "image");
    wait_for_line(&cluster, other, &["\"applied snapshot\""]);
    // An etcd member that was restarted may store the configuration in another order.
    cluster.remove(other).unwrap();
    cluster.add(other, None, false).unwrap();
    assert_equal_databases(&cluster);
}

const FROM_WAL: &str = "sending entries from the WAL";
const SNAPSHOT: &str = "\"sending database snapshot\"";

/// Lets a follower miss more entries than its leader keeps in memory, but fewer bytes than the database has.
fn check_catch_up_from_wal(follower: Binary) {
    let _machine_share = share_machine();
    let mut cluster = cluster_of(vec![quorate(), quorate(), follower], &SMALL_LOG);
    let [leader, _, behind] = [0, 1, 2];
    // A leader that takes over just before the kill does not learn that the follower has these entries.
    make_leader(&cluster, leader);
    put_mebibytes(&cluster, leader, 0..8);
    cluster.converge().unwrap();
    catch_up(&mut cluster, leader, behind);
    wait_for_line(&cluster, leader, &[FROM_WAL]);
    assert_eq!(cluster.log(leader).matches(SNAPSHOT).count(), 0);
}

#[test]
fn follower_of_a_large_database_needs_no_snapshot_after_a_restart() {
    check_catch_up_from_wal(quorate());
}

#[test]
#[ignore = "needs a real etcd"]
fn etcd_follower_gets_its_entries_from_the_wal() {
    check_catch_up_from_wal(Binary::etcd().unwrap());
}

#[test]
#[cfg_attr(not(feature = "optimized"), ignore = "needs the profile ci")]
fn writes_beyond_the_memory_budget_cause_no_second_snapshot() {
    let _machine_share = share_machine();
    // With this limit, the log in memory has at most 11 MiB.
    let flags = [SMALL_LOG[0], SMALL_LOG[1], "--memory-limit=64MiB"];
    let mut cluster = start_cluster(&flags);
    let (leader, behind) = leader_and_follower(&cluster);
    cluster.kill(behind).unwrap();
    put_mebibytes(&cluster, leader, 0..40);
    outgrow_database(&cluster, leader, 16);
    fill(&cluster, leader, MISSED);
    // The transfer must outlast the next writes, also on a busy machine.
    cluster
        .network()
        .set(leader, behind, LinkRules::slow(800, 0));
    cluster.begin_start(behind).unwrap();
    wait_for_line(&cluster, leader, &[SNAPSHOT]);
    put_mebibytes(&cluster, leader, 40..70);
    fill(&cluster, leader, MISSED);
    let leader_log = cluster.log(leader);
    assert!(
        !leader_log.contains("\"sent database snapshot\""),
        "{leader_log}"
    );
    cluster.network().heal();
    cluster.end_start(behind).unwrap();
    assert_equal_databases(&cluster);
    assert_eq!(cluster.log(leader).matches(SNAPSHOT).count(), 1);
}

/// Unlike etcd 3.7, version 3.6 also takes the members from the snapshot message, and applies membership changes to these.
#[test]
#[ignore = "needs a real etcd"]
fn etcd_3_6_member_continues_after_snapshot_and_restart() {
    let older = Binary::etcd_3_6().unwrap();
    let _machine_share = share_machine();
    let quorate = quorate();
    let binaries = vec![quorate.clone(), quorate, older];
    let mut cluster = cluster_of(binaries, &SMALL_LOG);
    let [ours, other, theirs] = [0, 1, 2];
    catch_up(&mut cluster, ours, theirs);
    wait_for_line(&cluster, theirs, &["\"applied snapshot\""]);
    cluster.kill(theirs).unwrap();
    cluster.begin_start(theirs).unwrap();
    cluster.end_start(theirs).unwrap();
    cluster.remove(other).unwrap();
    cluster.add(other, None, true).unwrap();
    cluster.promote(other).unwrap();
    catch_up(&mut cluster, theirs, other);
    wait_for_received_line(&cluster, other, "image");
    cluster.converge().unwrap();
}

/// Starts a cluster, and isolates a follower until it needs a snapshot. Returns the leader and that follower.
pub(crate) fn cluster_with_isolated_follower() -> (Cluster, Place, Place) {
    let cluster = start_cluster(&SMALL_LOG);
    let (leader, behind) = leader_and_follower(&cluster);
    let mut cut = LinkRules::OPEN;
    cut.way = LinkMode::Swallow;
    for other in cluster.places() {
        cluster.network().set(other, behind, cut);
        cluster.network().set(behind, other, cut);
    }
    fill(&cluster, leader, MISSED);
    (cluster, leader, behind)
}

#[test]
fn failed_snapshot_is_retried_as_rows() {
    let _machine_share = share_machine();
    let (cluster, leader, behind) = cluster_with_isolated_follower();
    let snap_dir = cluster.member(behind).data_dir().join("member/snap");
    // Directories take the names of the temporary files of the next transfers.
    let obstacles = Vec::from_iter((0..500).map(|n| snap_dir.join(format!("{n}.state.db.tmp"))));
    obstacles.iter().try_for_each(fs::create_dir).unwrap();
    cluster.network().heal();
    wait_for_line(&cluster, leader, &["failed to send database snapshot"]);
    obstacles.iter().try_for_each(fs::remove_dir).unwrap();
    wait_for_received_line(&cluster, behind, "rows");
    assert_equal_databases(&cluster);
}

/// Returns a cluster and a follower that has installed a snapshot without a restart.
fn cluster_after_snapshot() -> (Cluster, Place) {
    let (cluster, _, behind) = cluster_with_isolated_follower();
    cluster.network().heal();
    wait_for_line(&cluster, behind, &["\"applied snapshot\""]);
    (cluster, behind)
}

/// The member compares its open database with the path every second.
#[test]
fn received_snapshot_is_not_taken_for_a_lost_database() {
    let _machine_share = share_machine();
    let (cluster, behind) = cluster_after_snapshot();
    std::thread::sleep(std::time::Duration::from_millis(1_500));
    let log = cluster.log(behind);
    assert!(!log.contains("no longer leads to"), "{log}");
}

/// 2.19: a watcher that starts now gets no events from before a snapshot.
#[test]
fn first_watcher_after_snapshot_starts_at_its_revision() {
    let _machine_share = share_machine();
    let (cluster, behind) = cluster_after_snapshot();
    let status = cluster.status(cluster.wait_leader().unwrap()).unwrap();
    let endpoint = cluster.member(behind).endpoint();
    let runtime = runtime().unwrap();
    let watch = async {
        let request = watch_request(key_watcher("key-0"));
        let client = Client::lazy(&endpoint).unwrap();
        let stream = client.stream::<_, WatchResponse>("Watch/Watch", request);
        let (_sender, mut responses) = stream.await.unwrap();
        responses.message().await.unwrap().unwrap()
    };
    let created = runtime.block_on(async { timeout(TIMEOUT, watch).await.unwrap() });
    assert_eq!(
        created.header.unwrap().revision,
        status.header.unwrap().revision
    );
}

#[test]
fn watcher_of_a_quiet_thread_gets_the_events_of_a_snapshot_and_later_ones() {
    let _machine_share = share_machine();
    let (cluster, leader, behind) = cluster_with_isolated_follower();
    let runtime = runtime().unwrap();
    let request = watch_request(key_watcher("key-0"));
    let (_sender, mut responses) = runtime.block_on(async {
        let client = Client::lazy(&cluster.member(behind).endpoint()).unwrap();
        let stream = client.stream::<_, WatchResponse>("Watch/Watch", request);
        stream.await.unwrap()
    });
    let mut next_response = || {
        let next = runtime.block_on(async { timeout(TIMEOUT, responses.message()).await });
        next.unwrap().unwrap().unwrap()
    };
    assert!(next_response().created);
    cluster.network().heal();
    assert_eq!(next_response().events.len(), 1);
    fill(&cluster, leader, 1);
    assert_eq!(next_response().events.len(), 1);
}

/// A member without clients frees the space and the memory of the database that a snapshot has replaced.
#[test]
fn idle_member_closes_its_old_database_after_snapshot() {
    let _machine_share = share_machine();
    let (cluster, behind) = cluster_after_snapshot();
    let descriptors = format!("/proc/{}/fd", cluster.member(behind).pid());
    eventually("a closed database", || {
        let links = fs::read_dir(&descriptors).unwrap().flatten();
        let mut files = links.filter_map(|link| link.path().read_link().ok());
        match files.find(|file| file.to_string_lossy().ends_with("db (deleted)")) {
            Some(file) => Err(cluster.failure(&format!("{} is open", file.display()))),
            None => Ok(()),
        }
    });
}

/// Returns the nice value of a member's thread minus that of its process, once that thread sleeps.
fn relative_nice(cluster: &Cluster, place: Place, thread: &str) -> Option<i32> {
    let process = format!("/proc/{}", cluster.member(place).pid());
    let nice = |stat: String| -> Option<i32> {
        stat.rsplit_once(") ")?.1.split(' ').nth(16)?.parse().ok()
    };
    let tasks = fs::read_dir(format!("{process}/task")).ok()?.flatten();
    let mut stats = tasks.filter_map(|task| fs::read_to_string(task.path().join("stat")).ok());
    let stat = stats.find(|stat| stat.contains(&format!("({thread}) S")))?;
    Some(nice(stat)? - nice(fs::read_to_string(format!("{process}/stat")).ok()?)?)
}

#[test]
#[cfg_attr(not(feature = "optimized"), ignore = "needs the profile ci")]
fn snapshot_transfer_keeps_its_cpu_share() {
    let _machine_share = share_machine();
    let mut cluster = start_cluster(&SMALL_LOG);
    let (leader, behind) = leader_and_follower(&cluster);
    cluster.kill(behind).unwrap();
    // The snapshot exceeds the buffers of the slow link, so both threads stay.
    put_mebibytes(&cluster, leader, 0..32);
    outgrow_database(&cluster, leader, 16);
    fill(&cluster, leader, MISSED);
    let slow = LinkRules::slow(400, 0);
    (0..3)
        .filter(|from| *from != behind)
        .for_each(|from| cluster.network().set(from, behind, slow));
    cluster.begin_start(behind).unwrap();
    for thread in ["fill", "image"] {
        let nice = eventually(thread, || {
            let nice = (0..3).find_map(|place| relative_nice(&cluster, place, thread));
            nice.ok_or_else(|| Failure::new("no member has this thread"))
        });
        assert_eq!(nice, 0, "{thread}");
    }
}
