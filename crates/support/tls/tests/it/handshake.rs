//! Server names and groups that Go accepts in a handshake, and `rustls` by default does not.
use quorate_tls::{ServerTls, go_error_text};
use rcgen::CertificateParams;
use test_kit::certificates::leaf;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::authority::{Fixture, assert_rejected, connect};

const X25519: [u8; 2] = [0, 29];
const P521: [u8; 2] = [0, 25];

/// Returns the bytes after their length in two bytes.
fn vector(bytes: &[u8]) -> Vec<u8> {
    [&u16::try_from(bytes.len()).unwrap().to_be_bytes(), bytes].concat()
}

/// Returns a record with a `ClientHello` of TLS 1.3 that offers one group, and has a key for it unless `key` is empty.
fn hello(server_name: &str, group: [u8; 2], key: &[u8]) -> Vec<u8> {
    let extension = |kind: u8, data: &[u8]| [&[0, kind], &vector(data)[..]].concat();
    let name = [&[0], &vector(server_name.as_bytes())[..]].concat();
    let share = [&group, &vector(key)[..]].concat();
    let extensions = [
        extension(43, &[2, 3, 4]),
        extension(13, &vector(&[4, 3])),
        extension(10, &vector(&group)),
        extension(51, &vector(if key.is_empty() { &[] } else { &share })),
        extension(0, &vector(&name)),
    ];
    let version = [3, 3];
    let random = [7; 32];
    let no_session = [0];
    let suites = [0, 2, 0x13, 1];
    let no_compression = [1, 0];
    let extensions = vector(&extensions.concat());
    let body = [
        &version[..],
        &random,
        &no_session,
        &suites,
        &no_compression,
        &extensions,
    ]
    .concat();
    [
        &[22, 3, 1],
        &vector(&[&[1, 0], &vector(&body)[..]].concat())[..],
    ]
    .concat()
}

/// Sends a hello and nothing more. Returns the response, and the server's error and server name.
async fn send(hello: &[u8]) -> (Vec<u8>, String, String) {
    let fixture = Fixture::new();
    let server = ServerTls::new(&fixture.options(leaf("server")), &[]).unwrap();
    let (mut here, there) = tokio::io::duplex(1 << 16);
    here.write_all(hello).await.unwrap();
    here.shutdown().await.unwrap();
    let rejection = server.accept_from(there, None).await.unwrap_err();
    let mut response = Vec::new();
    here.read_to_end(&mut response).await.unwrap();
    (
        response,
        go_error_text(&rejection.error),
        rejection.server_name,
    )
}

#[tokio::test]
async fn server_name_that_is_no_host_name_is_logged_with_a_remedy() {
    for name in [
        "localhost:2379",
        "127.0.0.1:2379",
        "[::1]",
        "*.a",
        "etcd.0",
        "a-",
    ] {
        let (_, error, server_name) = send(&hello(name, X25519, &[])).await;
        assert_eq!(server_name, name);
        let reason = format!("the server name (SNI) {name:?} is not a valid host name; configure");
        assert!(error.contains(&reason), "{error}");
    }
}

#[tokio::test]
async fn client_may_offer_only_p_521() {
    let key = aws_lc_rs::agreement::PrivateKey::generate(&aws_lc_rs::agreement::ECDH_P521).unwrap();
    let key = key.compute_public_key().unwrap();
    let (response, error, _) = send(&hello("localhost", P521, key.as_ref())).await;
    // The key share of the server: the group, 133 bytes, an uncompressed point.
    let share = [P521[0], P521[1], 0, 133, 4];
    assert!(response.windows(5).any(|bytes| bytes == share), "{error}");
    let (_, error, _) = send(&hello("localhost", [0, 30], &[])).await;
    assert!(error.contains("no key exchanges supported"), "{error}");
}

#[tokio::test]
async fn client_verifies_hosts_that_rustls_takes_for_no_name() {
    let fixture = Fixture::new();
    let server =
        fixture.options(CertificateParams::new(["etcd.0".into(), "0.0.0.0".into()]).unwrap());
    let mut client = fixture.options(leaf("client"));
    client.server_name = Some("etcd.0".into());
    assert_eq!(connect(&server, &client).await.as_deref(), Ok("client"));
    client.server_name = Some("etcd.1".into());
    assert_rejected(
        connect(&server, &client).await,
        "",
        "valid for etcd.0, not etcd.1",
    );
}
