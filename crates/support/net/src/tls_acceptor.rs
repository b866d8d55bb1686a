//! TLS handshakes of accepted connections: their limits, their threads, and the log of rejections.
use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::Arc;

use parking_lot::Mutex;
use quorate_tls::{HANDSHAKE_TIMEOUT, Rejection, ServerTls, go_error_text};
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::task::JoinSet;

use crate::read_ahead::ReadAhead;
use crate::socket::Socket;
use crate::stream::Stream;

/// Largest number of unfinished handshakes. One more closes the oldest. Each can hold a message of up to 64 KiB.
const UNFINISHED_MAX: usize = 8_192;

/// First byte of a TLS connection: the content type of a handshake record.
const HANDSHAKE_RECORD: u8 = 22;

/// Performs the TLS handshakes of listeners. Clones share the limit of unfinished handshakes.
///
/// A connection gets no memory for TLS before its first byte. Its handshake then runs on another thread, since a signature takes
/// as long as hundreds of requests.
#[derive(Clone, Debug)]
pub struct TlsAcceptor(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    tls: ServerTls,
    endpoint: &'static str,
    runtimes: Vec<Handle>,
    unfinished_max: usize,
    unfinished: Mutex<Unfinished>,
}

#[derive(Debug, Default)]
struct Unfinished {
    started: usize,
    /// Handshakes by the order of their start. Dropping the sender closes the connection.
    handshakes: BTreeMap<usize, oneshot::Sender<()>>,
}

/// Removes a handshake from the unfinished ones when it is dropped.
struct UnfinishedGuard<'a> {
    shared: &'a Shared,
    /// Position of the handshake in the order of their starts.
    number: usize,
}

impl Drop for UnfinishedGuard<'_> {
    fn drop(&mut self) {
        self.shared
            .unfinished
            .lock()
            .handshakes
            .remove(&self.number);
    }
}

impl TlsAcceptor {
    /// Creates an acceptor. `endpoint` is `client`, `peer` or `metrics` in the log. The handshakes run on `runtimes` in turn, which
    /// need time and I/O.
    ///
    /// # Panics
    ///
    /// If there is no runtime.
    #[must_use]
    pub fn new(tls: ServerTls, endpoint: &'static str, runtimes: Vec<Handle>) -> Self {
        Self::with_limit(tls, endpoint, runtimes, UNFINISHED_MAX)
    }

    pub(crate) fn with_limit(
        tls: ServerTls,
        endpoint: &'static str,
        runtimes: Vec<Handle>,
        unfinished_max: usize,
    ) -> Self {
        assert!(!runtimes.is_empty(), "handshakes need a runtime");
        Self(Arc::new(Shared {
            tls,
            endpoint,
            runtimes,
            unfinished_max,
            unfinished: Mutex::default(),
        }))
    }

    /// Returns the certificates and rules of the handshakes.
    #[must_use]
    pub fn tls(&self) -> &ServerTls {
        &self.0.tls
    }

    /// Performs the TLS handshake, or with `allows_plain` also accepts a client that does not begin one. Logs the
    /// reason and returns `None` if the handshake fails, takes too long, or is evicted by newer ones.
    ///
    /// # Cancel safety
    ///
    /// Dropping it closes the connection.
    pub(crate) async fn accept(
        &self,
        socket: Socket,
        remote: Option<SocketAddr>,
        allows_plain: bool,
    ) -> Option<Stream> {
        let (guard, evicted) = self.0.begin();
        let handshake = self.0.handshake(guard.number, socket, remote, allows_plain);
        let failed = |kind, text| Err(io::Error::new(kind, text).into());
        let result = tokio::select! {
            result = handshake => result,
            () = tokio::time::sleep(HANDSHAKE_TIMEOUT) => failed(ErrorKind::TimedOut, "TLS handshake timeout"),
            _ = evicted => failed(ErrorKind::Other, "too many unfinished TLS handshakes"),
        };
        match result {
            Ok(stream) => Some(stream),
            Err(rejection) => {
                self.0.log(remote, &rejection);
                None
            }
        }
    }
}

impl Shared {
    /// Registers an unfinished handshake until the guard is dropped, and evicts the oldest if there are too many. The
    /// receiver becomes ready when this handshake is evicted.
    fn begin(&self) -> (UnfinishedGuard<'_>, oneshot::Receiver<()>) {
        let (sender, evicted) = oneshot::channel();
        let mut unfinished = self.unfinished.lock();
        if unfinished.handshakes.len() >= self.unfinished_max {
            unfinished.handshakes.pop_first();
        }
        let number = unfinished.started;
        unfinished.started += 1;
        unfinished.handshakes.insert(number, sender);
        let guard = UnfinishedGuard {
            shared: self,
            number,
        };
        (guard, evicted)
    }

    /// Waits for the first byte, and runs the TLS handshake on the runtime that `number` selects. With `allows_plain`,
    /// a connection that does not begin with TLS is returned as it is.
    async fn handshake(
        &self,
        number: usize,
        socket: Socket,
        remote: Option<SocketAddr>,
        allows_plain: bool,
    ) -> Result<Stream, Rejection> {
        if socket.peek().await? != HANDSHAKE_RECORD && allows_plain {
            return Ok(socket.into());
        }
        // The socket stays registered with this thread's runtime, which wakes the task on the other one.
        let tls = self.tls.clone();
        let address = remote.map(|remote| remote.ip());
        let handshake = async move {
            let stream = tls.accept_from(ReadAhead::new(socket), address).await;
            stream.map(|stream| Stream::accepted(stream, &tls))
        };
        // Unlike a `JoinHandle`, a `JoinSet` aborts its task when it is dropped, so a canceled handshake closes its
        // socket.
        let mut task = JoinSet::new();
        task.spawn_on(handshake, &self.runtimes[number % self.runtimes.len()]);
        let joined = task.join_next().await.expect("the set has a task");
        joined.map_err(io::Error::other)?
    }

    /// Logs a rejection as a warning. A client that just closes its connection, as port probes do, is logged at debug
    /// level.
    ///
    /// Source: etcd v3.7.1 server/embed/config_logging.go `logTLSHandshakeFailureFunc`.
    fn log(&self, remote: Option<SocketAddr>, rejection: &Rejection) {
        let remote = remote.map_or_else(|| "@".to_owned(), |remote| remote.to_string());
        let error = go_error_text(&rejection.error);
        let endpoint = self.endpoint;
        if rejection.error.kind() == ErrorKind::UnexpectedEof {
            return tracing::debug!(
                "remote-addr" = remote,
                error,
                "rejected connection on {endpoint} endpoint"
            );
        }
        let addresses: Vec<_> = rejection
            .ip_addresses
            .iter()
            .map(ToString::to_string)
            .collect();
        let joined = |list: &[String]| (!list.is_empty()).then(|| list.join(","));
        tracing::warn!(
            "remote-addr" = remote,
            "server-name" = rejection.server_name,
            "ip-addresses" = joined(&addresses),
            "dns-names" = joined(&rejection.dns_names),
            error,
            "rejected connection on {endpoint} endpoint"
        );
    }
}
