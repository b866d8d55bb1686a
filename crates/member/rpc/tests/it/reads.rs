//! Large reads in parallel with small ones.
use quorate_proto::etcdserverpb as pb;
use quorate_proto::etcdserverpb::request_op::Request as Op;

use crate::echo_server::{call, framed, post, run};
use crate::kv::op;
use crate::member::{Client, TestMember};
use prost::Message as _;

const KEYS: usize = 30_000;
const COUNT: i64 = 30_000;
const RANGE: &str = "/etcdserverpb.KV/Range";
const TXN: &str = "/etcdserverpb.KV/Txn";
const STREAM: &str = "/etcdserverpb.KV/RangeStream";

fn everything() -> pb::RangeRequest {
    pb::RangeRequest {
        key: vec![0].into(),
        range_end: vec![0].into(),
        ..Default::default()
    }
}

/// Puts many keys, a hundred in each transaction.
async fn fill(client: &Client) {
    let value = "v".repeat(100);
    for first in (0..KEYS).step_by(100) {
        let puts = (first..first + 100).map(|n| {
            op(Op::RequestPut(pb::PutRequest {
                key: format!("key/{n:08}").into(),
                value: value.clone().into(),
                ..Default::default()
            }))
        });
        let txn = pb::TxnRequest {
            success: puts.collect(),
            ..Default::default()
        };
        client.call::<pb::TxnResponse>(TXN, &txn).await.unwrap();
    }
}

#[test]
fn huge_range_does_not_delay_other_requests_on_its_connection() {
    let member = TestMember::start();
    run(async {
        let client = member.client().await;
        fill(&client).await;
        let list_in_txn = pb::TxnRequest {
            success: vec![op(Op::RequestRange(everything()))],
            ..Default::default()
        };
        let lists = [
            (RANGE, everything().encode_to_vec()),
            (TXN, list_in_txn.encode_to_vec()),
        ];
        for (path, list) in lists {
            let mut http = client.http().clone().ready().await.unwrap();
            let request = post(path).body(()).unwrap();
            let (answer, mut send) = http.send_request(request, false).unwrap();
            send.send_data(framed(&list), true).unwrap();
            let mut answer = std::pin::pin!(answer);
            // The large read was sent first, but requests that arrive with it are answered before it.
            let get = client.get("key/00000007");
            tokio::select! {
                biased;
                _ = &mut answer => panic!("the list was made before anyone else was looked at"),
                got = get => assert_eq!(got.unwrap().count, 1),
            }
            let answer = crate::echo_server::collect(answer.await.unwrap())
                .await
                .unwrap();
            assert_eq!(answer.status().0, 0);
            assert!(answer.data.len() > KEYS * 100);
        }
    });
}

#[test]
fn unary_limited_and_streamed_ranges_return_same_keys() {
    let member = TestMember::start();
    run(async {
        let client = member.client().await;
        fill(&client).await;
        let whole: pb::RangeResponse = client.call(RANGE, &everything()).await.unwrap();
        assert_eq!(
            (whole.count, whole.kvs.len(), whole.more),
            (COUNT, KEYS, false)
        );
        for limit in [1, 100, 1_000, 5_000] {
            let part = pb::RangeRequest {
                limit,
                ..everything()
            };
            let part: pb::RangeResponse = client.call(RANGE, &part).await.unwrap();
            assert_eq!((part.count, part.more), (COUNT, true));
            assert_eq!(part.header, whole.header);
            assert_eq!(part.kvs, whole.kvs[..usize::try_from(limit).unwrap()]);
        }
        let count = pb::RangeRequest {
            count_only: true,
            ..everything()
        };
        let count: pb::RangeResponse = client.call(RANGE, &count).await.unwrap();
        assert_eq!((count.count, count.kvs.len()), (COUNT, 0));

        let mut stream = client.open(STREAM).await;
        stream.send(&everything());
        stream.finish();
        let mut kvs = Vec::new();
        let mut last = None;
        let mut pieces = 0;
        while let Ok(piece) = stream.next::<pb::RangeStreamResponse>().await {
            let piece = piece.range_response.unwrap();
            kvs.extend(piece.kvs);
            last = Some((piece.header, piece.more, piece.count));
            pieces += 1;
        }
        assert!(pieces > 3);
        assert_eq!(kvs, whole.kvs);
        assert_eq!(last, Some((whole.header, false, COUNT)));
        let called = call(
            client.http(),
            post(RANGE).body(()).unwrap(),
            Some(framed(
                &pb::RangeRequest {
                    revision: 1 << 40,
                    ..everything()
                }
                .encode_to_vec(),
            )),
        )
        .await
        .unwrap();
        assert_eq!(called.status().0, 11);
    });
}

#[test]
fn large_reads_wait_until_their_deadline_and_are_not_refused() {
    const DEADLINE_EXCEEDED: u8 = 4;
    let member = TestMember::start();
    run(async {
        let client = member.client().await;
        fill(&client).await;
        let sorted = pb::RangeRequest {
            sort_target: pb::range_request::SortTarget::Value.into(),
            sort_order: pb::range_request::SortOrder::Descend.into(),
            limit: 1,
            ..everything()
        };
        let reads = (0..200).map(|_| {
            let request = post(RANGE).header("grpc-timeout", "300m").body(()).unwrap();
            call(
                client.http(),
                request,
                Some(framed(&sorted.encode_to_vec())),
            )
        });
        for read in futures_util::future::join_all(reads).await {
            let status = read.unwrap().status();
            assert!(matches!(status.0, 0 | DEADLINE_EXCEEDED), "{status:?}");
        }
    });
}
