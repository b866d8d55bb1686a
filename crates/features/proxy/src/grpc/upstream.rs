//! Connections of one thread to the members. All calls go to one member until it fails, and then to the next.
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_client::{RawChannel, RawError, RawResponses, Settings};
use quorate_frontend::{Call, ClientApiVersion, Code, Metadata, Method, Status};
use quorate_proto::Decodable;
use tokio::sync::{Mutex, mpsc, watch};
use tokio::time::{sleep, timeout};

use super::Shared;
use super::message::{decode, encode};
use super::response_budget::{ConnectionBudgets, Reservation};

/// Longest time for which a call waits for a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(15);
/// Pause after a failed connection attempt.
const DIAL_PAUSE: Duration = Duration::from_millis(50);
/// Largest number of times that a call is sent.
const ATTEMPTS_MAX: usize = 4;
/// Interval between two health checks of a member.
const HEALTH_INTERVAL: Duration = Duration::from_secs(2);
/// Time without an answer to a health check, or other data, after which the calls of a connection fail.
const HEALTH_TIMEOUT: Duration = Duration::from_secs(10);
/// Largest number of open streaming calls of a thread. A member allows 100,000 calls, and unary ones need room too.
const STREAMS_MAX: usize = 50_000;
/// Largest size of the requests of a thread that wait for their responses.
const PENDING_BYTES_MAX: usize = 256 << 20;
/// Memory of a unary call apart from its request.
const CALL_OVERHEAD_BYTES: usize = 4096;
/// Longest metadata value that is passed on. A member may close the shared connection because of a larger header.
const METADATA_BYTES_MAX: usize = 8 * 1024;

/// Error of a call for which no member could be connected.
pub(super) const NO_ENDPOINT: Status =
    Status::fixed(Code::Unavailable, "grpc-proxy: no endpoint is reachable");

pub(super) struct Upstream {
    shared: Arc<Shared>,
    /// Index of the endpoint in use, modulo the number of endpoints.
    cursor: Cell<usize>,
    connections: RefCell<BTreeMap<String, Rc<Connection>>>,
    /// Endpoints whose failure has been logged. A task holds the lock while it dials.
    unreachable: Mutex<BTreeSet<String>>,
    streams: Rc<Cell<usize>>,
    pending_bytes: Rc<Cell<usize>>,
    response_budgets: ConnectionBudgets,
}

struct Connection {
    endpoint: String,
    channel: RawChannel,
    is_silent: watch::Sender<bool>,
}

/// Responses of an open streaming call.
pub(super) struct Responses {
    upstream: Rc<Upstream>,
    connection: Rc<Connection>,
    responses: RawResponses,
    _permit: Permit,
}

impl Upstream {
    pub(super) fn new(shared: Arc<Shared>, first_endpoint: usize) -> Rc<Self> {
        Rc::new(Self {
            shared,
            cursor: Cell::new(first_endpoint),
            connections: RefCell::default(),
            unreachable: Mutex::default(),
            streams: Rc::default(),
            pending_bytes: Rc::default(),
            response_budgets: ConnectionBudgets::default(),
        })
    }

    /// Sends a unary call of the proxy itself, which has no token.
    pub(super) async fn call<A: Decodable>(
        self: &Rc<Self>,
        method: Method,
        request: &impl prost::Message,
    ) -> Result<A, Status> {
        let call = Call::default();
        decode(&self.unary(method, &call, encode(request)).await?.0)
    }

    /// Sends a unary call to a member. It is repeated on another member only if it is a read, or if it has not been
    /// executed. Fails at once if the request is too large, or too many bytes of requests are pending. A large response
    /// waits for memory, which the returned reservation holds.
    pub(super) async fn unary(
        self: &Rc<Self>,
        method: Method,
        call: &Call,
        request: Bytes,
    ) -> Result<(Bytes, Reservation), Status> {
        self.check_size(&request)?;
        let bytes = request.len() + CALL_OVERHEAD_BYTES;
        let _permit = Permit::take(&self.pending_bytes, bytes, PENDING_BYTES_MAX)
            .ok_or(Status::REQUEST_TOO_MANY_REQUESTS)?;
        let fields = fields(&call.metadata)?;
        let process = &self.shared.responses;
        let client = call.origin().connection;
        let reservation = self.response_budgets.reservation(process, client);
        let attempt = async |connection: &Rc<Connection>| {
            let channel = reservation.gate(&connection.channel);
            unary(&channel, method, &fields, request.clone()).await
        };
        Ok((self.retry(is_read(method), attempt).await?, reservation))
    }

    /// Opens a streaming call with its first request. If `has_more` is true, also returns a sender for further
    /// requests, which buffers one.
    pub(super) async fn stream(
        self: &Rc<Self>,
        method: Method,
        metadata: &Metadata,
        first: Bytes,
        has_more: bool,
    ) -> Result<(Option<mpsc::Sender<Bytes>>, Responses), Status> {
        self.check_size(&first)?;
        let permit = Permit::take(&self.streams, 1, STREAMS_MAX).ok_or(Status::TOO_MANY_STREAMS)?;
        let fields = fields(metadata)?;
        // The first request of every streaming method may be repeated.
        let open = async |connection: &Rc<Connection>| {
            let (sender, requests) = queue(first.clone());
            let sender = has_more.then_some(sender);
            let responses = connection
                .channel
                .call(method.path(), &fields, requests)
                .await?;
            Ok((sender, connection.clone(), responses))
        };
        let (sender, connection, responses) = self.retry(true, open).await?;
        Ok((
            sender,
            Responses {
                upstream: self.clone(),
                connection,
                responses,
                _permit: permit,
            },
        ))
    }

    /// Fails if the request is larger than `--max-send-bytes`.
    pub(super) fn check_size(&self, request: &Bytes) -> Result<(), Status> {
        let len = request.len();
        let max = self.settings().max_request_bytes;
        if len <= max {
            return Ok(());
        }
        let text = format!("trying to send message larger than max ({len} vs. {max})");
        Err(Status::new(Code::ResourceExhausted, text))
    }

    fn settings(&self) -> &Settings {
        &self.shared.options.client
    }

    /// Runs `attempt` on the current connection, up to `ATTEMPTS_MAX` times. Repeats it if it certainly was not
    /// executed: it was not sent, or a learner or a lagging member has refused it. If `is_repeatable`, also repeats it
    /// after the status `Unavailable`. `handle_error` selects another member in between.
    async fn retry<T>(
        self: &Rc<Self>,
        is_repeatable: bool,
        attempt: impl AsyncFn(&Rc<Connection>) -> Result<T, RawError>,
    ) -> Result<T, Status> {
        let mut attempts = 0;
        loop {
            let connection = timeout(CONNECT_TIMEOUT, self.connect())
                .await
                .map_err(|_| NO_ENDPOINT)?;
            let error = match connection.unless_silent(attempt(&connection)).await {
                Ok(result) => return Ok(result),
                Err(error) => error,
            };
            attempts += 1;
            let status = self.handle_error(&connection, &error);
            let may_retry =
                error.is_unexecuted() || (is_repeatable && status.code() == Code::Unavailable);
            if attempts == ATTEMPTS_MAX || !may_retry {
                return Err(status);
            }
        }
    }

    /// Converts the error of a call into the client's status, and drops the connection if it broke. Selects the next
    /// endpoint if this member is unavailable or a learner.
    fn handle_error(&self, connection: &Rc<Connection>, error: &RawError) -> Status {
        let endpoint = &connection.endpoint;
        // An error on a connection that has been replaced says nothing about the member's present state.
        let is_pooled = self
            .connections
            .borrow()
            .get(endpoint)
            .is_some_and(|pooled| Rc::ptr_eq(pooled, connection));
        let status = if let RawError::Status(code, text) = error {
            let code = usize::try_from(*code)
                .ok()
                .and_then(|code| Code::ALL.get(code));
            Status::new(code.copied().unwrap_or(Code::Unknown), text.clone())
        } else {
            if is_pooled {
                tracing::warn!(endpoint, %error, "lost connection to endpoint");
                self.connections.borrow_mut().remove(endpoint);
            }
            Status::new(
                Code::Unavailable,
                format!("grpc-proxy: lost connection to endpoint: {error}"),
            )
        };
        let is_member_at_fault = status.code() == Code::Unavailable || error.is_unexecuted();
        if is_member_at_fault && is_pooled && self.with_endpoint(|current| current == endpoint) {
            self.cursor.set(self.cursor.get().wrapping_add(1));
        }
        status
    }

    /// Calls `read` with the address of the selected endpoint.
    fn with_endpoint<T>(&self, read: impl FnOnce(&String) -> T) -> T {
        let endpoints = self.shared.endpoints.read();
        read(&endpoints[self.cursor.get() % endpoints.len()])
    }

    /// Returns the open connection to the selected endpoint, if there is one.
    fn current(&self) -> Option<Rc<Connection>> {
        self.with_endpoint(|endpoint| self.connections.borrow().get(endpoint).cloned())
    }

    /// Returns the connection in use, or dials the endpoints in turn until one responds.
    async fn connect(self: &Rc<Self>) -> Rc<Connection> {
        match self.current() {
            Some(connection) => connection,
            // The box keeps the future of every other call small.
            None => Box::pin(self.dial()).await,
        }
    }

    /// Dials the endpoints in turn until one responds, and starts its health check. Only one task dials at a time; the
    /// others then use its connection. Also drops the connections to endpoints that are no longer listed.
    async fn dial(self: &Rc<Self>) -> Rc<Connection> {
        let mut unreachable = self.unreachable.lock().await;
        loop {
            if let Some(connection) = self.current() {
                return connection;
            }
            let endpoint = self.with_endpoint(String::clone);
            // Advance the cursor now and restore it on success. If the caller gives up during the attempt, the next one
            // then tries another endpoint.
            let cursor = self.cursor.get();
            self.cursor.set(cursor.wrapping_add(1));
            match RawChannel::open(&endpoint, self.settings()).await {
                Ok(channel) => {
                    tracing::info!(endpoint, "connected to endpoint");
                    unreachable.remove(&endpoint);
                    self.cursor.set(cursor);
                    let connection = Rc::new(Connection {
                        endpoint,
                        channel,
                        is_silent: watch::Sender::new(false),
                    });
                    let mut connections = self.connections.borrow_mut();
                    connections.retain(|known, _| self.shared.endpoints.read().contains(known));
                    connections.insert(connection.endpoint.clone(), connection.clone());
                    tokio::task::spawn_local(self.clone().check_health(Rc::downgrade(&connection)));
                    return connection;
                }
                Err(error) => {
                    // After a first failure, the next endpoint is tried at once. Repeated failures pause, and are not
                    // logged.
                    let is_first_failure = unreachable.insert(endpoint.clone());
                    if is_first_failure {
                        tracing::warn!(endpoint, %error, "failed to connect to endpoint");
                    } else {
                        sleep(DIAL_PAUSE).await;
                    }
                }
            }
        }
    }

    /// Sends health checks at intervals until the connection is dropped, and fails its calls if one gets no response in
    /// time. Any status counts as a response. Skips the checks while this member is the only endpoint, since there is
    /// no other to switch to.
    async fn check_health(self: Rc<Self>, connection: Weak<Connection>) {
        loop {
            sleep(HEALTH_INTERVAL).await;
            let Some(connection) = connection.upgrade() else {
                return;
            };
            if *self.shared.endpoints.read() == [connection.endpoint.as_str()] {
                continue;
            }
            let check = unary(&connection.channel, Method::HealthCheck, &[], Bytes::new());
            match connection
                .channel
                .unless_stalled(HEALTH_TIMEOUT, check)
                .await
            {
                Some(Ok(_) | Err(RawError::Status(..))) => {}
                Some(Err(error)) => drop(self.handle_error(&connection, &error)),
                None => {
                    self.handle_error(&connection, &silence());
                    connection.is_silent.send_replace(true);
                    return;
                }
            }
        }
    }
}

impl Connection {
    /// Awaits a call, but fails it as soon as the health check finds that the member does not respond.
    async fn unless_silent<T>(
        &self,
        call: impl Future<Output = Result<T, RawError>>,
    ) -> Result<T, RawError> {
        let mut is_silent = self.is_silent.subscribe();
        tokio::select! {
            biased;
            result = call => result,
            _ = is_silent.wait_for(|is_silent| *is_silent) => Err(silence()),
        }
    }
}

impl Responses {
    /// Returns the next response, or `None` if the call has succeeded. Cancel safe.
    pub(super) async fn next(&mut self) -> Result<Option<Bytes>, Status> {
        let message = self
            .connection
            .unless_silent(self.responses.message())
            .await;
        message.map_err(|error| self.upstream.handle_error(&self.connection, &error))
    }
}

/// Sends a unary call once, with `fields` as its metadata. Fails unless the member sends exactly one response.
async fn unary(
    channel: &RawChannel,
    method: Method,
    fields: &[(&'static str, &str)],
    request: Bytes,
) -> Result<Bytes, RawError> {
    let (_, requests) = queue(request);
    let mut responses = channel.call(method.path(), fields, requests).await?;
    match responses.message().await? {
        Some(response) if responses.message().await?.is_none() => Ok(response),
        _ => Err(RawError::Interrupted(
            "expected exactly one response".to_owned(),
        )),
    }
}

/// Returns the error for calls to a member that has not answered the health check.
fn silence() -> RawError {
    RawError::Interrupted("the member is not responding".to_owned())
}

/// Creates the request channel of a call, with its first request already in it.
fn queue(first: Bytes) -> (mpsc::Sender<Bytes>, mpsc::Receiver<Bytes>) {
    let (sender, receiver) = mpsc::channel(1);
    sender.try_send(first).expect("a new queue has room");
    (sender, receiver)
}

/// Returns the metadata of a caller as header fields. Fails if the token is too long, or the API version is invalid or
/// too long.
fn fields(metadata: &Metadata) -> Result<Vec<(&'static str, &str)>, Status> {
    let mut fields = Vec::new();
    if let Some(token) = metadata.token.as_deref() {
        if token.len() > METADATA_BYTES_MAX {
            return Err(Status::INVALID_AUTH_TOKEN);
        }
        fields.push(("token", token));
    }
    match &metadata.client_api_version {
        ClientApiVersion::Unknown => {}
        ClientApiVersion::Known(version) if version.len() <= METADATA_BYTES_MAX => {
            fields.push(("client-api-version", version));
        }
        _ => return Err(Status::INVALID_CLIENT_API_VERSION),
    }
    if metadata.has_leader {
        fields.push(("hasleader", "true"));
    }
    Ok(fields)
}

/// Returns true if a unary method changes neither keys nor permissions, and may be repeated.
pub(super) fn is_read(method: Method) -> bool {
    matches!(
        method,
        Method::KvRange
            | Method::LeaseTimeToLive
            | Method::LeaseLeases
            | Method::ClusterMemberList
            | Method::MaintenanceStatus
            | Method::MaintenanceHash
            | Method::MaintenanceHashKv
            | Method::AuthStatus
            | Method::AuthAuthenticate
            | Method::AuthUserGet
            | Method::AuthUserList
            | Method::AuthRoleGet
            | Method::AuthRoleList
            | Method::ElectionLeader
            | Method::HealthCheck
            | Method::HealthList
    )
}

/// Part of a limited amount, which is given back on drop.
struct Permit {
    used: Rc<Cell<usize>>,
    amount: usize,
}

impl Permit {
    /// Adds `amount` to `used` until the permit is dropped. Returns `None` if `used` has already reached `max`; the
    /// last permit may exceed it.
    fn take(used: &Rc<Cell<usize>>, amount: usize, max: usize) -> Option<Self> {
        (used.get() < max).then(|| {
            used.set(used.get() + amount);
            Self {
                used: used.clone(),
                amount,
            }
        })
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.used.set(self.used.get() - self.amount);
    }
}
