//! Frames, chunks and header names of responses, as the simplest clients see them.

use prost::Message as _;
use quorate_proto::etcdserverpb::{self as pb, watch_request::RequestUnion};

use super::Session;
use super::requests::LEASES;
use crate::Outcome;
use crate::framing::{GrpcCall, WebSocketWatch, describe_http};
use crate::http1::Request;
use crate::requests::{put_request, range_between};

/// Key of the events, and the same in Base64. It lies in no area.
const KEY: &str = "frames";
const KEY_BASE64: &str = "ZnJhbWVz";
/// Limits of the sizes of the values, in bytes. They lie between the sizes of a batch, a frame and a part of the JSON text.
const VALUE_BYTES_MAX: [u64; 5] = [100, 4_000, 30_000, 120_000, 1_300_000];

/// Records how the first member frames events of several sizes, lease renewals and ranges.
pub(super) fn compare(session: &mut Session<'_, '_>) -> Outcome {
    let endpoint = session.player.cluster.endpoints()[0].endpoint.clone();
    let burst = session.requests.random.pick(&[2, 20, 100]);
    let create = pb::WatchRequest {
        request_union: Some(RequestUnion::CreateRequest(pb::WatchCreateRequest {
            key: KEY.into(),
            ..Default::default()
        })),
    };
    let creates = vec![create.encode_to_vec(); burst];
    let mut watch = GrpcCall::start(&endpoint, "/etcdserverpb.Watch/Watch", &creates, false)?;
    watch.read(burst)?;
    let create = format!(r#"{{"create_request":{{"key":"{KEY_BASE64}"}}}}"#);
    let mut socket = WebSocketWatch::open(&endpoint, &create)?;
    record(session, "a websocket's handshake", socket.handshake.clone());
    record(session, "a created watch", socket.describe_frame()?);
    for bytes_max in VALUE_BYTES_MAX {
        let bytes = session.requests.random.below(bytes_max);
        let value = Vec::from_iter((0..bytes).map(|_| b'v'));
        session.call::<_, pb::PutResponse>("KV/Put", put_request(KEY, value))?;
        let name = |what| format!("{what} with a value of {bytes} bytes");
        record(session, &name("a gRPC watch"), describe(&mut watch, burst)?);
        record(session, &name("a websocket"), socket.describe_frame()?);
        let range = Request::new("POST /v3/kv/range").body(format!(r#"{{"key":"{KEY_BASE64}"}}"#));
        let range = describe_http(&endpoint, &range)?;
        record(session, &name("a JSON range"), range);
    }

    let renewals = vec![pb::LeaseKeepAliveRequest { id: LEASES[0] }.encode_to_vec(); burst];
    let path = "/etcdserverpb.Lease/LeaseKeepAlive";
    let mut keep_alive = GrpcCall::start(&endpoint, path, &renewals, false)?;
    record(session, path, describe(&mut keep_alive, burst)?);

    // The server chooses the number of these messages.
    let range = range_between("contents/a", "contents/d").encode_to_vec();
    for (path, request) in [
        ("/etcdserverpb.KV/RangeStream", range),
        ("/etcdserverpb.Maintenance/Snapshot", Vec::new()),
    ] {
        let mut call = GrpcCall::start(&endpoint, path, &[request], true)?;
        call.read(usize::MAX)?;
        record(session, path, call.describe());
    }
    Ok(())
}

/// Reads `count` messages, and describes their frames.
fn describe(call: &mut GrpcCall, count: usize) -> Outcome<String> {
    let count = call.read(count)?;
    Ok(format!("{count} messages, {}", call.describe()))
}

fn record(session: &mut Session<'_, '_>, name: &str, description: String) {
    let name = format!("the framing of {name}");
    session.results.push((name, Ok(description)));
}
