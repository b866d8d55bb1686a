//! The route of the console. Its calls go to the services like those of any client, with the token and certificate of the request.
use std::future::poll_fn;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use hyper::{Response, StatusCode};
use quorate_auth::Operation;
use quorate_console::{
    Access, BODY_BYTES_MAX, Change, Changes, Cluster, Route, Session, error_response, respond,
};
use quorate_frontend::gateway::HttpBody;
use quorate_frontend::http_route::{RouteFuture, RouteHandler, RouteRequest};
use quorate_frontend::{Call, HttpRoute, InsightMethod, Metadata, Method, MethodLookup, Status};
use quorate_insight::doctor::Examined;
use quorate_insight::query::{Failure, Source, prefix_request};
use quorate_insight::text::escape;
use quorate_mvcc::{Error, EventKind, Reader};
use quorate_proto::etcdserverpb as pb;

use super::{ConsoleOptions, observe_unary};
use crate::service::context::Context;

/// Most revisions, and most bytes of them, that one call for changes looks through.
const REVISIONS_MAX: i64 = 2_000;
const CHANGES_BYTES_MAX: usize = 8 << 20;
/// Length of gRPC's prefix of a message.
const PREFIX_BYTES: usize = 5;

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
        Box::pin(async move { self.route(request).await.map(HttpBody::full) })
    }
}

impl Console {
    async fn route(&self, mut request: RouteRequest<'_>) -> Response<Bytes> {
        let name = match self.access.route(request.head, request.client.is_tls()) {
            Route::Done(response) => return response,
            Route::Api(name) => name,
        };
        let (mut body, mut permit) = (Vec::new(), request.client.requests().new_permit());
        loop {
            match poll_fn(|cx| {
                request
                    .body
                    .poll_within(cx, &mut permit, body.len(), BODY_BYTES_MAX)
            })
            .await
            {
                Ok(Some(data)) if body.len() + data.len() <= BODY_BYTES_MAX => body.extend(data),
                Ok(Some(_)) => {
                    return error_response(
                        StatusCode::PAYLOAD_TOO_LARGE,
                        "the request is too large",
                    );
                }
                Ok(None) => break,
                Err(status) => {
                    return error_response(StatusCode::SERVICE_UNAVAILABLE, status.message());
                }
            }
        }
        let headers = &request.head.headers;
        request.call.metadata = Metadata::collect(|name| Some(headers.get(name)?.as_bytes()));
        let session = Session {
            source: self.options.name.clone(),
            has_login: self.context.auth().is_enabled(),
            allows_edits: self.options.allows_edits,
        };
        respond(
            &Caller {
                context: &self.context,
                call: request.call,
            },
            &session,
            name,
            &body,
        )
        .await
    }
}

/// The member, as the user of one request sees it.
struct Caller<'a> {
    context: &'a Rc<Context>,
    call: Call,
}

fn failure(status: Status) -> Failure {
    Failure {
        code: status.code().number().into(),
        message: status.message().to_owned(),
    }
}

impl Source for Caller<'_> {
    async fn call<Q: prost::Message, A: prost::Message + Default>(
        &self,
        path: &str,
        request: Q,
    ) -> Result<A, Failure> {
        let mut call = self.call.clone();
        call.insight = InsightMethod::find(path.as_bytes());
        let method = match Method::find(path) {
            MethodLookup::Found(method) => method,
            _ => Method::MaintenanceStatus,
        };
        // A page of the tree takes many calls, which all respond at once.
        tokio::task::coop::consume_budget().await;
        let response = observe_unary(self.context, method, call, request.encode_to_vec().into());
        let response = response.wait().await.map_err(failure)?;
        let wire = match response.has_remainder() {
            true => self.offload(move || response.to_wire()).await?,
            false => response.to_wire(),
        };
        A::decode(wire.slice(PREFIX_BYTES..)).map_err(Failure::invalid)
    }

    async fn pause(&self, time: Duration) {
        tokio::time::sleep(time).await;
    }

    fn unix_time_ms(&self) -> u64 {
        self.context
            .observer
            .get()
            .map_or(0, |observer| (observer.insight.unix_time_ms)())
    }
}

impl Cluster for Caller<'_> {
    async fn changes(&self, prefix: &[u8], after: i64) -> Result<Changes, Failure> {
        let identity = self.context.identity(&self.call).await.map_err(failure)?;
        self.context
            .authorize(&identity, &Operation::Range(&prefix_request(prefix)))
            .map_err(failure)?;
        let (reader, prefix) = (self.context.reader().clone(), prefix.to_vec());
        self.context
            .pool(&self.call)
            .step(move || read_changes(&reader, &prefix, after))
            .await
            .map_err(failure)
    }

    async fn examine(&self, members: Vec<pb::Member>) -> Vec<Examined> {
        let connected = |member| Examined {
            member,
            endpoint: String::new(),
            status: Err("it is etcd or an earlier release".to_owned()),
            metrics: None,
            is_only_connected: true,
        };
        members.into_iter().map(connected).collect()
    }

    async fn offload<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Failure> {
        self.context
            .pool(&self.call)
            .step(move || Ok(work()))
            .await
            .map_err(failure)
    }
}

fn read_changes(reader: &Reader, prefix: &[u8], after: i64) -> Result<Changes, Error> {
    let now = reader.current_revision();
    let from = after
        .max(now - REVISIONS_MAX)
        .max(reader.compact_revision());
    let revisions = reader.history(
        from.saturating_add(1),
        now + 1,
        usize::MAX,
        CHANGES_BYTES_MAX,
    )?;
    let events = revisions.iter().flat_map(|revision| &revision.events);
    let mut newest = events
        .rev()
        .filter(|event| event.key.starts_with(prefix))
        .map(|event| Change {
            key: escape(&event.key),
            revision: event.revision.main,
            is_deletion: event.kind == EventKind::Delete,
        });
    let mut changes = Vec::from_iter(newest.by_ref().take(Changes::COUNT_MAX));
    changes.reverse();
    Ok(Changes {
        revision: revisions.last().map_or(now, |last| last.main),
        changes,
        has_gap: from > after || newest.next().is_some(),
    })
}
