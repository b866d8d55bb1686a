//! Client for calls to the servers: connects to an endpoint that responds, logs in, and retries.
//!
//! Source: the behaviour of etcd v3.7.1's Go client. A call waits until an endpoint can be connected or its deadline
//! passes. Reads are retried if the server was not reached; writes only if they were not executed. An expired token is
//! replaced by a new login.

mod connect;
mod fitness;

use std::cell::RefCell;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::uri::PathAndQuery;
use prost::Message;
use quorate_proto::etcdserverpb::{AuthenticateRequest, AuthenticateResponse};
use tokio::sync::mpsc;
use tokio::time::Instant;
use tonic::metadata::{Ascii, MetadataValue};
use tonic::transport::Channel;
use tonic::{Request, Response, Status, Streaming};
use tonic_prost::ProstCodec;

use crate::call_error::{CallError, LEARNER, is_unexecuted, is_unreached};
use crate::channel::{ConnectError, Opened};
use crate::deadline::{Deadline, with_deadline};
use crate::raw_channel::RawCodec;
use crate::requests::ReceiverStream;
use crate::settings::{Credentials, Settings, Warning};

/// Maximum number of times that a call is sent.
const ATTEMPTS_MAX: u32 = 100;
/// Pause before a call is sent again.
const RETRY_PAUSE: Duration = Duration::from_millis(25);
/// Maximum number of requests queued for one stream.
pub const STREAM_QUEUE_MAX: usize = 64;

const AUTHENTICATE: &str = "Auth/Authenticate";

const INVALID_TOKEN: &str = "etcdserver: invalid auth token";
const OLD_REVISION: &str = "etcdserver: revision of auth store is old";
const USER_EMPTY: &str = "etcdserver: user name is empty";
const AUTH_NOT_ENABLED: &str = "etcdserver: authentication is not enabled";

/// Decides whether a call may be sent again if it is unknown whether the first one arrived.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RetryPolicy {
    /// The call only reads, or may run twice without harm.
    Repeatable,
    /// The call changes something.
    NonRepeatable,
}

/// Client of one cluster, for the tasks of one thread.
#[derive(Debug)]
pub struct Client {
    settings: Settings,
    /// Current channel, and the index of its endpoint.
    channel: RefCell<Option<(usize, Opened)>>,
    /// Index of the endpoint to try first if there is no channel.
    next: RefCell<usize>,
    token: RefCell<Option<MetadataValue<Ascii>>>,
    /// Reason why there is no channel.
    connect_error: RefCell<Option<ConnectError>>,
}

impl Client {
    /// Creates a client, and logs in if there are credentials.
    ///
    /// # Errors
    /// If there is no endpoint, or if the login fails or takes longer than the dial timeout.
    ///
    /// # Cancel safety
    /// It can be dropped at any time.
    pub async fn new(settings: Settings) -> Result<Client, CallError> {
        if settings.endpoints.is_empty() {
            return Err(CallError::NoEndpoints);
        }
        let client = Client {
            connect_error: RefCell::new(None),
            channel: RefCell::new(None),
            next: RefCell::new(0),
            token: RefCell::new(None),
            settings,
        };
        let timeout = Some(client.settings.dial_timeout).filter(|timeout| !timeout.is_zero());
        let deadline = timeout.and_then(|timeout| Instant::now().checked_add(timeout));
        client.log_in(deadline).await?;
        Ok(client)
    }

    /// Calls a unary method of the etcd API. `method` has the form `KV/Put`. Sends the call again after a new login if
    /// the token was stale, and on the next endpoint if it was not executed, or if it got no response and `retry` allows it.
    ///
    /// # Errors
    /// If the deadline passes, or if the server rejects the call.
    ///
    /// # Cancel safety
    /// If it is dropped, the request may or may not have reached the server.
    pub async fn call<Q, A>(
        &self,
        method: &str,
        request: &Q,
        deadline: Deadline,
        retry: RetryPolicy,
    ) -> Result<A, CallError>
    where
        Q: Message + Clone + 'static,
        A: Message + Default + 'static,
    {
        let request = request.encode_to_vec().into();
        decode(self.call_encoded(method, request, deadline, retry).await?)
    }

    /// Does the work of [`Self::call`] on bytes, so that it is compiled once and not for each method.
    async fn call_encoded(
        &self,
        method: &str,
        request: Bytes,
        deadline: Deadline,
        retry: RetryPolicy,
    ) -> Result<Bytes, CallError> {
        let mut attempt = 0;
        loop {
            let error = match self.call_once(method, &request, deadline).await {
                Ok(answer) => return Ok(answer),
                Err(error) => error,
            };
            attempt += 1;
            let may_retry = self.retry_elsewhere(method, attempt, &error, retry);
            if !may_retry {
                // A stale token is the one other error that a retry can fix, after a new login.
                let is_stale = match &error {
                    CallError::Status(status) => self.is_stale_token(status.message()),
                    _ => false,
                };
                if !is_stale || attempt >= ATTEMPTS_MAX {
                    return Err(error);
                }
                self.log_in(deadline).await?;
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    /// Calls a method that returns a stream of responses, without retries. Use `with_deadline` to limit the wait for
    /// each response.
    ///
    /// # Errors
    /// If the deadline passes, or if the server rejects the call.
    ///
    /// # Cancel safety
    /// If it is dropped, the request may or may not have reached the server.
    pub async fn server_stream<Q, A>(
        &self,
        method: &str,
        request: Q,
        deadline: Deadline,
    ) -> Result<Streaming<A>, CallError>
    where
        Q: Message + 'static,
        A: Message + Default + 'static,
    {
        let mut grpc = self.grpc(deadline).await?;
        let request = self.request(request, deadline);
        let call = grpc.server_streaming(request, path(method), ProstCodec::<Q, A>::default());
        let answer = with_deadline(deadline, call).await;
        self.stream_of(answer)
    }

    /// Opens a stream in both directions. If `needs_leader` is true, the server ends it when the cluster has no leader.
    /// It waits for an endpoint without a time limit.
    ///
    /// # Errors
    /// If the server rejects the call.
    ///
    /// # Cancel safety
    /// If it is dropped, the request may or may not have reached the server.
    pub async fn stream<Q, A>(
        &self,
        method: &str,
        requests: mpsc::Receiver<Q>,
        needs_leader: bool,
    ) -> Result<Streaming<A>, CallError>
    where
        Q: Message + 'static,
        A: Message + Default + 'static,
    {
        let mut grpc = self.grpc(None).await?;
        let mut request = self.request(ReceiverStream(requests), None);
        if needs_leader {
            request
                .metadata_mut()
                .insert("hasleader", MetadataValue::from_static("true"));
        }
        let call = grpc.streaming(request, path(method), ProstCodec::<Q, A>::default());
        self.stream_of(call.await.map_err(CallError::Status))
    }

    /// Connects unless there is a connection, and returns its endpoint.
    ///
    /// # Errors
    /// If the deadline passes.
    ///
    /// # Cancel safety
    /// It can be dropped at any time.
    pub async fn endpoint(&self, deadline: Deadline) -> Result<&str, CallError> {
        let (at, _) = self.connect(deadline).await?;
        Ok(&self.settings.endpoints[at])
    }

    /// Awaits `call`, a call of this client, with no deadline but a check for progress: connecting may take one
    /// `period`, and the connection must then receive data in each further `period`.
    ///
    /// # Errors
    /// If the call fails, or after a `period` in which the connection has received hardly any data.
    ///
    /// # Cancel safety
    /// Same as the call.
    pub async fn unless_stalled<T>(
        &self,
        period: Duration,
        call: impl Future<Output = Result<T, CallError>>,
    ) -> Result<T, CallError> {
        let (_, opened) = self.connect(Instant::now().checked_add(period)).await?;
        let result = opened.progress.unless_stalled(period, call).await;
        result.unwrap_or_else(|| {
            // The call has stalled. If it was waiting to reconnect, the connection error says why.
            let cause = self.connect_error.borrow().clone();
            Err(cause.map_or(CallError::DeadlineExceeded, CallError::NotConnected))
        })
    }

    /// Drops the connection, so that the next call tries the next endpoint.
    pub fn drop_channel(&self) {
        if let Some((at, _)) = self.channel.borrow_mut().take() {
            *self.next.borrow_mut() = (at + 1) % self.settings.endpoints.len();
        }
    }

    /// Makes the next call try the endpoint with this index first. The index wraps around.
    pub fn prefer_endpoint(&self, index: usize) {
        let index = index % self.settings.endpoints.len();
        self.channel.borrow_mut().take_if(|(at, _)| *at != index);
        *self.next.borrow_mut() = index;
    }

    /// Unwraps the result of opening a stream. If the call was not executed, drops the channel, so that the next one
    /// tries another endpoint.
    fn stream_of<A>(&self, response: Result<Response<A>, CallError>) -> Result<A, CallError> {
        if matches!(&response, Err(CallError::Status(status)) if is_unexecuted(status)) {
            self.drop_channel();
        }
        response.map(Response::into_inner)
    }

    /// Sends a unary call once, on the current connection or a new one.
    async fn call_once(
        &self,
        method: &str,
        request: &Bytes,
        deadline: Deadline,
    ) -> Result<Bytes, CallError> {
        let len = request.len();
        let max = self.settings.max_request_bytes;
        if len > max {
            let text = format!("trying to send message larger than max ({len} vs. {max})");
            return Err(CallError::Status(Status::resource_exhausted(text)));
        }
        let mut grpc = self.grpc(deadline).await?;
        let mut request = self.request(request.clone(), deadline);
        // A login is sent without the old token, which would make it fail. Other calls keep using that token meanwhile.
        if method == AUTHENTICATE {
            request.metadata_mut().remove("token");
        }
        let call = grpc.unary(request, path(method), RawCodec);
        Ok(with_deadline(deadline, call).await?.into_inner())
    }

    /// Connects if needed, and returns a gRPC client that is ready for one call.
    async fn grpc(&self, deadline: Deadline) -> Result<tonic::client::Grpc<Channel>, CallError> {
        let (_, Opened { channel, .. }) = self.connect(deadline).await?;
        let mut grpc = tonic::client::Grpc::new(channel)
            .max_decoding_message_size(self.settings.max_response_bytes)
            .max_encoding_message_size(self.settings.max_request_bytes);
        if let Err(error) = grpc.ready().await {
            self.drop_channel();
            // A `ConnectError` as the source marks the call as not sent, so that even a write may be retried.
            let mut status = Status::unavailable(error.to_string());
            status.set_source(Arc::new(ConnectError::unreachable(error.to_string())));
            return Err(CallError::Status(status));
        }
        Ok(grpc)
    }

    /// Wraps a message in a request with the timeout, the API version and the auth token.
    fn request<T>(&self, message: T, deadline: Deadline) -> Request<T> {
        let mut request = Request::new(message);
        if let Some(deadline) = deadline {
            request.set_timeout(deadline.saturating_duration_since(Instant::now()));
        }
        let metadata = request.metadata_mut();
        metadata.insert("client-api-version", MetadataValue::from_static("3.7"));
        if let Some(token) = self.token.borrow().as_ref() {
            metadata.insert("token", token.clone());
        }
        request
    }

    /// Sets the token for later calls: the one in the settings, or a new one from a login with the password. Does
    /// nothing without credentials, and clears the token if authentication is off. Unary calls log in by themselves
    /// when their token has expired.
    ///
    /// # Errors
    /// If the deadline passes, or if the server rejects the credentials.
    ///
    /// # Cancel safety
    /// If it is dropped, the next unary call logs in.
    pub async fn log_in(&self, deadline: Deadline) -> Result<(), CallError> {
        let token = match &self.settings.credentials {
            None => return Ok(()),
            Some(Credentials::Token(token)) => token.clone(),
            Some(Credentials::Password { name, password })
                if name.is_empty() || password.is_empty() =>
            {
                return Ok(());
            }
            Some(Credentials::Password { name, password }) => {
                let request = AuthenticateRequest {
                    name: name.clone(),
                    password: password.clone(),
                };
                match self.authenticate(&request, deadline).await? {
                    Some(token) => token,
                    None => {
                        *self.token.borrow_mut() = None;
                        return Ok(());
                    }
                }
            }
        };
        let mut token: MetadataValue<Ascii> = token
            .parse()
            .map_err(|_| CallError::Status(Status::internal("the token is not valid metadata")))?;
        token.set_sensitive(true);
        *self.token.borrow_mut() = Some(token);
        Ok(())
    }

    /// Sends the login request, with retries on other endpoints. Returns the new token, or `None` if authentication is
    /// off.
    async fn authenticate(
        &self,
        request: &AuthenticateRequest,
        deadline: Deadline,
    ) -> Result<Option<String>, CallError> {
        let request = request.encode_to_vec().into();
        let mut attempt = 0;
        loop {
            let error = match self.call_once(AUTHENTICATE, &request, deadline).await {
                Ok(answer) => return Ok(Some(decode::<AuthenticateResponse>(answer)?.token)),
                Err(error) if error.is(AUTH_NOT_ENABLED) => return Ok(None),
                Err(error) => error,
            };
            attempt += 1;
            if !self.retry_elsewhere(AUTHENTICATE, attempt, &error, RetryPolicy::Repeatable) {
                return Err(error);
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    /// Returns true if `reason` rejects the token as missing or outdated, and there is a password to log in again. `reason` is
    /// the message of a status, or the reason for which a watch was canceled.
    pub fn is_stale_token(&self, reason: &str) -> bool {
        let Some(Credentials::Password { name, password }) = &self.settings.credentials else {
            return false;
        };
        let can_log_in = !name.is_empty() && !password.is_empty();
        let stale_messages = [INVALID_TOKEN, OLD_REVISION, USER_EMPTY];
        can_log_in && stale_messages.iter().any(|stale| reason.ends_with(stale))
    }

    /// Returns true if a call that has failed `failures` times, last with `error`, may be sent again.
    ///
    /// Also drops the connection if another member may do better, so that the next attempt uses the next endpoint. Logs the
    /// failure, unless the call was not executed and is sent again.
    fn retry_elsewhere(
        &self,
        method: &str,
        failures: u32,
        error: &CallError,
        retry: RetryPolicy,
    ) -> bool {
        let count = self.settings.endpoints.len();
        let (is_unexecuted, is_unanswered) = match error {
            CallError::Status(status) => (is_unexecuted(status), is_unreached(status)),
            _ => (false, false),
        };
        // Waiting does not help with a learner, so each endpoint gets one attempt.
        let attempts_max = match error.is(LEARNER) {
            true => u32::try_from(count).unwrap_or(ATTEMPTS_MAX),
            false => ATTEMPTS_MAX,
        };
        let is_safe_to_resend =
            is_unexecuted || (is_unanswered && retry == RetryPolicy::Repeatable);
        let is_resent = is_safe_to_resend && failures < attempts_max;
        if !(is_unexecuted && is_resent) {
            self.warn(method, failures - 1, error);
        }
        let is_late = matches!(error, CallError::DeadlineExceeded);
        if is_unexecuted || is_unanswered || (is_late && count > 1) {
            self.drop_channel();
        }
        is_resent
    }

    /// Logs a failed attempt of a call through the settings' `warn` function, in the words of etcd's client.
    fn warn(&self, method: &str, attempt: u32, error: &CallError) {
        (self.settings.warn)(&Warning {
            message: "retrying of unary invoker failed",
            fields: &[
                ("target", &self.settings.endpoints.join(",")),
                ("method", path(method).as_str()),
                ("attempt", &attempt.to_string()),
                ("error", &error.log_text()),
            ],
        });
    }
}

/// Decodes a response. The error is the one of tonic's codec.
fn decode<A: Message + Default>(response: Bytes) -> Result<A, CallError> {
    A::decode(response).map_err(|error| CallError::Status(Status::internal(error.to_string())))
}

/// Returns the gRPC path of a method such as `KV/Put`. One that begins with `/` is a path already.
fn path(method: &str) -> PathAndQuery {
    let package = if method.starts_with('/') {
        ""
    } else {
        "/etcdserverpb."
    };
    let path = Bytes::from(format!("{package}{method}"));
    PathAndQuery::from_maybe_shared(path).expect("method names are plain ASCII")
}
