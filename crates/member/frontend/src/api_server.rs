//! Connection threads: accepting connections, serving them and shutting down.
mod pending_handshakes;
mod ticks;
mod turns;

use std::io;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use quorate_net::{Incoming, Listener};
use quorate_proto::TXN_STACK_BYTES;
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, mpsc, watch};
use tokio::task::LocalSet;

use self::pending_handshakes::PendingHandshakes;
use self::ticks::tick;
pub use self::turns::ThreadTurn;
use self::turns::TurnTimer;
use crate::Clock;
use crate::client_http::{ClientHttp, HttpOptions};
use crate::close_log::CloseLog;
use crate::connection_info::{ConnectionInfo, Traffic};
use crate::http1;
use crate::http2::Connection;
use crate::metrics::Registry;
use crate::net::{Protocol, Rewind, detect};
use crate::options::Options;
use crate::server_budgets::ServerBudgets;
use crate::service_api::Service;
use crate::thread_state::{Shutdown, ThreadState};

/// Maximum number of accepted sockets that wait for one thread.
const ACCEPTED_QUEUE_MAX: usize = 1_024;

/// Time that a new connection has to show its protocol, and then for the HTTP/2 handshake.
///
/// Source: grpc-go v1.82.1 server.go, `connectionTimeout`.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(120);
const HANDSHAKE_TOO_LONG: &str = "the handshake timed out";

/// Interval at which a full server closes connections without a known protocol.
const PERMIT_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Shortest and longest pause after a failed accept, mostly due to a lack of file descriptors.
const ACCEPT_PAUSE_MIN: Duration = Duration::from_millis(5);
const ACCEPT_PAUSE_MAX: Duration = Duration::from_secs(1);

/// Interval at which a stopping thread checks whether its connections are closed.
const DRAIN_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Time that a silent client has to confirm a shutdown, in milliseconds. Calls that it has already sent arrive in this time. It
/// repeats later ones elsewhere, since the last GOAWAY frame shows that they were not served.
const CONFIRMATION_MS: u64 = 500;

/// Time that a stopped thread waits for the threads of its blocking pool. Nobody needs their results any more, so a long task, such
/// as the hash of a large store, does not hold up the shutdown.
const BLOCKING_TASKS_TIMEOUT: Duration = Duration::from_secs(1);

/// Maximum number of connection threads: a request's token has eight bits for its thread.
pub const THREADS_MAX: usize = 256;

/// Accepted socket on its way to its thread, with the requests that it may send and its permit from the connection limit.
type Accepted = (Incoming, Traffic, OwnedSemaphorePermit);

/// API server before it starts: one [`ConnectionThread`] per thread, and a handle to stop them.
#[derive(Debug)]
pub struct ApiServer {
    /// Connection threads; each must run on a thread of its own.
    pub workers: Vec<ConnectionThread>,
    /// Handle that stops all connection threads.
    pub stop: Stop,
}

/// Handle that stops all connection threads.
#[derive(Clone, Debug)]
pub struct Stop(Arc<watch::Sender<bool>>);

impl Stop {
    pub(crate) fn new(stop: watch::Sender<bool>) -> Self {
        Self(Arc::new(stop))
    }

    /// Makes the threads accept no more connections, let calls in progress end, and return.
    pub fn stop(&self) {
        self.0.send_replace(true);
    }
}

/// Part of the API server that runs on one thread.
#[derive(Debug)]
pub struct ConnectionThread {
    index: usize,
    options: Options,
    budgets: ServerBudgets,
    clock: Clock,
    registry: Arc<Registry>,
    sockets: mpsc::Receiver<Accepted>,
    pending_handshakes: Arc<PendingHandshakes>,
    acceptor: Option<Acceptor>,
    http_options: Arc<HttpOptions>,
    release_memory: fn(),
    shutdown: Shutdown,
    stop: watch::Receiver<bool>,
}

#[derive(Debug)]
struct Acceptor {
    listeners: Vec<(Listener, Traffic)>,
    queues: Vec<mpsc::Sender<Accepted>>,
    limit: Arc<Semaphore>,
    pending_handshakes: Arc<PendingHandshakes>,
}

impl ApiServer {
    /// Prepares the API server for listeners, each with the requests that it serves.
    ///
    /// `registry` must have as many threads as `options`.
    ///
    /// # Panics
    ///
    /// If the number of threads is 0, above [`THREADS_MAX`], or different from the registry's.
    pub fn new(
        listeners: Vec<(Listener, Traffic)>,
        options: &Options,
        clock: Clock,
        registry: &Arc<Registry>,
    ) -> Self {
        let threads = options.threads;
        assert!(
            (1..=THREADS_MAX).contains(&threads),
            "the number of threads is within its limits"
        );
        let (stop, stopped) = watch::channel(false);
        let (senders, receivers): (Vec<_>, Vec<_>) = (0..threads)
            .map(|_| mpsc::channel(ACCEPTED_QUEUE_MAX))
            .unzip();
        let limit = Arc::new(Semaphore::new(
            options.max_connections.min(Semaphore::MAX_PERMITS),
        ));
        let pending_handshakes = Arc::new(PendingHandshakes::default());
        let mut acceptor = Some(Acceptor {
            listeners,
            queues: senders,
            limit,
            pending_handshakes: pending_handshakes.clone(),
        });
        let budgets = ServerBudgets::new(options);
        let workers = receivers
            .into_iter()
            .enumerate()
            .map(|(index, sockets)| ConnectionThread {
                index,
                options: options.clone(),
                budgets: budgets.clone(),
                clock,
                registry: registry.clone(),
                sockets,
                pending_handshakes: pending_handshakes.clone(),
                // Only the first thread gets the acceptor.
                acceptor: acceptor.take(),
                http_options: Arc::default(),
                release_memory: || {},
                shutdown: Shutdown::Confirmed,
                stop: stopped.clone(),
            })
            .collect();
        Self {
            workers,
            stop: Stop::new(stop),
        }
    }

    /// Sets the function with which a connection thread that is not busy returns its free memory to the system.
    pub fn set_memory_release(&mut self, release: fn()) {
        for worker in &mut self.workers {
            worker.release_memory = release;
        }
    }

    /// Makes a stop close each connection after its last response, without waiting for its client. That client may run on the very
    /// thread that waits for the stop.
    pub fn stop_without_clients(&mut self) {
        for worker in &mut self.workers {
            worker.shutdown = Shutdown::Unconfirmed;
        }
    }

    /// Sets the options for HTTP requests other than gRPC. By default, the JSON gateway is served, for all origins and
    /// hosts.
    pub fn set_http_options(&mut self, options: HttpOptions) {
        let options = Arc::new(options);
        for worker in &mut self.workers {
            worker.http_options = options.clone();
        }
    }
}

impl ConnectionThread {
    /// Returns the index of this connection thread, from 0.
    pub fn index(&self) -> usize {
        self.index
    }

    /// Serves connections on this thread until the API server is stopped. `make` creates the service. It runs inside
    /// the thread's runtime and task set, and may spawn local tasks.
    ///
    /// # Errors
    ///
    /// If the operating system cannot create the runtime.
    pub fn run<S: Service>(self, make: impl FnOnce() -> S) -> io::Result<()> {
        self.run_timed(make, |_| {})
    }

    /// Serves connections as [`ConnectionThread::run`] does, and calls `on_turn` after each turn of the thread.
    ///
    /// # Errors
    ///
    /// As [`ConnectionThread::run`].
    pub fn run_timed<S: Service>(
        self,
        make: impl FnOnce() -> S,
        on_turn: impl FnMut(ThreadTurn),
    ) -> io::Result<()> {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .thread_stack_size(TXN_STACK_BYTES)
            .build()?;
        let local = LocalSet::new();
        let thread = ThreadState::with_budgets(
            self.options.clone(),
            self.budgets.clone(),
            self.clock,
            self.registry.thread(self.index),
        );
        let timer = Rc::new(TurnTimer::default());
        let tasks = local.run_until(async {
            let service = Rc::new(make());
            self.serve(thread, service, &timer).await;
        });
        runtime.block_on(timer.time_thread(pin!(tasks), on_turn));
        drop(local);
        runtime.shutdown_timeout(BLOCKING_TASKS_TIMEOUT);
        Ok(())
    }

    /// Starts the tick and, on the first thread, the accepting of connections. Serves each socket of this thread in a task of
    /// its own. After the stop, stops the service and waits at most `drain_ms` for the connections to close.
    async fn serve<S: Service>(
        mut self,
        thread: Rc<ThreadState>,
        service: Rc<S>,
        timer: &Rc<TurnTimer>,
    ) {
        tokio::task::spawn_local(tick(thread.clone(), service.clone(), self.release_memory));
        if let Some(acceptor) = self.acceptor.take() {
            acceptor.start(&thread.log, &self.stop);
        }
        let mut stop = self.stop.clone();
        let http = Rc::new(ClientHttp::new(
            service.clone(),
            thread.clone(),
            self.http_options.clone(),
            stop.clone(),
        ));
        loop {
            let (incoming, traffic, permit) = tokio::select! {
                accepted = self.sockets.recv() => match accepted {
                    Some(accepted) => accepted,
                    None => break,
                },
                _ = stop.wait_for(|stop| *stop) => break,
            };
            let thread = thread.clone();
            let service = service.clone();
            let stop = self.stop.clone();
            let http = http.clone();
            let timer = timer.clone();
            let evicted = self.pending_handshakes.add();
            tokio::task::spawn_local(async move {
                let _permit = permit;
                let remote = incoming.remote();
                let task = pin!(serve_connection(
                    incoming, traffic, thread, service, http, stop, evicted
                ));
                timer.time_connection(remote, task).await;
            });
        }
        service.stop();
        drain(&thread, self.shutdown).await;
    }
}

/// Asks all connections to shut down, and waits until they are closed, at most [`Options::drain_ms`]. Only calls and responses in
/// flight get that time: a connection without any is closed after [`CONFIRMATION_MS`].
async fn drain(thread: &Rc<ThreadState>, shutdown: Shutdown) {
    let began_ms = thread.now_ms.advance();
    let until_ms = began_ms.saturating_add(thread.options.drain_ms);
    thread.drain(shutdown);
    while thread.connection_count() > 0 {
        let now_ms = thread.now_ms.advance();
        if now_ms >= until_ms {
            return;
        }
        if now_ms >= began_ms + CONFIRMATION_MS {
            thread.close_connections_idle_since(now_ms - CONFIRMATION_MS);
        }
        tokio::time::sleep(DRAIN_POLL_INTERVAL).await;
    }
}

/// Performs the TLS handshake of a connection if it has one, detects its protocol, and serves it if `traffic` allows that
/// protocol. Until the protocol is known, the connection closes when the server stops, or when `evicted` is notified to
/// make room for another connection.
///
/// # Cancel safety
///
/// Dropping it drops the connection.
async fn serve_connection<S: Service>(
    incoming: Incoming,
    traffic: Traffic,
    thread: Rc<ThreadState>,
    service: Rc<S>,
    http: Rc<ClientHttp<S>>,
    mut stop: watch::Receiver<bool>,
    evicted: Arc<Notify>,
) {
    let remote = incoming.remote();
    let log_close = |reason| thread.log.closed(remote, reason);
    // The box frees the memory of the handshake for the rest of the connection's life.
    let greeting = Box::pin(async {
        let mut io = incoming.establish().await?;
        let detected = detect(&mut io).await.ok()??;
        Some((io, detected))
    });
    let detected = tokio::select! {
        greeting = tokio::time::timeout(HANDSHAKE_TIMEOUT, greeting) => greeting,
        () = evicted.notified() => return log_close("evicted before its first request to admit another connection"),
        _ = stop.wait_for(|stop| *stop) => return,
    };
    // Dropping this takes the connection off the list of those that may be evicted.
    drop(evicted);
    let (io, (protocol, first_bytes)) = match detected {
        Ok(Some(detected)) => detected,
        Ok(None) => return,
        Err(_) => return log_close(HANDSHAKE_TOO_LONG),
    };
    let client = Rc::new(ConnectionInfo::new(&io, remote, traffic));
    let io = Rewind::new(first_bytes.freeze(), io);
    // The boxes keep each connection from paying for the state of the other protocol.
    match protocol {
        Protocol::Http1 if client.traffic == Traffic::Grpc => {
            log_close("HTTP/1.1 on a gRPC-only port")
        }
        // Without TLS, HTTP/2 is only for gRPC.
        Protocol::Http2 if client.traffic == Traffic::Http && !client.is_tls => {
            log_close("gRPC on an HTTP-only port")
        }
        Protocol::Http1 => {
            let _live = thread.begin_connection();
            Box::pin(http1::serve_client(io, client, http, thread.clone(), stop)).await;
        }
        Protocol::Http2 if thread.budgets.dismissals.take(client.remote.ip()) => {}
        Protocol::Http2 => {
            let open = Connection::open(io, client, service, http, thread.clone());
            let open = Box::pin(tokio::time::timeout(HANDSHAKE_TIMEOUT, open));
            match open.await {
                Ok(Some(connection)) => connection.serve().await,
                Ok(None) => {}
                Err(_) => log_close(HANDSHAKE_TOO_LONG),
            }
        }
    }
}

impl Acceptor {
    /// Spawns a task for each listening socket. The tasks end and close their sockets when `stop` becomes true.
    fn start(self, log: &Rc<CloseLog>, stop: &watch::Receiver<bool>) {
        for (listener, traffic) in self.listeners {
            let workers = self.queues.clone();
            let limit = self.limit.clone();
            let pending_handshakes = self.pending_handshakes.clone();
            let mut stop = stop.clone();
            let log = log.clone();
            tokio::task::spawn_local(async move {
                tokio::select! {
                    () = accept(listener, traffic, workers, limit, pending_handshakes, &log) => {}
                    _ = stop.wait_for(|stop| *stop) => {}
                }
            });
        }
    }
}

/// Accepts connections forever and distributes them to the threads in turn. At the connection limit it waits, and closes old
/// connections whose protocol is not known yet. Returns at once if the listener cannot be registered.
async fn accept(
    listener: Listener,
    traffic: Traffic,
    queues: Vec<mpsc::Sender<Accepted>>,
    limit: Arc<Semaphore>,
    pending_handshakes: Arc<PendingHandshakes>,
    log: &CloseLog,
) {
    let Ok(listener) = listener.register() else {
        return;
    };
    let mut pause = ACCEPT_PAUSE_MIN;
    let mut next_thread: usize = 0;
    loop {
        let incoming = match listener.accept().await {
            Ok(incoming) => incoming,
            Err(_) => {
                log.waiting(
                    None,
                    "accept failed; the process may have too many open files",
                );
                // Closing a connection that has not shown its protocol yet frees a file descriptor.
                pending_handshakes.close_oldest();
                tokio::time::sleep(pause).await;
                pause = (pause * 2).min(ACCEPT_PAUSE_MAX);
                continue;
            }
        };
        pause = ACCEPT_PAUSE_MIN;
        let remote = incoming.remote();
        if limit.available_permits() == 0 {
            log.waiting(
                remote,
                "too many connections; raise the open file limit (ulimit -n)",
            );
        }
        let Some(permit) = wait_for_permit(&limit, &pending_handshakes).await else {
            return;
        };
        next_thread = next_thread.wrapping_add(1);
        if !dispatch(&queues, next_thread, (incoming, traffic, permit)) {
            log.closed(remote, "too many new connections are waiting for a thread");
        }
    }
}

/// Waits until the connection limit admits another connection, and meanwhile closes old connections whose protocol is not
/// known yet. Returns `None` if the semaphore is closed.
async fn wait_for_permit(
    limit: &Arc<Semaphore>,
    pending_handshakes: &PendingHandshakes,
) -> Option<OwnedSemaphorePermit> {
    loop {
        if limit.available_permits() == 0 {
            pending_handshakes.close_oldest();
        }
        let acquire = limit.clone().acquire_owned();
        if let Ok(acquired) = tokio::time::timeout(PERMIT_POLL_INTERVAL, acquire).await {
            return acquired.ok();
        }
    }
}

/// Sends a socket to the next thread whose queue has room. If all queues are full, the socket is closed: the threads
/// are overloaded, and the accepting thread must not wait since it serves connections too. Returns false then.
fn dispatch(queues: &[mpsc::Sender<Accepted>], next_thread: usize, mut accepted: Accepted) -> bool {
    for offset in 0..queues.len() {
        let queue = &queues[(next_thread + offset) % queues.len()];
        match queue.try_send(accepted) {
            Ok(()) => return true,
            Err(TrySendError::Full(unsent) | TrySendError::Closed(unsent)) => accepted = unsent,
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn socket_goes_to_thread_with_queue_space_or_is_closed() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let listener = Listener::from(listener).register().unwrap();
        let limit = Arc::new(Semaphore::new(10));
        let (first, mut at_first) = mpsc::channel(1);
        let (second, mut at_second) = mpsc::channel(1);
        let queues = [first, second];
        for _ in 0..3 {
            let _client = std::net::TcpStream::connect(address).unwrap();
            let incoming = listener.accept().await.unwrap();
            let permit = limit.clone().try_acquire_owned().unwrap();
            dispatch(&queues, 0, (incoming, Traffic::GrpcAndHttp, permit));
        }
        assert!(at_first.try_recv().is_ok() && at_first.try_recv().is_err());
        assert!(at_second.try_recv().is_ok() && at_second.try_recv().is_err());
        assert_eq!(limit.available_permits(), 10, "the third is closed");
    }
}
