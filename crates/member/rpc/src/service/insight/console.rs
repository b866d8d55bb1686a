//! The route of the console. Its calls go to the services like those of any client, with the token of the request.
//!
//! A request reserves memory for large responses once, for all of its calls, and keeps that of its response until it is sent.
use std::future::poll_fn;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hyper::{Response, StatusCode};
use quorate_auth::Operation;
use quorate_console::{
    Access, BODY_BYTES_MAX, CALLS, Change, Changes, Cluster, Route, Session, error_response,
    key_text, respond,
};
use quorate_core::{Submission, SubmitResult};
use quorate_frontend::gateway::HttpBody;
use quorate_frontend::http_route::{RouteFuture, RouteHandler, RouteRequest};
use quorate_frontend::memory_budget::MemoryPermit;
use quorate_frontend::message_reader::PREFIX_BYTES;
use quorate_frontend::{
    Call, GRPC_OVERHEAD_BYTES, HttpRoute, InsightMethod, Metadata, Method, MethodLookup, Status,
};
use quorate_insight::doctor::{Examined, Report};
use quorate_insight::query::{Failure, Source, prefix_request};
use quorate_insight::service::ActivityRequest;
use quorate_mvcc::{Error, EventKind, Reader, Revision};
use quorate_proto::{LeaseId, etcdserverpb as pb};

use super::methods::own_activity;
use super::{ConsoleOptions, ObservedCall, observe_unary, reserve};
use crate::blocking::SMALL_READ;
use crate::raft_client::unexpected_result_status;
use crate::service::context::Context;
use crate::service::route_body::{PART_BYTES, large_body, to_message};

/// Time after which the verdict counts a linearizable read as failed.
const READ_TIMEOUT: Duration = Duration::from_secs(2);
/// Most revisions that one call for changes looks through, and the number and size of the steps in which it reads them.
const REVISIONS_MAX: i64 = 2_000;
const CHANGES_STEPS: usize = 10;
const CHANGES_STEP_ROWS: usize = 2_000;
const CHANGES_STEP_BYTES: usize = 1 << 20;

const TOO_LARGE: &str = "the request is too large";

struct Console {
    context: Rc<Context>,
    access: Access,
    options: ConsoleOptions,
}

pub(super) fn route(context: &Rc<Context>, options: &ConsoleOptions) -> HttpRoute {
    HttpRoute::new(Console {
        context: context.clone(),
        access: Access {
            hosts: options.hosts.clone(),
        },
        options: options.clone(),
    })
}

impl RouteHandler for Console {
    fn serves(&self, path: &str) -> bool {
        Access::serves(path)
    }

    fn allows_cors(&self) -> bool {
        false
    }

    fn respond<'a>(&'a self, request: RouteRequest<'a>) -> RouteFuture<'a> {
        Box::pin(async move {
            let client = request.client;
            let (response, permit) = self.route(request).await;
            response.map(|bytes| match permit {
                // A large body keeps its reserved memory until it is sent.
                Some(permit) if bytes.len() > PART_BYTES => {
                    let mut bytes = Vec::from(bytes);
                    bytes.shrink_to_fit();
                    large_body(client, to_message(bytes).with_permit(permit))
                }
                _ => HttpBody::full(bytes),
            })
        })
    }
}

/// A response, with the memory that is reserved for it.
type Reserved = (Response<Bytes>, Option<MemoryPermit>);

fn unavailable(status: &Status) -> Reserved {
    (
        error_response(StatusCode::SERVICE_UNAVAILABLE, status.message()),
        None,
    )
}

impl Console {
    /// Answers a request for a file at once. For an API call, reads the body within the memory budget for requests,
    /// takes the credentials from the headers, and runs the call until it ends or the client disconnects.
    async fn route(&self, mut request: RouteRequest<'_>) -> Reserved {
        let name = match self.access.route(request.head, request.client.is_tls()) {
            Route::Done(response) => return (response, None),
            Route::Api(name) => name,
        };
        let mut body = Vec::new();
        let mut permit = request.client.requests().new_permit();
        loop {
            let next = poll_fn(|cx| {
                request
                    .body
                    .poll_within(cx, &mut permit, body.len(), BODY_BYTES_MAX)
            });
            match next.await {
                Ok(Some(data)) if body.len() + data.len() <= BODY_BYTES_MAX => body.extend(data),
                Ok(Some(_)) => {
                    return (
                        error_response(StatusCode::PAYLOAD_TOO_LARGE, TOO_LARGE),
                        None,
                    );
                }
                Ok(None) => break,
                Err(status) => return unavailable(&status),
            }
        }
        // A small request releases its memory here, so that it does not keep others from being read while it waits. A
        // large one keeps it until the call ends.
        let _large_body = permit.finish();
        let mut call = request.call;
        let headers = &request.head.headers;
        call.metadata = Metadata::collect(|name| Some(headers.get(name)?.as_bytes()));
        // The certificate may be that of a proxy, as at the JSON gateway, so it names the user only if that is
        // configured.
        if !self.options.has_cert_auth {
            call.certificate = None;
        }
        tokio::select! {
            biased;
            response = self.call(call, name, &body) => response,
            () = poll_fn(|cx| request.client.poll_end(cx)) => unavailable(&Status::CONTEXT_CANCELED),
        }
    }

    /// Runs the API call `name`. First reserves the memory that [`CALLS`] lists for it.
    async fn call(&self, mut call: Call, name: &str, body: &[u8]) -> Reserved {
        let context = &self.context;
        let has_login = context.auth().is_enabled();
        let reserved_values = CALLS
            .iter()
            .find(|(call_name, _)| *call_name == name)
            .map_or(0, |(_, values)| *values);
        let mut permit = None;
        if reserved_values > 0 {
            // Without a valid user the calls will be refused anyway, so no memory is reserved for them.
            let is_identified = match context.identity(&call).await {
                Ok(identity) => !has_login || !identity.is_none(),
                Err(_) => false,
            };
            if is_identified {
                match reserve(context, &call, reserved_values).await {
                    Ok(reserved) => permit = Some(reserved),
                    Err(status) => return unavailable(&status),
                }
                call.has_reserved_memory = true;
            }
        }
        let session = Session {
            source: self.options.name.clone(),
            user: String::new(),
            connection_flags: None,
            has_login,
            allows_edits: self.options.allows_edits && !context.handles.view.driver().is_shadow(),
            release: env!("CARGO_PKG_VERSION"),
        };
        let caller = Caller {
            context,
            call,
            permit: Arc::new(permit),
        };
        let response = respond(&caller, &session, name, body).await;
        // The response takes over the permit, unless work on the blocking pool still holds it.
        let permit = Arc::into_inner(caller.permit).flatten();
        (response, permit)
    }
}

/// The member, as the user of one request sees it.
struct Caller<'a> {
    context: &'a Rc<Context>,
    call: Call,
    /// Memory of the request. Work on the blocking pool keeps it, also if the client goes away.
    permit: Arc<Option<MemoryPermit>>,
}

fn failure(status: Status) -> Failure {
    Failure {
        code: status.code().number().into(),
        message: status.message().to_owned(),
    }
}

impl Source for Caller<'_> {
    /// Passes a request to the unary gRPC method at `path`, as the user of the console, and decodes the response.
    async fn call<Q: prost::Message, A: prost::Message + Default>(
        &self,
        path: &str,
        request: Q,
    ) -> Result<A, Failure> {
        let max_request_bytes = self.context.options.max_request_bytes;
        if request.encoded_len() > max_request_bytes.saturating_add(GRPC_OVERHEAD_BYTES) {
            return Err(Failure::invalid(TOO_LARGE));
        }
        let mut call = self.call.clone();
        call.insight = InsightMethod::find(path.as_bytes());
        let method = match Method::find(path) {
            MethodLookup::Found(method) => method,
            // The method of an insight call is in `call.insight`. `Status` only stands in for it.
            _ => Method::MaintenanceStatus,
        };
        // A page of the key tree takes many calls that never wait, so other tasks need a chance to run.
        tokio::task::coop::consume_budget().await;
        let response = observe_unary(self.context, method, call, request.encode_to_vec().into());
        let response = response.wait().await.map_err(failure)?;
        let wire = if response.has_remainder() {
            // The rest of the response must be read from the store, which may block.
            self.offload(move || response.to_wire()).await?
        } else {
            response.to_wire()
        };
        A::decode(wire.slice(PREFIX_BYTES..)).map_err(Failure::invalid)
    }

    async fn pause(&self, time: Duration) {
        tokio::time::sleep(time).await;
    }

    fn unix_time_ms(&self) -> u64 {
        self.context
            .observer
            .as_ref()
            .map_or(0, |observer| (observer.insight.unix_time_ms)())
    }
}

impl Cluster for Caller<'_> {
    /// Returns the changes of keys below `prefix` since the revision `after`. Needs the permission to read these keys.
    async fn changes(&self, prefix: &[u8], after: i64) -> Result<Changes, Failure> {
        let identity = self.context.identity(&self.call).await.map_err(failure)?;
        let range = prefix_request(prefix);
        let permitted = self.context.authorize(&identity, &Operation::Range(&range));
        // The statistics and the audit log show this as a watch of the prefix.
        let watch = pb::WatchCreateRequest {
            key: range.key,
            range_end: range.range_end,
            ..pb::WatchCreateRequest::default()
        };
        let body = prost::Message::encode_to_vec(&watch).into();
        ObservedCall::begin(self.context, Method::WatchWatch, self.call.clone(), body)
            .end_stream(&permitted);
        permitted.map_err(failure)?;
        let reader = self.context.reader().blocking();
        let prefix = prefix.to_vec();
        let changes = self
            .offload(move || read_changes(&reader, &prefix, after))
            .await?;
        changes.map_err(|error| failure(error.into()))
    }

    /// Returns the keys of a lease, if the caller may read them. Takes them from this member's lessor, because a
    /// `LeaseTimeToLive` call would fetch them from the leader and copy all of them.
    async fn lease_keys(&self, id: i64) -> Result<Vec<Bytes>, Failure> {
        let context = self.context;
        context.withheld.check_shadow().map_err(failure)?;
        let id = LeaseId(id);
        let identity = context.identity(&self.call).await.map_err(failure)?;
        let submitted = context.raft_client.submit(|token| Submission::LeaseKeys {
            token,
            id: Some(id),
        });
        let keys = match submitted.await {
            SubmitResult::LeaseKeys(keys) => keys,
            other => return Err(failure(unexpected_result_status(other))),
        };
        let operation = Operation::LeaseTimeToLive { id, keys: true };
        let permitted = context.authorize_keys(&identity, &operation, keys.iter());
        permitted.await.map_err(failure)?;
        Ok(keys)
    }

    /// Divides the limit of `request` by four until its result is small enough for the connection thread, or has one
    /// key. Other errors are left to the real read.
    async fn fit(&self, mut request: pb::RangeRequest) -> pb::RangeRequest {
        while request.limit > 1 {
            let page = request.clone();
            let read = move |reader: &Reader| reader.range_within(&page, SMALL_READ).map(drop);
            let result = self.context.read(self.call.origin(), read).await;
            let is_too_large = matches!(result, Ok(Err(Error::TooLarge)));
            if !is_too_large {
                break;
            }
            request.limit = (request.limit / 4).max(1);
        }
        request
    }

    /// Describes members that cannot report their own health, because they run etcd. This member
    /// does not ask them at their client URLs, so they are marked as only known to be connected.
    async fn examine(&self, members: Vec<pb::Member>) -> Vec<Examined> {
        let connected = |member| Examined {
            is_only_connected: true,
            ..Examined::unseen(member, "it is etcd".to_owned())
        };
        members.into_iter().map(connected).collect()
    }

    /// Returns a health report that is based only on this member's own state. The other members appear as not seen.
    /// Reads count as failing if there is a leader, but a read index takes longer than `READ_TIMEOUT`.
    async fn glance(&self) -> Report {
        let context = self.context;
        let view = &self.context.handles.view;
        let read_index = tokio::time::timeout(READ_TIMEOUT, context.own_read_index());
        let has_leader = view.leader().0 != 0;
        let fails_reads = has_leader && read_index.await.is_err();
        let insight = context.observer.as_ref().map(|observer| &observer.insight);
        let own_health =
            insight.map(|insight| own_activity(context, insight, ActivityRequest::Health));
        let examine = |member: &pb::Member| match &own_health {
            Some(health) if member.id == view.member_id().0 => Examined {
                fails_reads,
                ..Examined::through_peer(member.clone(), health)
            },
            _ => Examined::unseen(member.clone(), String::new()),
        };
        let now = Duration::from_millis(self.unix_time_ms());
        let members: Vec<_> = view.members().iter().map(examine).collect();
        Report::of(&members, now.as_secs_f64())
    }

    /// Runs `work` on the blocking pool. The job holds the request's memory until it ends, even if the client goes away.
    async fn offload<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Failure> {
        let pool = self.context.pool(&self.call);
        let permit = self.permit.clone();
        let (result, _permit) = pool
            .step(move || Ok((work(), permit)))
            .await
            .map_err(failure)?;
        Ok(result)
    }
}

/// Returns the changes of keys below `prefix` since the revision `after`. Sets `has_gap` if some are left out, because they are
/// compacted, too old or too many.
fn read_changes(reader: &Reader, prefix: &[u8], after: i64) -> Result<Changes, Error> {
    let current_revision = reader.current_revision();
    let oldest_readable = reader
        .compact_revision()
        .max(current_revision - REVISIONS_MAX);
    let start_after = after.max(oldest_readable).min(current_revision);
    let mut result = Changes {
        revision: current_revision,
        changes: Vec::new(),
        has_gap: start_after > after,
    };
    let mut next = Revision {
        main: start_after + 1,
        sub: 0,
    };
    for step in 0..CHANGES_STEPS {
        // The next call begins after `result.revision`, so that revision must be read completely. The last two steps
        // are therefore limited to the revision in progress.
        if step == CHANGES_STEPS - 2 {
            result.revision = next.main;
        }
        let events = reader.events(
            next,
            result.revision + 1,
            CHANGES_STEP_ROWS,
            CHANGES_STEP_BYTES,
        )?;
        let Some(last) = events.last() else {
            return Ok(result);
        };
        next = Revision {
            sub: last.revision.sub + 1,
            ..last.revision
        };
        let matching = events.iter().filter(|event| event.key.starts_with(prefix));
        result.changes.extend(matching.map(|event| Change {
            key: key_text(&event.key),
            revision: event.revision.main,
            is_deletion: event.kind == EventKind::Delete,
        }));
        result.trim();
    }
    // The steps have run out inside a revision, so the rest of it is missing.
    result.has_gap = true;
    Ok(result)
}
