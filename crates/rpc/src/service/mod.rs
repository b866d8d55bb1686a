//! Implementation of the gRPC methods and HTTP endpoints, without any type of an HTTP library.
mod auth;
mod cluster;
mod context;
mod credentials;
mod defragment;
mod election;
mod health;
mod http_endpoints;
mod key_watch;
mod kv;
mod lease;
mod load_shedder;
mod lock;
mod lock_queue;
mod maintenance;
mod on_leader;
mod range_stream;
mod read_metrics;
mod reflection;
mod snapshot;
mod v2;
mod watch;
mod watch_driver;
mod watchdog;

pub use context::ServiceOptions;
pub use defragment::{DefragmentEvent, DefragmentLog};
pub use load_shedder::LoadShedder;
pub use v2::{FollowerStats, V2Api, V2Options};

use std::rc::Rc;

use bytes::Bytes;
use quorate_core::Handles;

use self::context::Context;
use self::credentials::Credentials;
use self::lock_queue::Caller;
use crate::blocking::use_processors;
use crate::client_certificate::ClientCertificate;
use crate::clock::Clock;
use crate::metadata::{ClientApiVersion, Metadata};
use crate::method::Method;
use crate::metrics::Registry;
use crate::raft_client::Mailboxes;
use crate::service_api::{
    HttpRequest, HttpResponse, LocalBoxFuture, RequestStream, ResponseSink, Service, UnaryResponse,
};
use crate::status::Status;

/// Services of one connection thread.
pub struct Services {
    context: Rc<Context>,
    has_client_cert_auth: bool,
    v2: Option<V2Api>,
}

impl std::fmt::Debug for Services {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Services").finish_non_exhaustive()
    }
}

impl Services {
    /// Creates the services of the connection thread with index `thread`. Must be called inside
    /// [`ConnectionThread::run`](crate::ConnectionThread::run), since it spawns the tasks of the raft client and
    /// the watch driver.
    pub fn new(
        thread: usize,
        handles: Handles,
        mailboxes: Mailboxes,
        registry: std::sync::Arc<Registry>,
        clock: Clock,
        options: ServiceOptions,
    ) -> Self {
        // There is a connection thread for each processor. The registry counts one more, for the metrics listeners.
        use_processors(registry.threads().saturating_sub(1));
        let context = Context::new(thread, handles, mailboxes, registry, clock, options);
        tokio::task::spawn_local(context.raft_client.clone().run());
        let shared = context.clone();
        tokio::task::spawn_local(async move { shared.watch_driver.run(&shared.raft_client).await });
        Self {
            context,
            has_client_cert_auth: false,
            v2: None,
        }
    }

    /// Sets whether a gRPC call without a token acts as the user with the common name of the client's verified
    /// certificate (`client-cert-auth`). By default it does not.
    ///
    /// A [`Service`] that wraps these services must call [`Service::unary`] and [`Service::stream`] before its own
    /// methods return. A later call has no certificate.
    #[must_use]
    pub fn with_client_cert_auth(mut self, is_enabled: bool) -> Self {
        self.has_client_cert_auth = is_enabled;
        if let Some(v2) = &self.v2 {
            v2.set_client_cert_auth(is_enabled);
        }
        self
    }

    /// Serves the v2 API too. Must be called where [`Services::new`] is, since it spawns tasks.
    #[must_use]
    pub fn with_v2(mut self, options: &V2Options) -> Self {
        let v2 = V2Api::start(&self.context, options);
        v2.set_client_cert_auth(self.has_client_cert_auth);
        self.v2 = Some(v2);
        self
    }

    /// Returns the credentials of the call that is being started.
    fn credentials(&self, metadata: Metadata) -> Credentials {
        let certificate = self
            .has_client_cert_auth
            .then(ClientCertificate::take_current);
        Credentials::new(metadata.token, certificate.flatten())
    }

    /// Rejects a call if this member is a learner that may not answer it, if its API version is invalid, or if it
    /// requires a leader and there is none. Except in the first two cases, counts the call by its API version.
    ///
    /// Source: etcd v3.7.1 server/etcdserver/api/v3rpc/interceptor.go.
    fn admit(
        &self,
        method: Method,
        metadata: &Metadata,
        is_stream: bool,
        body: &Bytes,
    ) -> Result<(), Status> {
        let context = &self.context;
        let view = &context.handles.view;
        if view.is_learner() && !is_for_learners(method, body) {
            return Err(Status::NOT_SUPPORTED_FOR_LEARNER);
        }
        if metadata.client_api_version == ClientApiVersion::Invalid {
            return Err(Status::INVALID_CLIENT_API_VERSION);
        }
        context
            .metrics
            .client_request(is_stream, &metadata.client_api_version);
        if metadata.has_leader && view.leader().0 == 0 {
            return Err(Status::NO_LEADER);
        }
        Ok(())
    }
}

/// Returns true if a learner may answer the call: `Status`, a serializable `Range`, or the stream `Snapshot`.
fn is_for_learners(method: Method, body: &Bytes) -> bool {
    match method {
        Method::MaintenanceStatus | Method::MaintenanceSnapshot => true,
        Method::KvRange => kv::is_serializable(body),
        _ => false,
    }
}

impl Service for Services {
    fn unary(&self, method: Method, metadata: Metadata, body: Bytes) -> UnaryResponse {
        if let Err(status) = self.admit(method, &metadata, false, &body) {
            return UnaryResponse::Now(Err(status));
        }
        let credentials = self.credentials(metadata);
        let context = &self.context;
        let caller = || Caller::new(context, &credentials);
        match method {
            Method::KvRange => kv::range(context, &credentials, body),
            Method::KvPut => kv::put(context, &credentials, body),
            Method::KvDeleteRange => kv::delete_range(context, &credentials, body),
            Method::KvTxn => kv::txn(context, &credentials, body),
            Method::KvCompact => kv::compact(context, &credentials, body),
            Method::LeaseGrant => lease::grant(context, &credentials, body),
            Method::LeaseRevoke => lease::revoke(context, &credentials, body),
            Method::LeaseTimeToLive => lease::time_to_live(context, credentials, body),
            Method::LeaseLeases => lease::leases(context, credentials),
            Method::ClusterMemberList => cluster::member_list(context, credentials, body),
            Method::ClusterMemberAdd => cluster::member_add(context, credentials, body),
            Method::ClusterMemberRemove => cluster::member_remove(context, credentials, body),
            Method::ClusterMemberUpdate => cluster::member_update(context, credentials, body),
            Method::ClusterMemberPromote => cluster::member_promote(context, credentials, body),
            Method::MaintenanceDowngrade => maintenance::downgrade(context, credentials, body),
            Method::MaintenanceAlarm => maintenance::alarm(context, &credentials, body),
            Method::MaintenanceStatus => maintenance::status(context, &credentials),
            Method::MaintenanceHash => maintenance::hash(context, &credentials),
            Method::MaintenanceHashKv => maintenance::hash_kv(context, &credentials, body),
            Method::MaintenanceDefragment => defragment::defragment(context, &credentials),
            Method::MaintenanceMoveLeader => maintenance::move_leader(context, &credentials, body),
            Method::AuthAuthenticate => auth::authenticate(context, body),
            Method::ElectionCampaign => UnaryResponse::later(election::campaign(caller(), body)),
            Method::ElectionProclaim => UnaryResponse::later(election::proclaim(caller(), body)),
            Method::ElectionLeader => UnaryResponse::later(election::leader(caller(), body)),
            Method::ElectionResign => UnaryResponse::later(election::resign(caller(), body)),
            Method::LockLock => UnaryResponse::later(lock::lock(caller(), body)),
            Method::LockUnlock => UnaryResponse::later(lock::unlock(caller(), body)),
            Method::HealthList => health::list(context),
            Method::HealthCheck => health::check(context, body),
            method if method.service() == Method::AuthEnable.service() => {
                auth::handle_replicated_request(context, &credentials, method, body)
            }
            // etcd has this method, but this server does not yet.
            method => {
                UnaryResponse::Now(Err(Status::unknown_method(method.service(), method.name())))
            }
        }
    }

    fn stream(
        &self,
        method: Method,
        metadata: Metadata,
        inbound: RequestStream,
        outbound: ResponseSink,
    ) -> LocalBoxFuture<Result<(), Status>> {
        let admitted = self.admit(method, &metadata, true, &Bytes::new());
        let context = self.context.clone();
        let has_leader = metadata.has_leader;
        let credentials = self.credentials(metadata);
        Box::pin(async move {
            admitted?;
            let served = serve_stream(context.clone(), method, credentials, inbound, outbound);
            if !has_leader {
                return served.await;
            }
            tokio::select! {
                end = served => end,
                () = context.wait_for_leader_loss() => Err(Status::NO_LEADER),
            }
        })
    }

    fn http(&self, request: HttpRequest) -> LocalBoxFuture<HttpResponse> {
        let context = self.context.clone();
        Box::pin(async move { http_endpoints::handle_request(&context, &request).await })
    }

    fn v2_api(&self) -> Option<&V2Api> {
        self.v2.as_ref()
    }

    fn load_shedder(&self) -> Option<LoadShedder> {
        LoadShedder::new(&self.context, self.has_client_cert_auth)
    }

    fn stop(&self) {
        self.context.stop();
    }

    fn tick(&self, now_ms: u64) {
        self.context.tick(now_ms);
    }

    fn next_tick_ms(&self, now_ms: u64) -> u64 {
        self.context.next_tick_ms(now_ms)
    }
}

/// Returns the handler of a streaming method. Each has a box of its own size, so that an idle watch does not need the
/// memory of the largest one.
fn serve_stream(
    context: Rc<Context>,
    method: Method,
    credentials: Credentials,
    inbound: RequestStream,
    outbound: ResponseSink,
) -> LocalBoxFuture<Result<(), Status>> {
    match method {
        Method::KvRangeStream => {
            Box::pin(range_stream::serve(context, credentials, inbound, outbound))
        }
        Method::WatchWatch => Box::pin(watch::serve(context, credentials, inbound, outbound)),
        Method::LeaseKeepAlive => {
            Box::pin(lease::keep_alive(context, credentials, inbound, outbound))
        }
        Method::MaintenanceSnapshot => {
            Box::pin(snapshot::serve(context, credentials, inbound, outbound))
        }
        Method::ElectionObserve => Box::pin(async move {
            let caller = Caller::new(&context, &credentials);
            election::observe(caller, inbound, outbound).await
        }),
        Method::HealthWatch => Box::pin(health::watch(context, inbound, outbound)),
        Method::ReflectionV1 => Box::pin(reflection::serve_v1(inbound, outbound)),
        Method::ReflectionV1Alpha => Box::pin(reflection::serve_v1alpha(inbound, outbound)),
        method => {
            let status = Status::unknown_method(method.service(), method.name());
            Box::pin(std::future::ready(Err(status)))
        }
    }
}
