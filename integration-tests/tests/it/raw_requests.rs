//! Raw HTTP/2 frames and gRPC messages, valid and invalid.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use bytes::Bytes;
use prost::Message as _;
use quorate_integration_tests::Client;
pub(crate) use quorate_integration_tests::RawCodec;
use quorate_integration_tests::requests::{range_request, txn_request};
use quorate_proto::etcdserverpb::{RangeResponse, RequestOp, TxnRequest, request_op};

/// Returns the first HTTP/2 bytes of a client: the preface and empty settings.
pub(crate) fn preface() -> Vec<u8> {
    let mut bytes = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec();
    bytes.extend(frame(0x4, 0, 0, &[]));
    bytes
}

/// Returns an HTTP/2 frame.
pub(crate) fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let len = u32::try_from(payload.len()).unwrap();
    let mut bytes = len.to_be_bytes()[1..].to_vec();
    bytes.extend([kind, flags]);
    bytes.extend(stream.to_be_bytes());
    bytes.extend(payload);
    bytes
}

/// Returns the header block of a call, without compression.
pub(crate) fn call_headers(path: &str) -> Vec<u8> {
    // `:method POST` and `:scheme http` from the static table.
    let mut block = vec![0x83, 0x86];
    let mut field = |name: &str, value: &str| {
        block.push(0);
        for text in [name, value] {
            assert!(
                text.len() < 127,
                "longer texts need more than one byte of length"
            );
            block.push(u8::try_from(text.len()).unwrap());
            block.extend(text.as_bytes());
        }
    };
    field(":path", path);
    field(":authority", "localhost");
    field("content-type", "application/grpc");
    field("te", "trailers");
    block
}

/// Opens a TCP connection without sending anything.
pub(crate) fn connect(endpoint: &str) -> TcpStream {
    let stream = TcpStream::connect(endpoint).unwrap();
    stream
        .set_read_timeout(Some(Duration::from_millis(200)))
        .unwrap();
    stream
        .set_write_timeout(Some(Duration::from_secs(5)))
        .unwrap();
    stream
}

/// Sends as many bytes as the server accepts, and returns its first response bytes.
pub(crate) fn send(stream: &mut TcpStream, bytes: &[u8]) -> Vec<u8> {
    // The server may close the connection at the first invalid byte.
    let _ = stream.write_all(bytes);
    let mut answer = vec![0; 4_096];
    let len = stream.read(&mut answer).unwrap_or(0);
    answer.truncate(len);
    answer
}

/// Checks that the server still accepts a write and returns it.
pub(crate) async fn assert_serves(endpoint: &str) {
    let client = Client::connect(endpoint).await.unwrap();
    client.put("alive", "yes").await.unwrap();
    let range = range_request("alive");
    let answer: RangeResponse = client.call("KV/Range", range).await.unwrap();
    assert_eq!(answer.kvs[0].value, "yes");
}

/// Returns requests that etcd accepts but a strict Protobuf decoder rejects. They are written to the log unchanged.
pub(crate) fn nonstandard_requests() -> Vec<(&'static str, Bytes)> {
    let mut txn = TxnRequest::default();
    for _ in 0..127 {
        let inner = Some(request_op::Request::RequestTxn(txn));
        txn = txn_request(vec![RequestOp { request: inner }]);
    }
    let groups = [
        &b"\x0a\x01g"[..],
        &[0xa3, 6].repeat(150),
        &[0xa4, 6].repeat(150),
    ]
    .concat();
    vec![
        // A known field with another wire type.
        ("KV/Put", Bytes::from_static(b"\x08\x05\x0a\x01a\x12\x01v")),
        ("KV/Put", groups.into()),
        ("KV/Txn", txn.encode_to_vec().into()),
    ]
}
