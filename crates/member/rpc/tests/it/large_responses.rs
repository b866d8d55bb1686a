//! Memory limits for large responses, of the process and of each client.
use prost::Message as _;
use quorate_proto::etcdserverpb as pb;
use quorate_proto::etcdserverpb::request_op::Request as Op;
use test_kit::http1::{Connection, Request};

use crate::echo_server::{begin, collect, framed, open, run};
use crate::kv::op;
use crate::member::{Client, TestMember};

const TXN: &str = "/etcdserverpb.KV/Txn";
const COMPACT: &str = "/etcdserverpb.KV/Compact";
const DELETE: &str = "/etcdserverpb.KV/DeleteRange";

/// Number of keys in a filled member, and length of each value.
pub(crate) const KEYS: usize = 8;
pub(crate) const VALUE_BYTES: usize = 1_000_000;

pub(crate) async fn fill(client: &Client) {
    let value = "v".repeat(VALUE_BYTES);
    for n in 0..KEYS {
        client.put(&format!("large/{n}"), &value).await.unwrap();
    }
}

/// Returns a transaction that runs `first`, and then reads all large values `times` times.
fn reads(first: Option<pb::RequestOp>, times: usize) -> pb::TxnRequest {
    let range = op(Op::RequestRange(pb::RangeRequest {
        key: "large/".into(),
        range_end: "large0".into(),
        ..Default::default()
    }));
    pb::TxnRequest {
        success: first
            .into_iter()
            .chain(std::iter::repeat_n(range, times))
            .collect(),
        ..Default::default()
    }
}

fn put_small() -> Option<pb::RequestOp> {
    Some(op(Op::RequestPut(pb::PutRequest {
        key: "small".into(),
        ..Default::default()
    })))
}

/// Number of ranges in a transaction whose response is too large to be kept in memory.
pub(crate) const TIMES_IN_PIECES: usize = 9;

/// Returns such a transaction as JSON.
pub(crate) fn txn_in_pieces() -> String {
    let range = r#"{"request_range":{"key":"bGFyZ2Uv","range_end":"bGFyZ2Uw"}}"#;
    format!(r#"{{"success":[{}]}}"#, [range; TIMES_IN_PIECES].join(","))
}

#[test]
fn response_beyond_the_limit_of_grpc_is_rejected() {
    let member = TestMember::start();
    run(async {
        let client = member.client().await;
        fill(&client).await;
        let value = "v".repeat(VALUE_BYTES);
        for n in 0..10 {
            client.put(&format!("large/more{n}"), &value).await.unwrap();
        }
        let refused = client.call::<pb::TxnResponse>(TXN, &reads(None, 128)).await;
        let why = "etcdserver: the answer is too large, ask for it in parts";
        assert_eq!(refused.unwrap_err(), (8, why.to_owned()));
    });
}

#[test]
fn paused_response_keeps_its_revision_through_a_compaction() {
    let member = TestMember::start();
    run(async {
        let client = member.client().await;
        let reader = member.client().await;
        fill(&client).await;
        let (response, mut send) = open(reader.http(), TXN).await;
        let request = reads(None, TIMES_IN_PIECES).encode_to_vec();
        send.send_data(framed(&request), true).unwrap();
        let response = response.await.unwrap();

        let changed = client.put("large/7", "changed").await.unwrap();
        let compact = pb::CompactionRequest {
            revision: changed.header.unwrap().revision,
            physical: true,
        };
        let compacted = client.call::<pb::CompactionResponse>(COMPACT, &compact);
        let read = async {
            while client
                .call::<pb::TxnResponse>(TXN, &count_at(2))
                .await
                .is_ok()
            {}
            collect(response).await.unwrap()
        };
        let (compacted, called) = tokio::join!(compacted, read);
        assert!(compacted.is_ok() && called.status().0 == 0);
        let answer = pb::TxnResponse::decode(&called.data[5..]).unwrap();
        assert_eq!(answer.responses.len(), TIMES_IN_PIECES);
        for response in answer.responses {
            let Some(pb::response_op::Response::ResponseRange(range)) = response.response else {
                panic!("a range was requested");
            };
            let sizes = range.kvs.iter().map(|kv| kv.value.len());
            assert_eq!(sizes.collect::<Vec<_>>(), [VALUE_BYTES; KEYS]);
        }
    });
}

/// Returns a transaction that fails once a revision is compacted.
fn count_at(revision: i64) -> pb::TxnRequest {
    let range = pb::RangeRequest {
        key: "small".into(),
        revision,
        ..Default::default()
    };
    reads(Some(op(Op::RequestRange(range))), 0)
}

#[test]
fn gateway_converts_a_response_in_pieces_to_one_chunk() {
    let member = TestMember::start();
    run(async {
        fill(&member.client().await).await;
        let mut connection = Connection::open(&member.addr.to_string()).unwrap();
        let request = Request::new("POST /v3/kv/txn").body(txn_in_pieces());
        connection.begin(&request).unwrap();
        let text = String::from_utf8(connection.next_chunk().unwrap().unwrap()).unwrap();
        assert!(connection.next_chunk().unwrap().is_none());
        // Values are removed first, since they take long to parse.
        let value = format!("{}dg==", "dnZ2".repeat(VALUE_BYTES / 3));
        let mut rest = &text[..];
        let mut json = String::new();
        while let Some((before, after)) = rest.split_once(r#""value":""#) {
            json += &format!(r#"{before}"value":""#);
            rest = after.strip_prefix(&value).expect("a whole value");
        }
        let json: serde_json::Value = serde_json::from_str(&(json + rest)).unwrap();
        let responses = json["responses"].as_array().unwrap();
        assert_eq!(responses.len(), TIMES_IN_PIECES);
        for range in responses.iter().map(|op| &op["response_range"]) {
            assert_eq!(range["kvs"].as_array().unwrap().len(), KEYS);
            assert_eq!(range["count"], "8");
        }
    });
}

#[test]
fn write_is_not_applied_if_its_response_would_be_too_large() {
    let member = TestMember::start();
    run(async {
        let client = member.client().await;
        fill(&client).await;
        let too_many = reads(put_small(), 20);
        let refused = client.call::<pb::TxnResponse>(TXN, &too_many).await;
        let why = "etcdserver: the answer would be too large, nothing was changed";
        assert_eq!(refused.unwrap_err(), (8, why.to_owned()));
        assert_eq!(client.get("small").await.unwrap().count, 0);

        let some = reads(put_small(), 5);
        let answer: pb::TxnResponse = client.call(TXN, &some).await.unwrap();
        assert_eq!(answer.responses.len(), 6);
        assert_eq!(client.get("small").await.unwrap().count, 1);
        let delete = pb::DeleteRangeRequest {
            key: "large/".into(),
            range_end: "large0".into(),
            prev_kv: true,
        };
        let deleted: pb::DeleteRangeResponse = client.call(DELETE, &delete).await.unwrap();
        let sizes = deleted.prev_kvs.iter().map(|kv| kv.value.len());
        assert_eq!(sizes.collect::<Vec<_>>(), [VALUE_BYTES; KEYS]);
    });
}

#[test]
fn write_that_compares_millions_of_keys_is_applied() {
    let member = TestMember::start();
    run(async {
        let client = member.client().await;
        fill(&client).await;
        // Each kilobyte of a compared value counts as a key.
        let differs = pb::Compare {
            key: "large/".into(),
            range_end: "large0".into(),
            target: pb::compare::CompareTarget::Value.into(),
            result: pb::compare::CompareResult::NotEqual.into(),
            ..Default::default()
        };
        let nested = op(Op::RequestTxn(pb::TxnRequest {
            compare: vec![differs; 110],
            ..Default::default()
        }));
        let mut request = reads(put_small(), 0);
        request.success.extend(vec![nested; 5]);
        client.call::<pb::TxnResponse>(TXN, &request).await.unwrap();
        assert_eq!(client.get("small").await.unwrap().count, 1);
    });
}

#[test]
fn unread_large_responses_do_not_block_other_clients() {
    let member = TestMember::start();
    run(async {
        let client = member.client().await;
        fill(&client).await;
        let mut unread = Vec::new();
        // Together, these responses are larger than the memory for all large responses.
        for _ in 0..4 {
            let http = member.client().await.http().clone();
            let request = reads(None, 60).encode_to_vec();
            let response = begin(&http, TXN, &request).await;
            let response = response.await.unwrap();
            assert!(!response.headers().contains_key("grpc-status"));
            unread.push((response, http));
        }
        let answer: pb::TxnResponse = client.call(TXN, &reads(None, 3)).await.unwrap();
        assert_eq!(answer.responses.len(), 3);
    });
}
