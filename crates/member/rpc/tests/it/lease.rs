//! The service `Lease` on a real member.
use quorate_proto::etcdserverpb as pb;

use crate::echo_server::{run, wait_until};
use crate::member::{TestMember, call_error};

const GRANT: &str = "/etcdserverpb.Lease/LeaseGrant";
const REVOKE: &str = "/etcdserverpb.Lease/LeaseRevoke";
const TIME_TO_LIVE: &str = "/etcdserverpb.Lease/LeaseTimeToLive";

#[test]
fn granted_lease_reports_its_ttl_and_revoke_deletes_its_keys() {
    let member = TestMember::start();
    run(async {
        let client = member.client().await;
        let granted: pb::LeaseGrantResponse = client
            .call(GRANT, &pb::LeaseGrantRequest { ttl: 100, id: 7 })
            .await
            .unwrap();
        assert_eq!(
            (granted.id, granted.ttl, granted.header.unwrap().revision),
            (7, 100, 1)
        );
        let again = client
            .call::<pb::LeaseGrantResponse>(GRANT, &pb::LeaseGrantRequest { ttl: 100, id: 7 })
            .await;
        assert_eq!(
            again,
            Err(call_error(9, "etcdserver: lease already exists"))
        );
        let picked: pb::LeaseGrantResponse = client
            .call(GRANT, &pb::LeaseGrantRequest { ttl: 100, id: 0 })
            .await
            .unwrap();
        assert!(picked.id > 0);
        let put = pb::PutRequest {
            key: "l".into(),
            lease: 7,
            ..Default::default()
        };
        client
            .call::<pb::PutResponse>("/etcdserverpb.KV/Put", &put)
            .await
            .unwrap();
        let ask = pb::LeaseTimeToLiveRequest { id: 7, keys: true };
        let time: pb::LeaseTimeToLiveResponse = client.call(TIME_TO_LIVE, &ask).await.unwrap();
        assert!((95..=100).contains(&time.ttl), "{}", time.ttl);
        assert_eq!(
            (time.granted_ttl, &time.keys[..]),
            (100, &[bytes::Bytes::from("l")][..])
        );
        let revoke = pb::LeaseRevokeRequest { id: 7 };
        let revoked: pb::LeaseRevokeResponse = client.call(REVOKE, &revoke).await.unwrap();
        assert_eq!(revoked.header.unwrap().revision, 3);
        assert_eq!(client.get("l").await.unwrap().count, 0);
        let gone = client
            .call::<pb::LeaseRevokeResponse>(REVOKE, &revoke)
            .await;
        assert_eq!(
            gone,
            Err(call_error(5, "etcdserver: requested lease not found"))
        );
        let time: pb::LeaseTimeToLiveResponse = client.call(TIME_TO_LIVE, &ask).await.unwrap();
        assert_eq!((time.ttl, time.granted_ttl), (-1, 0));
    });
}

#[test]
fn leases_are_renewed_and_listed() {
    let member = TestMember::start();
    run(async {
        let client = member.client().await;
        for id in [7, 9] {
            let grant = pb::LeaseGrantRequest { ttl: 100, id };
            client
                .call::<pb::LeaseGrantResponse>(GRANT, &grant)
                .await
                .unwrap();
        }
        let mut stream = client.open("/etcdserverpb.Lease/LeaseKeepAlive").await;
        for (id, ttl) in [(7, 100), (8, 0), (7, 100)] {
            stream.send(&pb::LeaseKeepAliveRequest { id });
            let kept: pb::LeaseKeepAliveResponse = stream.next().await.unwrap();
            assert_eq!((kept.id, kept.ttl), (id, ttl));
        }
        stream.finish();
        assert_eq!(
            stream.next::<pb::LeaseKeepAliveResponse>().await,
            Err(call_error(0, ""))
        );
        let all: pb::LeaseLeasesResponse = client
            .call(
                "/etcdserverpb.Lease/LeaseLeases",
                &pb::LeaseLeasesRequest {},
            )
            .await
            .unwrap();
        assert_eq!(all.leases.len(), 2);
    });
}

#[test]
fn renewals_of_a_stream_do_not_wait_for_each_other_and_are_answered_in_order() {
    let member = TestMember::start();
    run(async {
        let client = member.client().await;
        let grant = pb::LeaseGrantRequest { ttl: 100, id: 7 };
        let granted = client.call::<pb::LeaseGrantResponse>(GRANT, &grant).await;
        granted.unwrap();
        // The raft loop of the test takes no submissions while it writes the log.
        let log = member.hang_log();
        let putting = client.clone();
        let put = tokio::task::spawn_local(async move { putting.put("a", "1").await });
        let view = member.handles.view.clone();
        wait_until("it is proposed", || view.appended() > view.committed()).await;
        let mut stream = client.open("/etcdserverpb.Lease/LeaseKeepAlive").await;
        (1..=50).for_each(|id| stream.send(&pb::LeaseKeepAliveRequest { id }));
        stream.finish();
        wait_until("all are submitted", || member.untaken_submissions() == 50).await;
        drop(log);
        for id in 1..=50 {
            let kept: pb::LeaseKeepAliveResponse = stream.next().await.unwrap();
            assert_eq!((kept.id, kept.ttl), (id, if id == 7 { 100 } else { 0 }));
        }
        let end = stream.next::<pb::LeaseKeepAliveResponse>().await;
        assert_eq!(end, Err(call_error(0, "")));
        put.await.unwrap().unwrap();
    });
}
