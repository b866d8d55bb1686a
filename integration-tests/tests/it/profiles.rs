//! Tests of the endpoints under `/debug/pprof/`.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::process::Command;

use quorate_integration_tests::http1::{Request, http_get};
use quorate_integration_tests::{Client, ServerSetup};

use crate::launch::start_member;

/// Number of one-second profiles after which a busy server must have been seen.
const ATTEMPTS_MAX: usize = 30;

fn request(setup: &ServerSetup, name: &str) -> TcpStream {
    let mut socket = TcpStream::connect(setup.endpoint()).unwrap();
    let request = Request::new(format!("GET /debug/pprof{name}")).encode_as("HTTP/1.0");
    socket.write_all(request.as_bytes()).unwrap();
    socket
}

/// Returns the header and the body of a response.
fn response(mut socket: TcpStream) -> (String, Vec<u8>) {
    let mut bytes = Vec::new();
    socket.read_to_end(&mut bytes).unwrap();
    let end = bytes
        .windows(4)
        .position(|window| window == b"\r\n\r\n")
        .unwrap();
    let body = bytes.split_off(end + 4);
    (String::from_utf8(bytes).unwrap(), body)
}

fn text(setup: &ServerSetup, name: &str) -> String {
    http_get(&setup.endpoint(), &format!("/debug/pprof{name}"))
}

/// Sends puts until `fetch` returns a text with all these parts.
async fn fetch_under_load(
    setup: &ServerSetup,
    parts: &'static [&str],
    fetch: impl Fn() -> String + Send + 'static,
) {
    let client = Client::connect(&setup.endpoint()).await.unwrap();
    let fetched = tokio::task::spawn_blocking(move || {
        let mut text = String::new();
        for _ in 0..ATTEMPTS_MAX {
            text = fetch();
            if parts.iter().all(|part| text.contains(part)) {
                return;
            }
        }
        panic!("{parts:?} are not all in\n{text}");
    });
    while !fetched.is_finished() {
        client.put("a", vec![0; 16 << 10]).await.unwrap();
    }
    fetched.await.unwrap();
}

#[tokio::test]
async fn profiles_of_busy_server_name_its_threads_and_functions() {
    let (setup, _server) = start_member(&["--enable-pprof", "--unsafe-no-fsync"]);
    for (name, parts) in [
        (
            "profile?seconds=1&debug=1",
            &["# samples cpu", " engine\n", "raft_loop::", "thread_start"][..],
        ),
        ("heap?debug=1", &["inuse_space", "raft_loop::"]),
        ("allocs?seconds=1&debug=1", &["alloc_space", "raft_loop::"]),
    ] {
        let endpoint = setup.endpoint();
        let path = format!("/debug/pprof/{name}");
        fetch_under_load(&setup, parts, move || http_get(&endpoint, &path)).await;
    }
}

/// Go builds its tool at the first use, which takes a while. So this runs only together with the reference etcd.
#[tokio::test]
#[ignore = "needs Go"]
async fn go_tool_opens_profiles() {
    let (setup, _server) = start_member(&["--enable-pprof", "--unsafe-no-fsync"]);
    for (name, parts) in [
        ("profile?seconds=1", &["Type: cpu", "raft_loop::"][..]),
        ("heap", &["Type: inuse_space", "raft_loop::"]),
        ("allocs", &["Type: alloc_space", "raft_loop::"]),
        ("goroutine", &["Type: threads", "engine"]),
    ] {
        let url = format!("http://{}/debug/pprof/{name}", setup.endpoint());
        let dir = tempfile::tempdir().unwrap();
        let top = move || {
            let mut go = Command::new("go");
            let output = go
                .args(["tool", "pprof", "-top", &url])
                .env("PPROF_TMPDIR", dir.path())
                .output()
                .unwrap();
            assert!(output.status.success(), "{output:?}");
            String::from_utf8(output.stdout).unwrap()
        };
        fetch_under_load(&setup, parts, top).await;
    }
}

#[test]
fn profiles_are_served_only_when_enabled() {
    let (setup, _server) = start_member(&[]);
    for name in ["", "/", "/heap", "/cmdline", "/profile?seconds=1"] {
        assert!(
            text(&setup, name).ends_with("404 page not found\n"),
            "{name}"
        );
    }
}

#[test]
fn debug_level_enables_endpoints_and_bad_requests_get_reasons() {
    // Tracing is off, so the address only puts a password into the command line.
    let secret = "--distributed-tracing-address=http://root:opensesame@127.0.0.1:1";
    let (setup, _server) = start_member(&["--log-level=debug", secret]);
    for (name, status, part) in [
        ("", 307, "Location: /debug/pprof/"),
        ("/", 200, "href=\"heap?debug=1\""),
        ("/cmdline", 200, "\0--log-level=debug\0"),
        ("/symbol", 200, "num_symbols: 0"),
        ("/threadcreate?debug=1", 200, "\n1 engine\n"),
        ("/mutex", 404, "only in Go programs"),
        ("/other", 404, "X-Go-Pprof: 1"),
        ("/heap?seconds=-1", 400, "must be a positive integer"),
        ("/profile?seconds=601", 400, "must be at most 600"),
    ] {
        let text = text(&setup, name);
        assert!(
            text.starts_with(&format!("HTTP/1.0 {status} ")) && text.contains(part),
            "{name}: {text}"
        );
        assert!(!text.contains("opensesame"), "{text}");
    }
    let (head, body) = response(request(&setup, "/heap"));
    assert!(head.contains("attachment; filename=\"heap\""), "{head}");
    assert_eq!(body[..2], [0x1f, 0x8b], "the body is compressed with gzip");
}

#[test]
fn second_cpu_profile_is_rejected_and_first_does_not_delay_shutdown() {
    let (setup, mut server) = start_member(&["--enable-pprof"]);
    let (sender, responses) = std::sync::mpsc::channel();
    for _ in 0..2 {
        let socket = request(&setup, "/profile?seconds=600");
        let sender = sender.clone();
        std::thread::spawn(move || sender.send(String::from_utf8(response(socket).1).unwrap()));
    }
    let rejection = "Could not enable CPU profiling: cpu profiling already in use\n";
    assert_eq!(responses.recv().unwrap(), rejection);
    server.terminate().unwrap();
    assert_eq!(responses.recv().unwrap(), "The server is stopping\n");
}

#[test]
fn memory_of_the_symbols_is_returned_after_a_profile() {
    const KEPT_BYTES_MAX: u64 = 20 << 20;
    let (setup, server) = start_member(&["--enable-pprof"]);
    let before = server.resident_bytes().unwrap();
    assert!(text(&setup, "/heap?debug=1").starts_with("HTTP/1.0 200 "));
    let after = server.resident_bytes().unwrap();
    assert!(after < before + KEPT_BYTES_MAX, "{before} to {after}");
}
