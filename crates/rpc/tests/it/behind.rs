//! A member that does not keep up with its leader.
use quorate_proto::etcdserverpb::{self as pb, watch_request::RequestUnion};
use quorate_proto::v3electionpb::{LeaderRequest, LeaderResponse};

use crate::echo_server::run;
use crate::lock::{begin_lock, grant, lock};
use crate::member::{CallError, TestMember, call_error};

const UNAVAILABLE: u8 = 14;

fn behind() -> CallError {
    call_error(UNAVAILABLE, "there is no connection available")
}

/// Calls a method on a new connection.
async fn call<R: prost::Message + Default>(
    member: &TestMember,
    method: &str,
    request: &impl prost::Message,
) -> Result<R, CallError> {
    let path = format!("/etcdserverpb.{method}");
    member.client().await.call(&path, request).await
}

#[test]
fn watches_end_and_connections_are_sent_away_but_renewals_go_on() {
    let member = TestMember::start();
    run(async {
        let client = member.client().await;
        grant(&client, 1, 100).await;
        grant(&client, 2, 100).await;
        lock(&client, "a", 1).await.unwrap();
        let waiting = begin_lock(&client, "a", 2).await;
        let mut observed = client.open("/v3electionpb.Election/Observe").await;
        observed.send(&LeaderRequest { name: "a".into() });
        observed.finish();
        observed.next::<LeaderResponse>().await.unwrap();
        let mut watch = client.open("/etcdserverpb.Watch/Watch").await;
        watch.send(&pb::WatchRequest {
            request_union: Some(RequestUnion::CreateRequest(pb::WatchCreateRequest {
                key: "k".into(),
                ..Default::default()
            })),
        });
        assert!(watch.next::<pb::WatchResponse>().await.unwrap().created);
        let mut renewals = client.open("/etcdserverpb.Lease/LeaseKeepAlive").await;
        let mut renew = async || {
            renewals.send(&pb::LeaseKeepAliveRequest { id: 1 });
            let renewed: pb::LeaseKeepAliveResponse = renewals.next().await.unwrap();
            assert_eq!(renewed.ttl, 100);
        };
        renew().await;

        member.handles.view.set_lagging(true);
        assert_eq!(watch.next::<pb::WatchResponse>().await, Err(behind()));
        assert_eq!(observed.next::<LeaderResponse>().await, Err(behind()));
        while client.http().clone().ready().await.is_ok() {
            tokio::task::yield_now().await;
        }
        renew().await;
        assert!(!waiting.is_finished());

        member.handles.view.set_disk_room(0);
        let stopped = call_error(UNAVAILABLE, "etcdserver: server stopped");
        assert_eq!(waiting.await.unwrap(), Err(stopped));
        member.handles.view.set_lagging(false);
        let client = member.client().await;
        assert_eq!(client.get("a/2").await.unwrap().count, 0);
    });
}

#[test]
fn only_calls_that_need_the_cluster_are_refused() {
    let member = TestMember::start();
    run(async {
        let client = member.client().await;
        client.put("k", "v").await.unwrap();
        member.handles.view.set_lagging(true);
        // The next request to connect again comes a second after this one.
        while client.http().clone().ready().await.is_ok() {
            tokio::task::yield_now().await;
        }
        assert_eq!(member.client().await.put("k", "w").await, Err(behind()));
        assert_eq!(member.client().await.get("k").await, Err(behind()));
        let stale = pb::RangeRequest {
            key: "k".into(),
            serializable: true,
            ..Default::default()
        };
        let read: pb::RangeResponse = call(&member, "KV/Range", &stale).await.unwrap();
        assert_eq!(read.kvs[0].value, "v");
        let status = call(&member, "Maintenance/Status", &pb::StatusRequest {}).await;
        let status: pb::StatusResponse = status.unwrap();
        assert!(status.errors[0].contains("does not keep up"), "{status:?}");
    });
}
