//! HTTP/1.1 with its targets. The input is the size of a read, and the bytes of a client.

use std::cell::RefCell;

use http_body_util::{BodyExt as _, Empty};
use hyper::body::{Bytes, Incoming};
use hyper::server::conn::http1::Builder;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use quorate_frontend::fuzz::parsers::http1_requests;

/// Checks that the size of the reads has no effect, and that the requests which plain hyper takes arrive unchanged.
pub(crate) fn check(input: &[u8]) -> Option<()> {
    let (read_bytes, sent) = input.split_first()?;
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = runtime.enable_time().build().expect("it needs no resource");
    runtime.block_on(async {
        let requests = http1_requests(sent, 1 << 16).await;
        let in_pieces = http1_requests(sent, 1 + usize::from(*read_bytes)).await;
        assert_eq!(requests, in_pieces);
        let of_hyper = requests_of_hyper(sent).await;
        assert!(
            requests.len() >= of_hyper.len(),
            "{requests:?} {of_hyper:?}"
        );
        for (ours, theirs) in requests.iter().zip(of_hyper) {
            assert_eq!(ours.1, theirs.1);
            // hyper cuts a target at `#`.
            let rest = ours.0.strip_prefix(&escape(&theirs.0));
            let is_same = rest.is_some_and(|rest| rest.is_empty() || rest.starts_with("%23"));
            assert!(is_same, "{ours:?} {theirs:?}");
        }
        requests.first().map(drop)
    })
}

/// Returns a target that hyper has taken with the escapes that the server gives it.
fn escape(target: &str) -> String {
    String::from_iter(target.bytes().map(|byte| match byte {
        b'"' | b'<' | b'>' | b'`' | 0x80.. => format!("%{byte:02X}"),
        _ => char::from(byte).to_string(),
    }))
}

/// Returns target and body of the requests up to the first one that has not exactly one host.
async fn requests_of_hyper(sent: &[u8]) -> Vec<(String, Vec<u8>)> {
    let seen = RefCell::new(Vec::new());
    let service = service_fn(async |request: Request<Incoming>| {
        let (head, body) = request.into_parts();
        if head.headers.get_all("host").iter().count() != 1 {
            return Err("no host");
        }
        let body = body.collect().await.or(Err("a broken body"))?.to_bytes();
        seen.borrow_mut().push((head.uri.to_string(), body.into()));
        Ok(Response::new(Empty::<Bytes>::new()))
    });
    let io = TokioIo::new(tokio::io::join(sent, tokio::io::sink()));
    // An error only ends the list.
    let _ = (Builder::new()
        .half_close(true)
        .serve_connection(io, service))
    .await;
    seen.into_inner()
}
