//! Frames, chunks and header names, as clients without a complete library depend on them.
//!
//! The same checks run against a member, the gRPC proxy and a real etcd.

use prost::Message as _;
use quorate_integration_tests::framing::{GrpcCall, WebSocketWatch, describe_http};
use quorate_integration_tests::http1::{Request, http_get};
use quorate_integration_tests::requests::range_between;
use quorate_integration_tests::{Binary, Client};
use quorate_proto::etcdserverpb::watch_request::RequestUnion;
use quorate_proto::{etcdserverpb as pb, v3electionpb as election};

use crate::launch::{members, quorate, start_all};
use crate::proxy::{Proxy, put};

const OWN_FRAMES: &str = "0 frames with several messages, 0 with a part of a short one";
/// Number of watchers on one stream, and of requests that are sent at once.
const BURST: usize = 300;

async fn check_grpc(client: &Client, endpoint: &str) {
    let start = |path, requests: &[Vec<u8>], is_last| {
        GrpcCall::start(endpoint, path, requests, is_last).unwrap()
    };
    let create = pb::WatchRequest {
        request_union: Some(RequestUnion::CreateRequest(pb::WatchCreateRequest {
            key: "a".into(),
            ..Default::default()
        })),
    };
    let creates = vec![create.encode_to_vec(); BURST];
    let mut watch = start("/etcdserverpb.Watch/Watch", &creates, false);
    assert_eq!(watch.read(BURST).unwrap(), BURST);
    for len in [1, 1_000, 3_000, 20_000] {
        put(client, "a", &"v".repeat(len)).await;
        assert_eq!(watch.read(BURST).unwrap(), BURST);
    }
    assert_eq!(watch.describe(), OWN_FRAMES);

    let grant = pb::LeaseGrantRequest { id: 7, ttl: 600 };
    let _: pb::LeaseGrantResponse = client.call("Lease/LeaseGrant", grant).await.unwrap();
    let renewals = vec![pb::LeaseKeepAliveRequest { id: 7 }.encode_to_vec(); BURST];
    let mut keep_alive = start("/etcdserverpb.Lease/LeaseKeepAlive", &renewals, false);
    assert_eq!(keep_alive.read(BURST).unwrap(), BURST);
    assert_eq!(keep_alive.describe(), OWN_FRAMES);

    put(client, "election/1", "first").await;
    let leader = election::LeaderRequest {
        name: "election".into(),
    };
    let path = "/v3electionpb.Election/Observe";
    let mut observe = start(path, &[leader.encode_to_vec()], true);
    assert_eq!(observe.read(1).unwrap(), 1);
    put(client, "election/1", "second").await;
    assert_eq!(observe.read(1).unwrap(), 1);
    assert_eq!(observe.describe(), OWN_FRAMES);

    let range = range_between("a", "z").encode_to_vec();
    for (path, request) in [
        ("/etcdserverpb.KV/RangeStream", range),
        ("/etcdserverpb.Maintenance/Snapshot", Vec::new()),
    ] {
        let mut call = start(path, &[request], true);
        assert!(call.read(usize::MAX).unwrap() > 0, "{path}");
        assert_eq!(call.describe(), OWN_FRAMES, "{path}");
    }
}

async fn check_gateway(client: &Client, endpoint: &str) {
    let create = r#"{"create_request":{"key":"Yg=="}}"#;
    let mut watch = WebSocketWatch::open(endpoint, create).unwrap();
    assert_eq!(
        watch.handshake,
        "HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\
         Sec-WebSocket-Accept: s3pPLMBiTxaQ9kYGzzhZRbK+xOo=\r\n\r\n"
    );
    let whole_frame = "frame 0x81 with a whole object";
    assert_eq!(watch.describe_frame().unwrap(), whole_frame);
    for len in [1, 13_000, 49_100, 60_000, 1_000_000, 1] {
        put(client, "b", &"v".repeat(len)).await;
        assert_eq!(watch.describe_frame().unwrap(), whole_frame, "{len}");
        let range = Request::new("POST /v3/kv/range").body(r#"{"key":"Yg=="}"#);
        assert_eq!(
            describe_http(endpoint, &range).unwrap(),
            "Access-Control-Allow-Headers, Access-Control-Allow-Methods, \
             Access-Control-Allow-Origin, Content-Type, Date and a whole object",
            "{len}"
        );
    }
    let folded = Request::new("GET /version").header("User-Agent", "a\r\n b");
    assert_eq!(folded.send(endpoint).unwrap().status, 200);
}

fn check_spelling(endpoint: &str, path: &str) {
    let response = http_get(endpoint, path);
    for name in ["\r\nContent-Length: ", "\r\nDate: "] {
        assert!(response.contains(name), "{response}");
    }
}

async fn check_member(binary: &Binary) {
    let metrics = format!("127.0.0.1:{}", quorate_integration_tests::free_port());
    let flag = format!("--listen-metrics-urls=http://{metrics}");
    let setups = members::<1>(binary, "http", |_| vec![flag.clone()]);
    let _servers = start_all(&setups);
    let endpoint = setups[0].endpoint();
    let client = Client::connect(&endpoint).await.unwrap();
    check_grpc(&client, &endpoint).await;
    check_gateway(&client, &endpoint).await;
    check_spelling(&endpoint, "/health");
    check_spelling(&metrics, "/health");
}

#[tokio::test]
async fn member_frames_responses_as_etcd_does() {
    check_member(&quorate()).await;
}

#[tokio::test]
async fn proxy_frames_responses_as_etcd_does() {
    let setups = members::<1>(&quorate(), "http", |_| Vec::new());
    let _servers = start_all(&setups);
    let proxy = Proxy::grpc(&setups[0].endpoint(), "");
    check_grpc(&proxy.client().await, &proxy.endpoint).await;
    check_spelling(&proxy.endpoint, "/health");
}

#[tokio::test]
#[ignore = "needs a real etcd"]
async fn real_etcd_frames_responses_as_expected() {
    check_member(&Binary::etcd().unwrap()).await;
}
