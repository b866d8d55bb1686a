//! The ways in which clients choose a member. They see only whether its port is open, and never read an error text.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use crate::client::Client;
use crate::cluster::{MemberEndpoint, Place};
use crate::failure::{Failure, Outcome};
use crate::http1;
use crate::requests::{put_request, range_request};

pub(super) const KEY: &str = "probe";
/// A request for that key in JSON.
const JSON_BODY: &str = r#"{"key":"cHJvYmU="}"#;
const PORT_CHECK_INTERVAL: Duration = Duration::from_millis(250);
const CALLS_PER_BALANCED_CONNECTION: u64 = 5;

/// Way in which a client chooses the member for a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::cluster) enum Route {
    /// All members in rotation, even those that are down.
    EachMember,
    /// Always the member with this number.
    Endpoint(usize),
    /// One member until its port closes, as in gRPC's default policy.
    FirstReachable,
    /// The members with open ports in rotation.
    RoundRobin,
    /// Short connections, which a TCP balancer gives to those members in rotation.
    Balancer,
    /// The JSON gateway behind such a balancer, without TLS and authentication.
    Json,
}

/// The members, each with the last result of a check of its port.
#[derive(Debug)]
pub(super) struct Members {
    endpoints: Arc<Vec<MemberEndpoint>>,
    ports: Vec<(Place, AtomicBool)>,
}

/// State of a client's route.
pub(super) struct Router {
    pub(super) route: Route,
    members: Arc<Members>,
    clients: Vec<Client>,
    current: usize,
    calls: u64,
}

pub(super) enum Target {
    Grpc(Client),
    Json(String),
}

impl Members {
    pub(super) fn in_use(endpoints: &Arc<Vec<MemberEndpoint>>) -> Arc<Members> {
        let places = (0..endpoints.len()).filter(|place| endpoints[*place].is_in_use());
        Arc::new(Members {
            endpoints: Arc::clone(endpoints),
            ports: places.map(|place| (place, AtomicBool::new(true))).collect(),
        })
    }

    /// Returns a new connection for each member.
    pub(super) fn clients(&self) -> Outcome<Vec<Client>> {
        (0..self.ports.len())
            .map(|number| self.endpoint(number).client())
            .collect()
    }

    pub(super) async fn check_ports(self: Arc<Self>) {
        loop {
            for (place, is_open) in &self.ports {
                let socket = TcpStream::connect(&self.endpoints[*place].endpoint);
                let socket = timeout(PORT_CHECK_INTERVAL, socket).await;
                // A reset leaves no closed connection in the system's table.
                is_open.store(
                    matches!(socket, Ok(Ok(socket)) if socket.set_zero_linger().is_ok()),
                    Relaxed,
                );
            }
            sleep(PORT_CHECK_INTERVAL).await;
        }
    }

    fn endpoint(&self, number: usize) -> &MemberEndpoint {
        &self.endpoints[self.ports[number].0]
    }

    /// Returns the next member with an open port, from `first` on.
    fn open_from(&self, first: usize) -> usize {
        let count = self.ports.len();
        let mut numbers = (first..first + count).map(|number| number % count);
        numbers
            .find(|number| self.ports[*number].1.load(Relaxed))
            .unwrap_or(0)
    }
}

impl Router {
    pub(super) fn new(route: Route, members: &Arc<Members>) -> Outcome<Router> {
        Ok(Router {
            route,
            members: Arc::clone(members),
            clients: members.clients()?,
            current: 0,
            calls: 0,
        })
    }

    pub(super) fn next_target(&mut self) -> Outcome<Target> {
        self.calls += 1;
        let reconnects = self.route == Route::Balancer
            && self.calls.is_multiple_of(CALLS_PER_BALANCED_CONNECTION);
        self.current = match self.route {
            Route::EachMember => (self.current + 1) % self.clients.len(),
            Route::Endpoint(number) => number,
            Route::FirstReachable | Route::Balancer => self
                .members
                .open_from(self.current + usize::from(reconnects)),
            Route::RoundRobin | Route::Json => self.members.open_from(self.current + 1),
        };
        let member = self.members.endpoint(self.current);
        if reconnects {
            self.clients[self.current] = member.client()?;
        }
        Ok(match self.route {
            Route::Json => Target::Json(member.endpoint.clone()),
            _ => Target::Grpc(self.clients[self.current].clone()),
        })
    }
}

impl Target {
    /// Makes a put or a linearizable read.
    pub(super) async fn call(self, is_read: bool) -> Outcome {
        match self {
            Target::Grpc(client) if is_read => {
                Ok(client.call("KV/Range", range_request(KEY)).await?)
            }
            Target::Grpc(client) => Ok(client.call("KV/Put", put_request(KEY, KEY)).await?),
            Target::Json(endpoint) => post(&endpoint, if is_read { "range" } else { "put" }).await,
        }
    }
}

async fn post(endpoint: &str, method: &str) -> Outcome {
    let request = http1::Request::new(format!("POST /v3/kv/{method}"))
        .host(endpoint)
        .header("Connection", "close")
        .body(JSON_BODY)
        .encode();
    let mut socket = TcpStream::connect(endpoint).await?;
    let mut response = String::new();
    socket.write_all(request.as_bytes()).await?;
    socket.read_to_string(&mut response).await?;
    match response.lines().next().unwrap_or("no response") {
        "HTTP/1.1 200 OK" => Ok(()),
        status => Err(Failure::new(status)),
    }
}
