//! The spans of a streaming call.
//!
//! | span | begins with | ends with |
//! |---|---|---|
//! | `range_streaming` | the request | the call |
//! | `lease_renew` | each request | its response |
//! | `watch` | each request that creates a watcher | the request that cancels it, or the call |
//!
//! Source: etcd v3.7.1 server/etcdserver/api/v3rpc/watch.go `recvLoop`, server/storage/mvcc/watcher.go `Watch`.
use std::collections::{BTreeMap, VecDeque};

use bytes::{Buf as _, Bytes};
use quorate_proto::decode;
use quorate_proto::etcdserverpb::{self as pb, watch_request::RequestUnion};
use quorate_trace::Span;

use super::CallSpan;
use super::request_span::{RequestSpan, SCOPE};
use crate::message::Message;
use crate::method::Method;

/// Largest number of open `watch` spans of a stream. Further watchers have no span.
const WATCH_SPANS_MAX: usize = 1_024;

/// Open spans of a streaming call. They end when it is dropped, the inner ones first.
#[derive(Debug)]
pub(crate) struct StreamSpans {
    method: Method,
    /// Spans of the requests without a response, the oldest first. **Limit:** the renewals that a stream runs at once.
    requests: VecDeque<Option<RequestSpan>>,
    /// Number of requests that create a watcher, and of their responses, which come in the same order.
    creations: u64,
    responses: u64,
    /// Spans of the watchers whose id is not known yet, with the number of their request.
    unanswered: VecDeque<(u64, Span)>,
    watchers: BTreeMap<i64, Span>,
    pub(super) call: CallSpan,
}

impl StreamSpans {
    pub(super) fn new(call: CallSpan, method: Method) -> Self {
        Self {
            method,
            requests: VecDeque::new(),
            creations: 0,
            responses: 0,
            unanswered: VecDeque::new(),
            watchers: BTreeMap::new(),
            call,
        }
    }

    /// Starts the span for a request message, or ends the span of the watcher that the message cancels.
    pub(crate) fn handle_request(&mut self, body: &Bytes) {
        if self.method == Method::WatchWatch {
            return self.handle_watch_request(body);
        }
        // Only a stream of lease renewals has several requests in progress.
        if self.method != Method::LeaseKeepAlive {
            self.requests.clear();
        }
        let span = RequestSpan::start(&self.call.0, self.method, body);
        self.requests.push_back(span);
    }

    /// Starts the span of a new watcher unless the stream has too many, or ends that of a canceled one.
    fn handle_watch_request(&mut self, body: &Bytes) {
        let Ok(request) = decode::<pb::WatchRequest>(body) else {
            return;
        };
        match request.request_union {
            Some(RequestUnion::CreateRequest(create)) => {
                self.creations += 1;
                if self.unanswered.len() + self.watchers.len() < WATCH_SPANS_MAX {
                    let span = watch(&self.call.0, &create);
                    self.unanswered.push_back((self.creations, span));
                }
            }
            Some(RequestUnion::CancelRequest(cancel)) => {
                // Dropping a span ends it.
                self.watchers.remove(&cancel.watch_id);
            }
            _ => {}
        }
    }

    /// Ends the span of a lease renewal, or matches watch responses with the spans of watchers that are being created.
    pub(crate) fn handle_response(&mut self, message: &Message) {
        if self.method == Method::LeaseKeepAlive {
            self.requests.pop_front();
        }
        // The responses of a stream are only decoded while a watcher is being created. A count of 0 marks a later part
        // of a large response, which has no length prefix and cannot be decoded alone.
        if self.responses == self.creations || message.count() == 0 {
            return;
        }
        let mut wire = message.to_wire();
        while let Ok(_compression_flag) = wire.try_get_u8()
            && let Ok(len) = wire.try_get_u32()
        {
            let body = wire.split_to(wire.len().min(len as usize));
            if let Ok(response) = decode(&body) {
                self.handle_watch_response(&response);
            }
        }
    }

    /// Stores the span of a created watcher under its id, or drops the span of a rejected or cancelled one.
    fn handle_watch_response(&mut self, response: &pb::WatchResponse) {
        if !response.created {
            // The request that cancels a watcher may have come before its id was known.
            if response.canceled {
                self.watchers.remove(&response.watch_id);
            }
            return;
        }
        self.responses += 1;
        // A watcher beyond the limit has no span.
        let is_answered = |(request_number, _): &mut (u64, Span)| *request_number == self.responses;
        let Some((_, span)) = self.unanswered.pop_front_if(is_answered) else {
            return;
        };
        if response.canceled {
            span.discard();
        } else {
            self.watchers.insert(response.watch_id, span);
        }
    }
}

/// Starts the span of a watcher inside the span `call`.
fn watch(call: &Span, request: &pb::WatchCreateRequest) -> Span {
    let mut span = call.child(SCOPE, "watch");
    // etcd shows the defaults that it has filled in.
    let key: &[u8] = if request.key.is_empty() {
        b"\0"
    } else {
        &request.key
    };
    let is_unbounded = request.range_end[..] == [0];
    let range_end: &[u8] = if is_unbounded {
        b""
    } else {
        &request.range_end
    };
    span.set_text("key", key);
    span.set_text("range_end", range_end);
    span.set_int("start_rev", request.start_revision);
    span.set_bool("progress_notify", request.progress_notify);
    span.set_bool("prev_kv", request.prev_kv);
    span.set_bool("fragment", request.fragment);
    span
}
