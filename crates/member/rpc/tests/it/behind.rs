//! A member that does not keep up with its leader.
use quorate_proto::etcdserverpb as pb;

use crate::echo_server::run;
use crate::http1::scrape;
use crate::member::TestMember;
use crate::watch::{create, key};

#[test]
fn lagging_member_reports_its_lag_and_keeps_serving() {
    let member = TestMember::start();
    run(async {
        let client = member.client().await;
        member.handles.view.driver().set_lagging(true);
        let mut watch = client.open("/etcdserverpb.Watch/Watch").await;
        watch.send(&create(key("k")));
        assert!(watch.next::<pb::WatchResponse>().await.unwrap().created);
        client.put("k", "v").await.unwrap();
        assert_eq!(client.get("k").await.unwrap().count, 1);
        assert_eq!(
            watch
                .next::<pb::WatchResponse>()
                .await
                .unwrap()
                .events
                .len(),
            1
        );
        let status = client
            .call(
                "/etcdserverpb.Maintenance/Status",
                &pb::StatusRequest::WITH_WARNINGS,
            )
            .await;
        let status: pb::StatusResponse = status.unwrap();
        let warnings = &status.warnings;
        assert!(warnings[0].contains("does not keep up"), "{warnings:?}");
        assert!(status.errors.is_empty(), "{status:?}");
        let metrics = scrape(member.addr).await;
        assert!(metrics.contains("\nquorate_server_lagging 1\n"));
    });
}
