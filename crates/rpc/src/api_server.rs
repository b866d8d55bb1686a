//! Connection threads: accepting connections, serving them and shutting down.
use std::collections::VecDeque;
use std::io;
use std::net::TcpListener;
use std::rc::Rc;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quorate_proto::TXN_STACK_BYTES;
use rustix::net::sockopt;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, mpsc, watch};
use tokio::task::LocalSet;

use crate::client_http::{ClientHttp, HttpOptions};
use crate::clock::Clock;
use crate::connection_info::{ConnectionInfo, Traffic};
use crate::http1;
use crate::http2::Connection;
use crate::metrics::Registry;
use crate::net::{Protocol, Rewind, detect};
use crate::options::Options;
use crate::service_api::Service;
use crate::thread_state::{TICK_MS, ThreadState};

/// Maximum number of accepted sockets that wait for one thread.
const ACCEPTED_QUEUE_MAX: usize = 1_024;

/// Time that a new connection has to show its protocol, and then for the HTTP/2 handshake.
///
/// Source: grpc-go v1.82.1 server.go, `connectionTimeout`.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(120);

/// Minimum age of a connection without a known protocol that may be closed to make room for another.
const EVICTABLE_AFTER: Duration = Duration::from_millis(250);
/// Interval at which a full server closes such connections.
const PERMIT_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Shortest and longest pause after a failed accept, mostly due to a lack of file descriptors.
const ACCEPT_PAUSE_MIN: Duration = Duration::from_millis(5);
const ACCEPT_PAUSE_MAX: Duration = Duration::from_secs(1);

/// TCP keep-alive: idle time before the first probe, interval between probes, and number of probes.
const TCP_KEEPALIVE_IDLE: Duration = Duration::from_secs(30);
const TCP_KEEPALIVE_INTERVAL: Duration = Duration::from_secs(15);
const TCP_KEEPALIVE_COUNT: u32 = 9;

/// Interval at which a stopping thread checks whether its connections are closed.
const DRAIN_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Maximum number of connection threads: a request's token has eight bits for its thread.
pub const THREADS_MAX: usize = 256;

/// Accepted socket on its way to its thread, with its permit from the connection limit.
type Accepted = (std::net::TcpStream, OwnedSemaphorePermit);

/// Connections whose protocol is not known yet, oldest first, each with its start time. The oldest is closed if there
/// is no room for another connection.
#[derive(Debug, Default)]
struct PendingHandshakes(Mutex<VecDeque<(Instant, Weak<Notify>)>>);

impl PendingHandshakes {
    /// Length of the list from which on finished entries are removed before it grows.
    const PRUNE_LEN_MIN: usize = 1_024;

    /// Adds a connection. It must close when the returned `Notify` is notified, and leaves the list by dropping it.
    fn add(&self) -> Arc<Notify> {
        let close = Arc::new(Notify::new());
        let mut pending = self.0.lock();
        if pending.len() >= Self::PRUNE_LEN_MIN && pending.len() == pending.capacity() {
            pending.retain(|(_, end)| end.strong_count() > 0);
        }
        pending.push_back((Instant::now(), Arc::downgrade(&close)));
        close
    }

    fn close_oldest(&self) {
        let mut pending = self.0.lock();
        let is_old = |(since, _): &mut (Instant, _)| since.elapsed() >= EVICTABLE_AFTER;
        while let Some((_, end)) = pending.pop_front_if(is_old) {
            if let Some(end) = end.upgrade() {
                return end.notify_one();
            }
        }
    }
}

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
    clock: Clock,
    registry: Arc<Registry>,
    sockets: mpsc::Receiver<Accepted>,
    pending_handshakes: Arc<PendingHandshakes>,
    acceptor: Option<Acceptor>,
    http_options: Arc<HttpOptions>,
    stop: watch::Receiver<bool>,
}

#[derive(Debug)]
struct Acceptor {
    listeners: Vec<TcpListener>,
    queues: Vec<mpsc::Sender<Accepted>>,
    limit: Arc<Semaphore>,
    pending_handshakes: Arc<PendingHandshakes>,
}

impl ApiServer {
    /// Prepares the API server for sockets that already listen.
    ///
    /// `registry` must have as many threads as `options`.
    ///
    /// # Errors
    ///
    /// If the sockets cannot be made non-blocking.
    ///
    /// # Panics
    ///
    /// If the number of threads is 0, above [`THREADS_MAX`], or different from the registry's.
    pub fn new(
        listeners: Vec<TcpListener>,
        options: &Options,
        clock: Clock,
        registry: &Arc<Registry>,
    ) -> io::Result<Self> {
        let threads = options.threads;
        assert!(
            (1..=THREADS_MAX).contains(&threads),
            "the number of threads is within its limits"
        );
        for listener in &listeners {
            listener.set_nonblocking(true)?;
        }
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
        let workers = receivers
            .into_iter()
            .enumerate()
            .map(|(index, sockets)| ConnectionThread {
                index,
                options: options.clone(),
                clock,
                registry: registry.clone(),
                sockets,
                pending_handshakes: pending_handshakes.clone(),
                acceptor: acceptor.take(),
                http_options: Arc::default(),
                stop: stopped.clone(),
            })
            .collect();
        Ok(Self {
            workers,
            stop: Stop::new(stop),
        })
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
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .thread_stack_size(TXN_STACK_BYTES)
            .build()?;
        let local = LocalSet::new();
        let thread = ThreadState::new(
            self.options.clone(),
            self.clock,
            self.registry.thread(self.index),
        );
        local.block_on(&runtime, async move {
            let service = Rc::new(make());
            self.serve(thread, service).await;
        });
        drop(local);
        // Nobody waits for the results of blocking tasks any more, so the shutdown does not wait for them either.
        runtime.shutdown_background();
        Ok(())
    }

    async fn serve<S: Service>(mut self, thread: Rc<ThreadState>, service: Rc<S>) {
        tokio::task::spawn_local(tick(thread.clone(), service.clone()));
        if let Some(acceptor) = self.acceptor.take() {
            acceptor.start(&self.stop);
        }
        let mut stop = self.stop.clone();
        let http = Rc::new(ClientHttp::new(
            service.clone(),
            thread.clone(),
            self.http_options.clone(),
            stop.clone(),
        ));
        loop {
            let (socket, permit) = tokio::select! {
                accepted = self.sockets.recv() => match accepted {
                    Some(accepted) => accepted,
                    None => break,
                },
                _ = stop.wait_for(|stop| *stop) => break,
            };
            // A socket is closed by dropping it if the runtime rejects it or its client is gone.
            let Ok(socket) = TcpStream::from_std(socket) else {
                continue;
            };
            let Ok(remote) = socket.peer_addr() else {
                continue;
            };
            let client = Rc::new(ConnectionInfo::plain(remote));
            let (thread, service, stop) = (thread.clone(), service.clone(), self.stop.clone());
            let http = http.clone();
            let evicted = self.pending_handshakes.add();
            tokio::task::spawn_local(async move {
                let _permit = permit;
                serve_connection(socket, client, thread, (service, http), stop, evicted).await;
            });
        }
        service.stop();
        drain(&thread).await;
    }
}

async fn tick<S: Service>(thread: Rc<ThreadState>, service: Rc<S>) {
    let mut interval = tokio::time::interval(Duration::from_millis(TICK_MS));
    interval.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        interval.tick().await;
        thread.tick();
        service.tick(thread.now_ms.get());
    }
}

/// Waits until all connections are closed, at most [`Options::drain_ms`].
async fn drain(thread: &Rc<ThreadState>) {
    let until_ms = thread
        .clock
        .now_ms()
        .saturating_add(thread.options.drain_ms);
    thread.drain();
    while thread.connection_count() > 0 && thread.clock.now_ms() < until_ms {
        tokio::time::sleep(DRAIN_POLL_INTERVAL).await;
    }
}

/// Detects the protocol of a connection and serves it. Until the protocol is known, the connection may be closed to make
/// room for another.
///
/// # Cancel safety
///
/// Dropping it drops the connection.
pub(crate) async fn serve_connection<S, T>(
    mut io: T,
    client: Rc<ConnectionInfo>,
    thread: Rc<ThreadState>,
    (service, http): (Rc<S>, Rc<ClientHttp<S>>),
    mut stop: watch::Receiver<bool>,
    evicted: Arc<Notify>,
) where
    S: Service,
    T: AsyncRead + AsyncWrite + Unpin + std::fmt::Debug + 'static,
{
    let detected = tokio::select! {
        greeting = tokio::time::timeout(HANDSHAKE_TIMEOUT, detect(&mut io)) => greeting,
        () = evicted.notified() => return,
        _ = stop.wait_for(|stop| *stop) => return,
    };
    drop(evicted);
    let Ok(Ok(Some((protocol, first)))) = detected else {
        return;
    };
    let io = Rewind::new(first.freeze(), io);
    match protocol {
        Protocol::Http1 if client.traffic == Traffic::Grpc => {}
        // Without TLS, HTTP/2 is only for gRPC.
        Protocol::Http2 if client.traffic == Traffic::Http && !client.is_tls => {}
        Protocol::Http1 => {
            let _live = thread.begin_connection();
            http1::serve_client(io, client, http, thread.clone(), stop).await;
        }
        Protocol::Http2 => {
            let open = tokio::time::timeout(
                HANDSHAKE_TIMEOUT,
                Connection::open(io, client, (service, http), thread.clone()),
            );
            if let Ok(Some(connection)) = open.await {
                connection.serve().await;
            }
        }
    }
}

impl Acceptor {
    /// Spawns a task for each listening socket. The tasks end and close their sockets when `stop` becomes true.
    fn start(self, stop: &watch::Receiver<bool>) {
        for listener in self.listeners {
            let (workers, limit) = (self.queues.clone(), self.limit.clone());
            let (pending_handshakes, mut stop) = (self.pending_handshakes.clone(), stop.clone());
            tokio::task::spawn_local(async move {
                tokio::select! {
                    () = accept(listener, workers, limit, pending_handshakes) => {}
                    _ = stop.wait_for(|stop| *stop) => {}
                }
            });
        }
    }
}

/// Accepts connections forever and distributes them to the threads in turn.
async fn accept(
    listener: TcpListener,
    queues: Vec<mpsc::Sender<Accepted>>,
    limit: Arc<Semaphore>,
    pending_handshakes: Arc<PendingHandshakes>,
) {
    let Ok(listener) = tokio::net::TcpListener::from_std(listener) else {
        return;
    };
    let mut pause = ACCEPT_PAUSE_MIN;
    let mut next: usize = 0;
    loop {
        let socket = match listener.accept().await {
            Ok((socket, _)) => socket,
            Err(_) => {
                pending_handshakes.close_oldest();
                tokio::time::sleep(pause).await;
                pause = (pause * 2).min(ACCEPT_PAUSE_MAX);
                continue;
            }
        };
        pause = ACCEPT_PAUSE_MIN;
        let permit = loop {
            if limit.available_permits() == 0 {
                pending_handshakes.close_oldest();
            }
            match tokio::time::timeout(PERMIT_POLL_INTERVAL, limit.clone().acquire_owned()).await {
                Ok(Ok(permit)) => break permit,
                Ok(Err(_)) => return,
                Err(_) => {}
            }
        };
        set_socket_options(&socket);
        let Ok(socket) = socket.into_std() else {
            continue;
        };
        next = next.wrapping_add(1);
        dispatch(&queues, next, (socket, permit));
    }
}

/// Sends a socket to the next thread whose queue has room. If all queues are full, the socket is closed: the threads
/// are overloaded, and the accepting thread must not wait since it serves connections too.
fn dispatch(queues: &[mpsc::Sender<Accepted>], next: usize, mut accepted: Accepted) {
    for at in 0..queues.len() {
        match queues[(next + at) % queues.len()].try_send(accepted) {
            Ok(()) => return,
            Err(TrySendError::Full(back) | TrySendError::Closed(back)) => accepted = back,
        }
    }
}

/// Sets the socket options that etcd sets on every connection. Errors are ignored: such a socket is broken, and fails
/// again when it is served.
///
/// Source: etcd v3.7.1 client/pkg/transport/keepalive_listener.go; interval and count are Go's defaults.
fn set_socket_options(socket: &TcpStream) {
    let _ = socket.set_nodelay(true);
    let _ = sockopt::set_socket_keepalive(socket, true);
    let _ = sockopt::set_tcp_keepidle(socket, TCP_KEEPALIVE_IDLE);
    let _ = sockopt::set_tcp_keepintvl(socket, TCP_KEEPALIVE_INTERVAL);
    let _ = sockopt::set_tcp_keepcnt(socket, TCP_KEEPALIVE_COUNT);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn socket_goes_to_thread_with_queue_space_or_is_closed() {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .unwrap();
        runtime.block_on(async {
            let listener = TcpListener::bind("127.0.0.1:0").unwrap();
            let addr = listener.local_addr().unwrap();
            let limit = Arc::new(Semaphore::new(10));
            let accepted = || {
                let socket = std::net::TcpStream::connect(addr).unwrap();
                (socket, limit.clone().try_acquire_owned().unwrap())
            };
            let (first, mut at_first) = mpsc::channel(1);
            let (second, mut at_second) = mpsc::channel(1);
            let queues = [first, second];
            for _ in 0..3 {
                dispatch(&queues, 0, accepted());
            }
            assert!(at_first.try_recv().is_ok() && at_first.try_recv().is_err());
            assert!(at_second.try_recv().is_ok() && at_second.try_recv().is_err());
            assert_eq!(limit.available_permits(), 10, "the third is closed");
        });
    }

    #[test]
    fn tcp_nodelay_and_keepalive_match_etcd() {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .unwrap();
        runtime.block_on(async {
            let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
            let socket = TcpStream::connect(listener.local_addr().unwrap())
                .await
                .unwrap();
            set_socket_options(&socket);
            assert!(socket.nodelay().unwrap());
            assert!(sockopt::socket_keepalive(&socket).unwrap());
            assert_eq!(
                sockopt::tcp_keepidle(&socket).unwrap(),
                Duration::from_secs(30)
            );
            assert_eq!(
                sockopt::tcp_keepintvl(&socket).unwrap(),
                Duration::from_secs(15)
            );
            assert_eq!(sockopt::tcp_keepcnt(&socket).unwrap(), 9);
        });
    }
}
