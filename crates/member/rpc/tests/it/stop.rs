//! Responses of a member that is stopping, or whose log hangs.
use quorate_proto::etcdserverpb as pb;
use quorate_proto::grpc::health::v1::{HealthCheckRequest, HealthCheckResponse};
use tokio::net::TcpStream;

use crate::echo_server::{run, wait_until};
use crate::http1;
use crate::member::{TestMember, call_error};
use crate::watch::{create, key};

const SERVING: i32 = 1;
const NOT_SERVING: i32 = 2;

#[test]
fn stopping_member_ends_streams_and_completes_pending_put() {
    let member = TestMember::start();
    run(async {
        let client = member.client().await;
        let mut watch = client.open("/etcdserverpb.Watch/Watch").await;
        watch.send(&create(key("a")));
        let created: pb::WatchResponse = watch.next().await.unwrap();
        assert!(created.created);
        let mut leases = client.open("/etcdserverpb.Lease/LeaseKeepAlive").await;
        leases.send(&pb::LeaseKeepAliveRequest { id: 1 });
        let renewed: pb::LeaseKeepAliveResponse = leases.next().await.unwrap();
        assert_eq!(renewed.ttl, 0);
        let mut health = client.open("/grpc.health.v1.Health/Watch").await;
        health.send(&HealthCheckRequest::default());
        health.finish();
        let status: HealthCheckResponse = health.next().await.unwrap();
        assert_eq!(status.status, SERVING);

        // A put is in progress: it waits for the log.
        let log = member.hang_log();
        let putting = client.clone();
        let put = tokio::task::spawn_local(async move { putting.put("a", "1").await });
        tokio::task::yield_now().await;
        let view = member.handles.view.clone();
        wait_until("it is proposed", || view.appended() > view.committed()).await;

        member.begin_stop();
        let stopped = call_error(14, "etcdserver: server stopped");
        let end = watch.next::<pb::WatchResponse>().await.unwrap_err();
        assert_eq!(end, stopped);
        let end = leases.next::<pb::LeaseKeepAliveResponse>().await;
        assert_eq!(end.unwrap_err(), stopped);
        let status: HealthCheckResponse = health.next().await.unwrap();
        assert_eq!(status.status, NOT_SERVING);
        assert_eq!(
            health.next::<HealthCheckResponse>().await.unwrap_err(),
            stopped
        );
        assert!(!put.is_finished());
        drop(log);
        assert_eq!(put.await.unwrap().unwrap().header.unwrap().revision, 2);
    });
}

#[test]
fn health_check_fails_while_log_hangs_and_then_recovers() {
    let member = TestMember::start();
    run(async {
        let client = member.client().await;
        client.put("a", "1").await.unwrap();
        let mut socket = TcpStream::connect(member.addr).await.unwrap();
        let mut ask = async |path: &str| {
            let answer = http1::ask(&mut socket, &format!("GET {path}")).await;
            let (head, body) = answer.split_once("\r\n\r\n").unwrap();
            let status: u16 = head.split(' ').nth(1).unwrap().parse().unwrap();
            (status, body.to_owned())
        };
        let healthy = r#"{"health":"true","reason":""}"#;
        assert_eq!(ask("/health").await, (200, healthy.to_owned()));
        assert_eq!(ask("/readyz").await.0, 200);

        let log = member.hang_log();
        let putting = client.clone();
        let put = tokio::task::spawn_local(async move { putting.put("a", "2").await });
        tokio::task::yield_now().await;
        let view = member.handles.view.clone();
        wait_until("it is proposed", || view.appended() > view.committed()).await;
        let (status, body) = ask("/health").await;
        let sick = r#"{"health":"false","reason":"RANGE ERROR:etcdserver: request timed out"}"#;
        assert_eq!((status, body.trim_end()), (503, sick));
        let (status, body) = ask("/readyz").await;
        assert_eq!(status, 503);
        assert!(body.contains("[-]linearizable_read failed: etcdserver: request timed out\n"));
        assert!(body.contains("[+]serializable_read ok\n"));
        assert_eq!(ask("/livez").await.0, 200);
        drop(log);
        assert!(put.await.unwrap().is_ok());
        let mut asked = ask("/readyz").await;
        while asked.0 != 200 {
            tokio::time::sleep(std::time::Duration::from_millis(20)).await;
            asked = ask("/readyz").await;
        }
        assert_eq!(ask("/health").await, (200, healthy.to_owned()));
    });
}
