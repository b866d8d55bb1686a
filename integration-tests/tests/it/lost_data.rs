//! Tests of members that restart without their data while others still have theirs.
#![expect(clippy::print_stdout, reason = "what is tested is shown")]

use std::fs;

use quorate_integration_tests::Binary;
use quorate_integration_tests::cluster::{Cluster, ClusterSetup, Place};
use quorate_integration_tests::polling::eventually;
use quorate_proto::etcdserverpb::{PutResponse, RangeRequest, RangeResponse};
use tonic::Status;

use crate::launch::quorate;
use crate::machine::{lock_machine, share_machine};
use crate::operators::wait_for_line;

/// Last log message of such a member.
const LOST: &str = "data was lost; remove this member and add it again";

/// Runs a test on a cluster of Quorate members. If etcd is available, runs it again on a cluster in which every second member is
/// etcd.
fn on_clusters_of(members: usize, test: fn(&mut Cluster)) {
    let quorate = quorate();
    let mut kinds = vec![vec![quorate.clone()]];
    kinds.extend(Binary::reference().unwrap().map(|etcd| vec![quorate, etcd]));
    for binaries in kinds {
        let setup = ClusterSetup {
            members,
            ..ClusterSetup::three_members(binaries, &[])
        };
        let mut cluster = Cluster::start(&setup).unwrap();
        println!("{}", cluster.describe());
        test(&mut cluster);
    }
}

fn put(cluster: &Cluster, place: Place, key: &'static str) -> Result<PutResponse, Status> {
    cluster.put(place, key, "")
}

fn has_key(cluster: &Cluster, place: Place, key: &'static str) -> bool {
    let request = RangeRequest {
        key: key.into(),
        serializable: true,
        ..RangeRequest::default()
    };
    let answer: Result<RangeResponse, Status> = cluster.call(place, "KV/Range", request);
    answer.unwrap().count == 1
}

/// Kills members and deletes their data.
fn lose_data(cluster: &mut Cluster, places: &[Place]) {
    for place in places {
        cluster.kill(*place).unwrap();
        fs::remove_dir_all(cluster.member(*place).data_dir()).unwrap();
    }
}

#[track_caller]
fn assert_stops_for_lost_data(cluster: &mut Cluster, place: Place) {
    let ended = cluster.end_stop(place).unwrap();
    assert_eq!(ended.code(), Some(1));
    wait_for_line(cluster, place, &[LOST]);
}

/// The flags of this member name no other member that it could ask, but the members that joined later contact it.
#[test]
fn initial_member_without_data_does_not_form_second_cluster() {
    let _machine_share = share_machine();
    on_clusters_of(1, |cluster| {
        eventually("a put", || Ok(put(cluster, 0, "a")?));
        cluster.add(1, None, false).unwrap();
        cluster.converge().unwrap();
        lose_data(cluster, &[0]);
        for _ in 0..2 {
            cluster.begin_start(0).unwrap();
            assert_stops_for_lost_data(cluster, 0);
        }
        assert!(has_key(cluster, 1, "a"));
    });
}

/// Two of three members are a majority, so they can serve clients while the third is down.
#[test]
fn member_with_data_keeps_it_when_the_majority_has_none() {
    // The follower finds its loss only by a read in the half election timeout before its leader stops.
    let _machine_lock = lock_machine();
    on_clusters_of(3, |cluster| {
        eventually("a put", || Ok(put(cluster, 0, "a")?));
        cluster.converge().unwrap();
        // With this entry the member's log shows that the earlier ones are committed. The member needs that when it is alone.
        put(cluster, 0, "later").unwrap();
        cluster.converge().unwrap();
        cluster.kill(1).unwrap();
        lose_data(cluster, &[0, 2]);
        for place in [0, 2] {
            cluster.begin_start(place).unwrap();
        }
        for place in [0, 2] {
            cluster.end_start(place).unwrap();
        }
        eventually("a put", || Ok(put(cluster, 0, "b")?));
        cluster.begin_start(1).unwrap();
        if cluster.binaries().len() == 1 {
            assert_eq!(cluster.end_stop(1).unwrap().code(), Some(1));
            wait_for_line(
                cluster,
                1,
                &["holds another history", "its files are unchanged"],
            );
            for place in [0, 2] {
                eventually("a put", || Ok(put(cluster, place, "c")?));
            }
            [0, 2]
                .into_iter()
                .for_each(|place| cluster.kill(place).unwrap());
            cluster.start_with(1, &["--force-new-cluster"]).unwrap();
            return assert!(has_key(cluster, 1, "a"));
        }
        // An etcd member compares no histories, and would follow them.
        for place in [0, 2] {
            assert_eq!(cluster.end_stop(place).unwrap().code(), Some(1));
            wait_for_line(cluster, place, &["the two lineages cannot be compared"]);
        }
        // If another member can be reached, they stop before they serve.
        for place in [0, 2] {
            fs::remove_dir_all(cluster.member(place).data_dir()).unwrap();
            cluster.begin_start(place).unwrap();
            assert_stops_for_lost_data(cluster, place);
        }
        assert!(!cluster.has_ended(1).unwrap());
    });
}
