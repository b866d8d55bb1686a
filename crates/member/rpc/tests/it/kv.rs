//! The service `KV` on a real member.
use quorate_proto::etcdserverpb as pb;
use quorate_proto::etcdserverpb::request_op::Request as Op;
use quorate_rpc::ServiceOptions;

use crate::echo_server::run;
use crate::member::{Client, MEMBER, TestMember, call_error};

const RANGE: &str = "/etcdserverpb.KV/Range";
const PUT: &str = "/etcdserverpb.KV/Put";
const TXN: &str = "/etcdserverpb.KV/Txn";

pub(crate) fn op(request: Op) -> pb::RequestOp {
    pb::RequestOp {
        request: Some(request),
    }
}

fn put(key: &str, value: &str) -> pb::PutRequest {
    pb::PutRequest {
        key: key.to_owned().into(),
        value: value.to_owned().into(),
        ..Default::default()
    }
}

#[test]
fn put_get_and_delete_responses_have_complete_headers() {
    let member = TestMember::start();
    run(async {
        let client = member.client().await;
        let first = client.put("a", "1").await.unwrap();
        let header = first.header.unwrap();
        assert_eq!(
            (header.cluster_id, header.member_id, header.revision),
            (7, MEMBER, 2)
        );
        assert!(header.raft_term > 0);
        let again: pb::PutResponse = client
            .call(
                PUT,
                &pb::PutRequest {
                    prev_kv: true,
                    ..put("a", "2")
                },
            )
            .await
            .unwrap();
        let prev = again.prev_kv.unwrap();
        assert_eq!(
            (&prev.value[..], prev.mod_revision, prev.version),
            (&b"1"[..], 2, 1)
        );
        let got = client.get("a").await.unwrap();
        assert_eq!((got.count, got.header.unwrap().revision), (1, 3));
        assert_eq!(&got.kvs[0].value[..], b"2");
        let delete = pb::DeleteRangeRequest {
            key: "a".into(),
            prev_kv: true,
            ..Default::default()
        };
        let deleted: pb::DeleteRangeResponse = client
            .call("/etcdserverpb.KV/DeleteRange", &delete)
            .await
            .unwrap();
        assert_eq!(
            (
                deleted.deleted,
                deleted.prev_kvs.len(),
                deleted.header.unwrap().revision
            ),
            (1, 1, 4)
        );
        let large = "v".repeat(1_000_000);
        client.put("large", &large).await.unwrap();
        assert_eq!(client.get("large").await.unwrap().kvs[0].value, large);
    });
}

#[test]
fn concurrent_puts_of_many_clients_get_distinct_revisions() {
    let member = TestMember::start();
    run(async {
        let mut clients = Vec::new();
        for _ in 0..4 {
            clients.push(member.client().await);
        }
        let writes: Vec<_> = (0..400)
            .map(|n| {
                let client: Client = clients[n % 4].clone();
                tokio::task::spawn_local(async move {
                    client
                        .put(&format!("k{n}"), "v")
                        .await
                        .unwrap()
                        .header
                        .unwrap()
                        .revision
                })
            })
            .collect();
        let mut revisions = Vec::new();
        for write in writes {
            revisions.push(write.await.unwrap());
        }
        revisions.sort_unstable();
        assert_eq!(revisions, (2..402).collect::<Vec<i64>>());
    });
}

#[test]
fn txns_with_writes_reads_and_nested_txns_succeed() {
    let member = TestMember::start();
    run(async {
        let client = member.client().await;
        let get = op(Op::RequestRange(pb::RangeRequest {
            key: "t".into(),
            ..Default::default()
        }));
        let nested = pb::TxnRequest {
            success: vec![get.clone()],
            ..Default::default()
        };
        let txn = pb::TxnRequest {
            success: vec![
                op(Op::RequestPut(put("t", "1"))),
                get.clone(),
                op(Op::RequestTxn(nested)),
            ],
            ..Default::default()
        };
        let done: pb::TxnResponse = client.call(TXN, &txn).await.unwrap();
        assert!(done.succeeded);
        assert_eq!(done.header.unwrap().revision, 2);
        assert_eq!(done.responses.len(), 3);
        let read: pb::TxnResponse = client
            .call(
                TXN,
                &pb::TxnRequest {
                    success: vec![get],
                    ..Default::default()
                },
            )
            .await
            .unwrap();
        assert_eq!(read.header.unwrap().revision, 2);
        assert!(read.header.unwrap().raft_term > 0);
    });
}

#[test]
fn invalid_reads_get_errors_of_etcd() {
    let member = TestMember::with_options(
        0,
        ServiceOptions {
            max_txn_ops: 1,
            ..ServiceOptions::default()
        },
    );
    run(async {
        let client = member.client().await;
        let range = pb::RangeRequest::default();
        assert_eq!(
            client.call::<pb::RangeResponse>(RANGE, &range).await,
            Err(call_error(3, "etcdserver: key is not provided"))
        );
        let range = pb::RangeRequest {
            key: "a".into(),
            revision: 100,
            ..Default::default()
        };
        let future = call_error(
            11,
            "etcdserver: mvcc: required revision is a future revision",
        );
        assert_eq!(
            client.call::<pb::RangeResponse>(RANGE, &range).await,
            Err(future.clone())
        );
        let txn = pb::TxnRequest {
            success: vec![op(Op::RequestRange(range.clone()))],
            ..Default::default()
        };
        assert_eq!(client.call::<pb::TxnResponse>(TXN, &txn).await, Err(future));
        let two = pb::TxnRequest {
            success: vec![
                op(Op::RequestRange(range.clone())),
                op(Op::RequestRange(range)),
            ],
            ..Default::default()
        };
        let too_many = call_error(3, "etcdserver: too many operations in txn request");
        assert_eq!(
            client.call::<pb::TxnResponse>(TXN, &two).await,
            Err(too_many)
        );
    });
}

#[test]
fn invalid_writes_get_errors_of_etcd() {
    let member = TestMember::start();
    run(async {
        let client = member.client().await;
        let leased = pb::PutRequest {
            lease: 99,
            ..put("a", "")
        };
        let no_lease = call_error(5, "etcdserver: requested lease not found");
        assert_eq!(
            client.call::<pb::PutResponse>(PUT, &leased).await,
            Err(no_lease)
        );
        let large = put("a", &"v".repeat(1536 * 1024));
        let too_large = call_error(3, "etcdserver: request is too large");
        assert_eq!(
            client.call::<pb::PutResponse>(PUT, &large).await,
            Err(too_large)
        );
        let compact = pb::CompactionRequest {
            revision: 9,
            ..Default::default()
        };
        let future = call_error(
            11,
            "etcdserver: mvcc: required revision is a future revision",
        );
        assert_eq!(
            client
                .call::<pb::CompactionResponse>("/etcdserverpb.KV/Compact", &compact)
                .await,
            Err(future)
        );
        // The field is longer than the message.
        let garbage = crate::echo_server::unary(
            &crate::echo_server::connect(member.addr).await.0,
            RANGE,
            &[0x0a, 0x7f, 1],
        )
        .await;
        let text =
            "grpc: error unmarshalling request: proto: cannot parse invalid wire-format data";
        assert_eq!(garbage.status(), call_error(13, text));
    });
}

#[test]
fn range_stream_returns_each_key_once_and_count_last() {
    let member = TestMember::start();
    run(async {
        let client = member.client().await;
        for n in 0..200 {
            client
                .put(&format!("k{n:03}"), &"v".repeat(1_000))
                .await
                .unwrap();
        }
        let mut stream = client.open("/etcdserverpb.KV/RangeStream").await;
        stream.send(&pb::RangeRequest {
            key: "k".into(),
            range_end: "l".into(),
            ..Default::default()
        });
        stream.finish();
        let mut keys = Vec::new();
        let mut last = None;
        while let Ok(chunk) = stream.next::<pb::RangeStreamResponse>().await {
            let chunk = chunk.range_response.unwrap();
            assert!(last.is_none(), "only the last has a header");
            keys.extend(chunk.kvs.into_iter().map(|kv| kv.key));
            last = chunk.header.map(|header| (header.revision, chunk.count));
        }
        assert_eq!(
            keys,
            (0..200).map(|n| format!("k{n:03}")).collect::<Vec<_>>()
        );
        assert_eq!(last, Some((201, 200)));
        let mut stream = client.open("/etcdserverpb.KV/RangeStream").await;
        stream.send(&pb::RangeRequest {
            key: "k".into(),
            sort_order: 2,
            ..Default::default()
        });
        stream.finish();
        let text = "RangeStream does not support custom sort orders";
        assert_eq!(
            stream.next::<pb::RangeStreamResponse>().await,
            Err(call_error(12, text))
        );
    });
}

#[test]
fn exceeded_quota_raises_nospace_alarm_and_rejects_puts() {
    let member = TestMember::with_options(60_000, ServiceOptions::default());
    run(async {
        let client = member.client().await;
        let mut outcome = Ok(());
        for n in 0..200 {
            outcome = client
                .put(&format!("k{n}"), &"v".repeat(1_000))
                .await
                .map(|_| ());
            if outcome.is_err() {
                break;
            }
        }
        assert_eq!(
            outcome,
            Err(call_error(8, "etcdserver: mvcc: database space exceeded"))
        );
        let alarms: pb::AlarmResponse = client
            .call(
                "/etcdserverpb.Maintenance/Alarm",
                &pb::AlarmRequest::default(),
            )
            .await
            .unwrap();
        assert_eq!(
            alarms.alarms,
            [pb::AlarmMember {
                member_id: MEMBER,
                alarm: 1
            }]
        );
        assert!(client.put("small", "").await.is_err());
        let delete = pb::DeleteRangeRequest {
            key: "k0".into(),
            ..Default::default()
        };
        assert!(
            client
                .call::<pb::DeleteRangeResponse>("/etcdserverpb.KV/DeleteRange", &delete)
                .await
                .is_ok()
        );
    });
}

fn keep_value(key: &str) -> pb::PutRequest {
    pb::PutRequest {
        ignore_value: true,
        ..put(key, "")
    }
}

#[test]
fn txn_is_refused_only_if_it_reaches_the_put_that_crashes_etcd() {
    let member = TestMember::start();
    // Deletes all keys from `a` on, and puts `k` with its value unless the compares hold.
    let request = |compare: &[pb::Compare]| {
        let delete = pb::DeleteRangeRequest {
            key: "a".into(),
            range_end: "\0".into(),
            ..Default::default()
        };
        let nested = pb::TxnRequest {
            compare: compare.to_vec(),
            failure: vec![op(Op::RequestPut(keep_value("k")))],
            ..Default::default()
        };
        pb::TxnRequest {
            success: vec![
                op(Op::RequestDeleteRange(delete)),
                op(Op::RequestTxn(nested)),
            ],
            ..Default::default()
        }
    };
    let is_missing = |key: &'static str| pb::Compare {
        key: key.into(),
        ..Default::default()
    };
    run(async {
        let client = member.client().await;
        let txn = async |request| client.call::<pb::TxnResponse>(TXN, &request).await;
        for served in [request(&[]), request(&[is_missing("x")])] {
            client.put("k", "1").await.unwrap();
            assert_eq!(txn(served).await.unwrap().responses.len(), 2);
            assert_eq!(client.get("k").await.unwrap().count, 0);
        }
        client.put("x", "1").await.unwrap();
        let missing = call_error(3, "etcdserver: key not found");
        assert_eq!(txn(request(&[is_missing("x")])).await, Err(missing));
        client.put("k", "1").await.unwrap();
        let (code, text) = txn(request(&[is_missing("x")])).await.unwrap_err();
        assert!(
            code == 3 && text.contains("deletes a key and then puts it"),
            "{text}"
        );
        assert_eq!(client.get("k").await.unwrap().count, 1);

        let mut leased = request(&[is_missing("y")]);
        let lease = pb::PutRequest {
            lease: 7,
            ..put("0", "")
        };
        leased.success.push(op(Op::RequestPut(lease)));
        let no_lease = call_error(5, "etcdserver: requested lease not found");
        assert_eq!(txn(leased).await, Err(no_lease));
    });
}

#[test]
fn concurrent_puts_that_keep_a_large_value_stop_near_the_quota() {
    let member = TestMember::with_options(10_000_000, ServiceOptions::default());
    run(async {
        let client = std::sync::Arc::new(member.client().await);
        client.put("k", &"v".repeat(1_000_000)).await.unwrap();
        let hanging = member.hang_log();
        let mut puts = tokio::task::JoinSet::new();
        for _ in 0..100 {
            let client = client.clone();
            puts.spawn(async move { client.call::<pb::PutResponse>(PUT, &keep_value("k")).await });
        }
        // The puts have reached the member when later calls on their connection are answered.
        let read = pb::RangeRequest {
            key: "none".into(),
            serializable: true,
            ..Default::default()
        };
        for _ in 0..3 {
            client
                .call::<pb::RangeResponse>(RANGE, &read)
                .await
                .unwrap();
        }
        drop(hanging);
        puts.join_all().await;
        let version = client.get("k").await.unwrap().kvs[0].version;
        assert!((5..30).contains(&version), "{version} values");
    });
}
