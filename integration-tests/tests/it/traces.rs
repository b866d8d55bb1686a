//! Tests of the spans that a server sends to a collector. With a reference etcd, it must send the same ones.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use quorate_integration_tests::requests::{
    compaction_request, operation, put_request, range_request,
};
use quorate_integration_tests::{Binary, Client, ServerSetup, free_port};
use quorate_proto::etcdserverpb::{self as pb, request_op::Request, watch_request::RequestUnion};
use quorate_trace::otlp::{self, KeyValue, Value};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tonic::metadata::MetadataMap;
use tonic_prost::ProstCodec;

use crate::assertions::assert_has;
use crate::launch::{new_member, quorate};

/// Spans of the calls in `send_calls`: each call's span, and below it those inside it.
const EXPECTED: &str = "\
etcdserverpb.KV/Put OK
  put key=a [Send raft proposal] [Receive raft result]
etcdserverpb.KV/Range OK
  range range_begin=a range_end=b rev=0 limit=3 count_only=false keys_only=true
etcdserverpb.KV/Range OUT_OF_RANGE
  range range_begin=a range_end= rev=99 limit=0 count_only=false keys_only=false
etcdserverpb.KV/Put INVALID_ARGUMENT
etcdserverpb.KV/Txn OK
  txn compare_first_key=c success_first_key=a success_first_type=range success_first_lease=0 compare_len=1 \
success_len=2 failure_len=0 read_only=false [Send raft proposal] [Receive raft result]
etcdserverpb.KV/Txn OK
  txn compare_first_key= success_first_key= success_first_type= success_first_lease=-1 compare_len=0 success_len=0 \
failure_len=0 read_only=true
etcdserverpb.KV/DeleteRange OK
  delete_range range_begin=a range_end= [Send raft proposal] [Receive raft result]
etcdserverpb.KV/Compact OK
  compact is_physical=false rev=2 [Send raft proposal] [Receive raft result]
etcdserverpb.Lease/LeaseGrant OK
  lease_grant id=7 ttl=600 [Send raft proposal] [Receive raft result]
etcdserverpb.Lease/LeaseRevoke NOT_FOUND
  lease_revoke id=8 [Send raft proposal] [Receive raft result]
etcdserverpb.Maintenance/Status OK
etcdserverpb.KV/RangeStream OK
  range_streaming range_begin=a range_end= rev=0 limit=0 count_only=false
etcdserverpb.Lease/LeaseKeepAlive OK
  lease_renew id=7
  lease_renew id=8
etcdserverpb.Watch/Watch CANCELLED
  watch key=w range_end= start_rev=2 progress_notify=false prev_kv=true fragment=false
  watch key=x range_end= start_rev=2 progress_notify=false prev_kv=true fragment=false
";

type Requests = mpsc::UnboundedReceiver<otlp::ResourceSpans>;

/// Starts a collector. Returns the flag with its address, and its requests.
async fn start_collector() -> (String, Requests) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let flag = format!(
        "--distributed-tracing-address={}",
        listener.local_addr().unwrap()
    );
    let (sender, requests) = mpsc::unbounded_channel();
    tokio::spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            tokio::spawn(serve(socket, sender.clone()));
        }
    });
    (flag, requests)
}

async fn serve(socket: TcpStream, sender: mpsc::UnboundedSender<otlp::ResourceSpans>) {
    let mut connection = h2::server::handshake(socket).await.unwrap();
    while let Some(Ok((request, mut response))) = connection.accept().await {
        let sender = sender.clone();
        tokio::spawn(async move {
            let mut stream = request.into_body();
            let mut body = Vec::new();
            while let Some(Ok(data)) = stream.data().await {
                stream.flow_control().release_capacity(data.len()).unwrap();
                body.extend(data);
            }
            for spans in otlp::ExportTraceServiceRequest::decode(&body[5..])
                .unwrap()
                .resource_spans
            {
                let _ = sender.send(spans);
            }
            let head = http::Response::builder().header("content-type", "application/grpc");
            let mut stream = response
                .send_response(head.body(()).unwrap(), false)
                .unwrap();
            stream
                .send_data(Bytes::from_static(&[0; 5]), false)
                .unwrap();
            let trailers = [("grpc-status".parse().unwrap(), 0.into())];
            stream
                .send_trailers(trailers.into_iter().collect())
                .unwrap();
        });
    }
}

/// Client that starts a trace for each call. Their ids count from 1.
struct Caller {
    client: Client,
    traces: u128,
}

impl Caller {
    fn metadata(&mut self, flags: &str) -> MetadataMap {
        self.traces += 1;
        let parent = format!("00-{:032x}-0102030405060708-{flags}", self.traces);
        let mut metadata = MetadataMap::new();
        metadata.insert("traceparent", parent.parse().unwrap());
        metadata.insert("tracestate", "vendor=1".parse().unwrap());
        metadata
    }

    async fn call<Q: Message + 'static>(&mut self, method: &str, flags: &str, request: Q) {
        let path = format!("/etcdserverpb.{method}");
        let metadata = self.metadata(flags);
        // The spans tell the result.
        let _ = self
            .client
            .unary(&path, request, ProstCodec::<Q, ()>::default(), metadata)
            .await;
    }

    /// Sends the requests of a stream, each after the response to the previous one.
    async fn stream<Q: Message + 'static>(
        &mut self,
        method: &str,
        requests: Vec<Q>,
    ) -> tonic::Streaming<()> {
        let path = format!("/etcdserverpb.{method}");
        let metadata = self.metadata("01");
        let (sender, receiver) = mpsc::channel(1);
        let mut requests = requests.into_iter();
        sender.try_send(requests.next().unwrap()).unwrap();
        let codec = ProstCodec::<Q, ()>::default();
        let mut responses = self
            .client
            .both_ways(&path, receiver, codec, metadata)
            .await
            .unwrap();
        responses.message().await.unwrap();
        for request in requests {
            sender.send(request).await.unwrap();
            responses.message().await.unwrap();
        }
        responses
    }
}

fn put(key: &'static str) -> pb::PutRequest {
    put_request(key, "secret")
}

fn range() -> pb::RangeRequest {
    range_request("a")
}

async fn send_calls(caller: &mut Caller) {
    caller.call("KV/Put", "01", put("a")).await;
    caller.call("KV/Put", "00", put("not sampled")).await;
    let keys = pb::RangeRequest {
        range_end: "b".into(),
        limit: 3,
        keys_only: true,
        ..range()
    };
    caller.call("KV/Range", "01", keys).await;
    caller
        .call(
            "KV/Range",
            "01",
            pb::RangeRequest {
                revision: 99,
                ..range()
            },
        )
        .await;
    caller.call("KV/Put", "01", put("")).await;
    let operations = [
        Request::RequestRange(range()),
        Request::RequestPut(put("b")),
    ];
    let txn = pb::TxnRequest {
        compare: vec![pb::Compare {
            key: "c".into(),
            ..Default::default()
        }],
        success: operations.map(operation).into(),
        failure: Vec::new(),
    };
    caller.call("KV/Txn", "01", txn).await;
    caller.call("KV/Txn", "01", pb::TxnRequest::default()).await;
    let delete = pb::DeleteRangeRequest {
        key: "a".into(),
        ..Default::default()
    };
    caller.call("KV/DeleteRange", "01", delete).await;
    caller.call("KV/Compact", "01", compaction_request(2)).await;
    caller
        .call(
            "Lease/LeaseGrant",
            "01",
            pb::LeaseGrantRequest { id: 7, ttl: 600 },
        )
        .await;
    caller
        .call("Lease/LeaseRevoke", "01", pb::LeaseRevokeRequest { id: 8 })
        .await;
    caller.call("Maintenance/Status", "01", ()).await;
}

async fn send_streams(caller: &mut Caller) {
    let metadata = caller.metadata("01");
    let codec = ProstCodec::<_, ()>::default();
    let responses =
        caller
            .client
            .server_stream("/etcdserverpb.KV/RangeStream", range(), codec, metadata);
    let mut responses = responses.await.unwrap();
    while responses.message().await.unwrap().is_some() {}
    let renewals = [7, 8].map(|id| pb::LeaseKeepAliveRequest { id });
    let mut responses = caller.stream("Lease/LeaseKeepAlive", renewals.into()).await;
    assert_eq!(responses.message().await.unwrap(), None);
    let create = |key: &'static str, start_revision| {
        RequestUnion::CreateRequest(pb::WatchCreateRequest {
            key: key.into(),
            start_revision,
            prev_kv: true,
            ..Default::default()
        })
    };
    let cancel = RequestUnion::CancelRequest(pb::WatchCancelRequest { watch_id: 0 });
    let requests = [
        create("rejected", -1),
        create("w", 2),
        create("x", 2),
        cancel,
    ];
    let requests = requests.map(|request| pb::WatchRequest {
        request_union: Some(request),
    });
    caller.stream("Watch/Watch", requests.into()).await;
}

fn attribute_text(attribute: &KeyValue) -> String {
    let value = match attribute.value.clone().unwrap().value.unwrap() {
        Value::Text(text) => text,
        Value::Bool(state) => state.to_string(),
        Value::Int(number) => number.to_string(),
    };
    format!("{}={value}", attribute.key)
}

/// Checks the parts that all spans of calls share, and returns the text of a trace as in [`EXPECTED`].
fn describe(mut spans: Vec<(String, otlp::Span)>, endpoint: &str) -> String {
    spans.sort_by_key(|(_, span)| (-span.kind, span.start_time_unix_nano));
    let (scope, call) = &spans[0];
    let (host, port) = endpoint.split_once(':').unwrap();
    let attributes: Vec<String> = call.attributes.iter().map(attribute_text).collect();
    let shared = format!(
        "rpc.method={} rpc.system.name=grpc server.address={host} server.port={port} rpc.response.status_code=",
        call.name
    );
    assert!(scope.ends_with("/otelgrpc"), "{scope}");
    assert_eq!((call.kind, call.flags), (otlp::SPAN_KIND_SERVER, 0x301));
    assert_eq!(
        (&call.parent_span_id[..], &*call.trace_state),
        (&[1, 2, 3, 4, 5, 6, 7, 8][..], "vendor=1")
    );
    assert_eq!(call.status.as_ref().map_or(0, |status| status.code), 0);
    let mut text = format!(
        "{} {}\n",
        call.name,
        attributes.join(" ").replace(&shared, "")
    );
    for (scope, span) in &spans[1..] {
        assert_eq!(
            (&**scope, span.kind, span.flags),
            ("go.etcd.io/etcd", otlp::SPAN_KIND_INTERNAL, 0x101)
        );
        assert_eq!(span.parent_span_id, call.span_id);
        assert!(call.start_time_unix_nano <= span.start_time_unix_nano);
        assert!(span.start_time_unix_nano <= span.end_time_unix_nano);
        let events = span.events.iter().map(|event| format!("[{}]", event.name));
        let words: Vec<String> = span
            .attributes
            .iter()
            .map(attribute_text)
            .chain(events)
            .collect();
        text += &format!("  {} {}\n", span.name, words.join(" "));
    }
    text
}

async fn check_spans(binary: &Binary) {
    let (address, mut requests) = start_collector().await;
    let setup = ServerSetup::new(binary).unwrap().with_args(&[
        "--enable-distributed-tracing",
        &address,
        "--distributed-tracing-service-name=store",
        "--distributed-tracing-instance-id=m1",
    ]);
    let _server = setup.start().unwrap();
    let client = Client::connect(&setup.endpoint()).await.unwrap();
    // Without a trace context, the default rate traces nothing.
    let _: pb::PutResponse = client.call("KV/Put", put("untraced")).await.unwrap();
    let mut caller = Caller { client, traces: 0 };
    send_calls(&mut caller).await;
    send_streams(&mut caller).await;
    let mut traces: BTreeMap<Vec<u8>, Vec<_>> = BTreeMap::new();
    while traces.values().flatten().count() < EXPECTED.lines().count() {
        let Ok(Some(request)) =
            tokio::time::timeout(Duration::from_secs(60), requests.recv()).await
        else {
            break;
        };
        let resource: Vec<String> = request
            .resource
            .unwrap()
            .attributes
            .iter()
            .map(attribute_text)
            .collect();
        for attribute in ["service.instance.id=m1", "service.name=store"] {
            assert!(resource.contains(&attribute.to_owned()), "{resource:?}");
        }
        for scope in request.scope_spans {
            let name = scope.scope.unwrap().name;
            for span in scope.spans {
                traces
                    .entry(span.trace_id.clone())
                    .or_default()
                    .push((name.clone(), span));
            }
        }
    }
    let text: String = traces
        .into_values()
        .map(|spans| describe(spans, &setup.endpoint()))
        .collect();
    assert_eq!(text, EXPECTED, "{text}");
}

#[tokio::test]
async fn calls_with_trace_context_have_spans_of_etcd() {
    check_spans(&quorate()).await;
}

#[tokio::test]
#[ignore = "needs a real etcd"]
async fn reference_etcd_sends_expected_spans() {
    check_spans(&Binary::etcd().unwrap()).await;
}

const TRACE_ALL: [&str; 2] = [
    "--enable-distributed-tracing",
    "--distributed-tracing-sampling-rate=1000000",
];

#[tokio::test]
async fn sampled_call_begins_trace_that_is_sent_at_shutdown() {
    let (address, mut requests) = start_collector().await;
    let setup = new_member(&TRACE_ALL).with_args(&[&address]);
    let mut server = setup.start().unwrap();
    let client = Client::connect(&setup.endpoint()).await.unwrap();
    let grant = pb::LeaseGrantRequest { id: 0, ttl: 600 };
    let granted: pb::LeaseGrantResponse = client.call("Lease/LeaseGrant", grant).await.unwrap();
    tokio::task::spawn_blocking(move || server.terminate().unwrap())
        .await
        .unwrap();
    let scopes =
        std::iter::from_fn(|| requests.try_recv().ok()).flat_map(|request| request.scope_spans);
    let spans: Vec<otlp::Span> = scopes.flat_map(|scope| scope.spans).collect();
    let [inner, call] = &spans[..] else {
        panic!("{spans:?}");
    };
    assert_eq!((call.trace_id.len(), call.parent_span_id.len()), (16, 0));
    assert_eq!(
        attribute_text(&inner.attributes[0]),
        format!("id={}", granted.id)
    );
}

#[tokio::test]
async fn server_without_collector_serves_and_reports_lost_spans() {
    let address = format!("--distributed-tracing-address=127.0.0.1:{}", free_port());
    let setup = new_member(&TRACE_ALL).with_args(&[&address]);
    let mut server = setup.start().unwrap();
    let client = Client::connect(&setup.endpoint()).await.unwrap();
    for _ in 0..10 {
        let _: pb::PutResponse = client.call("KV/Put", put("a")).await.unwrap();
    }
    tokio::task::spawn_blocking(move || server.terminate().unwrap())
        .await
        .unwrap();
    let log = setup.log();
    assert_eq!(log.matches("failed to export spans").count(), 1, "{log}");
    assert_has(&log, &["dropped spans that the collector did not take"]);
}
