//! Discovery through another cluster.
//!
//! The operator stores the size of the new cluster in `/_etcd/registry/TOKEN/_config/size`. Each member writes its name and URLs to
//! `/_etcd/registry/TOKEN/members/ID`, and waits until there are that many. The oldest keys form the cluster.
//!
//! Source: etcd v3.7.1 server/etcdserver/api/v3discovery/discovery.go.

use std::fmt;
use std::time::Duration;

use quorate_client::{CallError, Client, Credentials, Deadline, RetryPolicy, Security, Settings};
use quorate_go_std::{GoDuration, path};
use quorate_proto::etcdserverpb::watch_request::RequestUnion;
use quorate_proto::etcdserverpb::{
    PutRequest, PutResponse, RangeRequest, RangeResponse, WatchCreateRequest, WatchRequest,
    WatchResponse,
};
use quorate_proto::mvccpb::KeyValue;
use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::blocking::block_on;
use crate::error::Error;
use crate::registry::Registry;

/// Number of failures from which the pause between two attempts no longer grows.
const BACKOFF_STEPS_MAX: u32 = 8;

/// Largest response of the discovery service.
const RESPONSE_BYTES_MAX: usize = 16 << 20;

/// Logs a line with the fields that etcd has in every line about a discovery.
macro_rules! log {
    ($level:ident, $options:expr, $($rest:tt)+) => {
        tracing::$level!("discovery-token" = %$options.token, "discovery-endpoints" = %$options.endpoints.join(","), $($rest)+)
    };
}

/// Settings of a discovery service. The fields are the flags `--discovery-*`, with their defaults.
#[derive(Clone, PartialEq, Eq)]
pub struct ServiceOptions {
    /// Endpoints of the service.
    pub endpoints: Vec<String>,
    /// Name of the new cluster in the service.
    pub token: String,
    /// Longest time to open a socket, and for the first login.
    pub dial_timeout: Duration,
    /// Longest time of one request.
    pub request_timeout: Duration,
    /// Time between pings to a silent server.
    pub keepalive_time: Duration,
    /// Longest time for the response to a ping.
    pub keepalive_timeout: Duration,
    /// Certificates, and the rules for their use.
    pub security: Security,
    /// Name of the user; empty for no login.
    pub user: String,
    /// Password of the user.
    pub password: String,
    /// Pause after a failed request. It doubles with each further failure, up to 128 times this value. It has no flag.
    pub first_backoff: Duration,
}

impl Default for ServiceOptions {
    fn default() -> Self {
        Self {
            endpoints: Vec::new(),
            token: String::new(),
            dial_timeout: Duration::from_secs(2),
            request_timeout: Duration::from_secs(5),
            keepalive_time: Duration::from_secs(2),
            keepalive_timeout: Duration::from_secs(6),
            security: Security::default(),
            user: String::new(),
            password: String::new(),
            first_backoff: Duration::from_secs(2),
        }
    }
}

impl fmt::Debug for ServiceOptions {
    /// Leaves out the password.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ServiceOptions")
            .field("endpoints", &self.endpoints)
            .field("token", &self.token)
            .field("security", &self.security)
            .field("user", &self.user)
            .finish_non_exhaustive()
    }
}

/// Registers a member, and waits until its cluster is complete. Returns the cluster in the format of `--initial-cluster`.
///
/// `member` has that format too, with only this member's URLs. Failed requests are retried without a limit.
///
/// Source: etcd v3.7.1 server/etcdserver/api/v3discovery/discovery.go `JoinCluster`.
///
/// # Errors
///
/// If the client cannot be created, the size is missing or invalid, the cluster is full, or a member has an invalid URL.
///
/// # Panics
///
/// If it is called from an asynchronous task.
pub fn join_cluster(
    options: &ServiceOptions,
    member_id: u64,
    member: &str,
) -> Result<String, Error> {
    block_on(async {
        let joined = Discovery::new(options).await?.join(member_id, member).await;
        match &joined {
            Ok(cluster) => log!(
                info,
                options,
                cluster,
                "discovery joined cluster successfully"
            ),
            Err(error) => {
                log!(error, options, cluster = "", %error, "discovery failed to join cluster")
            }
        }
        joined
    })
}

struct Discovery<'a> {
    options: &'a ServiceOptions,
    client: Client,
    /// Number of failures since the last success.
    failures: u32,
}

impl<'a> Discovery<'a> {
    /// Creates the client of the discovery service, and logs in if the options have a user and a password.
    async fn new(options: &'a ServiceOptions) -> Result<Self, Error> {
        let mut settings = Settings::default();
        settings.endpoints.clone_from(&options.endpoints);
        settings.dial_timeout = options.dial_timeout;
        settings.keepalive_time = options.keepalive_time;
        settings.keepalive_timeout = options.keepalive_timeout;
        settings.max_response_bytes = RESPONSE_BYTES_MAX;
        // The client does not log in if the name or the password is empty.
        settings.credentials = Some(Credentials::Password {
            name: options.user.clone(),
            password: options.password.clone(),
        });
        settings.tls = options
            .security
            .load()
            .map_err(|error| Error::Client(error.to_string()))?;
        settings.warn = |warning| {
            let error = warning.fields.iter().find(|(name, _)| *name == "error");
            tracing::warn!(error = error.map(|(_, text)| *text), "{}", warning.message);
        };
        // An endpoint is resolved first, so that a slow resolver does not use up the deadline of the first call.
        settings.prefetch_addresses().await;
        let client = Client::new(settings)
            .await
            .map_err(|error| Error::Client(error.to_string()))?;
        Ok(Self {
            options,
            client,
            failures: 0,
        })
    }

    /// Registers this member unless the cluster is full, and waits for the others. `member` and the result have the
    /// format of `--initial-cluster`.
    async fn join(&mut self, member_id: u64, member: &str) -> Result<String, Error> {
        let key = self.key(&format!("members/{member_id:x}"));
        let (registry, _) = self.read().await?;
        if registry.is_full_without(&key) {
            return Err(Error::FullCluster);
        }
        self.register(&key, member).await;
        self.wait_for_cluster(&key).await
    }

    /// Puts `member`, this member's name and URLs, under `key`, and retries until that succeeds.
    async fn register(&mut self, key: &str, member: &str) {
        let request = PutRequest {
            key: key.to_owned().into(),
            value: member.to_owned().into(),
            ..PutRequest::default()
        };
        // Retrying is safe: a second put changes neither the value nor the create revision, which orders the members.
        while let Err(error) = self
            .client
            .call::<_, PutResponse>("KV/Put", &request, self.deadline(), RetryPolicy::Repeatable)
            .await
        {
            log!(warn, self.options, memberKey = key, %error, "failed to register members itself to the discovery service");
            self.back_off("register member itself").await;
        }
        self.failures = 0;
        log!(
            info,
            self.options,
            memberKey = key,
            memberInfo = member,
            "register member itself successfully"
        );
    }

    /// Waits until enough members have registered, and returns them as `--initial-cluster`. Fails if `own_key` is not
    /// among them.
    ///
    /// Differs from etcd: if the watch ends, the members are read again, so that a compaction does not stop the discovery.
    async fn wait_for_cluster(&mut self, own_key: &str) -> Result<String, Error> {
        loop {
            let (mut registry, revision) = self.read().await?;
            if !registry.is_complete()
                && let Err(error) = self.watch(&mut registry, revision).await
            {
                log!(
                    warn,
                    self.options,
                    error,
                    "failed to watch cluster members from discovery service"
                );
                self.back_off("watch cluster members").await;
                continue;
            }
            if registry.is_full_without(own_key) {
                return Err(Error::FullCluster);
            }
            return registry.initial_cluster();
        }
    }

    /// Reads the cluster size and the registered members, and retries failed requests. Also returns the revision at
    /// which the members were read, after which a watch continues.
    async fn read(&mut self) -> Result<(Registry, i64), Error> {
        loop {
            if let Some(size) = self.read_size().await?
                && let Some(read) = self.read_members(size).await
            {
                self.failures = 0;
                return Ok(read);
            }
            self.back_off("cluster status check").await;
        }
    }

    /// Reads the expected size of the cluster. Returns `None` if the request failed, and an error if the size is
    /// missing or invalid.
    async fn read_size(&self) -> Result<Option<usize>, Error> {
        let key = self.key("_config/size");
        let response = match self.range(key.clone().into(), Vec::new()).await {
            Ok(response) => response,
            Err(error) => {
                log!(warn, self.options, clusterSizeKey = key, %error, "failed to get cluster size from discovery service");
                return Ok(None);
            }
        };
        let kv = response.kvs.first().ok_or(Error::SizeNotFound)?;
        match String::from_utf8_lossy(&kv.value).parse::<isize>() {
            Ok(size) if size > 0 => Ok(Some(size.unsigned_abs())),
            _ => Err(Error::BadSize),
        }
    }

    /// Reads the members that have registered for a cluster of `size`, and the revision of the read. Returns `None` if
    /// the request failed.
    async fn read_members(&self, size: usize) -> Option<(Registry, i64)> {
        let (key, end) = self.members_range();
        let response = self.range(key, end).await.inspect_err(|error| {
            log!(warn, self.options, membersKeyPrefix = self.key("members"), %error, "failed to get cluster members from discovery service");
        });
        let response = response.ok()?;
        let mut registry = Registry::new(size);
        for kv in &response.kvs {
            self.add(&mut registry, kv);
        }
        Some((
            registry,
            response.header.map_or(0, |header| header.revision),
        ))
    }

    /// Adds the members that register after `revision`, until the cluster is complete. Fails if the watch ends before that.
    async fn watch(&self, registry: &mut Registry, revision: i64) -> Result<(), String> {
        let (key, end) = self.members_range();
        let create = WatchCreateRequest {
            key: key.into(),
            range_end: end.into(),
            start_revision: revision.saturating_add(1),
            ..WatchCreateRequest::default()
        };
        let (sender, requests) = mpsc::channel(1);
        sender
            .try_send(WatchRequest {
                request_union: Some(RequestUnion::CreateRequest(create)),
            })
            .expect("a new queue has room");
        log!(
            info,
            self.options,
            clusterSize = registry.size,
            "found-peers" = registry.len(),
            "waiting for peers from discovery service"
        );
        // A server that is cut off from its cluster would never send an event. With this flag it ends the stream
        // instead.
        let requires_leader = true;
        let opened = self
            .client
            .stream("Watch/Watch", requests, requires_leader)
            .await;
        let mut responses: tonic::Streaming<WatchResponse> =
            opened.map_err(|error| error.to_string())?;
        while !registry.is_complete() {
            let response = responses
                .message()
                .await
                .map_err(|status| CallError::Status(status).to_string())?;
            let response = response.ok_or("the server closed the watch")?;
            if response.canceled || response.compact_revision != 0 {
                return Err(format!(
                    "the server canceled the watch: {:?}",
                    response.cancel_reason
                ));
            }
            for kv in response.events.iter().filter_map(|event| event.kv.as_ref()) {
                self.add(registry, kv);
            }
        }
        log!(
            info,
            self.options,
            clusterSize = registry.size,
            "found-peers" = registry.len(),
            "found all needed peers from discovery service"
        );
        Ok(())
    }

    /// Adds the member in a registration key to the registry, and logs the result.
    fn add(&self, registry: &mut Registry, kv: &KeyValue) {
        let key = String::from_utf8_lossy(&kv.key);
        let urls = String::from_utf8_lossy(&kv.value);
        let key = key.trim();
        let urls = urls.trim();
        match registry.add(key, urls, kv.create_revision) {
            Ok(()) => log!(
                info,
                self.options,
                memberKey = key,
                memberInfo = urls,
                "found peer from discovery service"
            ),
            Err(message) => log!(
                warn,
                self.options,
                memberKey = key,
                memberInfo = urls,
                "{message}"
            ),
        }
    }

    /// Reads the keys from `key` up to `end`, or only `key` if `end` is empty.
    async fn range(&self, key: Vec<u8>, end: Vec<u8>) -> Result<RangeResponse, CallError> {
        let request = RangeRequest {
            key: key.into(),
            range_end: end.into(),
            ..RangeRequest::default()
        };
        self.client
            .call(
                "KV/Range",
                &request,
                self.deadline(),
                RetryPolicy::Repeatable,
            )
            .await
    }

    /// Counts a failure, drops the connection, and sleeps for a time that doubles with each failure. `reason` is
    /// logged.
    async fn back_off(&mut self, reason: &str) {
        self.failures = (self.failures + 1).min(BACKOFF_STEPS_MAX);
        let pause = self
            .options
            .first_backoff
            .saturating_mul(1 << (self.failures - 1));
        let backoff = GoDuration::from_nanos(i64::try_from(pause.as_nanos()).unwrap_or(i64::MAX));
        log!(warn, self.options, reason, %backoff, "retry connecting to discovery service");
        // The next request then tries the next endpoint.
        self.client.drop_channel();
        tokio::time::sleep(pause).await;
    }

    fn deadline(&self) -> Deadline {
        Instant::now().checked_add(self.options.request_timeout)
    }

    /// Returns the full key of `name` below this cluster's token.
    fn key(&self, name: &str) -> String {
        path::clean(&format!("/_etcd/registry/{}/{name}", self.options.token))
    }

    /// Returns start and end of the range of all keys that begin with `.../members`.
    fn members_range(&self) -> (Vec<u8>, Vec<u8>) {
        // The end is the prefix with its last byte incremented.
        (self.key("members").into(), self.key("membert").into())
    }
}
