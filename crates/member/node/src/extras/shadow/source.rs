//! The calls of the source. None of them writes, except for the login.
use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use prost::Message;
use quorate_client::{CallError, Client, Credentials, RetryPolicy, Security, Settings, http_get};
use quorate_insight::Metrics;
use quorate_proto::etcdserverpb as pb;
use quorate_proto::etcdserverpb::watch_request::RequestUnion;
use quorate_shadow::{AuthState, Call, DENIED, Event, Found, Probe, Reply, WatchMessage};
use tokio::sync::{OnceCell, mpsc};
use tokio::time::{Instant, sleep, timeout};

use crate::config::{Password, ShadowOptions};
use crate::extras::root_user::read_password;
use crate::peers::hashes::slowest_pass;

/// Time limit of a call while no data arrives, and in all. A call that makes the source read all its leases or keys has only the second.
pub(super) const TIMEOUT: Duration = Duration::from_secs(5);
const LONG_TIMEOUT: Duration = Duration::from_secs(900);
/// Head start of each endpoint over the next one, and of all followers over the leader.
const ENDPOINT_DELAY: Duration = Duration::from_millis(100);
const LEADER_DELAY: Duration = Duration::from_secs(1);
/// Flow-control window of a stream in bytes. It allows 160 MB/s at a round trip of 100 ms.
const WINDOW_BYTES: u32 = 16 << 20;
/// No call is repeated: the follower probes the source before it trusts another connection.
const ONCE: RetryPolicy = RetryPolicy::NonRepeatable;

const COMPACTED: &str = "etcdserver: mvcc: required revision has been compacted";
const FUTURE: &str = "etcdserver: mvcc: required revision is a future revision";
/// Beginning of the client's error for a response above its limit.
const OVERSIZED: &str = "Error, decoded message length too large";
const FIRST_KEY: Bytes = Bytes::from_static(&[0]);

/// One connection to the source, which the first call opens.
pub(super) struct Source {
    options: ShadowOptions,
    /// Id of the source, unless this is the first copy.
    cluster_id: Option<u64>,
    /// Number of the connections before this one.
    turn: usize,
    message_bytes: usize,
    client: OnceCell<Client>,
}

/// Reads the certificates and the password, and returns the settings of a client.
///
/// # Errors
/// A file cannot be used.
pub(super) fn settings(options: &ShadowOptions) -> Result<Settings, String> {
    let mut security = Security::default();
    let mut settings = Settings::default();
    security.cacert.clone_from(&options.cacert);
    security.cert.clone_from(&options.cert);
    security.key.clone_from(&options.key);
    settings.tls = security
        .load()
        .map_err(|error| format!("cannot use the certificates for --shadow-of: {error}"))?;
    if let Some((name, password)) = options.user.clone() {
        let password = match password {
            Password::Text(text) => text,
            Password::File(path) => read_password("--shadow-password-file", &path)?,
        };
        settings.credentials = Some(Credentials::Password { name, password });
    }
    settings.endpoints.clone_from(&options.endpoints);
    settings.dial_timeout = TIMEOUT;
    settings.stream_window_bytes = Some(WINDOW_BYTES);
    Ok(settings)
}

impl Source {
    /// Prepares a connection without opening it. `cluster_id` is the expected ID of the source, if known. `turn` counts
    /// the earlier connections, and rotates the endpoints. `message_bytes` limits the size of a response.
    pub(super) fn new(
        options: &ShadowOptions,
        cluster_id: Option<u64>,
        turn: usize,
        message_bytes: usize,
    ) -> Self {
        Self {
            options: options.clone(),
            cluster_id,
            turn,
            message_bytes,
            client: OnceCell::new(),
        }
    }

    /// Prepares another connection to the same member.
    pub(super) async fn to_same_member(&self) -> Result<Self, String> {
        Ok(self.to(&[self.endpoint().await?.to_owned()]))
    }

    /// Prepares another connection with the same settings, to these endpoints.
    fn to(&self, endpoints: &[String]) -> Self {
        let mut other = Self::new(
            &self.options,
            self.cluster_id,
            self.turn,
            self.message_bytes,
        );
        other.options.endpoints = endpoints.to_vec();
        other
    }

    /// Returns the client, and connects on the first call. The certificate and password files are read for each
    /// connection, so that they can be replaced.
    pub(super) async fn client(&self) -> Result<&Client, String> {
        let connect = || async {
            if self.options.endpoints.len() > 1 {
                return Box::pin(self.choose_member()).await;
            }
            let mut settings = settings(&self.options)?;
            settings.max_response_bytes = self.message_bytes;
            settings.prefetch_addresses().await;
            Client::new(settings)
                .await
                .map_err(|error| describe("the login", &error))
        };
        self.client.get_or_try_init(connect).await
    }

    /// Connects to a member that serves linearizable reads, preferably a follower. All endpoints are tried in parallel
    /// with staggered starts, and the first attempt that succeeds wins.
    async fn choose_member(&self) -> Result<Client, String> {
        let mut endpoints = self.options.endpoints.clone();
        endpoints.rotate_left(self.turn % self.options.endpoints.len());
        let attempt = async |position: u32, member: Self| {
            sleep(ENDPOINT_DELAY * position).await;
            let member_id = member.own_header().await?.member_id;
            let leader_id = member.status().await?.leader;
            if member_id == leader_id {
                sleep(LEADER_DELAY).await;
            }
            Ok::<_, String>(member.client.into_inner().expect("it has made calls"))
        };
        let attempts = (0..)
            .zip(endpoints.chunks(1))
            .map(|(position, endpoint)| attempt(position, self.to(endpoint)));
        let mut attempts = FuturesUnordered::from_iter(attempts);
        let mut errors = BTreeSet::new();
        while let Some(result) = attempts.next().await {
            match result {
                Ok(client) => return Ok(client),
                Err(error) => errors.insert(error),
            };
        }
        Err(Vec::from_iter(errors).join("; "))
    }

    /// Returns the endpoint that the client is connected to.
    async fn endpoint(&self) -> Result<&str, String> {
        let client = self.client().await?;
        let endpoint = client.endpoint(Some(Instant::now() + TIMEOUT)).await;
        endpoint.map_err(|error| describe("the connection", &error))
    }

    /// Returns the quota of the member in bytes, if its metrics have it. The status of etcd 3.5 does not.
    pub(super) async fn quota_of_metrics(&self) -> Option<i64> {
        let mut settings = settings(&self.options).ok()?;
        let endpoint = self.endpoint().await.ok()?;
        settings.endpoints = vec![endpoint.to_owned()];
        settings.prefetch_addresses().await;
        let text = timeout(TIMEOUT, http_get(&settings, endpoint, "/metrics"))
            .await
            .ok()?
            .ok()?;
        #[expect(clippy::cast_possible_truncation, reason = "it is a whole number")]
        Metrics::parse(&text)
            .value("etcd_server_quota_backend_bytes")
            .map(|bytes| bytes as i64)
    }

    /// Makes the requests that a call of the follower needs, and returns its reply.
    pub(super) async fn call(&self, call: Call) -> Result<Reply, String> {
        Ok(match call {
            Call::Probe {
                key,
                revision,
                compacted,
            } => Reply::Probe(Box::new(Probe {
                header: self.header_of_readable().await?,
                status: self.status().await?,
                found: self.read(key, revision).await?,
                has_compacted_revision: match compacted {
                    Some(revision) => self.read(FIRST_KEY, revision).await? != Found::Compacted,
                    None => false,
                },
            })),
            Call::Revision => Reply::Revision(self.header().await?),
            Call::Status => Reply::Status(Box::new(self.status().await?)),
            Call::IsCompacted(revision) => {
                Reply::IsCompacted(self.read(FIRST_KEY, revision).await? == Found::Compacted)
            }
            Call::Lease(id) => {
                let request = pb::LeaseTimeToLiveRequest { id, keys: false };
                let lease: pb::LeaseTimeToLiveResponse = self
                    .unary("Lease/LeaseTimeToLive", request, TIMEOUT)
                    .await?;
                Reply::Lease(id, lease.granted_ttl)
            }
            Call::Leases => {
                let all: pb::LeaseLeasesResponse = self
                    .unary("Lease/LeaseLeases", pb::LeaseLeasesRequest {}, LONG_TIMEOUT)
                    .await?;
                Reply::Leases(all.leases.iter().map(|lease| lease.id).collect())
            }
            Call::Auth => Reply::Auth(self.auth_state().await?),
            Call::Hash if self.options.endpoints.len() == 1 => Reply::Hash(self.hash().await?),
            // This connection's member may have become the leader. A new connection prefers a follower again.
            Call::Hash => Reply::Hash(self.to(&self.options.endpoints).hash().await?),
        })
    }

    pub(super) async fn auth_state(&self) -> Result<AuthState, String> {
        let auth: pb::AuthStatusResponse = self.unary("Auth/AuthStatus", (), TIMEOUT).await?;
        Ok(AuthState {
            revision: auth.auth_revision.max(1),
            is_enabled: auth.enabled,
        })
    }

    /// Returns the hash of all keys. The source is silent while it reads them, so the time limit grows with its database.
    async fn hash(&self) -> Result<pb::HashKvResponse, String> {
        let size_bytes = self.status().await?.db_size.unsigned_abs();
        let timeout = LONG_TIMEOUT + slowest_pass(size_bytes);
        self.unary("Maintenance/HashKV", pb::HashKvRequest::default(), timeout)
            .await
    }

    /// Returns the header of a linearizable read, and fails if it is from another cluster.
    pub(super) async fn own_header(&self) -> Result<pb::ResponseHeader, String> {
        let header = self.header().await?;
        match self.cluster_id.is_none_or(|id| id == header.cluster_id) {
            true => Ok(header),
            false => Err(format!(
                "cluster {:x} responded instead of the source cluster; check --shadow-of",
                header.cluster_id
            )),
        }
    }

    /// Succeeds if the member can read its database, whether it has a leader or not.
    pub(super) async fn read_locally(&self) -> Result<(), String> {
        let request = pb::RangeRequest {
            key: FIRST_KEY,
            serializable: true,
            count_only: true,
            ..Default::default()
        };
        self.unary("KV/Range", request, TIMEOUT).await
    }

    /// Returns the header of a linearizable read.
    async fn header(&self) -> Result<pb::ResponseHeader, String> {
        let request = pb::RangeRequest {
            key: FIRST_KEY,
            count_only: true,
            ..Default::default()
        };
        let read: pb::RangeResponse = self.unary("KV/Range", request, TIMEOUT).await?;
        read.header
            .ok_or_else(|| "the source has responded without a header".to_owned())
    }

    /// Works like [`Self::header`], but fails unless all keys may be read. The source checks that before it refuses a future revision.
    async fn header_of_readable(&self) -> Result<pb::ResponseHeader, String> {
        let header = self.header().await?;
        let all = pb::RangeRequest {
            key: FIRST_KEY,
            range_end: FIRST_KEY,
            revision: i64::MAX,
            ..Default::default()
        };
        let deadline = Some(Instant::now() + LONG_TIMEOUT);
        let client = self.client().await?;
        match client
            .call::<_, pb::RangeResponse>("KV/Range", &all, deadline, ONCE)
            .await
        {
            Err(error) if !error.is(FUTURE) => Err(describe("KV/Range", &error)),
            _ => Ok(header),
        }
    }

    pub(super) async fn status(&self) -> Result<pb::StatusResponse, String> {
        self.unary("Maintenance/Status", pb::StatusRequest::default(), TIMEOUT)
            .await
    }

    /// Reads a key at a revision. A compacted or future revision is a result, not an error.
    async fn read(&self, key: Bytes, revision: i64) -> Result<Found, String> {
        let request = pb::RangeRequest {
            key,
            revision,
            ..Default::default()
        };
        let client = self.client().await?;
        let deadline = Some(Instant::now() + LONG_TIMEOUT);
        let method = "KV/Range";
        let call = client.call(method, &request, deadline, ONCE);
        match client.unless_stalled(TIMEOUT, call).await {
            Ok(pb::RangeResponse { kvs, .. }) => Ok(Found::Key(kvs.into_iter().next())),
            Err(error) if error.is(COMPACTED) => Ok(Found::Compacted),
            Err(error) if error.is(FUTURE) => Ok(Found::Future),
            Err(error) => Err(describe(method, &error)),
        }
    }

    /// Makes a unary call without retries. It fails if no data arrives for `timeout`.
    pub(super) async fn unary<Q, A>(
        &self,
        method: &str,
        request: Q,
        timeout: Duration,
    ) -> Result<A, String>
    where
        Q: Message + Clone + 'static,
        A: Message + Default + 'static,
    {
        Ok(self
            .unary_unless(method, request, timeout, &[])
            .await?
            .unwrap_or_default())
    }

    /// Makes a unary call, and returns `None` if it fails with one of the `expected` error texts. The call may take
    /// longer than `timeout` only while its connection transfers data, and then at most `LONG_TIMEOUT`.
    pub(super) async fn unary_unless<Q, A>(
        &self,
        method: &str,
        request: Q,
        timeout: Duration,
        expected: &[&str],
    ) -> Result<Option<A>, String>
    where
        Q: Message + Clone + 'static,
        A: Message + Default + 'static,
    {
        let client = self.client().await?;
        let deadline = Instant::now().checked_add(LONG_TIMEOUT.max(timeout));
        let call = client.call(method, &request, deadline, ONCE);
        match client.unless_stalled(timeout, call).await {
            Err(error) if expected.iter().any(|text| error.is(text)) => Ok(None),
            result => result.map(Some).map_err(|error| describe(method, &error)),
        }
    }

    /// Watches all keys from `revision` on, and sends the responses to `events`. `fragment` lets the source split large
    /// revisions into several responses. Returns the event that ends the watch.
    pub(super) async fn watch(
        &self,
        revision: i64,
        fragment: bool,
        events: &mpsc::Sender<Event>,
    ) -> Event {
        let create = pb::WatchCreateRequest {
            key: FIRST_KEY,
            range_end: FIRST_KEY,
            start_revision: revision,
            fragment,
            ..Default::default()
        };
        let (sender, requests) = mpsc::channel(1);
        let _ = sender.try_send(pb::WatchRequest {
            request_union: Some(RequestUnion::CreateRequest(create)),
        });
        let client = match self.client().await {
            Ok(client) => client,
            Err(error) => return Event::Failed(error),
        };
        let follow = async {
            let mut responses = client
                .stream::<_, WatchMessage>("Watch/Watch", requests, true)
                .await?;
            while let Some(message) = responses.message().await.map_err(CallError::Status)? {
                // The receiver ends only together with this task.
                let _ = events.send(Event::Watched(message)).await;
            }
            Ok(())
        };
        match follow.await {
            Ok(()) => Event::Failed("the source has closed the watch".to_owned()),
            Err(CallError::Status(status)) if status.message().starts_with(OVERSIZED) => {
                Event::Oversized
            }
            Err(error) => Event::Failed(describe("the watch", &error)),
        }
    }
}

/// Describes the failure of a `step` at the source for the operator, with advice if a permission is missing.
pub(super) fn describe(step: &str, error: &CallError) -> String {
    const NEEDS_ROOT: [&str; 2] = [
        "etcdserver: permission denied",
        "etcdserver: user name is empty",
    ];
    const PERMISSION_DENIED: i32 = 7;
    let is_denied = |code: i32, message: &str| {
        code == PERMISSION_DENIED || message.starts_with("etcdserver: authentication failed")
    };
    match error {
        CallError::NotConnected(cause) => format!("the source is unreachable: {cause}"),
        error if NEEDS_ROOT.iter().any(|text| error.is(text)) => {
            format!("{step} {DENIED}: {error}; set --shadow-user to a user with the root role")
        }
        CallError::Status(status) if is_denied(status.code().into(), status.message()) => {
            format!("{step} {DENIED}: {error}")
        }
        error => format!("{step} failed at the source: {error}"),
    }
}
