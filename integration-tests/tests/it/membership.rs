//! Tests of members that are added, removed, restarted or far behind.
//!
//! Each test names its rows of the fault catalogue. If a real etcd is available, the tests also run on mixed clusters.
#![expect(clippy::print_stdout, reason = "what is tested is shown")]

use std::path::Path;
use std::time::Duration;

use quorate_integration_tests::checker::Hash;
use quorate_integration_tests::cluster::{Cluster, Place};
use quorate_integration_tests::polling::eventually;
use quorate_integration_tests::requests::{put_request, range_between};
use quorate_integration_tests::{Binary, Client, Failure, Outcome, runtime};
use quorate_proto::authpb::{Permission, permission};
use quorate_proto::etcdserverpb::{
    AuthDisableRequest, AuthDisableResponse, AuthEnableRequest, AuthEnableResponse,
    AuthRoleAddRequest, AuthRoleAddResponse, AuthRoleGrantPermissionRequest,
    AuthRoleGrantPermissionResponse, AuthUserAddRequest, AuthUserAddResponse,
    AuthUserGrantRoleRequest, AuthUserGrantRoleResponse, AuthenticateRequest, AuthenticateResponse,
    MemberAddRequest, MemberAddResponse, MemberListRequest, MemberListResponse,
    MemberUpdateRequest, MemberUpdateResponse, PutResponse, RangeRequest, RangeResponse,
    SnapshotRequest, SnapshotResponse, WatchRequest, WatchResponse,
};
use tokio::time::timeout;
use tonic::metadata::MetadataMap;
use tonic::{Code, Status};
use tonic_prost::ProstCodec;

use crate::assertions::assert_no_panic;
use crate::launch::{cluster_of, quorate, start_cluster};
use crate::machine::share_machine;
use crate::operators::{SMALL_LOG, wait_for_line};
use crate::raw_requests::{RawCodec, nonstandard_requests};

/// Time limit for everything that happens without a request.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Returns the programs of each cluster that is tested.
fn clusters_to_test() -> Vec<Vec<Binary>> {
    let etcd = Binary::reference().unwrap();
    let quorate = quorate();
    let mut subjects = vec![vec![quorate.clone()]];
    subjects.extend(etcd.map(|etcd| vec![quorate, etcd]));
    subjects
}

/// Runs a test on clusters of three members, one for each combination of programs.
pub(crate) fn on_clusters(args: &[&str], test: fn(&mut Cluster)) {
    let _machine_share = share_machine();
    for binaries in clusters_to_test() {
        let mut cluster = cluster_of(binaries, args);
        println!("{}", cluster.describe());
        test(&mut cluster);
    }
}

fn put(cluster: &Cluster, place: Place, key: &str) -> Result<PutResponse, Status> {
    cluster.put(place, key.as_bytes().to_vec(), "value")
}

fn fill(cluster: &Cluster, place: Place, count: usize) {
    for number in 0..count {
        eventually("a put", || {
            Ok(put(cluster, place, &format!("key-{number:04}"))?)
        });
    }
}

fn key_count(cluster: &Cluster, place: Place, serializable: bool) -> Result<usize, Status> {
    let request = RangeRequest {
        serializable,
        keys_only: true,
        ..range_between("key-", "key.")
    };
    let answer: RangeResponse = cluster.call(place, "KV/Range", request)?;
    Ok(answer.kvs.len())
}

/// Returns the places of the leader and of a follower.
pub(crate) fn leader_and_follower(cluster: &Cluster) -> (Place, Place) {
    let leader = cluster.wait_leader().unwrap();
    let follower = cluster.places().into_iter().find(|place| *place != leader);
    (leader, follower.unwrap())
}

#[track_caller]
fn assert_equal_hashes(cluster: &Cluster) {
    let hashes: Vec<Hash> = cluster.hashes().unwrap();
    assert!(
        hashes.iter().all(|hash| hash.hash == hashes[0].hash),
        "{hashes:?}"
    );
}

/// O3, N1, L1: a minority serves only serializable reads.
#[test]
fn member_without_quorum_serves_only_serializable_reads() {
    on_clusters(&[], |cluster| {
        let (leader, other) = leader_and_follower(cluster);
        fill(cluster, leader, 5);
        cluster.converge().unwrap();
        let lone = cluster
            .places()
            .into_iter()
            .find(|place| ![leader, other].contains(place));
        let lone = lone.unwrap();
        cluster.kill(leader).unwrap();
        cluster.kill(other).unwrap();
        assert!(put(cluster, lone, "key-lost").is_err());
        assert!(key_count(cluster, lone, false).is_err());
        assert_eq!(key_count(cluster, lone, true).unwrap(), 5);
        let list = |linearizable| -> Result<MemberListResponse, Status> {
            let request = MemberListRequest { linearizable };
            cluster.call(lone, "Cluster/MemberList", request)
        };
        assert!(list(true).is_err());
        assert_eq!(list(false).unwrap().members.len(), 3);
        cluster.begin_start(leader).unwrap();
        cluster.begin_start(other).unwrap();
        cluster.end_start(leader).unwrap();
        cluster.end_start(other).unwrap();
        fill(cluster, lone, 10);
        assert_equal_hashes(cluster);
    });
}

/// N9, D6, 2.37: a removed member stops by itself and cannot join again.
#[test]
fn removed_member_stops_and_cannot_rejoin() {
    on_clusters(&[], |cluster| {
        let (leader, gone) = leader_and_follower(cluster);
        fill(cluster, leader, 5);
        cluster.remove(gone).unwrap();
        let before = cluster.status(leader).unwrap();
        cluster.begin_start(gone).unwrap();
        eventually("the end of a removed member", || {
            match cluster.has_ended(gone) {
                Ok(true) => Ok(()),
                Ok(false) => Err(cluster.failure("it runs")),
                Err(failure) => Err(failure),
            }
        });
        let after = cluster.status(leader).unwrap();
        assert_eq!(
            (before.raft_term, before.leader),
            (after.raft_term, after.leader)
        );
        assert_eq!(cluster.list().unwrap().len(), 2);
        fill(cluster, leader, 10);
    });
}

/// A removed member that gets the entry before its streams end applies its own removal. No other member must reject it first.
#[test]
fn removed_member_applies_its_own_removal() {
    let _machine_share = share_machine();
    let mut cluster = start_cluster(&[]);
    let (_, gone) = leader_and_follower(&cluster);
    let id = format!("\"{:x}\"", cluster.id(gone));
    cluster.remove(gone).unwrap();
    wait_for_line(&cluster, gone, &["\"removed member\"", &id]);
}

/// 2.38, O3: one member continues alone with `--force-new-cluster`, and others join it.
#[test]
fn member_continues_alone_with_force_new_cluster_and_others_join() {
    on_clusters(&SMALL_LOG, |cluster| {
        let (leader, other) = leader_and_follower(cluster);
        fill(cluster, leader, 150);
        // With `--force-new-cluster`, an etcd member drops its last entry if no later entry shows that it is committed.
        eventually("a put", || Ok(put(cluster, leader, "last")?));
        cluster.converge().unwrap();
        let places = cluster.places();
        for place in &places {
            cluster.kill(*place).unwrap();
        }
        for place in places.iter().filter(|place| **place != other) {
            cluster.mark_unused(*place);
        }
        cluster.start_with(other, &["--force-new-cluster"]).unwrap();
        assert_eq!(cluster.list().unwrap().len(), 1);
        assert_eq!(key_count(cluster, other, false).unwrap(), 150);
        cluster.begin_stop(other).unwrap();
        cluster.end_stop(other).unwrap();
        cluster.start_with(other, &[]).unwrap();
        assert_eq!(
            cluster.list().unwrap().len(),
            1,
            "who was left behind comes back"
        );
        for place in places.iter().filter(|place| **place != other) {
            cluster.add(*place, None, false).unwrap();
        }
        fill(cluster, other, 200);
        assert_eq!(cluster.list().unwrap().len(), 3);
        assert_equal_hashes(cluster);
    });
}

/// The only remaining member may be a learner. This test runs only with Quorate, since an etcd learner does not start in this
/// case.
#[test]
fn learner_continues_alone_with_force_new_cluster() {
    let _machine_share = share_machine();
    let mut cluster = start_cluster(&[]);
    let leader = cluster.wait_leader().unwrap();
    fill(&cluster, leader, 10);
    let learner = cluster.spare().unwrap();
    cluster.add(learner, None, true).unwrap();
    cluster.converge().unwrap();
    for place in cluster.places() {
        cluster.kill(place).unwrap();
        if place != learner {
            cluster.mark_unused(place);
        }
    }
    cluster
        .start_with(learner, &["--force-new-cluster"])
        .unwrap();
    let members = cluster.list().unwrap();
    assert_eq!(members.len(), 1);
    assert_eq!(key_count(&cluster, learner, false).unwrap(), 10);
    eventually("a put", || Ok(put(&cluster, learner, "again")?));
}

/// Checks that a learner serves serializable reads, its status and a snapshot, and rejects everything else.
fn assert_answers_as_learner(cluster: &Cluster, learner: Place) {
    eventually("all keys on a learner", || {
        match key_count(cluster, learner, true)? {
            150 => Ok(()),
            count => Err(Failure::new(format!("{count} keys"))),
        }
    });
    assert!(cluster.status(learner).unwrap().is_learner);
    let listed: Result<MemberListResponse, Status> =
        cluster.call(learner, "Cluster/MemberList", MemberListRequest::default());
    let (state_bytes, watched) = try_snapshot_and_watch(&cluster.member(learner).endpoint());
    assert!(state_bytes.unwrap() > 0);
    let refusals = [
        put(cluster, learner, "key-x").map(drop),
        key_count(cluster, learner, false).map(drop),
        listed.map(drop),
        watched,
    ];
    for refused in refusals {
        let refused = refused.unwrap_err();
        assert_eq!(
            (refused.code(), refused.message()),
            (
                Code::FailedPrecondition,
                "etcdserver: rpc not supported for learner"
            )
        );
    }
}

/// Requests a snapshot and a watch from a member. Returns the size of the snapshot.
fn try_snapshot_and_watch(endpoint: &str) -> (Result<usize, Status>, Result<(), Status>) {
    let runtime = runtime().unwrap();
    let state = async |client: &Client| {
        let codec = ProstCodec::<SnapshotRequest, SnapshotResponse>::default();
        let path = "/etcdserverpb.Maintenance/Snapshot";
        let request = SnapshotRequest {};
        let metadata = MetadataMap::new();
        let mut parts = client.server_stream(path, request, codec, metadata).await?;
        let mut bytes = 0;
        while let Some(part) = parts.message().await? {
            bytes += part.blob.len();
        }
        Ok(bytes)
    };
    let watch = async |client: &Client| {
        let request = WatchRequest::default();
        let (_sender, mut answers) = client
            .stream::<_, WatchResponse>("Watch/Watch", request)
            .await?;
        answers.message().await.map(drop)
    };
    let both = async {
        let client = Client::lazy(endpoint).unwrap();
        (state(&client).await, watch(&client).await)
    };
    runtime.block_on(async { timeout(TIMEOUT, both).await.unwrap() })
}

/// 2.36, 2.37: permitted requests of a learner, and its promotion, which is permanent.
#[test]
fn learner_is_restricted_until_promoted_and_stays_voter_after_restart() {
    on_clusters(&SMALL_LOG, |cluster| {
        let (leader, _) = leader_and_follower(cluster);
        fill(cluster, leader, 150);
        let learner = cluster.spare().unwrap();
        cluster.add(learner, None, true).unwrap();
        assert_answers_as_learner(cluster, learner);
        let moved = cluster.move_leader(cluster.wait_leader().unwrap(), learner);
        assert_eq!(
            moved.unwrap_err().message(),
            "etcdserver: bad leader transferee"
        );
        let nowhere = "http://127.0.0.1:9";
        eventually("a refusal", || {
            expect_add_rejected(
                cluster,
                leader,
                nowhere,
                true,
                "too many learner members in cluster",
            )
        });
        cluster.promote(learner).unwrap();
        eventually("a put on a promoted member", || {
            Ok(put(cluster, learner, "key-0000")?)
        });
        let places = cluster.places();
        for place in &places {
            cluster.kill(*place).unwrap();
        }
        for place in &places {
            cluster.begin_start(*place).unwrap();
        }
        for place in &places {
            cluster.end_start(*place).unwrap();
        }
        cluster.wait_leader().unwrap();
        let listed = eventually("the list", || cluster.list());
        assert!(
            listed.len() == 4 && listed.iter().all(|member| !member.is_learner),
            "{listed:?}"
        );
        eventually("a put on a promoted member", || {
            Ok(put(cluster, learner, "key-0000")?)
        });
        assert_equal_hashes(cluster);
    });
}

/// Tries to add a member. The cluster must reject this with the given text.
fn expect_add_rejected(
    cluster: &Cluster,
    place: Place,
    url: &str,
    is_learner: bool,
    text: &str,
) -> Outcome {
    let request = MemberAddRequest {
        peer_ur_ls: vec![url.to_owned()],
        is_learner,
    };
    let added: Result<MemberAddResponse, Status> =
        cluster.call(place, "Cluster/MemberAdd", request);
    match added {
        Err(status) if status.message() == format!("etcdserver: {text}") => Ok(()),
        other => Err(Failure::new(format!("{other:?}"))),
    }
}

/// N5, 2.37: changes that would cost the quorum are rejected, and so are invalid ones.
#[test]
fn membership_changes_are_rejected_while_one_member_is_down() {
    on_clusters(&[], |cluster| {
        let (leader, down) = leader_and_follower(cluster);
        // Until all links have been active for a while, every change is rejected for this reason.
        let url = cluster.member(down).peer_url();
        eventually("a refusal", || {
            expect_add_rejected(cluster, leader, &url, false, "Peer URLs already exists")
        });
        cluster.kill(down).unwrap();
        // Members may notice a broken link only after a while. A URL that exists is rejected until then too.
        eventually("the loss is noticed", || {
            expect_add_rejected(cluster, leader, &url, false, "unhealthy cluster")
        });
        expect_add_rejected(
            cluster,
            leader,
            "http://127.0.0.1:9",
            false,
            "unhealthy cluster",
        )
        .unwrap();
        let id = cluster.list().unwrap()[0].id;
        let request = MemberUpdateRequest {
            id: id.wrapping_add(1),
            peer_ur_ls: vec!["http://127.0.0.1:9".to_owned()],
        };
        let unknown: Result<MemberUpdateResponse, Status> =
            cluster.call(leader, "Cluster/MemberUpdate", request);
        assert_eq!(
            unknown.unwrap_err().message(),
            "etcdserver: member not found"
        );
        cluster.begin_start(down).unwrap();
        cluster.end_start(down).unwrap();
        assert_eq!(cluster.list().unwrap().len(), 3);
    });
}

/// D6: a member that starts with an old copy of its data has forgotten acknowledged entries and votes. The other members must
/// continue, and no data may be lost.
#[test]
fn member_with_old_copy_of_its_data_causes_no_data_loss() {
    let _machine_share = share_machine();
    let mut cluster = start_cluster(&[]);
    let (leader, old) = leader_and_follower(&cluster);
    fill(&cluster, leader, 20);
    cluster.converge().unwrap();
    let data = cluster.member(old).data_dir();
    let copy = cluster.dir().join("yesterday");
    cluster.begin_stop(old).unwrap();
    cluster.end_stop(old).unwrap();
    copy_tree(&data, &copy);
    cluster.begin_start(old).unwrap();
    cluster.end_start(old).unwrap();
    fill(&cluster, leader, 60);
    cluster.converge().unwrap();
    cluster.kill(old).unwrap();
    std::fs::remove_dir_all(&data).unwrap();
    copy_tree(&copy, &data);
    cluster.begin_start(old).unwrap();
    let ended = eventually("an end, or what it has missed", || {
        if cluster.has_ended(old)? {
            return Ok(true);
        }
        match key_count(&cluster, old, true) {
            Ok(60) => Ok(false),
            other => Err(Failure::new(format!("{other:?}"))),
        }
    });
    let log = cluster.log(old);
    assert_no_panic(&log);
    println!("it ended: {ended}");
    fill(&cluster, leader, 80);
    if ended {
        assert!(log.contains("lost"), "it says why: {log}");
        cluster.remove(old).unwrap();
        cluster.add(old, None, false).unwrap();
    }
    assert_eq!(key_count(&cluster, old, false).unwrap(), 80);
    assert_equal_hashes(&cluster);
}

fn copy_tree(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let target = to.join(entry.file_name());
        if entry.path().is_dir() {
            copy_tree(&entry.path(), &target);
        } else {
            std::fs::copy(entry.path(), target).unwrap();
        }
    }
}

/// N5, N8: a member with a new peer URL is reached there.
#[test]
fn member_is_reached_at_updated_peer_url() {
    on_clusters(&[], |cluster| {
        let (leader, moved) = leader_and_follower(cluster);
        fill(cluster, leader, 5);
        cluster.kill(moved).unwrap();
        let url = cluster.move_peer_address(moved).unwrap();
        let id = cluster.id(moved);
        let request = MemberUpdateRequest {
            id,
            peer_ur_ls: vec![url.clone()],
        };
        let _: MemberUpdateResponse = cluster
            .call(leader, "Cluster/MemberUpdate", request)
            .unwrap();
        fill(cluster, leader, 20);
        cluster.begin_start(moved).unwrap();
        cluster.end_start(moved).unwrap();
        let listed = cluster.list().unwrap();
        assert!(
            listed
                .iter()
                .any(|m| m.id == id && m.peer_ur_ls == [url.clone()]),
            "{listed:?}"
        );
        assert_eq!(key_count(cluster, moved, false).unwrap(), 20);
        assert_equal_hashes(cluster);
    });
}

/// 2.4, 2.5, 2.35, A1: a snapshot contains users and roles, and all members decide alike.
#[test]
#[cfg_attr(not(feature = "optimized"), ignore = "needs the profile ci")]
fn member_caught_up_by_snapshot_knows_users_and_roles() {
    on_clusters(&SMALL_LOG, |cluster| {
        let (leader, behind) = leader_and_follower(cluster);
        cluster.kill(behind).unwrap();
        enable_auth(cluster, leader);
        let root = token(cluster, leader, "root");
        for number in 0..200 {
            let key = format!("a/{number}");
            eventually("a put", || Ok(put_as(cluster, leader, &root, &key)?));
        }
        cluster.begin_start(behind).unwrap();
        eventually("a member that serves", || cluster.end_start(behind));
        for place in cluster.places() {
            let user = eventually("a token", || Ok(try_token(cluster, place, "user")?));
            eventually("a put", || Ok(put_as(cluster, place, &user, "a/own")?));
            let denied = put_as(cluster, place, &user, "b/other").unwrap_err();
            assert_eq!(denied.message(), "etcdserver: permission denied");
            // A token is valid on all members.
            let elsewhere = if place == leader { behind } else { leader };
            eventually("a put", || Ok(put_as(cluster, elsewhere, &user, "a/own")?));
        }
        let root = token(cluster, leader, "root");
        let _: AuthDisableResponse = cluster
            .call_as(
                leader,
                Some(&root),
                "Auth/AuthDisable",
                AuthDisableRequest {},
            )
            .unwrap();
        assert_equal_hashes(cluster);
    });
}

/// All members must be able to apply any request that one member has accepted, and to read it from their logs again.
#[test]
fn nonstandard_requests_leave_members_equal_and_restartable() {
    on_clusters(&[], |cluster| {
        let runtime = runtime().unwrap();
        for place in cluster.places() {
            let endpoint = cluster.member(place).endpoint();
            for (method, body) in nonstandard_requests() {
                let path = format!("/etcdserverpb.{method}");
                eventually("an odd request", || {
                    let call = async {
                        let client = Client::connect(&endpoint).await?;
                        let metadata = MetadataMap::new();
                        Ok(client
                            .unary(&path, body.clone(), RawCodec, metadata)
                            .await?)
                    };
                    runtime.block_on(call).map(drop)
                });
            }
        }
        assert_equal_hashes(cluster);
        for place in cluster.places() {
            cluster.kill(place).unwrap();
            cluster.begin_start(place).unwrap();
            cluster.end_start(place).unwrap();
        }
        assert_equal_hashes(cluster);
    });
}

fn enable_auth(cluster: &Cluster, place: Place) {
    for (user, role) in [("root", "root"), ("user", "writer")] {
        let name = user.to_owned();
        let _: AuthUserAddResponse = cluster
            .call(
                place,
                "Auth/UserAdd",
                AuthUserAddRequest {
                    name: name.clone(),
                    password: "secret".to_owned(),
                    ..AuthUserAddRequest::default()
                },
            )
            .unwrap();
        let request = AuthRoleAddRequest {
            name: role.to_owned(),
        };
        let _: AuthRoleAddResponse = cluster.call(place, "Auth/RoleAdd", request).unwrap();
        let request = AuthUserGrantRoleRequest {
            user: name,
            role: role.to_owned(),
        };
        let _: AuthUserGrantRoleResponse =
            cluster.call(place, "Auth/UserGrantRole", request).unwrap();
    }
    let request = AuthRoleGrantPermissionRequest {
        name: "writer".to_owned(),
        perm: Some(Permission {
            perm_type: permission::Type::Readwrite.into(),
            key: "a/".into(),
            range_end: "a0".into(),
        }),
    };
    let _: AuthRoleGrantPermissionResponse = cluster
        .call(place, "Auth/RoleGrantPermission", request)
        .unwrap();
    let _: AuthEnableResponse = cluster
        .call(place, "Auth/AuthEnable", AuthEnableRequest {})
        .unwrap();
}

fn try_token(cluster: &Cluster, place: Place, name: &str) -> Result<String, Status> {
    let request = AuthenticateRequest {
        name: name.to_owned(),
        password: "secret".to_owned(),
    };
    let answer: AuthenticateResponse = cluster.call(place, "Auth/Authenticate", request)?;
    Ok(answer.token)
}

fn token(cluster: &Cluster, place: Place, name: &str) -> String {
    eventually("a token", || Ok(try_token(cluster, place, name)?))
}

fn put_as(cluster: &Cluster, place: Place, token: &str, key: &str) -> Result<PutResponse, Status> {
    let request = put_request(key.as_bytes().to_vec(), "value");
    cluster.call_as(place, Some(token), "KV/Put", request)
}
