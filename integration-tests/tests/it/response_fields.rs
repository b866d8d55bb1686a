//! The fields in the headers and trailers of gRPC responses are those that etcd 3.7.1 sends: `response_fields.txt`.

use std::fmt::Write as _;

use bytes::Bytes;
use h2::client::SendRequest;
use http::HeaderMap;
use prost::Message as _;
use quorate_integration_tests::requests::{put_request, range_request};
use quorate_integration_tests::{Binary, ServerSetup, TlsFiles, client_tls, free_port, runtime};
use quorate_proto::etcdserverpb::{LeaseKeepAliveRequest, RangeRequest, SnapshotRequest};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

use crate::launch::quorate;
use crate::proxy::Proxy;
use crate::tls::Secured;

const RECORDED: &str = include_str!("response_fields.txt");

/// Labels of the calls that etcd's proxy does not serve as a member does.
const NOT_FOR_PROXIES: [&str; 2] = ["failed stream", "stream in both directions"];

/// Returns the calls: a label, the method and the request.
fn calls() -> [(&'static str, &'static str, Vec<u8>); 7] {
    let future_revision = RangeRequest {
        revision: 1000,
        ..range_request("a")
    };
    let keep_alive = LeaseKeepAliveRequest::default();
    [
        ("call", "KV/Put", put_request("a", "1").encode_to_vec()),
        ("failed call", "KV/Range", future_revision.encode_to_vec()),
        ("unknown method", "KV/Nothing", Vec::new()),
        (
            "stream",
            "Maintenance/Snapshot",
            SnapshotRequest {}.encode_to_vec(),
        ),
        ("failed stream", "KV/RangeStream", Vec::new()),
        ("undecodable request", "KV/Put", vec![0xff]),
        (
            "stream in both directions",
            "Lease/LeaseKeepAlive",
            keep_alive.encode_to_vec(),
        ),
    ]
}

/// Returns the fields as text, sorted by name. Go's HTTP server sends trailers in the order of a map.
fn fields_text(fields: &HeaderMap) -> String {
    let mut fields = Vec::from_iter(fields);
    fields.sort_by_key(|(name, _)| name.as_str());
    let texts = fields.iter().map(|(name, value)| {
        // The words of a decoder's error depend on the library.
        let value = value.to_str().unwrap();
        let value = value.split(": proto:").next().unwrap();
        format!("{name}={value}")
    });
    Vec::from_iter(texts).join(" | ")
}

/// Sends a call with one message, and returns the header and the trailers of its response.
async fn call(client: &SendRequest<Bytes>, method: &str, message: &[u8]) -> String {
    let request = http::Request::post(format!("http://localhost/etcdserverpb.{method}"))
        .header("content-type", "application/grpc+proto")
        .header("te", "trailers");
    let mut client = client.clone().ready().await.unwrap();
    let request = request.body(()).unwrap();
    let (response, mut body) = client.send_request(request, false).unwrap();
    let len = u32::try_from(message.len()).unwrap().to_be_bytes();
    let frame = [&[0], &len[..], message].concat();
    body.send_data(frame.into(), true).unwrap();
    let (head, mut body) = response.await.unwrap().into_parts();
    let mut text = format!("  {} | {}\n", head.status, fields_text(&head.headers));
    if body.is_end_stream() {
        return text;
    }
    while let Some(data) = body.data().await {
        let len = data.unwrap().len();
        body.flow_control().release_capacity(len).unwrap();
    }
    let trailers = body.trailers().await.unwrap().unwrap();
    writeln!(text, "  {}", fields_text(&trailers)).unwrap();
    text
}

async fn all_calls(
    socket: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    is_proxy: bool,
) -> String {
    let (client, connection) = h2::client::handshake(socket).await.unwrap();
    tokio::spawn(connection);
    let mut text = String::new();
    for (label, method, message) in calls() {
        if is_proxy && NOT_FOR_PROXIES.contains(&label) {
            continue;
        }
        let mut fields = call(&client, method, &message).await;
        if is_proxy {
            // Differs from etcd, whose proxy replaces the code of a member's error with `Unknown`.
            fields = fields.replace("grpc-status=11", "grpc-status=2");
        }
        write!(text, "{label}\n{fields}").unwrap();
    }
    text
}

/// Returns the fields of the responses to all calls, below a title.
fn section(title: &str, endpoint: &str, tls: Option<&TlsFiles>) -> String {
    let is_proxy = title.starts_with("grpc-proxy");
    let calls = runtime().unwrap().block_on(async {
        let socket = TcpStream::connect(endpoint).await.unwrap();
        let Some(files) = tls else {
            return all_calls(socket, is_proxy).await;
        };
        let tls = client_tls(files, "h2").unwrap();
        all_calls(tls.connect("127.0.0.1", socket).await.unwrap(), is_proxy).await
    });
    format!("# {title}\n{calls}")
}

/// Returns the fields that a program sends on each kind of listener.
fn record(program: &Binary) -> String {
    let secured = Secured::new();
    let files = &secured.server;
    let mut text = String::new();

    let plain = ServerSetup::new(program).unwrap();
    let _plain_server = plain.start().unwrap();
    text += &section("without TLS", &plain.endpoint(), None);

    let with_tls = program.clone().with_tls(files);
    let shared = ServerSetup::new(&with_tls).unwrap();
    let _shared_server = shared.start().unwrap();
    text += &section("TLS", &shared.endpoint(), Some(files));

    let http_urls = format!("--listen-client-http-urls=http://127.0.0.1:{}", free_port());
    let apart = ServerSetup::new(&with_tls)
        .unwrap()
        .with_args(&[&http_urls]);
    let _apart_server = apart.start().unwrap();
    text += &section("TLS, only for gRPC", &apart.endpoint(), Some(files));

    let proxy_flags = format!(
        "--cert-file={} --key-file={} --trusted-ca-file={}",
        files.own.cert.display(),
        files.own.key.display(),
        files.authority.display()
    );
    for (title, flags, tls) in [
        ("grpc-proxy", "", None),
        ("grpc-proxy with TLS", &proxy_flags[..], Some(files)),
    ] {
        let proxy = Proxy::spawn_program(program, "grpc-proxy", &plain.endpoint(), flags);
        proxy.wait_for_log("started gRPC proxy");
        text += &section(title, &proxy.endpoint, tls);
    }
    text
}

#[test]
fn headers_and_trailers_have_the_fields_of_etcd() {
    let etcd = Binary::reference().unwrap();
    for program in etcd.into_iter().chain([quorate()]) {
        let text = record(&program);
        let path = program.path().display();
        assert!(text == RECORDED, "{path} has sent:\n{text}");
    }
}
