//! Incoming connections and their requests.
mod connection_slots;
mod extensions;
mod handlers;
mod path;
mod raft;
mod response;
mod route;
mod snapshot;
mod starting;

pub(crate) use connection_slots::ConnectionSlots;
pub(crate) use snapshot::{INCOMING_SNAPSHOTS_MAX, has_valid_checksum};
pub use starting::{Newcomer, serve_as_newcomer, serve_probes};

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use http::Request;
use hyper::body::{Body as _, Incoming};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use quorate_net::ActiveListener;
use quorate_proto::MemberId;
use tokio::sync::{mpsc, watch};

use self::connection_slots::ConnectionSlot;
use self::response::ResponseBody;
use crate::shared::Shared;
use crate::timeout::{Timer, timeout};
use crate::timeout_stream::{DeferEofGuard, TimeoutStream};

/// Default for the maximum number of incoming connections. The process may have fewer file descriptors.
pub(crate) const CONNECTIONS_MAX: usize = 1024;

/// Maximum size of the request line and headers in bytes.
const HEAD_BYTES_MAX: usize = 64 << 10;

/// Maximum number of headers. A header has at least 4 bytes (name, colon, line end), so `HEAD_BYTES_MAX` is the effective limit.
const HEADERS_MAX: usize = HEAD_BYTES_MAX / 4;

/// Pause after a failed `accept`, for example if the process has no free file descriptor.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// Number of consecutive failures per log message.
const ACCEPT_FAILURES_PER_LOG: u32 = 1_200;

/// Accepts connections until the transport is stopped, and serves each in a task of its own once it has a connection
/// slot.
///
/// # Cancel safety
///
/// Cancel safe: each connection has its own task.
pub(crate) async fn serve(shared: Arc<Shared>, listener: ActiveListener) {
    let mut stopped = shared.stopped.subscribe();
    let mut failures = 0_u32;
    loop {
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            () = wait_until_stopped(&mut stopped) => return,
        };
        match accepted {
            Ok(incoming) => {
                failures = 0;
                let slot = tokio::select! {
                    slot = shared.connection_slots.acquire() => slot,
                    () = wait_until_stopped(&mut stopped) => return,
                };
                tokio::spawn(serve_on_its_thread(Arc::clone(&shared), incoming, slot));
            }
            Err(error) => {
                if failures.is_multiple_of(ACCEPT_FAILURES_PER_LOG) {
                    tracing::warn!(error = %error, "failed to accept a peer connection");
                }
                failures = failures.wrapping_add(1);
                // The process may be out of file descriptors, so free one by closing an idle connection.
                shared.connection_slots.evict_idle();
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

/// Serves one connection. If a peer opens its `MsgApp` stream on it, the connection moves to the thread that writes the
/// entries for this peer, if there is one, so that checksums and encryption do not delay the other connections.
async fn serve_on_its_thread(
    shared: Arc<Shared>,
    incoming: quorate_net::Incoming,
    slot: ConnectionSlot,
) {
    let (on_entry_stream, mut entry_streams) = mpsc::channel(1);
    let connection = serve_connection(Arc::clone(&shared), incoming, slot, on_entry_stream);
    let mut connection = Box::pin(connection);
    let peer = tokio::select! {
        () = &mut connection => return,
        Some(peer) = entry_streams.recv() => peer,
    };
    match shared.stream_thread_of(peer) {
        Some(thread) => drop(thread.spawn(connection)),
        None => connection.await,
    }
}

/// Completes the TLS handshake, if any, and serves one connection until it closes, its `slot` is taken for another one,
/// or the transport stops. All incoming connections pass through here. If a peer opens its `MsgApp` stream,
/// `on_entry_stream` gets the peer's id.
async fn serve_connection(
    shared: Arc<Shared>,
    incoming: quorate_net::Incoming,
    slot: ConnectionSlot,
    on_entry_stream: mpsc::Sender<MemberId>,
) {
    let address = incoming.remote().map(tracing::field::display);
    let mut stopped = shared.stopped.subscribe();
    let established = tokio::select! {
        established = incoming.establish() => established,
        () = slot.wait_for_eviction() => None,
        () = wait_until_stopped(&mut stopped) => None,
    };
    let Some(stream) = established else {
        return;
    };
    let socket = TimeoutStream::new(stream, shared.config.write_timeout);
    let handler_shared = Arc::clone(&shared);
    let shared_writer = socket.shared_writer();
    let deferred_eof = socket.deferred_eof();
    let service = service_fn(|mut request: Request<Incoming>| {
        // A stream that this request opens can then write directly to the socket.
        request.extensions_mut().insert(Arc::clone(&shared_writer));
        let shared = Arc::clone(&handler_shared);
        let slot = &slot;
        let on_entry_stream = &on_entry_stream;
        // A client that has sent a complete request gets its response even if it then closes its sending side.
        let is_complete = request.body().is_end_stream();
        let eof_guard = is_complete.then(|| DeferEofGuard::begin(&deferred_eof));
        async move {
            slot.set_busy(true);
            let answer = route::handle(&shared, request).await;
            // A connection with a stream stays busy, because it carries nothing else from now on.
            let is_stream = matches!(answer.body(), ResponseBody::Stream(_));
            slot.set_busy(is_stream);
            if let ResponseBody::Stream(stream) = answer.body()
                && let Some(peer) = stream.receiver_of_entries()
            {
                let _ = on_entry_stream.try_send(peer);
            }
            drop(eof_guard);
            Ok::<_, Infallible>(answer)
        }
    });
    // An idle connection is closed after the same time as by etcd's listener.
    let serving = http1::Builder::new()
        .timer(Timer)
        .header_read_timeout(shared.config.read_timeout)
        .max_buf_size(HEAD_BYTES_MAX)
        .max_headers(HEADERS_MAX)
        .title_case_headers(true)
        .serve_connection(TokioIo::new(socket), service);
    let mut serving = std::pin::pin!(serving);
    let result_before_stop = tokio::select! {
        result = &mut serving => Some(result),
        () = slot.wait_for_eviction() => {
            tracing::debug!(address, "closed an idle connection to admit another");
            return;
        }
        () = wait_until_stopped(&mut stopped) => None,
    };
    let result = match result_before_stop {
        Some(result) => result,
        None => {
            serving.as_mut().graceful_shutdown();
            // Streams end after they have sent their queued messages. A blocked write has its own timeout.
            let write_timeout = shared.config.write_timeout;
            timeout(write_timeout, serving).await.unwrap_or(Ok(()))
        }
    };
    if let Err(error) = result {
        tracing::debug!(address, error = %error, "a peer connection was interrupted");
    }
}

/// Waits until the transport is stopped.
async fn wait_until_stopped(stopped: &mut watch::Receiver<bool>) {
    // An error means that the transport was dropped, which counts as stopped.
    let _ = stopped.wait_for(|stopped| *stopped).await;
}
