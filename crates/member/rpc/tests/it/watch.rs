//! The service `Watch` on a real member.
use quorate_proto::etcdserverpb as pb;
use quorate_proto::etcdserverpb::watch_request::RequestUnion;
use quorate_proto::mvccpb;

use crate::echo_server::run;
use crate::member::{Client, Stream, TestMember};

pub(crate) const WATCH: &str = "/etcdserverpb.Watch/Watch";

pub(crate) fn create(request: pb::WatchCreateRequest) -> pb::WatchRequest {
    pb::WatchRequest {
        request_union: Some(RequestUnion::CreateRequest(request)),
    }
}

pub(crate) fn key(key: &str) -> pb::WatchCreateRequest {
    pb::WatchCreateRequest {
        key: key.to_owned().into(),
        ..Default::default()
    }
}

pub(crate) async fn next(stream: &mut Stream) -> pb::WatchResponse {
    stream.next().await.unwrap()
}

pub(crate) async fn delete_range(client: &Client, key: &str, end: &str) -> pb::DeleteRangeResponse {
    let delete = pb::DeleteRangeRequest {
        key: key.to_owned().into(),
        range_end: end.to_owned().into(),
        ..Default::default()
    };
    let deleted = client.call("/etcdserverpb.KV/DeleteRange", &delete);
    deleted.await.unwrap()
}

#[test]
fn watch_events_arrive_in_order_after_created_response() {
    let member = TestMember::start();
    run(async {
        let client = member.client().await;
        client.put("w", "old").await.unwrap();
        let mut stream = client.open(WATCH).await;
        stream.send(&create(pb::WatchCreateRequest {
            start_revision: 2,
            prev_kv: true,
            ..key("w")
        }));
        let created = next(&mut stream).await;
        assert!(created.created && !created.canceled);
        assert_eq!((created.watch_id, created.header.unwrap().revision), (0, 2));
        assert_eq!(created.header.unwrap().cluster_id, 7);
        client.put("w", "new").await.unwrap();
        client.put("other", "x").await.unwrap();
        delete_range(&client, "w", "").await;
        let mut events: Vec<mvccpb::Event> = Vec::new();
        while events.len() < 3 {
            events.extend(next(&mut stream).await.events);
        }
        let revisions: Vec<i64> = events
            .iter()
            .map(|e| e.kv.as_ref().unwrap().mod_revision)
            .collect();
        assert_eq!(revisions, [2, 3, 5]);
        assert_eq!(
            events[2].r#type,
            i32::from(mvccpb::event::EventType::Delete)
        );
        assert_eq!(events[1].prev_kv.as_ref().unwrap().value, "old");
        assert_eq!(events[2].prev_kv.as_ref().unwrap().value, "new");
    });
}

#[test]
fn half_closed_watch_stream_still_receives_events() {
    let member = TestMember::start();
    run(async {
        let client = member.client().await;
        let mut stream = client.open(WATCH).await;
        stream.send(&create(key("w")));
        assert!(next(&mut stream).await.created);
        stream.finish();
        for n in 0..50 {
            client.put("w", &n.to_string()).await.unwrap();
        }
        let mut count = 0;
        while count < 50 {
            count += next(&mut stream).await.events.len();
        }
    });
}

#[test]
fn watch_stream_reports_rejections_cancellations_and_progress() {
    let member = TestMember::start();
    run(async {
        let client = member.client().await;
        let mut stream = client.open(WATCH).await;
        stream.send(&create(pb::WatchCreateRequest {
            start_revision: -1,
            ..key("w")
        }));
        let refused = next(&mut stream).await;
        assert!(refused.created && refused.canceled);
        assert_eq!(refused.watch_id, -1);
        assert_eq!(
            refused.cancel_reason,
            "etcdserver: mvcc: required revision has been compacted"
        );
        stream.send(&create(pb::WatchCreateRequest {
            range_end: "a".into(),
            ..key("b")
        }));
        assert_eq!(
            next(&mut stream).await.cancel_reason,
            "mvcc: watcher range is empty"
        );
        // A request of an unknown type is ignored.
        stream.send(&pb::WatchRequest {
            request_union: None,
        });
        stream.send(&create(pb::WatchCreateRequest {
            watch_id: 9,
            ..key("w")
        }));
        assert_eq!(next(&mut stream).await.watch_id, 9);
        let progress = RequestUnion::ProgressRequest(pb::WatchProgressRequest {});
        stream.send(&pb::WatchRequest {
            request_union: Some(progress),
        });
        let answer = next(&mut stream).await;
        assert_eq!(
            (
                answer.watch_id,
                answer.header.unwrap().revision,
                answer.events.len()
            ),
            (-1, 1, 0)
        );
        let cancel = RequestUnion::CancelRequest(pb::WatchCancelRequest { watch_id: 9 });
        stream.send(&pb::WatchRequest {
            request_union: Some(cancel),
        });
        let canceled = next(&mut stream).await;
        assert!(canceled.canceled && !canceled.created);
        assert_eq!(canceled.watch_id, 9);
    });
}

#[test]
fn all_watchers_on_many_streams_get_every_event() {
    let member = TestMember::start();
    run(async {
        let client = member.client().await;
        let mut streams = Vec::new();
        for _ in 0..20 {
            let mut stream = client.open(WATCH).await;
            for _ in 0..50 {
                stream.send(&create(key("w")));
            }
            streams.push(stream);
        }
        for stream in &mut streams {
            for _ in 0..50 {
                assert!(next(stream).await.created);
            }
        }
        // All streams are read at the same time. Otherwise the unread ones would fill the connection's window.
        let reads: Vec<_> = streams
            .into_iter()
            .map(|mut stream| {
                tokio::task::spawn_local(async move {
                    let mut count = 0;
                    while count < 5 * 50 {
                        count += next(&mut stream).await.events.len();
                    }
                })
            })
            .collect();
        for n in 0..5 {
            client.put("w", &n.to_string()).await.unwrap();
        }
        for read in reads {
            read.await.unwrap();
        }
    });
}

#[test]
fn watch_client_that_is_far_behind_gets_all_events_in_fewer_messages() {
    const PUTS: usize = 3_000;
    let member = TestMember::start();
    run(async {
        let client = member.client().await;
        let writer = member.client().await;
        let mut stream = client.open(WATCH).await;
        stream.send(&create(key("w")));
        assert!(next(&mut stream).await.created);
        let writes: Vec<_> = (0..PUTS)
            .map(|_| {
                let writer = writer.clone();
                tokio::task::spawn_local(
                    async move { writer.put("w", &"v".repeat(300)).await.unwrap() },
                )
            })
            .collect();
        for write in writes {
            write.await.unwrap();
        }
        let mut revisions = Vec::new();
        let mut messages = 0;
        while revisions.len() < PUTS {
            let response = next(&mut stream).await;
            messages += 1;
            let last = response
                .events
                .last()
                .unwrap()
                .kv
                .as_ref()
                .unwrap()
                .mod_revision;
            assert_eq!(response.header.unwrap().revision, last);
            revisions.extend(
                response
                    .events
                    .iter()
                    .map(|e| e.kv.as_ref().unwrap().mod_revision),
            );
        }
        assert_eq!(revisions, (2..).take(PUTS).collect::<Vec<i64>>());
        assert!(messages < PUTS / 2, "{messages} messages");
    });
}

#[test]
fn large_deletion_with_previous_values_waits_for_its_client_and_holds_up_no_other_stream() {
    const KEYS: usize = 12;
    let value = "v".repeat(1 << 20);
    let member = TestMember::start();
    run(async {
        let client = member.client().await;
        for number in 0..KEYS {
            client.put(&format!("k{number:02}"), &value).await.unwrap();
        }
        let all = |fragment| {
            create(pb::WatchCreateRequest {
                range_end: "l".into(),
                prev_kv: true,
                watch_id: 7,
                fragment,
                ..key("k")
            })
        };
        let mut streams = Vec::new();
        for request in [all(false), all(true), create(key("other"))] {
            // One unread stream fills the window of a test client's connection.
            let mut stream = member.client().await.open(WATCH).await;
            stream.send(&request);
            assert!(next(&mut stream).await.created);
            streams.push(stream);
        }
        let deleted = delete_range(&client, "k", "l").await;
        client.put("k", "later").await.unwrap();
        client.put("other", "x").await.unwrap();
        assert_eq!(next(&mut streams[2]).await.events.len(), 1);
        for (stream, message_count) in streams.iter_mut().zip([1, KEYS]) {
            let mut events = Vec::new();
            for number in 1..=message_count {
                let response = next(stream).await;
                assert_eq!(
                    (response.watch_id, response.fragment),
                    (7, number < message_count)
                );
                assert!(response.header.unwrap().revision >= deleted.header.unwrap().revision);
                events.extend(response.events);
            }
            assert_eq!(events.len(), KEYS);
            assert!(
                events
                    .iter()
                    .all(|event| event.prev_kv.as_ref().unwrap().value == value)
            );
            let later = next(stream).await.events;
            assert_eq!(later[0].kv.as_ref().unwrap().value, "later");
        }
    });
}

#[test]
fn compaction_during_a_large_response_cancels_its_watcher_and_keeps_the_stream() {
    let value = "v".repeat(1 << 20);
    let member = TestMember::start();
    run(async {
        let client = member.client().await;
        for number in 0..12 {
            client.put(&format!("k{number:02}"), &value).await.unwrap();
        }
        let large = pb::WatchCreateRequest {
            range_end: "l".into(),
            prev_kv: true,
            fragment: true,
            ..key("k")
        };
        let mut stream = member.client().await.open(WATCH).await;
        for request in [large, key("quiet")] {
            stream.send(&create(request));
            assert!(next(&mut stream).await.created);
        }
        let deleted = delete_range(&client, "k", "l").await;
        assert!(next(&mut stream).await.fragment);
        client.put("k", "later").await.unwrap();
        let compact = pb::CompactionRequest {
            revision: deleted.header.unwrap().revision + 1,
            physical: false,
        };
        let _: pb::CompactionResponse = client
            .call("/etcdserverpb.KV/Compact", &compact)
            .await
            .unwrap();
        client.put("quiet", "x").await.unwrap();
        let mut response = next(&mut stream).await;
        while response.fragment {
            response = next(&mut stream).await;
        }
        assert_eq!(
            (
                response.watch_id,
                response.canceled,
                response.compact_revision
            ),
            (0, true, compact.revision)
        );
        let response = next(&mut stream).await;
        assert_eq!((response.watch_id, response.events.len()), (1, 1));
    });
}

#[test]
fn unread_watch_streams_hold_back_no_call_of_their_connection() {
    use prost::Message as _;

    use crate::echo_server::{framed, post, unary};
    let mut setup = crate::member::Setup::default();
    setup.options.connection_unsent_max_bytes = 512 * 1024;
    let member = TestMember::with_setup(&setup);
    run(async {
        let writer = member.client().await;
        let socket = tokio::net::TcpStream::connect(member.addr).await.unwrap();
        // As with gRPC's clients, unread data uses up only the window of its stream.
        let mut builder = h2::client::Builder::new();
        builder.initial_connection_window_size(1 << 30);
        let (client, connection) = builder.handshake(socket).await.unwrap();
        tokio::task::spawn_local(connection);
        let mut unread = Vec::new();
        for _ in 0..5 {
            let mut ready = client.clone().ready().await.unwrap();
            let request = post(WATCH).body(()).unwrap();
            let (response, mut send) = ready.send_request(request, false).unwrap();
            let request = framed(&create(key("w")).encode_to_vec());
            send.send_data(request, false).unwrap();
            let mut body = response.await.unwrap().into_body();
            let _created = body.data().await.unwrap().unwrap();
            unread.push((body, send));
        }
        writer.put("w", &"v".repeat(200_000)).await.unwrap();
        // Once each event has begun, their rests exceed the limit of the connection.
        for (body, _) in &mut unread {
            body.data().await.unwrap().unwrap();
        }
        for path in ["/etcdserverpb.KV/Put", "/etcdserverpb.KV/Range"] {
            let for_key_a = b"\x0a\x01a";
            assert_eq!(unary(&client, path, for_key_a).await.status().0, 0);
        }
    });
}
