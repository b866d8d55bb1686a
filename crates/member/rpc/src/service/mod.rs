//! Implementation of the gRPC methods and HTTP endpoints, without any type of an HTTP library.
mod auth;
mod cluster;
mod context;
mod credentials;
mod defragment;
mod election;
mod health;
mod http_endpoints;
mod insight;
mod key_watch;
mod kv;
mod lease;
mod lease_permissions;
mod limits;
mod load_shedder;
mod local_calls;
mod lock;
mod lock_queue;
mod maintenance;
mod negotiate;
mod on_leader;
mod range_stream;
mod read_metrics;
mod reflection;
mod route_body;
mod shadow;
mod snapshot;
mod v2;
mod v2_root;
mod watch;
mod watch_driver;
mod watch_owners;
mod watchdog;
mod withheld;

pub use context::ServiceOptions;
pub use defragment::{DefragmentEvent, DefragmentLog};
pub use insight::{ConsoleOptions, InsightLink, InsightOptions, MemberError};
pub use shadow::ShadowLink;
pub use v2::{FollowerStats, V2Options};

use std::rc::Rc;

use bytes::Bytes;
use quorate_core::Handles;
use quorate_frontend::{
    Call, ClientApiVersion, Clock, HttpRequest, HttpResponse, HttpRoute, InsightMethod,
    LoadShedder, LocalBoxFuture, Method, Registry, RequestStream, ResponseSink, Service, Status,
    UnaryResponse,
};

use self::context::Context;
use self::lock_queue::Caller;
use crate::raft_client::Mailboxes;

/// Services of one connection thread.
pub struct Services {
    context: Rc<Context>,
    routes: Vec<HttpRoute>,
}

/// The features of the services that etcd lacks. Each is off if it is `None`.
#[derive(Clone, Default)]
pub struct Extras {
    /// Statistics, the audit log, the operator's methods and the console.
    pub insight: Option<InsightOptions>,
    /// Limits by prefix.
    pub limiter: Option<std::sync::Arc<quorate_limits::Limiter>>,
    /// The follower of a shadow, for which reads wait.
    pub shadow: Option<std::sync::Arc<dyn ShadowLink>>,
    /// Prefix of the v2 API's keys, which v2 authentication protects. Here, `None` is the default prefix.
    pub v2_prefix: Option<String>,
}

impl std::fmt::Debug for Services {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Services").finish_non_exhaustive()
    }
}

impl Services {
    /// Creates the services of the connection thread with index `thread`. Must be called inside
    /// [`ConnectionThread::run`](quorate_frontend::ConnectionThread::run), since it spawns the tasks of the raft client and
    /// the watch driver.
    ///
    /// The services with clones of one `mailboxes` are those of one member. They share its limits, locks and threads.
    pub fn new(
        thread: usize,
        handles: Handles,
        mailboxes: Mailboxes,
        registry: std::sync::Arc<Registry>,
        clock: Clock,
        options: ServiceOptions,
        extras: &Extras,
    ) -> Self {
        let context = Context::new(thread, handles, mailboxes, registry, clock, options, extras);
        tokio::task::spawn_local(context.raft_client.clone().run());
        let shared = context.clone();
        tokio::task::spawn_local(async move { shared.watch_driver.run(&shared.raft_client).await });
        let console = extras
            .insight
            .as_ref()
            .and_then(|options| insight::start(&context, options));
        Self {
            context,
            routes: Vec::from_iter(console),
        }
    }

    /// Sets whether a gRPC call without a token acts as the user with the common name of the client's verified
    /// certificate (`client-cert-auth`). By default it does not.
    #[must_use]
    pub fn with_client_cert_auth(self, is_enabled: bool) -> Self {
        self.context.has_client_cert_auth.set(is_enabled);
        self
    }

    /// Serves the v2 API too. Must be called where [`Services::new`] is, since it spawns tasks.
    #[must_use]
    pub fn with_v2(mut self, options: &V2Options) -> Self {
        self.routes.push(v2::start(&self.context, options));
        self
    }

    /// Returns the paths of all methods and routes, from the tables by which requests are dispatched. Each comes with the path of
    /// the gRPC method that it calls, or else with itself.
    pub fn paths() -> Vec<(String, String)> {
        let grpc_paths = Method::ALL.iter().map(|method| method.path());
        let direct_paths = grpc_paths
            .chain(InsightMethod::ALL.map(|(path, _)| path))
            .chain(http_endpoints::PATHS.map(|(path, _)| path))
            .chain(v2::PATHS.map(|(path, _)| path));
        let mut paths = Vec::new();
        let mut add_direct = |path: String| paths.push((path.clone(), path));
        for path in direct_paths {
            add_direct(path.to_owned());
        }
        #[cfg(feature = "console")]
        {
            add_direct(quorate_console::PATH.to_owned());
            for (name, _) in quorate_console::CALLS {
                add_direct(format!("{}api/{name}", quorate_console::PATH));
            }
        }
        for (path, method) in quorate_frontend::gateway::ROUTES.iter() {
            paths.push((format!("/v3/{path}"), method.path().to_owned()));
        }
        paths
    }
}

/// Rejects a call if this member is a learner or a shadow (a read-only copy of another cluster) that may not answer it,
/// if its API version is invalid, or if it requires a leader and there is none. A call that passes the first three
/// checks is counted by its API version. Takes that version and the trace context out of `call`, so that its clones are
/// cheaper.
///
/// Source: etcd v3.7.1 server/etcdserver/api/v3rpc/interceptor.go.
fn admit(
    context: &Rc<Context>,
    method: Method,
    call: &mut Call,
    is_stream: bool,
    body: &Bytes,
) -> Result<(), Status> {
    let version = std::mem::take(&mut call.metadata.client_api_version);
    call.trace = None;
    let view = &context.handles.view;
    if view.is_restricted_learner() && !is_for_learners(method, body) {
        return Err(Status::NOT_SUPPORTED_FOR_LEARNER);
    }
    if view.driver().is_shadow() && !shadow::is_served(method, body) {
        return Err(Status::SHADOW);
    }
    if view.driver().is_shadow() && !shadow::reveals_no_data(method, call) {
        context.withheld.check_shadow()?;
    }
    if version == ClientApiVersion::Invalid {
        return Err(Status::INVALID_CLIENT_API_VERSION);
    }
    context.metrics.client_request(is_stream, &version);
    if call.metadata.has_leader && !context.has_leader() {
        // Clients give up after "no leader", although the other members may have one. Only a health check asks about this member.
        if method != Method::HealthCheck && context.check_suspension() {
            return Err(Status::BEHIND);
        }
        return Err(Status::NO_LEADER);
    }
    Ok(())
}

/// Returns true for a stream that ends when the member stops or loses its files. Other streams end by themselves, or report that.
///
/// The only voter renews leases without its files too. Its clients have no other member, and would lose their leases.
fn ends_when_sent_away(context: &Context, method: Method) -> bool {
    let view = &context.handles.view;
    match method {
        Method::WatchWatch | Method::ElectionObserve => true,
        Method::LeaseKeepAlive => {
            let members = view.members();
            let mut voters = members.iter().filter(|member| !member.is_learner);
            voters.any(|voter| voter.id != view.member_id().0)
        }
        _ => false,
    }
}

/// Waits until a running stream must go to another member, and returns its status.
async fn wait_until_sent_away(context: &Context, method: Method) -> Status {
    loop {
        if let Some(status) = context.refusal()
            && ends_when_sent_away(context, method)
        {
            return status;
        }
        context.refusal_changed().await;
    }
}

/// Passes a unary call to the handler of its method. Fails if the call is rejected at once. A call of Quorate's own
/// services is dispatched by `call.insight`, and `method` is then only a placeholder.
fn start_unary(
    context: &Rc<Context>,
    method: Method,
    call: &mut Call,
    body: Bytes,
) -> Result<UnaryResponse, Status> {
    if local_calls::is_sent_away(context, method, call, &body) {
        local_calls::dismiss_client(context, call);
        return Err(Status::BEHIND);
    }
    admit(context, method, call, false, &body)?;
    let call = &*call;
    if let Some(method) = call.insight {
        return Ok(insight::serve(context, call, method, body));
    }
    let caller = || Caller::new(context, call);
    Ok(match method {
        Method::KvRange => kv::range(context, call, body)?,
        Method::KvPut => kv::put(context, call, body)?,
        Method::KvDeleteRange => kv::delete_range(context, call, body)?,
        Method::KvTxn => kv::txn(context, call, body)?,
        Method::KvCompact => kv::compact(context, call, body)?,
        Method::LeaseGrant => lease::grant(context, call, body)?,
        Method::LeaseRevoke => lease::revoke(context, call, body)?,
        Method::LeaseTimeToLive => lease::time_to_live(context, call.clone(), body)?,
        Method::LeaseLeases => lease::leases(context, call.clone()),
        Method::ClusterMemberList => cluster::member_list(context, call.clone(), body)?,
        Method::ClusterMemberAdd => cluster::member_add(context, call.clone(), body)?,
        Method::ClusterMemberRemove => cluster::member_remove(context, call.clone(), body)?,
        Method::ClusterMemberUpdate => cluster::member_update(context, call.clone(), body)?,
        Method::ClusterMemberPromote => cluster::member_promote(context, call.clone(), body)?,
        Method::MaintenanceDowngrade => maintenance::downgrade(context, call.clone(), body)?,
        Method::MaintenanceAlarm => maintenance::alarm(context, call, body)?,
        Method::MaintenanceStatus => maintenance::status(context, call, body),
        Method::MaintenanceHash => maintenance::hash(context, call),
        Method::MaintenanceHashKv => maintenance::hash_kv(context, call, body)?,
        Method::MaintenanceDefragment => defragment::defragment(context, call),
        Method::MaintenanceMoveLeader => maintenance::move_leader(context, call, body)?,
        Method::AuthAuthenticate => auth::authenticate(context, call.clone(), body)?,
        Method::ElectionCampaign => UnaryResponse::later(election::campaign(caller(), body)),
        Method::ElectionProclaim => UnaryResponse::later(election::proclaim(caller(), body)),
        Method::ElectionLeader => UnaryResponse::later(election::leader(caller(), body)),
        Method::ElectionResign => UnaryResponse::later(election::resign(caller(), body)),
        Method::LockLock => UnaryResponse::later(lock::lock(caller(), body)),
        Method::LockUnlock => UnaryResponse::later(lock::unlock(caller(), body)),
        Method::HealthList => health::list(context),
        Method::HealthCheck => health::check(context, body),
        method if method.service() == Method::AuthEnable.service() => {
            auth::handle_replicated_request(context, call, method, body)
        }
        // etcd has this method, but this server does not yet.
        method => {
            return Err(Status::unknown_method(method.service(), method.name()));
        }
    })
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
    fn unary(&self, method: Method, call: Call, body: Bytes) -> UnaryResponse {
        insight::observe_unary(&self.context, method, call, body)
    }

    /// Admits a stream and runs its handler. An endless stream ends when the member stops or loses its files. If the client
    /// requires a leader, the stream also ends once there has been none for several election timeouts.
    fn stream(
        &self,
        method: Method,
        mut call: Call,
        inbound: RequestStream,
        outbound: ResponseSink,
    ) -> LocalBoxFuture<Result<(), Status>> {
        let admitted = admit(&self.context, method, &mut call, true, &Bytes::new());
        let context = self.context.clone();
        let requires_leader = call.metadata.has_leader;
        Box::pin(async move {
            if ends_when_sent_away(&context, method) {
                // The box keeps the future of an idle stream small.
                let admitted = Box::pin(context.admit_wait()).await;
                admitted.inspect_err(|_| local_calls::dismiss_client(&context, &call))?;
            }
            admitted?;
            let served = serve_stream(context.clone(), method, call, inbound, outbound);
            tokio::select! {
                biased;
                end = served => end,
                status = wait_until_sent_away(&context, method) => Err(status),
                () = context.wait_for_leader_loss(), if requires_leader => Err(Status::NO_LEADER),
            }
        })
    }

    fn http(&self, request: HttpRequest) -> LocalBoxFuture<HttpResponse> {
        let context = self.context.clone();
        Box::pin(async move { http_endpoints::handle_request(&context, &request).await })
    }

    fn http_routes(&self) -> &[HttpRoute] {
        &self.routes
    }

    fn load_shedder(&self) -> Option<LoadShedder> {
        load_shedder::during_overload(&self.context)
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
    call: Call,
    inbound: RequestStream,
    outbound: ResponseSink,
) -> LocalBoxFuture<Result<(), Status>> {
    match method {
        Method::KvRangeStream => Box::pin(range_stream::serve(context, call, inbound, outbound)),
        Method::WatchWatch => Box::pin(watch::serve(context, call, inbound, outbound)),
        Method::LeaseKeepAlive => Box::pin(lease::keep_alive(context, call, inbound, outbound)),
        Method::MaintenanceSnapshot => Box::pin(async move {
            let observed =
                insight::ObservedCall::begin(&context, method, call.clone(), Bytes::new());
            observed
                .run_stream(snapshot::serve(context, call, inbound, outbound))
                .await
        }),
        Method::ElectionObserve => {
            Box::pin(async move { election::observe(&context, call, inbound, outbound).await })
        }
        Method::HealthWatch => Box::pin(health::watch(context, inbound, outbound)),
        Method::ReflectionV1 => Box::pin(reflection::serve_v1(inbound, outbound)),
        Method::ReflectionV1Alpha => Box::pin(reflection::serve_v1alpha(inbound, outbound)),
        method => {
            let status = Status::unknown_method(method.service(), method.name());
            Box::pin(std::future::ready(Err(status)))
        }
    }
}
