//! Kinds of listeners: self-signed certificates, Unix sockets, separate ports for HTTP, shared ports.

use std::fs;
use std::net::TcpStream;

use quorate_integration_tests::http1::{Request, http_get};
use quorate_integration_tests::{ServerSetup, free_port, try_ctl};
use tempfile::TempDir;

use crate::assertions::assert_has;
use crate::launch::{members, new_member, quorate, start_all, with_args};
use crate::raw_requests::send;
use crate::tls::Secured;

#[test]
fn members_make_their_own_certificates_and_keep_them() {
    let secure = format!("https://127.0.0.1:{}", free_port());
    let setups: [_; 2] = members(&quorate(), "https", |number| {
        let mut args = vec!["--peer-auto-tls".to_owned()];
        if number == 0 {
            args.extend([
                "--auto-tls".into(),
                format!("--listen-client-urls={secure}"),
            ]);
        }
        args
    });
    let mut servers = start_all(&setups);
    let fixtures = setups[0].data_dir().join("fixtures");
    let trusting = format!("--cacert={}", fixtures.join("client/cert.pem").display());
    try_ctl(&secure, None, &format!("{trusting} put a 1")).unwrap();
    let before = fs::read(fixtures.join("peer/key.pem")).unwrap();
    servers[0].terminate().unwrap();
    servers[0] = setups[0].start().unwrap();
    assert_eq!(fs::read(fixtures.join("peer/key.pem")).unwrap(), before);
    assert_eq!(
        try_ctl(&setups[1].endpoint(), None, "get a").unwrap(),
        "a\n1\n"
    );
}

#[test]
fn members_and_clients_use_unix_sockets_with_and_without_tls() {
    let secured = Secured::new();
    let dir = TempDir::new().unwrap();
    let url = |scheme: &str, name: &str| format!("{scheme}://{}/{name}", dir.path().display());
    let peers = [url("unix", "peer0"), url("unixs", "peer1")];
    let clients = [url("unixs", "client0"), url("unix", "client1")];
    let setups: [_; 2] = members(&secured.quorate(), "http", |number| {
        let mut args = secured.server.args("peer-");
        args.extend([
            format!("--listen-client-urls={}", clients[number]),
            format!("--listen-peer-urls={}", peers[number]),
            format!("--initial-advertise-peer-urls={}", peers[number]),
            format!("--initial-cluster=m0={},m1={}", peers[0], peers[1]),
        ]);
        args
    });
    let mut servers = start_all(&setups);
    // The files that a killed member leaves are in nobody's way.
    servers[1].kill().unwrap();
    servers[1] = setups[1].start().unwrap();
    try_ctl(&clients[1], None, "put a 1").unwrap();
    let named = secured.authority.issue_with("server", "server", |params| {
        params
            .subject_alt_names
            .push(rcgen::SanType::DnsName("client0".try_into().unwrap()));
    });
    assert_eq!(
        try_ctl(&clients[0], named.ok().as_ref(), "get a").unwrap(),
        "a\n1\n"
    );
    for server in &mut servers {
        server.terminate().unwrap();
    }
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
}

#[test]
fn http_urls_take_http_away_from_the_client_urls() {
    let http = format!("127.0.0.1:{}", free_port());
    let setup = new_member(&[]);
    let setup = with_args(setup, &[format!("--listen-client-http-urls=http://{http}")]);
    let mut server = setup.start().unwrap();
    try_ctl(&setup.endpoint(), None, "put a 1").unwrap();
    assert!(http_get(&http, "/version").contains("etcdserver"));
    // The port closes or resets the connection without a response.
    let mut socket = TcpStream::connect(setup.endpoint()).unwrap();
    let request = Request::new("GET /version").header("Connection", "close");
    assert_eq!(send(&mut socket, request.encode().as_bytes()), b"");
    server.terminate().unwrap();
    assert_has(
        &setup.log(),
        &[&format!(r#""traffic":"http","address":"{http}""#)],
    );
    let same = format!("--listen-client-http-urls=http://{}", setup.endpoint());
    let (_, log) = with_args(setup, &[same]).start_refused().unwrap();
    assert!(log.contains("cannot bind both"), "{log}");
}

#[test]
fn one_address_serves_http_and_https_and_can_be_shared() {
    let secured = Secured::new();
    let address = format!("127.0.0.1:{}", free_port());
    let args = [
        format!("--listen-client-urls=http://{address},https://{address}"),
        "--socket-reuse-port".to_owned(),
        "--socket-reuse-address".to_owned(),
    ];
    let setups = [(); 2].map(|()| with_args(ServerSetup::new(&secured.quorate()).unwrap(), &args));
    let _servers = start_all(&setups);
    try_ctl(&format!("http://{address}"), None, "put a 1").unwrap();
    try_ctl(
        &format!("https://{address}"),
        Some(&secured.server),
        "put a 1",
    )
    .unwrap();
}
