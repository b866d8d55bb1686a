//! The v2 API of etcd 3.5 and older: HTTP requests below `/v2/`, served from the v3 store.
//!
//! | resource | limit |
//! |---|---|
//! | body of a request | 10 MiB; it is not read until there is memory for it, which it keeps until the reply, or a small one until it is authorized |
//! | one write | the size of a replicated request |
//! | listing | a quarter of the memory for a large response |
//! | waiting watches | 100,000 in the member |
//!
//! Source: etcd v3.4.16 etcdserver/api/v2http/client.go.
mod access;
mod accounts;
mod expiry;
mod keys;
mod members;
mod old_members;
mod options;
mod response;
mod stats;
mod watch;

pub use options::{FollowerStats, V2Options};

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use hyper::http::request::Parts;
use quorate_core::{ApplyResult, Request, txn_cost};
use quorate_frontend::connection_info::CallOrigin;
use quorate_frontend::gateway::{ClientConnection, HttpBody, RequestBody};
use quorate_frontend::http_route::{RouteFuture, RouteHandler, RouteRequest};
use quorate_frontend::request_budget::RequestPermit;
use quorate_frontend::{Call, HttpRoute, Status};
use quorate_mvcc::{Reader, TxnResult};
use quorate_proto::etcdserverpb::AlarmType;
use quorate_proto::etcdserverpb::TxnRequest;
use quorate_v2::{Error, ErrorCode, Plan, Tree, clean_path, unescape_path};
use tokio::sync::OwnedSemaphorePermit;

use self::access::VerifiedPasswords;
use self::options::{PeerVersion, Shared};
use self::response::{Reply, method_not_allowed, moved};
use self::watch::Watchers;
use super::context::Context;
use super::insight::{ObservedV2, author_of};
use super::kv::{exceeds_quota, panic_on_unexpected_result, reject_over_quota};

/// Maximum size of the body of a request, in bytes.
///
/// Source: Go 1.12 net/http/request.go `parsePostForm`.
const BODY_BYTES_MAX: usize = 10 << 20;

/// All endpoints, with the paths at which they begin.
pub(super) const PATHS: [(&str, Endpoint); 5] = [
    ("/v2/keys", Endpoint::Keys),
    ("/v2/members", Endpoint::Members),
    ("/v2/auth", Endpoint::Auth),
    ("/v2/stats", Endpoint::Stats),
    ("/v2/machines", Endpoint::Machines),
];

pub(super) enum Endpoint {
    Keys,
    Members,
    Auth,
    Stats,
    Machines,
}

/// The v2 API of one connection thread.
struct Route(Rc<Api>);

struct Api {
    context: Rc<Context>,
    shared: Arc<Shared>,
    peer_version: Option<PeerVersion>,
    watchers: RefCell<Watchers>,
    passwords: RefCell<VerifiedPasswords>,
    /// Smallest name for the next key in order. It is shared with the writes of such keys that are on their way.
    next_number: Rc<Cell<u64>>,
}

/// Request with its connection.
struct Exchange<'a> {
    head: &'a Parts,
    body: RequestBody,
    client: &'a ClientConnection,
    call: Call,
    /// Its v2 user, once that is verified.
    user: &'a RefCell<String>,
    /// Counts the body until the reply, since the request may wait for a password check or for the cluster.
    body_permit: Option<RequestPermit>,
    /// Counts the lists of a JSON body for as long.
    lists_permit: Option<[OwnedSemaphorePermit; 2]>,
}

/// Creates the API of one thread and spawns its tasks. The first thread that starts with these options also runs
/// the periodic work, such as removing expired nodes. A shadow removes none, since it only copies another cluster's
/// changes.
pub(super) fn start(context: &Rc<Context>, options: &V2Options) -> HttpRoute {
    let api = Rc::new(Api {
        context: context.clone(),
        shared: options.shared.clone(),
        peer_version: options.peer_version.clone(),
        watchers: RefCell::default(),
        passwords: RefCell::default(),
        next_number: Rc::default(),
    });
    tokio::task::spawn_local(watch::deliver(api.clone()));
    if options.claim_periodic_work() {
        if !context.handles.view.driver().is_shadow() {
            tokio::task::spawn_local(expiry::run(api.clone()));
        }
        tokio::task::spawn_local(stats::sample(api.clone()));
        tokio::task::spawn_local(old_members::monitor(api.clone()));
        tokio::task::spawn_local(access::warn_of_weak_settings(api.clone()));
    }
    HttpRoute::new(Route(api))
}

impl RouteHandler for Route {
    fn serves(&self, path: &str) -> bool {
        path.trim_start_matches('/').starts_with("v2/")
    }

    fn respond<'a>(&'a self, mut request: RouteRequest<'a>) -> RouteFuture<'a> {
        Box::pin(async move {
            let mut observed = ObservedV2::begin(&self.0.context, &mut request.call, request.head);
            let reply = self.route(request, &observed.user).await;
            observed.status = Some(reply.status());
            reply
        })
    }
}

impl Route {
    /// Passes a request to the endpoint for its path. Redirects a path that is not clean, and rejects writes on a
    /// shadow, which is read-only. `user` receives the request's v2 user once that is verified.
    ///
    /// `with_only_tree` refuses requests for keys and users while members with a separate v2 store may be in the
    /// cluster.
    async fn route(&self, request: RouteRequest<'_>, user: &RefCell<String>) -> Reply {
        let head = request.head;
        let Some(path) = unescape_path(head.uri.path()) else {
            return response::with_type(
                400,
                "text/plain; charset=utf-8",
                HttpBody::full("400 Bad Request"),
            );
        };
        let clean = clean_path(&path);
        if clean != *path {
            return moved(head, &clean);
        }
        let is_write_to_shadow =
            self.0.context.handles.view.driver().is_shadow() && !head.method.is_safe();
        let withheld = self.0.context.withheld.check_shadow().err();
        if let Some(refusal) = is_write_to_shadow.then_some(Status::SHADOW).or(withheld) {
            let json = serde_json::json!({ "message": refusal.message() }).to_string();
            return response::with_type(403, "application/json", HttpBody::full(json));
        }
        let api = &self.0;
        let exchange = Exchange {
            head,
            body: request.body,
            client: request.client,
            call: request.call,
            user,
            body_permit: None,
            lists_permit: None,
        };
        let endpoint = PATHS.iter().find_map(|(prefix, endpoint)| {
            let subpath = clean.strip_prefix(prefix.as_bytes())?;
            let ends_at_segment = subpath.is_empty() || subpath.starts_with(b"/");
            ends_at_segment.then_some((endpoint, subpath))
        });
        match endpoint {
            Some((Endpoint::Keys, path)) => {
                api.with_only_tree(head, || keys::respond(api, exchange, path))
                    .await
            }
            Some((Endpoint::Members, path)) => {
                Box::pin(members::respond(api, exchange, path)).await
            }
            Some((Endpoint::Auth, path)) => {
                api.with_only_tree(head, || Box::pin(accounts::respond(api, exchange, path)))
                    .await
            }
            Some((Endpoint::Stats, path)) => stats::respond(api, &exchange, path),
            Some((Endpoint::Machines, [])) => members::machines(api, &exchange).await,
            Some((Endpoint::Machines, _)) | None => response::not_found(),
        }
    }
}

impl Api {
    fn now_ns(&self) -> i64 {
        (self.shared.unix_time_ns)()
    }

    /// Runs `read` on the v2 tree in the local store, which may be out of date.
    async fn read<T: Send + 'static>(
        &self,
        origin: CallOrigin,
        read: impl Fn(&Tree<'_>) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        let shared = self.shared.clone();
        self.read_store(origin, move |reader| {
            Tree::read(&shared.layout, reader, &read)
        })
        .await
    }

    /// Runs `read` on this thread, or again on a file thread if it needs the database file.
    async fn read_store<T: Send + 'static>(
        &self,
        origin: CallOrigin,
        read: impl Fn(&Reader) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        // `Context::read` must see the errors of the store, to repeat a read that needs the file.
        let job = self.context.read(origin, move |reader| match read(reader) {
            Err(Error::Store(error)) => Err(error),
            v2_result => Ok(v2_result),
        });
        let store_result = Box::pin(job).await.map_err(cluster_error)?;
        store_result?
    }

    /// Takes the puts out of the transaction of a removal if it would exceed the quota, or if there is a `NOSPACE`
    /// alarm, so that a full store still accepts it. Watchers then see the removal with the plain action `delete`.
    fn fit_to_quota(&self, plan: &Plan, txn: &mut TxnRequest) {
        let alarms = self.context.handles.view.alarms();
        let has_alarm = alarms.iter().any(|alarm| match alarm.alarm() {
            AlarmType::Nospace => true,
            AlarmType::Corrupt | AlarmType::None => false,
        });
        if has_alarm || exceeds_quota(&self.context, txn_cost(txn)) {
            plan.omit_puts_of_removal(txn);
        }
    }

    /// Replicates a transaction, or raises the `NOSPACE` alarm and fails if it exceeds the quota. If it `is_limited`, it
    /// must keep the limits of its prefix. After a success, the local tree has all writes that were acknowledged before this call.
    async fn replicate(
        &self,
        exchange: &Exchange<'_>,
        txn: TxnRequest,
        is_limited: bool,
    ) -> Result<TxnResult, Status> {
        let context = &self.context;
        let call = &exchange.call;
        let identity = self.v3_identity();
        let cost_bytes = txn_cost(&txn);
        if cost_bytes > 0 && exceeds_quota(context, cost_bytes) {
            reject_over_quota(context, call).wait().await?;
        }
        let request = Request::Txn(txn);
        let _ticket = if is_limited {
            Some(super::limits::admit(context, &request, &identity).await?)
        } else {
            None
        };
        let author = author_of(context, call, &exchange.user.borrow());
        let proposal = context
            .raft_client
            .propose_by(author, call.origin(), request, identity);
        match proposal.await? {
            ApplyResult::Txn(result) => Ok(result),
            other => panic_on_unexpected_result(&other),
        }
    }
}

impl Exchange<'_> {
    fn method(&self) -> &str {
        self.head.method.as_str()
    }

    /// Returns a 405 response unless the request's method is in the comma-separated list `allowed`.
    fn reject_method(&self, allowed: &'static str) -> Option<Reply> {
        let is_allowed = allowed.split(',').any(|method| method == self.method());
        (!is_allowed).then(|| method_not_allowed(allowed))
    }

    /// Returns the header `Content-Type`.
    fn content_type(&self) -> &str {
        let value = self.head.headers.get(hyper::header::CONTENT_TYPE);
        value.and_then(|value| value.to_str().ok()).unwrap_or("")
    }

    /// Returns true if the body has this media type, with any parameters.
    fn has_media_type(&self, wanted: &str) -> bool {
        let media_type = self.content_type().split(';').next().unwrap_or("");
        media_type.trim().eq_ignore_ascii_case(wanted)
    }

    /// Reads a whole body of JSON, and waits until there is memory to parse it. The memory for its lists is estimated
    /// from the number of commas, and stays reserved until the reply. A body above `bytes_max`, without its white
    /// space, is not parsed.
    async fn read_json_body(&mut self, bytes_max: usize) -> Result<Bytes, &'static str> {
        // A growing list may have twice the room that it needs.
        const ITEM_BYTES: usize = 2 * size_of::<String>();
        let body = self.read_body().await?;
        let text = body.iter().filter(|byte| !byte.is_ascii_whitespace());
        if text.count() > bytes_max {
            return Err("etcdserver: request is too large");
        }
        let items_max = body.split(|byte| *byte == b',').count();
        let taken = self.client.requests().take_decoded(items_max * ITEM_BYTES);
        self.lists_permit = Some(taken.await.map_err(|_| "http: POST too large")?);
        Ok(body)
    }

    /// Reads the whole body, of at most `BODY_BYTES_MAX`, and keeps the permit for its memory in `body_permit`. The
    /// error is the text for the client.
    async fn read_body(&mut self) -> Result<Bytes, &'static str> {
        // A body that arrives in one chunk is not copied. The second chunk moves it to `joined`.
        let mut only_chunk = Bytes::new();
        let mut joined = Vec::new();
        let mut permit = self.client.requests().new_permit();
        loop {
            let received = only_chunk.len() + joined.len();
            let next = poll_fn(|cx| {
                self.body
                    .poll_within(cx, &mut permit, received, BODY_BYTES_MAX)
            });
            let chunk = match next.await {
                Ok(Some(chunk)) => chunk,
                Ok(None) => break,
                Err(status) if status == Status::UNFINISHED_REQUESTS => {
                    return Err("etcdserver: too many requests");
                }
                Err(_) => return Err("unexpected EOF"),
            };
            if received == 0 {
                only_chunk = chunk;
            } else {
                joined.extend_from_slice(&std::mem::take(&mut only_chunk));
                joined.extend_from_slice(&chunk);
            }
            if joined.len() > BODY_BYTES_MAX {
                return Err("http: POST too large");
            }
        }
        self.body_permit = Some(permit);
        Ok(if joined.is_empty() {
            only_chunk
        } else {
            joined.into()
        })
    }
}

/// Converts the status of a failed v3 request to an error of the v2 API.
fn cluster_error(status: Status) -> Error {
    if status == Status::PERMISSION_DENIED {
        return access::denied_by_v3();
    }
    Error::key(ErrorCode::RaftInternal, status.message())
}
