//! The calls of one thread: which are answered by the proxy, and which are forwarded.
use std::future::pending;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use quorate_frontend::{
    Call, Code, HttpRequest, HttpResponse, LocalBoxFuture, Message, Metadata, Method, MethodKind,
    Registry, RequestStream, ResponseSink, Service, Status, UnaryResponse,
};
use quorate_go_std::GoDuration;
use quorate_proto::etcdserverpb as pb;
use quorate_proto::etcdserverpb::request_op::Request;
use tokio::time::Instant;

use super::cache::KeyRange;
use super::message::{decode, encode, rewrite};
use super::upstream::{Upstream, is_read};
use super::{Shared, http, leasing, members, watch};

/// The proxy as one thread sees it.
#[derive(Clone)]
pub(super) struct Proxy {
    pub(super) shared: Arc<Shared>,
    pub(super) upstream: Rc<Upstream>,
    pub(super) registry: Arc<Registry>,
}

impl Service for Proxy {
    /// Answers a unary call, and logs it if that is enabled. Rejects calls of Quorate's own services, which are not
    /// forwarded.
    fn unary(&self, method: Method, call: Call, body: Bytes) -> UnaryResponse {
        if call.insight.is_some() {
            return UnaryResponse::Now(Err(Status::new(
                Code::Unimplemented,
                "unknown service quorate.Insight",
            )));
        }
        let proxy = self.clone();
        UnaryResponse::later(async move {
            let started = proxy.shared.options.logs_calls.then(Instant::now);
            let result = proxy.respond(method, &call, body).await;
            log_call(started, method, result.as_ref().err());
            Ok(Message::from_encoded(&result?))
        })
    }

    /// Serves a watch stream from the proxy's hub, and forwards any other stream to a member. Logs the call if that is
    /// enabled.
    fn stream(
        &self,
        method: Method,
        call: Call,
        inbound: RequestStream,
        outbound: ResponseSink,
    ) -> LocalBoxFuture<Result<(), Status>> {
        let proxy = self.clone();
        let metadata = call.metadata;
        Box::pin(async move {
            let started = proxy.shared.options.logs_calls.then(Instant::now);
            let result = match method {
                Method::WatchWatch => watch::serve(proxy, metadata, inbound, outbound).await,
                _ => Box::pin(proxy.forward_stream(method, &metadata, inbound, outbound)).await,
            };
            log_call(started, method, result.as_ref().err());
            result
        })
    }

    fn http(&self, request: HttpRequest) -> LocalBoxFuture<HttpResponse> {
        Box::pin(http::respond(self.clone(), request))
    }

    /// Does nothing: the proxy serves until its process ends.
    fn stop(&self) {}

    /// Does nothing: the timers of the proxy are tasks.
    fn tick(&self, _now_ms: u64) {}

    fn next_tick_ms(&self, _now_ms: u64) -> u64 {
        u64::MAX
    }
}

impl Proxy {
    /// Answers a unary call of a client with an encoded response. Forwards it to a member, except for a cached read
    /// and, if the proxy has an advertised URL, `MemberList`. A call that may change keys also invalidates the cache.
    /// With a leasing prefix, a put, a deletion or a transaction first waits until no leasing client caches the keys that it writes.
    pub(super) async fn respond(
        &self,
        method: Method,
        call: &Call,
        body: Bytes,
    ) -> Result<Bytes, Status> {
        if let Some(prefix) = &self.shared.leasing_prefix
            && matches!(
                method,
                Method::KvPut | Method::KvDeleteRange | Method::KvTxn
            )
        {
            return Box::pin(leasing::write(self, prefix, method, call, &body)).await;
        }
        match (method, &self.shared.options.advertised_url) {
            (Method::ClusterMemberList, Some(url)) => {
                Ok(encode(&Box::pin(members::list(self, url)).await))
            }
            (Method::KvRange, _) => self.range(call, self.prepare(method, body)?).await,
            // A lease grant changes no key, so the cache stays valid.
            _ if is_read(method) || method == Method::LeaseGrant => {
                self.forward(method, call, self.prepare(method, body)?)
                    .await
            }
            _ => self.write(method, call, self.prepare(method, body)?).await,
        }
    }

    /// Rewrites a client's request for a member: adds the namespace, and makes reads linearizable if that is
    /// configured.
    pub(super) fn prepare(&self, method: Method, body: Bytes) -> Result<Bytes, Status> {
        let body = self.shared.namespace.request(method, body)?;
        match method {
            _ if !self.shared.options.orders_reads => Ok(body),
            Method::KvRange | Method::KvRangeStream => {
                rewrite(&body, |range: &mut pb::RangeRequest| {
                    range.serializable = false
                })
            }
            Method::KvTxn => rewrite(&body, |txn| {
                visit(txn, &mut |request| {
                    if let Request::RequestRange(range) = request {
                        range.serializable = false;
                    }
                });
            }),
            _ => Ok(body),
        }
    }

    /// Sends a prepared unary request to a member, and removes the namespace from the response. A large response keeps
    /// its reserved memory until it is dropped.
    pub(super) async fn forward(
        &self,
        method: Method,
        call: &Call,
        body: Bytes,
    ) -> Result<Bytes, Status> {
        let (response, reservation) = self.upstream.unary(method, call, body).await?;
        Ok(reservation.attach(self.shared.namespace.response(method, response)?))
    }

    /// Serves a prepared `Range` request. A serializable one uses the cache, unless the caller requires a leader; any
    /// other one goes to a member and evicts the cached response to the same read.
    async fn range(&self, call: &Call, body: Bytes) -> Result<Bytes, Status> {
        let mut request: pb::RangeRequest = decode(&body)?;
        // Both forms of a read have the cache key of the serializable one.
        let is_serializable = request.serializable;
        request.serializable = true;
        let key = (call.metadata.token.clone(), encode(&request));
        // Only a member can tell whether it has a leader.
        if !is_serializable || call.metadata.has_leader {
            let response = self.forward(Method::KvRange, call, body).await?;
            // The caller must not get older data from the same read in its serializable form.
            self.shared.cache.lock().remove(&key);
            return Ok(response);
        }
        let miss = match self.shared.cache.lock().lookup(Instant::now(), &key) {
            Ok(response) => return Ok(response),
            Err(miss) => miss,
        };
        let response = self.forward(Method::KvRange, call, body).await?;
        let range = KeyRange::new(&request.key, &request.range_end);
        let revision = revision(&response);
        self.shared
            .cache
            .lock()
            .insert(miss, key, range, revision, &response);
        Ok(response)
    }

    /// Forwards a prepared request that may change keys, and then invalidates the cache for them, whatever the result.
    /// Clears the whole cache if the keys are unknown or too many.
    pub(super) async fn write(
        &self,
        method: Method,
        call: &Call,
        body: Bytes,
    ) -> Result<Bytes, Status> {
        // Dropping this guard invalidates the cache, also after an error or a cancellation.
        let mut invalidation = Invalidation {
            shared: &self.shared,
            written: written_ranges(method, &body)?,
            revision: 0,
        };
        let response = self.forward(method, call, body).await?;
        invalidation.revision = revision(&response);
        Ok(response)
    }

    /// Forwards a streaming call, with the namespace added to its first request and removed from its responses. Each
    /// side is read only as fast as the other one takes the messages.
    async fn forward_stream(
        &self,
        method: Method,
        metadata: &Metadata,
        mut inbound: RequestStream,
        outbound: ResponseSink,
    ) -> Result<(), Status> {
        let has_more = method.kind() == MethodKind::BidiStream;
        let first = if has_more {
            inbound.next().await?
        } else {
            Some(inbound.only().await?)
        };
        let Some(first) = first else { return Ok(()) };
        let (sender, mut responses) = self
            .upstream
            .stream(method, metadata, self.prepare(method, first)?, has_more)
            .await?;
        let send = async {
            if let Some(sender) = sender {
                while let Some(request) = inbound.next().await? {
                    self.upstream.check_size(&request)?;
                    if sender.send(request).await.is_err() {
                        // The member's side has ended. `receive` reports its status.
                        break;
                    }
                }
            }
            // Only the end of the responses, or an error, ends the call.
            pending::<Result<(), Status>>().await
        };
        let receive = async {
            while let Some(message) = responses.next().await? {
                let message = self.shared.namespace.response(method, message)?;
                outbound.send(Message::from_encoded(&message)).await?;
            }
            Ok::<(), Status>(())
        };
        tokio::select! {
            result = send => result,
            result = receive => result,
        }
    }
}

/// Invalidates the cache when a write ends in any way: one that failed or was cancelled may have been applied too.
struct Invalidation<'a> {
    shared: &'a Shared,
    written: Option<Vec<KeyRange>>,
    revision: i64,
}

impl Drop for Invalidation<'_> {
    fn drop(&mut self) {
        self.shared
            .cache
            .lock()
            .invalidate(self.written.as_deref(), self.revision);
    }
}

/// Largest number of ranges of a transaction that are compared with the cache. With more, the cache is cleared.
const WRITTEN_RANGES_MAX: usize = 32;

/// Returns the key ranges that a call may change, or `None` if they are unknown or too many to compare.
fn written_ranges(method: Method, body: &Bytes) -> Result<Option<Vec<KeyRange>>, Status> {
    let mut ranges = Vec::new();
    let mut add = |request: &mut Request| match request {
        Request::RequestPut(put) => ranges.push(KeyRange::new(&put.key, &[])),
        Request::RequestDeleteRange(delete) => {
            ranges.push(KeyRange::new(&delete.key, &delete.range_end))
        }
        _ => {}
    };
    match method {
        Method::KvPut => add(&mut Request::RequestPut(decode(body)?)),
        Method::KvDeleteRange => add(&mut Request::RequestDeleteRange(decode(body)?)),
        Method::KvTxn => visit(&mut decode(body)?, &mut add),
        _ => return Ok(None),
    }
    Ok((ranges.len() <= WRITTEN_RANGES_MAX).then_some(ranges))
}

/// Calls a function for each operation of a transaction and of those nested in it.
pub(super) fn visit(txn: &mut pb::TxnRequest, visitor: &mut impl FnMut(&mut Request)) {
    for operation in txn.success.iter_mut().chain(&mut txn.failure) {
        match &mut operation.request {
            Some(Request::RequestTxn(nested)) => visit(nested, visitor),
            Some(request) => visitor(request),
            None => {}
        }
    }
}

/// Returns the revision in the header of any encoded response, or 0. The header is always the first field, so any
/// response can be decoded as a `CompactionResponse`, which has no other.
fn revision(response: &Bytes) -> i64 {
    let decoded = decode::<pb::CompactionResponse>(response).ok();
    decoded
        .and_then(|response| response.header)
        .map_or(0, |header| header.revision)
}

/// Logs method, status code and duration of a call. Does nothing if `started` is `None`, which means that call logging is off.
///
/// Differs from etcd, which logs the messages, with their passwords and values.
fn log_call(started: Option<Instant>, method: Method, error: Option<&Status>) {
    if let Some(started) = started {
        let code = error.map_or(Code::Ok, Status::code).name();
        let duration = GoDuration::from(started.elapsed());
        tracing::info!(method = method.path(), code, %duration, "finished call");
    }
}
