//! Streams and waiting calls at a member that has lost its files.
use std::time::{Duration, Instant};

use quorate_proto::etcdserverpb as pb;
use quorate_proto::grpc::health::v1::health_check_response::ServingStatus;
use quorate_proto::grpc::health::v1::{HealthCheckRequest, HealthCheckResponse};
use quorate_proto::v3electionpb::{LeaderRequest, LeaderResponse};
use quorate_rpc::V2Options;
use test_kit::http1::Request;

use crate::echo_server::run;
use crate::http1::{response, send_only};
use crate::lock::{begin_lock, grant, lock};
use crate::member::{CallError, Client, Setup, Stream, TestMember, call_error};
use crate::v2;
use crate::watch::{create, key};

const REFUSAL: &str = "there is no connection available";

fn refused() -> CallError {
    call_error(14, REFUSAL)
}

async fn open_watch(client: &Client) -> Result<Stream, CallError> {
    let mut watch = client.open("/etcdserverpb.Watch/Watch").await;
    watch.send(&create(key("a")));
    assert!(watch.next::<pb::WatchResponse>().await?.created);
    Ok(watch)
}

#[test]
fn watches_end_and_are_refused_until_the_files_are_back() {
    let member = TestMember::start();
    run(async {
        let client = member.client().await;
        let mut watch = open_watch(&client).await.unwrap();
        member.set_lacks_files(true).await;
        let end = watch.next::<pb::WatchResponse>().await;
        assert_eq!(end.unwrap_err(), refused());

        let began = Instant::now();
        assert_eq!(open_watch(&client).await.err(), Some(refused()));
        assert!(began.elapsed() >= Duration::from_millis(100));

        member.set_lacks_files(false).await;
        let mut watch = open_watch(&client).await.unwrap();
        client.put("a", "1").await.unwrap();
        let changed: pb::WatchResponse = watch.next().await.unwrap();
        assert_eq!(changed.events.len(), 1);
    });
}

#[test]
fn waits_for_a_lock_and_for_a_leader_end() {
    let member = TestMember::start();
    run(async {
        let client = member.client().await;
        grant(&client, 1, 600).await;
        grant(&client, 2, 600).await;
        lock(&client, "l", 1).await.unwrap();
        let locking = begin_lock(&client, "l", 2).await;
        let mut observer = client.open("/v3electionpb.Election/Observe").await;
        observer.send(&LeaderRequest { name: "l".into() });
        observer.finish();
        observer.next::<LeaderResponse>().await.unwrap();

        member.set_lacks_files(true).await;
        assert_eq!(locking.await.unwrap().unwrap_err(), refused());
        let end = observer.next::<LeaderResponse>().await;
        assert_eq!(end.unwrap_err(), refused());
    });
}

#[test]
fn liveness_probe_does_not_end_the_member() {
    let member = TestMember::start();
    run(async {
        let client = member.client().await;
        member.set_lacks_files(true).await;
        let mut health = client.open("/grpc.health.v1.Health/Watch").await;
        health.send(&HealthCheckRequest::default());
        health.finish();
        let reported: HealthCheckResponse = health.next().await.unwrap();
        assert_eq!(reported.status(), ServingStatus::Serving);
    });
}

#[test]
fn only_voter_still_renews_leases_and_sends_snapshots() {
    let member = TestMember::start();
    run(async {
        let client = member.client().await;
        grant(&client, 1, 600).await;
        member.set_lacks_files(true).await;
        let mut leases = client.open("/etcdserverpb.Lease/LeaseKeepAlive").await;
        leases.send(&pb::LeaseKeepAliveRequest { id: 1 });
        let renewed: pb::LeaseKeepAliveResponse = leases.next().await.unwrap();
        assert_eq!(renewed.ttl, 600);
        let mut snapshot = client.open("/etcdserverpb.Maintenance/Snapshot").await;
        snapshot.send(&pb::SnapshotRequest::default());
        snapshot.finish();
        let first: pb::SnapshotResponse = snapshot.next().await.unwrap();
        assert!(!first.blob.is_empty());
    });
}

#[test]
fn json_watches_and_v2_waits_end_and_are_refused() {
    const WAIT: &str = "GET /v2/keys/a?wait=true";
    let member = TestMember::with_setup(&Setup {
        v2: Some(V2Options::new("m", "/v2store", || 1, Vec::new)),
        ..Setup::default()
    });
    run(async {
        member.client().await;
        let request = Request::new("POST /v3/watch").body(r#"{"create_request":{"key":"YQ=="}}"#);
        let watch = send_only(member.addr, request).await;
        watch.readable().await.unwrap();
        let wait = v2::send(&member, WAIT, "").await;
        wait.readable().await.unwrap();

        member.set_lacks_files(true).await;
        let watch = response(watch).await;
        assert!(watch.contains(REFUSAL), "{watch}");
        let wait = response(wait).await;
        assert!(wait.starts_with("HTTP/1.1 200 "), "{wait}");
        let refusal = v2::call(&member, WAIT).await;
        assert!(refusal.starts_with("HTTP/1.1 500 "), "{refusal}");
        assert!(refusal.contains(REFUSAL), "{refusal}");
    });
}
