//! Listeners that serve only metrics and health (`listen-metrics-urls`). They open before the member serves clients.
use std::cell::RefCell;
use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use quorate_net::Listener;
use tokio::sync::{Semaphore, watch};
use tokio::task::LocalSet;

use crate::Clock;
use crate::api_server::Stop;
use crate::call::Call;
use crate::close_log::{ClientLog, CloseLog};
use crate::http1;
use crate::method::Method;
use crate::redirect::redirect;
use crate::service_api::{
    HttpRequest, HttpResponse, LocalBoxFuture, RequestStream, ResponseSink, Service, UnaryResponse,
};
use crate::status::Status;

/// Time that a connection has to finish its request after it was told to close for another.
const EVICTION_GRACE: Duration = Duration::from_secs(1);
/// Shortest time between two ticks of the service, in milliseconds.
const TICK_MS_MIN: u64 = 100;
/// Longest time between two ticks of the service, in milliseconds.
const TICK_MS_MAX: u64 = 1_000;
/// Pause after a failed accept.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Listener for metrics and health checks, served by a thread of its own.
#[derive(Debug)]
pub struct MetricsListener {
    listeners: Vec<Listener>,
    clock: Clock,
    stopped: watch::Receiver<bool>,
    connections_max: usize,
}

impl MetricsListener {
    /// Prepares the listener, and returns a handle to stop it. A connection beyond `connections_max` closes the oldest, after its
    /// request in progress.
    pub fn new(listeners: Vec<Listener>, clock: Clock, connections_max: usize) -> (Self, Stop) {
        let (stop, stopped) = watch::channel(false);
        let listener = Self {
            listeners,
            clock,
            stopped,
            connections_max,
        };
        (listener, Stop::new(stop))
    }

    /// Serves on this thread until the listener is stopped. `make` creates the service inside the thread's runtime and
    /// task set.
    ///
    /// # Errors
    ///
    /// If the operating system cannot create the runtime.
    pub fn run<S: Service>(self, make: impl FnOnce() -> S) -> io::Result<()> {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        LocalSet::new().block_on(&runtime, async move {
            let service = Rc::new(MetricsOnly(make()));
            let open = Rc::new(OpenConnections::new(self.connections_max));
            for listener in self.listeners {
                let service = service.clone();
                let open = open.clone();
                tokio::task::spawn_local(accept(listener, service, open));
            }
            let mut stopped = self.stopped;
            loop {
                let now_ms = self.clock.now_ms();
                service.tick(now_ms);
                open.log.flush();
                let next_tick_ms = service.0.next_tick_ms(now_ms);
                let pause_ms = next_tick_ms
                    .saturating_sub(now_ms)
                    .clamp(TICK_MS_MIN, TICK_MS_MAX);
                tokio::select! {
                    () = tokio::time::sleep(Duration::from_millis(pause_ms)) => {}
                    _ = stopped.wait_for(|stop| *stop) => return,
                }
            }
        });
        Ok(())
    }
}

/// Open connections.
struct OpenConnections {
    permits: Semaphore,
    /// Senders that tell the connections to close, with their clients, the oldest first.
    stop_senders: RefCell<VecDeque<(watch::Sender<bool>, Option<SocketAddr>)>>,
    log: Rc<CloseLog>,
}

impl OpenConnections {
    fn new(count_max: usize) -> Self {
        Self {
            permits: Semaphore::new(count_max.min(Semaphore::MAX_PERMITS)),
            stop_senders: RefCell::default(),
            log: Rc::default(),
        }
    }

    /// Adds a connection. The returned receiver becomes true when the connection must close.
    fn add(&self, remote: Option<SocketAddr>) -> watch::Receiver<bool> {
        let mut senders = self.stop_senders.borrow_mut();
        senders.retain(|(sender, _)| !sender.is_closed());
        let (sender, must_close) = watch::channel(false);
        senders.push_back((sender, remote));
        must_close
    }

    /// Tells the oldest connection to close after its request in progress.
    fn close_oldest(&self) {
        if let Some((oldest, remote)) = self.stop_senders.borrow_mut().pop_front()
            && oldest.send(true).is_ok()
        {
            self.log
                .closed(remote, "the metrics listeners have too many connections");
        }
    }
}

/// Accepts connections forever, and serves each in a task of its own. At the connection limit, or if accepting fails, closes
/// the oldest. Returns at once if the listener cannot be registered.
async fn accept<S: Service>(listener: Listener, service: Rc<S>, open: Rc<OpenConnections>) {
    let Ok(listener) = listener.register() else {
        return;
    };
    loop {
        let Ok(incoming) = listener.accept().await else {
            // The process may have run out of file descriptors, and closing a connection frees one.
            open.close_oldest();
            tokio::time::sleep(ACCEPT_PAUSE).await;
            continue;
        };
        if open.permits.available_permits() == 0 {
            open.close_oldest();
        }
        let Ok(permit) = open.permits.acquire().await else {
            return;
        };
        // The connection's task returns the permit when it ends.
        permit.forget();
        let service = service.clone();
        let open = open.clone();
        let log = open.log.clone();
        let remote = incoming.remote();
        let must_close = open.add(remote);
        let mut evicted = must_close.clone();
        tokio::task::spawn_local(async move {
            let eviction = async {
                // A connection that is told to close gets a grace period to finish its request, and is then dropped.
                let _ = evicted.wait_for(|is_evicted| *is_evicted).await;
                tokio::time::sleep(EVICTION_GRACE).await;
            };
            let serve = async {
                if let Some(stream) = incoming.establish().await {
                    http1::serve(stream, service, &ClientLog { log, remote }, must_close).await;
                }
            };
            tokio::select! {
                () = serve => {}
                () = eviction => {}
            }
            open.permits.add_permits(1);
        });
    }
}

/// Restricts a service to the paths of a metrics listener.
///
/// Source: etcd v3.7.1 server/etcdserver/api/etcdhttp/metrics.go, health.go.
struct MetricsOnly<S>(S);

impl<S: Service> Service for MetricsOnly<S> {
    fn unary(&self, _: Method, _: Call, _: Bytes) -> UnaryResponse {
        UnaryResponse::Now(Err(Status::STOPPED))
    }

    fn stream(
        &self,
        _: Method,
        _: Call,
        _: RequestStream,
        _: ResponseSink,
    ) -> LocalBoxFuture<Result<(), Status>> {
        Box::pin(async { Err(Status::STOPPED) })
    }

    /// Redirects unclean paths, passes those for metrics and health to the service, and answers all others with 404.
    fn http(&self, request: HttpRequest) -> LocalBoxFuture<HttpResponse> {
        if let Some(redirection) = redirect(&request) {
            return Box::pin(async { redirection });
        }
        let first_segment = request.path.split('/').nth(1).unwrap_or("");
        if !matches!(first_segment, "metrics" | "health" | "livez" | "readyz") {
            return Box::pin(async { not_found() });
        }
        self.0.http(request)
    }

    fn stop(&self) {
        self.0.stop();
    }

    fn tick(&self, now_ms: u64) {
        self.0.tick(now_ms);
    }
}

fn not_found() -> HttpResponse {
    HttpResponse {
        status: 404,
        headers: vec![
            ("content-type", "text/plain; charset=utf-8".into()),
            ("x-content-type-options", "nosniff".into()),
        ],
        body: Bytes::from_static(b"404 page not found\n"),
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Write as _};
    use std::net::{TcpListener, TcpStream};

    use super::*;

    /// Returns the path as the body.
    struct Echo;

    impl Service for Echo {
        fn unary(&self, _: Method, _: Call, _: Bytes) -> UnaryResponse {
            UnaryResponse::Now(Err(Status::STOPPED))
        }
        fn stream(
            &self,
            _: Method,
            _: Call,
            _: RequestStream,
            _: ResponseSink,
        ) -> LocalBoxFuture<Result<(), Status>> {
            Box::pin(async { Err(Status::STOPPED) })
        }
        fn http(&self, request: HttpRequest) -> LocalBoxFuture<HttpResponse> {
            Box::pin(async move {
                HttpResponse {
                    status: 200,
                    headers: vec![],
                    body: Bytes::from(request.path.to_string()),
                }
            })
        }
        fn stop(&self) {}

        fn tick(&self, _: u64) {}
    }

    /// Serves with a connection limit while `act` runs with the listener's address.
    fn while_serving(connections_max: usize, act: impl FnOnce(SocketAddr)) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let addr = listener.local_addr().unwrap();
        let (server, stop) =
            MetricsListener::new(vec![listener.into()], Clock::start(), connections_max);
        let thread = std::thread::Builder::new()
            .spawn(move || server.run(|| Echo))
            .unwrap();
        act(addr);
        stop.stop();
        thread.join().unwrap().unwrap();
    }

    fn get(socket: &mut TcpStream, path: &str) {
        let request = format!("GET {path} HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n");
        socket.write_all(request.as_bytes()).unwrap();
    }

    #[test]
    fn idle_metrics_connections_are_closed_when_limit_is_reached() {
        while_serving(4, |addr| {
            let connect = || TcpStream::connect(addr).unwrap();
            let mut idle: Vec<TcpStream> = (0..20).map(|_| connect()).collect();
            let mut asking = connect();
            get(&mut asking, "/metrics");
            let mut answer = String::new();
            asking.read_to_string(&mut answer).unwrap();
            assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
            assert_eq!(idle[0].read(&mut [0; 1]).unwrap(), 0, "it was closed");
        });
    }

    #[test]
    fn metrics_listener_serves_only_metrics_and_health() {
        while_serving(256, serves_metrics_and_health);
    }

    fn serves_metrics_and_health(addr: SocketAddr) {
        for (path, status) in [
            ("/metrics", "200 OK"),
            ("/health?serializable=true", "200 OK"),
            ("/livez/serializable_read", "200 OK"),
            ("/readyz", "200 OK"),
            ("/version", "404 Not Found"),
            ("/metricsx", "404 Not Found"),
            ("//metrics", "307 Temporary Redirect"),
            ("/", "404 Not Found"),
        ] {
            let mut socket = TcpStream::connect(addr).unwrap();
            get(&mut socket, path);
            let mut answer = String::new();
            socket.read_to_string(&mut answer).unwrap();
            assert!(
                answer.starts_with(&format!("HTTP/1.1 {status}")),
                "{path}: {answer}"
            );
            assert!(!answer.contains("access-control"), "{answer}");
        }
    }
}
