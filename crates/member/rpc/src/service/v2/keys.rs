//! The endpoint `/v2/keys`.
use std::rc::Rc;

use bytes::Bytes;
use quorate_frontend::Status;
use quorate_frontend::gateway::ClientConnection;
use quorate_frontend::request_budget::RequestPermit;
use quorate_mvcc::{Error as StoreError, ReadLimit};
use quorate_v2::{
    Action, Call, Error, ErrorCode, Event, KeyPath, KeyRequest, Operation, Tree, Write, is_form,
};

use super::access::{Need, WatchAccess};
use super::response::{Reply, key_error, key_success};
use super::{Api, Exchange, cluster_error, watch};
use crate::blocking::SMALL_READ;
use crate::service::route_body;

/// Bytes of memory that a listing needs for each byte that it reads: records, nodes and JSON.
const LISTING_BYTES_PER_BYTE: usize = 4;

/// Answers a request for `path` below `/v2/keys`.
pub(super) async fn respond(api: &Rc<Api>, mut exchange: Exchange<'_>, path: &[u8]) -> Reply {
    if let Some(rejection) = exchange.reject_method("HEAD,GET,PUT,POST,DELETE") {
        return rejection;
    }
    let reply = serve(api, &mut exchange, path).await;
    reply.unwrap_or_else(|error| key_error(&api.context.handles.view, exchange.client, &error))
}

/// Parses and authorizes a request, runs it as a get, a watch or a write, and counts it in the v2 statistics.
async fn serve(api: &Rc<Api>, exchange: &mut Exchange<'_>, path: &[u8]) -> Result<Reply, Error> {
    let request = parse(exchange, path).await?;
    let need = Need::Key {
        path,
        is_write: matches!(request.call, Call::Write(_)),
        is_recursive: request.is_recursive,
    };
    api.authorize(exchange, need).await?;
    // A small request releases its body's memory now, so that it does not keep other requests from being read while it
    // waits; admission limits waiting writes from here on. A large one keeps the memory until the reply.
    let _large_body = exchange
        .body_permit
        .as_mut()
        .and_then(RequestPermit::finish);
    let client = exchange.client;
    let stats = &api.shared.stats;
    let counters = &api.context.registry.v2_store;
    match &request.call {
        Call::Get { path, is_quorum } => {
            if *is_quorum {
                api.context.read_index().await.map_err(cluster_error)?;
            }
            let reply = get(api, exchange, path, request.is_recursive).await;
            stats.count(Action::Get, reply.is_ok());
            counters.count_read(request.is_recursive);
            reply
        }
        Call::Watch(watch) => {
            let access = WatchAccess {
                user: exchange.user.borrow().clone(),
                path: path.to_vec(),
                is_recursive: request.is_recursive,
            };
            Box::pin(watch::begin(api, exchange, watch, access)).await
        }
        Call::Write(write) => {
            let event = replicate(api, exchange, write).await;
            stats.count(write.operation.action(), event.is_ok());
            counters.count_write(write.operation.action().name());
            Ok(event_reply(api, client, &event?, request.omits_nodes))
        }
    }
}

/// Parses a request for `path` from its method, its query and, for a PUT or POST, the form in its body.
async fn parse(exchange: &mut Exchange<'_>, path: &[u8]) -> Result<KeyRequest, Error> {
    let mut form = Bytes::new();
    if matches!(exchange.method(), "PUT" | "POST") && is_form(exchange.content_type())? {
        let body = exchange.read_body().await;
        form = body.map_err(|reason| Error::key(ErrorCode::InvalidForm, reason))?;
    }
    let query = exchange.head.uri.query().unwrap_or("");
    KeyRequest::parse(exchange.method(), path, query.as_bytes(), &form)
}

/// Returns the response with an event as JSON, without its nodes if `omits_nodes` is true.
fn event_reply(api: &Api, client: &ClientConnection, event: &Event, omits_nodes: bool) -> Reply {
    let json = if omits_nodes {
        event.to_json_without_nodes()
    } else {
        event.to_json()
    };
    key_success(
        &api.context.handles.view,
        event.status(),
        event.index,
        route_body::body(client, json),
    )
}

/// Reads a node, or a directory listing, and returns the response. A listing that is too large for the connection
/// thread is read again on the blocking pool.
async fn get(
    api: &Api,
    exchange: &Exchange<'_>,
    path: &KeyPath,
    is_recursive: bool,
) -> Result<Reply, Error> {
    let now_ns = api.now_ns();
    let node = path.clone();
    let read = move |tree: &Tree<'_>| tree.get(now_ns, &node, is_recursive, SMALL_READ);
    match api.read(exchange.call.origin(), read).await {
        Err(Error::Store(StoreError::TooLarge)) => {
            Box::pin(list(api, exchange, path.clone(), is_recursive)).await
        }
        event => Ok(event_reply(api, exchange.client, &event?, false)),
    }
}

/// Reads a large directory listing on the blocking pool, with reserved memory, and returns the response.
async fn list(
    api: &Api,
    exchange: &Exchange<'_>,
    path: KeyPath,
    is_recursive: bool,
) -> Result<Reply, Error> {
    let shared = api.shared.clone();
    let reader = api.context.reader().blocking();
    let pool = api.context.pool(&exchange.call);
    let listing = pool.read(move |limit| {
        let limit = ReadLimit {
            bytes_max: limit.bytes_max / LISTING_BYTES_PER_BYTE,
            ..limit
        };
        let now_ns = (shared.unix_time_ns)();
        let event = Tree::read(&shared.layout, &reader, |tree| {
            tree.get(now_ns, &path, is_recursive, limit)
        });
        // The pool handles errors of the store, and retries with more memory. An error of the v2 API takes the place of the index.
        match event {
            Ok(event) => Ok((route_body::to_message(event.to_json()), Ok(event.index))),
            Err(Error::Store(error)) => Err(error),
            Err(error) => Ok((route_body::to_message(Vec::new()), Err(error))),
        }
    });
    let (message, index) = listing.await.map_err(cluster_error)?;
    Ok(key_success(
        &api.context.handles.view,
        200,
        index?,
        route_body::large_body(exchange.client, message),
    ))
}

/// Turns a v2 write into a transaction, replicates it, and returns its event.
///
/// The transaction is planned on the local tree, and does nothing if the tree has changed since. The write is then
/// planned again, until the request timeout. A planning error, such as "key not found", is returned only when the local
/// tree is known to be up to date; otherwise the write is planned again after a read index.
async fn replicate(api: &Api, exchange: &Exchange<'_>, write: &Write) -> Result<Event, Error> {
    let context = &api.context;
    let deadline_ms = context.now_ms() + context.request_timeout_ms();
    let mut is_tree_current = context.handles.view.reads_are_linearizable();
    // Concurrent in-order writes of this thread share a counter, so that they do not all pick the same name.
    let mut next_number = None;
    if write.operation == Operation::CreateInOrder {
        // Each such write holds a clone of the counter. If there is none, the tree alone determines the next name.
        let is_only_writer = Rc::strong_count(&api.next_number) == 1;
        if is_only_writer {
            api.next_number.set(0);
        }
        next_number = Some(api.next_number.clone());
    }
    loop {
        let number_min = next_number.as_ref().map_or(0, |next| next.get());
        let now_ns = api.now_ns();
        let planned = write.clone();
        let plan = move |tree: &Tree<'_>| tree.plan(now_ns, &planned, number_min);
        match api.read(exchange.call.origin(), plan).await {
            Ok((mut txn, plan)) => {
                // A removal must also work when space has run out, so it is fitted to the quota and exempt from prefix
                // limits.
                let is_removal = write.operation.action().is_removal();
                if is_removal {
                    api.fit_to_quota(&plan, &mut txn);
                }
                if let Some(next) = &next_number {
                    next.update(|next| next.max(plan.number().saturating_add(1)));
                }
                let result = api
                    .replicate(exchange, txn, !is_removal)
                    .await
                    .map_err(cluster_error)?;
                if let Some(event) = plan.finish(&result)? {
                    return Ok(event);
                }
            }
            Err(error) if is_tree_current => return Err(error),
            Err(_) => context.read_index().await.map_err(cluster_error)?,
        }
        // Both a read index and an applied transaction bring the local tree up to date.
        is_tree_current = true;
        if context.now_ms() >= deadline_ms {
            return Err(cluster_error(Status::TIMEOUT));
        }
    }
}
