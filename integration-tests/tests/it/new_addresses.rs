//! Tests of the check whether a member listens at the peer URL of a new member.

use std::net::TcpListener;
use std::time::{Duration, Instant};

use quorate_integration_tests::Failure;
use quorate_integration_tests::cluster::{Cluster, Place};
use quorate_integration_tests::polling::eventually;
use quorate_proto::etcdserverpb::{
    MemberAddRequest, MemberAddResponse, MemberUpdateRequest, MemberUpdateResponse,
};
use tonic::Status;

use crate::launch::{cluster_of, quorate};
use crate::machine::share_machine;
use crate::membership::leader_and_follower;

fn three_members() -> Cluster {
    let binaries = vec![quorate()];
    cluster_of(binaries, &["--strict-reconfig-check=false"])
}

fn listen() -> (TcpListener, String) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    (listener, url)
}

fn add_learner(cluster: &Cluster, place: Place, url: &str) -> Result<MemberAddResponse, Status> {
    let request = MemberAddRequest {
        peer_ur_ls: vec![url.to_owned()],
        is_learner: true,
    };
    cluster.call(place, "Cluster/MemberAdd", request)
}

/// Returns the URL at which a member listens. The cluster lists that of a proxy before it.
fn listen_url(cluster: &Cluster, place: Place) -> String {
    let log = cluster.log(place);
    let (_, rest) = log.split_once(r#""listen-peer-urls":[""#).unwrap();
    rest.split('"').next().unwrap().to_owned()
}

/// etcd's robustness tests allow these calls one second, which was the time limit of the check.
#[test]
fn change_of_members_does_not_wait_for_a_silent_address() {
    let _turn = share_machine();
    let cluster = three_members();
    let (leader, _) = leader_and_follower(&cluster);
    let (_silent, url) = listen();
    let id = add_learner(&cluster, leader, &url)
        .unwrap()
        .member
        .unwrap()
        .id;
    // A busy machine may delay any one call.
    eventually("an update within the time limit", || {
        let (_silent, url) = listen();
        let request = MemberUpdateRequest {
            id,
            peer_ur_ls: vec![url],
        };
        let begun = Instant::now();
        let _: MemberUpdateResponse = cluster.call(leader, "Cluster/MemberUpdate", request)?;
        match begun.elapsed() {
            took if took < Duration::from_secs(1) => Ok(()),
            took => Err(Failure::new(format!("{took:?}"))),
        }
    });
}

#[test]
fn member_is_not_added_again_under_another_address() {
    let _turn = share_machine();
    let cluster = three_members();
    let (leader, follower) = leader_and_follower(&cluster);
    for place in [leader, follower] {
        let url = listen_url(&cluster, place);
        let refusal = add_learner(&cluster, leader, &url).unwrap_err();
        assert!(refusal.message().contains("listens there"), "{refusal}");
    }
}
