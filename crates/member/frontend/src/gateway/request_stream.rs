//! Request messages of a call, read from the JSON objects in a request's body.
use std::rc::Rc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use quorate_proto::MessageDescriptor;

use super::call_record::CallRecord;
use super::{JSON_BYTES_PER_BYTE, ObjectSplitter, RequestBody, read_message};
use crate::method::MethodKind;
use crate::request_budget::{RequestPermit, Reservation, keeps_reservation};
use crate::status::{Code, Status};

/// Reader of a call's request messages.
#[derive(Debug)]
pub(crate) struct JsonRequests {
    body: RequestBody,
    splitter: ObjectSplitter,
    record: Rc<CallRecord>,
    input: &'static MessageDescriptor,
    permit: RequestPermit,
    /// Memory of a large write, which is kept until its response.
    reservation: Option<Box<Reservation>>,
    is_ended: bool,
}

impl JsonRequests {
    /// Creates a reader that converts the JSON objects in `body` to messages of the type `input`. `permit` reserves the
    /// memory of each incomplete request.
    pub(super) fn new(
        body: RequestBody,
        record: Rc<CallRecord>,
        input: &'static MessageDescriptor,
        permit: RequestPermit,
    ) -> Self {
        Self {
            body,
            splitter: ObjectSplitter::default(),
            record,
            input,
            permit,
            reservation: None,
            is_ended: false,
        }
    }

    /// Returns the next message, or `None` after the last.
    ///
    /// A method with a single request gets it from the first object, and an empty one if there is none. The next poll
    /// then reads and discards the rest of the body.
    pub(crate) fn poll_message(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Result<Option<Bytes>, Status>> {
        let is_single = self.record.method().kind() != MethodKind::BidiStream;
        while !self.is_ended {
            if let Some(json) = self.splitter.next_object() {
                // A large range, put or transaction keeps its memory until its response. Other requests release it here.
                let is_kept = keeps_reservation(self.record.method());
                self.reservation = self.permit.finish().filter(|_| is_kept);
                self.is_ended = is_single;
                return Poll::Ready(self.convert(&json).map(Some));
            }
            if self.record.is_body_ended.get() {
                self.is_ended = true;
                self.permit.finish();
                // Leftover text is an incomplete object, which fails to convert.
                let rest = self.splitter.take_rest();
                if rest.is_empty() && !is_single {
                    break;
                }
                return Poll::Ready(self.convert(&rest).map(Some));
            }
            ready!(self.poll_body(cx))?;
        }
        if is_single && self.poll_discard(cx).is_pending() {
            // The client may never end the body, so the request must not keep its memory while this waits.
            self.reservation = None;
            return Poll::Pending;
        }
        Poll::Ready(Ok(None))
    }

    /// Adds more data of the body to the splitter, or records the end of the body. Fails if the body breaks off, or if
    /// the request is too large or refused.
    fn poll_body(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Status>> {
        let max = self.record.thread().options.max_message_bytes();
        let json_max = max.saturating_mul(JSON_BYTES_PER_BYTE);
        let buffered = self.splitter.buffered_bytes();
        let data = self
            .body
            .poll_within(cx, &mut self.permit, buffered, json_max);
        match ready!(data)? {
            None => self.record.is_body_ended.set(true),
            Some(data) => self.splitter.push(&data),
        }
        if self.splitter.buffered_bytes() > json_max {
            return Poll::Ready(Err(too_large(self.splitter.buffered_bytes(), max)));
        }
        Poll::Ready(Ok(()))
    }

    /// Reads and drops the rest of the body, so that the connection can be used again. Does not wait for a websocket's body.
    fn poll_discard(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        self.body.end_if_endless();
        while !self.record.is_body_ended.get() {
            let data = ready!(self.body.poll_data(cx));
            let is_ended = !matches!(data, Some(Ok(_)));
            self.record.is_body_ended.set(is_ended);
        }
        Poll::Ready(())
    }

    /// Converts one JSON request to Protobuf, checks its size, and counts it in the metrics.
    fn convert(&self, json: &[u8]) -> Result<Bytes, Status> {
        let message =
            read_message(json, self.input).inspect_err(|_| self.record.is_json_wrong.set(true))?;
        let thread = self.record.thread();
        let max = thread.options.max_message_bytes();
        if message.len() > max {
            return Err(too_large(message.len(), max));
        }
        let method = self.record.method();
        thread.metrics.received(method, message.len());
        Ok(message)
    }
}

fn too_large(len: usize, max: usize) -> Status {
    let text = format!("grpc: received message larger than max ({len} vs. {max})");
    Status::new(Code::ResourceExhausted, text)
}
