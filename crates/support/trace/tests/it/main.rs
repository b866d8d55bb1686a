//! Tests of the exporter with a collector whose responses the test chooses.
#![expect(clippy::unwrap_used, reason = "a test ends where something is wrong")]

use std::time::Duration;

use bytes::Bytes;
use h2::server::SendResponse;
use prost::Message as _;
use quorate_trace::otlp::{self, KeyValue, Value};
use quorate_trace::{Exporter, Options, QUEUED_SPANS_MAX, TEXT_BYTES_MAX};
use tokio::net::UnixListener;
use tokio::sync::mpsc;

const UNAVAILABLE: &str = "14";
const INVALID_ARGUMENT: &str = "3";

/// Call that waits for its response.
struct Call {
    spans: Vec<otlp::Span>,
    response: SendResponse<Bytes>,
}

impl Call {
    /// Ends the call with a gRPC status. Returns the names of its spans.
    fn respond(mut self, code: &str) -> Vec<String> {
        let head = http::Response::builder().header("grpc-status", code);
        self.response
            .send_response(head.body(()).unwrap(), true)
            .unwrap();
        self.spans.into_iter().map(|span| span.name).collect()
    }
}

struct Collector {
    calls: mpsc::Receiver<Call>,
    _dir: tempfile::TempDir,
}

impl Collector {
    async fn next(&mut self) -> Call {
        let call = tokio::time::timeout(Duration::from_secs(60), self.calls.recv());
        call.await.unwrap().unwrap()
    }
}

fn start() -> (Exporter, Collector) {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("socket");
    let listener = UnixListener::bind(&path).unwrap();
    let (sender, calls) = mpsc::channel(1);
    tokio::spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            let mut connection = h2::server::handshake(socket).await.unwrap();
            while let Some(Ok((request, response))) = connection.accept().await {
                assert_eq!(request.uri().path(), otlp::EXPORT_PATH);
                tokio::spawn(receive(request.into_body(), response, sender.clone()));
            }
        }
    });
    let mut options = Options::new(&format!("unix://{}", path.display()), "test");
    options.samples_per_million = 1_000_000;
    (
        Exporter::start(&options).unwrap(),
        Collector { calls, _dir: dir },
    )
}

async fn receive(
    mut stream: h2::RecvStream,
    response: SendResponse<Bytes>,
    calls: mpsc::Sender<Call>,
) {
    let mut body = Vec::new();
    while let Some(Ok(data)) = stream.data().await {
        stream.flow_control().release_capacity(data.len()).unwrap();
        body.extend(data);
    }
    let request = otlp::ExportTraceServiceRequest::decode(&body[5..]).unwrap();
    let scopes = request
        .resource_spans
        .into_iter()
        .flat_map(|resource| resource.scope_spans);
    let spans = scopes.flat_map(|scope| scope.spans).collect();
    let _ = calls.send(Call { spans, response }).await;
}

fn record(exporter: &Exporter, name: &str) {
    drop(
        exporter
            .tracer()
            .start_server_span("scope", name, b"", b"")
            .unwrap(),
    );
}

#[tokio::test]
async fn stop_sends_remaining_spans_with_parents_and_valid_texts() {
    let (exporter, mut collector) = start();
    let traceparent = format!("00-{}-{}-01", "01".repeat(16), "02".repeat(8));
    let tracer = exporter.tracer();
    let call = tracer
        .start_server_span("scope", "call", traceparent.as_bytes(), b"a=1")
        .unwrap();
    call.child("scope", "discarded").discard();
    let mut child = call.child("scope", "child");
    child.set_text("key", &[0xff; 4 * TEXT_BYTES_MAX]);
    drop((child, call));
    let stop = tokio::task::spawn_blocking(|| drop(exporter));
    let mut spans = Vec::new();
    while spans.len() < 2 {
        let call = collector.next().await;
        spans.extend(call.spans.clone());
        call.respond("0");
    }
    stop.await.unwrap();
    let [child, call] = &spans[..] else {
        panic!("{spans:?}");
    };
    assert_eq!(
        (&call.trace_id[..], &call.parent_span_id[..]),
        (&[1; 16][..], &[2; 8][..])
    );
    assert_eq!(
        (&child.trace_id, &child.parent_span_id),
        (&call.trace_id, &call.span_id)
    );
    assert_eq!((&*call.trace_state, &*child.trace_state), ("a=1", "a=1"));
    assert_eq!((call.flags, child.flags), (0x301, 0x101));
    assert!(call.start_time_unix_nano <= child.start_time_unix_nano);
    assert!(child.end_time_unix_nano <= call.end_time_unix_nano);
    let text = Value::Text("\u{fffd}".repeat(TEXT_BYTES_MAX / 3));
    assert_eq!(child.attributes, [KeyValue::new("key", text)]);
}

#[tokio::test]
async fn batch_is_repeated_only_after_temporary_failures() {
    let (exporter, mut collector) = start();
    record(&exporter, "first");
    assert_eq!(collector.next().await.respond(UNAVAILABLE), ["first"]);
    // Dropping a call resets its stream.
    drop(collector.next().await);
    assert_eq!(collector.next().await.respond(INVALID_ARGUMENT), ["first"]);
    record(&exporter, "second");
    assert_eq!(collector.next().await.respond("0"), ["second"]);
}

#[tokio::test]
async fn stalled_collector_costs_only_spans_beyond_queue() {
    let (exporter, mut collector) = start();
    record(&exporter, "first");
    let stalled = collector.next().await;
    for _ in 0..2 * QUEUED_SPANS_MAX {
        record(&exporter, "queued");
    }
    stalled.respond("0");
    let mut count = 0;
    while count < QUEUED_SPANS_MAX {
        count += collector.next().await.respond("0").len();
    }
    record(&exporter, "last");
    assert_eq!(collector.next().await.respond("0"), ["last"]);
    assert_eq!(count, QUEUED_SPANS_MAX);
}

#[tokio::test]
async fn stop_does_not_wait_for_stalled_collector() {
    let (exporter, mut collector) = start();
    record(&exporter, "first");
    let _stalled = collector.next().await;
    tokio::task::spawn_blocking(|| drop(exporter))
        .await
        .unwrap();
    assert!(collector.calls.is_empty(), "the call has not timed out");
}
