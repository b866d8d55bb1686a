//! Connections to gRPC servers on loopback that respond with the URL of the request.
#![expect(clippy::unwrap_used, reason = "a failed step fails the test")]

use std::path::Path;
use std::time::Duration;

use prost::Message as _;
use quorate_client::{Client, RetryPolicy, Security, Settings, http_get};
use quorate_tls::{ServerTls, TlsOptions};
use test_kit::Authority;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpListener, UnixListener};
use tokio::time::Instant;

/// Creates an authority and a certificate for `localhost`. Returns settings that use both.
fn certificates(dir: &Path) -> Security {
    let files = Authority::create(dir).unwrap().issue("leaf").unwrap();
    Security {
        cacert: Some(files.authority),
        cert: Some(files.own.cert),
        key: Some(files.own.key),
        ..Security::default()
    }
}

fn server_tls(security: &Security) -> Option<ServerTls> {
    let mut options = TlsOptions {
        cert_file: Some(security.cert.clone()?),
        ..TlsOptions::default()
    };
    options.key_file.clone_from(&security.key);
    options.trusted_ca_file.clone_from(&security.cacert);
    Some(ServerTls::new(&options, &[b"h2"]).unwrap())
}

async fn respond(socket: impl AsyncRead + AsyncWrite + Unpin) -> Option<()> {
    let mut connection = h2::server::handshake(socket).await.ok()?;
    loop {
        let (request, mut respond) = connection.accept().await?.ok()?;
        let message = request.uri().to_string().encode_to_vec();
        let frame = [
            &[0, 0, 0, 0, u8::try_from(message.len()).unwrap()],
            &message[..],
        ]
        .concat();
        let mut body = respond.send_response(http::Response::new(()), false).ok()?;
        body.send_data(frame.into(), false).ok()?;
        let status = (http::HeaderName::from_static("grpc-status"), 0.into());
        body.send_trailers([status].into_iter().collect()).ok()?;
        tokio::spawn(async move {
            let mut request = request.into_body();
            while let Some(Ok(_)) = request.data().await {}
        });
    }
}

async fn serve(socket: impl AsyncRead + AsyncWrite + Unpin, tls: Option<ServerTls>) -> Option<()> {
    match tls {
        Some(tls) => respond(tls.accept(socket).await.ok()?).await,
        None => respond(socket).await,
    }
}

async fn tcp_server(security: &Security) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let tls = server_tls(security);
    tokio::spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            tokio::spawn(serve(socket, tls.clone()));
        }
    });
    address.to_string()
}

fn unix_server(path: &Path, security: &Security) {
    let listener = UnixListener::bind(path).unwrap();
    let tls = server_tls(security);
    tokio::spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            tokio::spawn(serve(socket, tls.clone()));
        }
    });
}

/// Returns the URL that the server saw, or the error.
async fn call(endpoints: &str, security: &Security, seconds: u64) -> String {
    let mut settings = Settings::default();
    settings.endpoints = endpoints.split(',').map(str::to_owned).collect();
    settings.tls = security.load().unwrap();
    let client = Client::new(settings).await.unwrap();
    let deadline = Some(Instant::now() + Duration::from_secs(seconds));
    let url = client
        .call::<(), String>("A/B", &(), deadline, RetryPolicy::NonRepeatable)
        .await;
    url.unwrap_or_else(|error| error.to_string())
        .replace("/etcdserverpb.A/B", "")
}

#[tokio::test]
async fn every_form_of_endpoint_is_reached_with_the_authority_of_etcd() {
    let dir = tempfile::tempdir().unwrap();
    let none = Security::default();
    let all = certificates(dir.path());
    let plain = tcp_server(&none).await;
    let secure = tcp_server(&all).await;
    unix_server(&dir.path().join("plain"), &none);
    unix_server(&dir.path().join("localhost:1"), &all);
    let dir = dir.path().display();
    for (endpoint, security, url) in [
        (plain.clone(), &none, format!("http://{plain}")),
        (format!("http://{plain}"), &all, format!("http://{plain}")),
        (secure.clone(), &all, format!("https://{secure}")),
        (
            format!("https://{plain},{secure}"),
            &all,
            format!("https://{secure}"),
        ),
        (
            format!("unix:{dir}/plain"),
            &none,
            "http://plain".to_owned(),
        ),
        (
            format!("unix://{dir}/localhost:1"),
            &all,
            "https://localhost:1".to_owned(),
        ),
        (
            format!("unixs://{dir}/localhost:1"),
            &all,
            "https://localhost:1".to_owned(),
        ),
    ] {
        assert_eq!(call(&endpoint, security, 30).await, url, "{endpoint}");
    }
}

#[tokio::test]
async fn failed_handshakes_are_named_in_the_error() {
    let dir = tempfile::tempdir().unwrap();
    let other_dir = tempfile::tempdir().unwrap();
    let all = certificates(dir.path());
    let foreign = certificates(other_dir.path());
    let none = Security::default();
    let mut anonymous = Security::default();
    anonymous.cacert.clone_from(&all.cacert);
    let secure = tcp_server(&all).await;
    let missing = format!("unix:{}/missing", dir.path().display());
    let (unknown, rejected, plain, down) = tokio::join!(
        call(&secure, &foreign, 3),
        call(&secure, &anonymous, 3),
        call(&secure, &none, 3),
        call(&missing, &none, 3)
    );
    assert!(
        unknown
            .starts_with("context deadline exceeded: transport: authentication handshake failed: "),
        "{unknown}"
    );
    assert!(
        rejected.contains("error reading server preface")
            && rejected.to_lowercase().contains("certificate"),
        "{rejected}"
    );
    assert!(plain.ends_with("(the server may expect TLS)"), "{plain}");
    assert_eq!(down, "context deadline exceeded");
}

#[tokio::test]
async fn http_get_returns_the_body_only_for_status_200() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = listener.local_addr().unwrap().to_string();
    tokio::spawn(async move {
        for response in [
            "HTTP/1.0 200 OK\r\n\r\na 1",
            "HTTP/1.0 404 Not Found\r\n\r\n",
            "x",
        ] {
            let (mut socket, _) = listener.accept().await.unwrap();
            let mut request = Vec::new();
            while !request.ends_with(b"\r\n\r\n") {
                request.push(socket.read_u8().await.unwrap());
            }
            socket.write_all(response.as_bytes()).await.unwrap();
        }
    });
    for expected in ["a 1", "unexpected status 404", "malformed HTTP response"] {
        let body = http_get(&Settings::default(), &endpoint, "/metrics").await;
        assert_eq!(body.unwrap_or_else(|error| error.to_string()), expected);
    }
}

/// Returns a client whose first endpoint has stopped while it was connected, and its second endpoint.
async fn client_after_a_stop() -> (Client, String) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let first = listener.local_addr().unwrap().to_string();
    let server = tokio::spawn(async move { respond(listener.accept().await.unwrap().0).await });
    let second = tcp_server(&Security::default()).await;
    let mut settings = Settings::default();
    settings.endpoints = vec![first, second.clone()];
    let client = Client::new(settings).await.unwrap();
    let url = client.call::<(), String>("A/B", &(), None, RetryPolicy::NonRepeatable);
    url.await.unwrap();
    server.abort();
    server.await.unwrap_err();
    // The runtime notices the closed socket before it lets a timer expire.
    for _ in 0..5 {
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
    (client, second)
}

#[tokio::test]
async fn write_goes_to_the_next_endpoint_after_the_first_has_stopped() {
    let (client, second) = client_after_a_stop().await;
    let url = client.call::<(), String>("A/B", &(), None, RetryPolicy::NonRepeatable);
    assert!(url.await.unwrap().contains(&second));
}

#[tokio::test]
async fn stream_goes_to_the_next_endpoint_after_the_first_has_stopped() {
    let (client, second) = client_after_a_stop().await;
    let stream = client.server_stream::<(), String>("A/B", (), None).await;
    let url = stream.unwrap().message().await.unwrap().unwrap();
    assert!(url.contains(&second));
}
