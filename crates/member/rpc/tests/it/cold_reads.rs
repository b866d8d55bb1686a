//! Reads of data that is only in the file. The test member asserts that no connection thread reads it.
use futures_util::FutureExt as _;
use quorate_disk::SimDisk;
use quorate_frontend::Options;
use quorate_proto::etcdserverpb as pb;
use quorate_rpc::V2Options;
use tokio::task::spawn_local;

use crate::echo_server::run;
use crate::http1::response;
use crate::lock::grant;
use crate::member::{Client, Setup, Stream, TestMember};
use crate::v2::{call, send};
use crate::watch::{WATCH, create, delete_range, key, next};

fn start(disk: &SimDisk, v2: Option<V2Options>) -> TestMember {
    TestMember::with_setup(&Setup {
        cold_disk: Some(disk.clone()),
        v2,
        ..Setup::default()
    })
}

/// Leaves all values only in the file, except for the events of the last revision.
fn make_cold(member: &TestMember) {
    let stores = member.handles.live.current();
    stores.backend.freeze().unwrap().run().unwrap();
    stores.reader.event_log().forget_before(i64::MAX, 0);
}

async fn watch(client: &Client, prefix: &str, prev_kv: bool, start_revision: i64) -> Stream {
    let mut stream = client.open(WATCH).await;
    stream.send(&create(pb::WatchCreateRequest {
        range_end: format!("{prefix}~").into(),
        prev_kv,
        start_revision,
        ..key(prefix)
    }));
    assert!(next(&mut stream).await.created);
    stream
}

#[test]
fn connection_is_served_while_its_reads_wait_for_the_disk() {
    let disk = SimDisk::new(1);
    let member = start(&disk, None);
    run(async {
        let client = member.client().await;
        client.put("kept", "old").await.unwrap();
        // The response with all previous values is deferred, and the one with a single value is incomplete.
        for number in 0..6 {
            client
                .put(&format!("a{number}"), &"v".repeat(1 << 20))
                .await
                .unwrap();
        }
        make_cold(&member);
        let hanging = disk.hang();
        let mut get = Box::pin(client.get("kept"));
        assert!((&mut get).now_or_never().is_none());
        let mut resumed = watch(&client, "kept", false, 1).await;
        let mut all = watch(&client, "a", true, 0).await;
        let mut one = watch(&client, "a0", true, 0).await;
        let mut plain = watch(&client, "a", false, 0).await;
        delete_range(&client, "a", "b").await;
        assert_eq!(next(&mut plain).await.events.len(), 6);
        client.put("new", "value").await.unwrap();
        assert_eq!(client.get("new").await.unwrap().kvs[0].value, "value");
        assert!(
            call(&member, "GET /livez")
                .await
                .starts_with("HTTP/1.1 200 ")
        );
        assert!((&mut get).now_or_never().is_none());

        drop(hanging);
        // The streams share the window of the connection, so a large response that is not read would hold up the others.
        let (got, resumed, all, one) =
            tokio::join!(get, next(&mut resumed), next(&mut all), next(&mut one));
        assert_eq!(got.unwrap().kvs[0].value, "old");
        assert_eq!(resumed.events.len(), 1);
        for (response, count) in [(all, 6), (one, 1)] {
            let events = response.events.into_iter();
            let lens = Vec::from_iter(events.map(|event| event.prev_kv.unwrap().value.len()));
            assert_eq!(lens, vec![1 << 20; count]);
        }
    });
}

#[test]
fn v2_reads_writes_and_watches_need_no_cache() {
    let v2 = V2Options::new("m", "/v2store", || 1, Vec::new);
    let member = start(&SimDisk::new(1), Some(v2));
    let expect = |text: String, part| assert!(text.contains(part), "{text}");
    run(async {
        member.client().await;
        expect(
            call(&member, "PUT /v2/keys/dir/a?value=first").await,
            "first",
        );
        expect(
            call(&member, "PUT /v2/keys/dir/b?value=second").await,
            "second",
        );
        make_cold(&member);
        expect(call(&member, "GET /v2/keys/dir").await, "second");
        expect(
            call(&member, "GET /v2/keys/dir/a?wait=true&waitIndex=1").await,
            "first",
        );
        let changed = send(&member, "GET /v2/keys/dir/a?wait=true", "").await;
        let removed = send(&member, "GET /v2/keys/dir/b?wait=true", "").await;
        changed.readable().await.unwrap();
        removed.readable().await.unwrap();
        expect(
            call(&member, "PUT /v2/keys/dir/a?value=third").await,
            "first",
        );
        expect(response(changed).await, "first");
        expect(
            call(&member, "DELETE /v2/keys/dir?recursive=true").await,
            "delete",
        );
        expect(response(removed).await, "delete");
    });
}

#[test]
fn reads_beyond_the_limit_for_calls_wait_while_renewals_and_other_connections_go_on() {
    let disk = SimDisk::new(1);
    let member = TestMember::with_setup(&Setup {
        cold_disk: Some(disk.clone()),
        response_bytes: Some(1 << 20),
        options: Options {
            threads: 1,
            thread_streams_max: 800,
            ..Options::default()
        },
        ..Setup::default()
    });
    run(async {
        let client = member.client().await;
        client.put("cold", &"v".repeat(1_200)).await.unwrap();
        grant(&client, 1, 100).await;
        let mut renewals = client.open("/etcdserverpb.Lease/LeaseKeepAlive").await;
        make_cold(&member);
        let hanging = disk.hang();
        let get = |_| {
            let client = client.clone();
            spawn_local(async move { client.get("cold").await })
        };
        let gets = Vec::from_iter((0..2_000).map(get));
        let other = member.client().await;
        for _ in 0..20 {
            renewals.send(&pb::LeaseKeepAliveRequest { id: 1 });
            let renewed: pb::LeaseKeepAliveResponse = renewals.next().await.unwrap();
            assert_eq!(renewed.ttl, 100);
            other.put("warm", "value").await.unwrap();
        }
        assert!(gets.iter().all(|get| !get.is_finished()));
        drop(hanging);
        for get in gets {
            assert_eq!(get.await.unwrap().unwrap().kvs[0].value.len(), 1_200);
        }
    });
}
