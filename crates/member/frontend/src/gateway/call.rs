//! A running call, and the body of its HTTP response.
use std::rc::Rc;
use std::task::{Context, Poll};

use bytes::Buf as _;
use quorate_proto::MessageDescriptor;

use super::PendingResponses;
use super::body::BodyError;
use super::call_record::CallRecord;
use super::connection::ClientConnection;
use super::json_writer::{JsonWriter, Malformed};
use super::pending_responses::PendingResponse;
use super::response::status_json;
use crate::message_reader::PREFIX_BYTES;
use crate::method::MethodKind;
use crate::send_buffer::BudgetPermit;
use crate::service_api::LocalBoxFuture;
use crate::status::Status;

/// Size from which on a part of a response is sent, in bytes.
const PART_BYTES: usize = 64 * 1024;

/// Text after a message of a stream.
const LINE_END: &str = "}\n";

/// Call that a service handles.
pub(super) struct RunningCall {
    record: Rc<CallRecord>,
    client: ClientConnection,
    handler: LocalBoxFuture<Result<(), Status>>,
    /// Ready when the call must end, with the reason.
    end: LocalBoxFuture<Status>,
}

impl RunningCall {
    pub(super) fn new(
        record: Rc<CallRecord>,
        client: ClientConnection,
        handler: LocalBoxFuture<Result<(), Status>>,
        end: LocalBoxFuture<Status>,
    ) -> Self {
        Self {
            record,
            client,
            handler,
            end,
        }
    }

    /// Polls the handler, and records the result. The call also ends at its timeout, at a stop of the server, or when
    /// the client closes the connection.
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Status>> {
        let result = if let Poll::Ready(result) = self.handler.as_mut().poll(cx) {
            result
        } else if let Poll::Ready(status) = self.end.as_mut().poll(cx) {
            Err(status)
        } else if self.record.is_body_ended.get() && self.client.poll_end(cx).is_ready() {
            // Until the request's body has ended, its reader notices a client that closes the connection.
            Err(Status::CONTEXT_CANCELED)
        } else {
            return Poll::Pending;
        };
        // The returned duration is only for the report of slow calls. Streams are never reported: their clients decide
        // how long they last.
        let _ = self.record.end(&result);
        Poll::Ready(result)
    }
}

/// Responses of a call as JSON. It runs the call while it waits for the next response.
pub struct CallBody {
    call: Option<RunningCall>,
    responses: Rc<PendingResponses>,
    output: &'static MessageDescriptor,
    /// True if each response is a line of its own.
    is_stream: bool,
    /// Response, or piece of a response, that is being converted.
    current: Option<PendingResponse>,
    /// Converter of the current message; `None` between messages.
    writer: Option<JsonWriter>,
    /// Error that follows the responses.
    error: Option<Status>,
    /// JSON that has not been sent yet: the next part of the body.
    text: String,
    /// Length of the line that has just begun, if it has several parts.
    line_len: Option<usize>,
    /// True if `text` must be sent before more is added.
    is_part_complete: bool,
    /// Counts the last part among the connection's unsent bytes, until the next part is requested.
    last_part: BudgetPermit,
}

impl Drop for CallBody {
    fn drop(&mut self) {
        self.responses.close();
    }
}

impl CallBody {
    /// Creates the body for the responses of `call`, which are messages of the type `output`.
    pub(super) fn new(
        call: RunningCall,
        responses: Rc<PendingResponses>,
        output: &'static MessageDescriptor,
        client: &ClientConnection,
    ) -> Self {
        Self {
            last_part: client.unsent().hold(0),
            is_stream: call.record.method().kind() != MethodKind::Unary,
            call: Some(call),
            responses,
            output,
            current: None,
            writer: None,
            error: None,
            text: String::new(),
            line_len: None,
            is_part_complete: false,
        }
    }

    /// Runs the call until it has a response or ends. Returns an error only if the call fails before its first response.
    pub(super) fn poll_begin(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Status>> {
        if let Some(call) = &mut self.call {
            match call.poll(cx) {
                Poll::Ready(end) => {
                    self.call = None;
                    self.error = end.err();
                }
                Poll::Pending if self.responses.check_empty(cx) => return Poll::Pending,
                Poll::Pending => {}
            }
        }
        // After a response, the error stays in `self.error` and becomes the end of the body.
        match self.error.take_if(|_| self.responses.check_empty(cx)) {
            Some(status) => Poll::Ready(Err(status)),
            None => Poll::Ready(Ok(())),
        }
    }

    /// Returns true if the call has ended, and all its responses and its error have been converted to JSON.
    pub(super) fn is_finished(&self, cx: &Context<'_>) -> bool {
        self.call.is_none()
            && self.writer.is_none()
            && self.current.is_none()
            && self.responses.check_empty(cx)
            && self.error.is_none()
    }

    /// Converts the pending responses. Returns the whole JSON text if the call has ended and the text fits one part, or
    /// `None` if the body must be streamed. Fails if a response is malformed.
    pub(super) fn take_short_text(
        &mut self,
        cx: &Context<'_>,
    ) -> Result<Option<String>, BodyError> {
        self.write().map_err(|Malformed| BodyError)?;
        let is_finished = self.is_finished(cx);
        Ok(is_finished.then(|| std::mem::take(&mut self.text)))
    }

    /// Runs the call, and returns the next part of the JSON text, or `None` at its end. A part is a whole line, or a
    /// piece of a line whose length is known. The response to a unary call is one line, without a newline.
    pub(super) fn poll_text(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<String, BodyError>>> {
        // A request for the next part means that the previous one no longer counts as unsent.
        self.last_part.resize(0);
        loop {
            if self.write().is_err() {
                return Poll::Ready(Some(Err(BodyError)));
            }
            if self.is_part_complete {
                break;
            }
            let Some(call) = &mut self.call else {
                break;
            };
            if let Poll::Ready(result) = call.poll(cx) {
                self.call = None;
                self.error = result.err();
            } else if self.responses.check_empty(cx) {
                // There is nothing more to convert for now.
                if self.text.is_empty() {
                    return Poll::Pending;
                }
                break;
            }
        }
        self.is_part_complete = false;
        let text = std::mem::take(&mut self.text);
        self.last_part.resize(text.len());
        Poll::Ready((!text.is_empty()).then_some(Ok(text)))
    }

    /// Returns the length of the whole line if the last part was the first of several.
    pub(super) fn take_line_len(&mut self) -> Option<usize> {
        self.line_len.take()
    }

    /// Returns true if each line ends with a newline.
    pub(super) fn has_newlines(&self) -> bool {
        self.is_stream
    }

    /// Converts pending responses, and then the call's error, to JSON in `text`, until nothing is left or `text` must be sent.
    ///
    /// A pending response may hold several messages, or only a piece of a large one. On a stream, each message becomes
    /// one line of the form `{"result":...}`.
    fn write(&mut self) -> Result<(), Malformed> {
        while !self.is_part_complete {
            if self.current.is_none() {
                self.current = self.responses.take();
            }
            let Some(response) = &mut self.current else {
                return self.write_error();
            };
            let source = &mut response.bytes;
            let is_first_part = self.writer.is_none();
            if is_first_part {
                if source.remaining() < PREFIX_BYTES {
                    // This response has no further message.
                    self.current = None;
                    continue;
                }
                // The messages come with the prefix that gRPC needs: a flag and the length.
                source.advance(1);
                let len = usize::try_from(source.get_u32()).map_err(|_| Malformed)?;
                if self.is_stream {
                    self.text.push_str("{\"result\":");
                }
                self.writer = Some(JsonWriter::new(self.output, len, &mut self.text));
            }
            let is_message_complete = match &mut self.writer {
                Some(writer) => writer.write(source, &mut self.text, PART_BYTES)?,
                None => false,
            };
            if is_message_complete {
                self.writer = None;
                if self.is_stream {
                    self.text.push_str(LINE_END);
                }
            }
            // A line of several parts is sent as one HTTP chunk or websocket frame, whose length precedes it.
            if is_first_part && let Some(writer) = &self.writer {
                let line_end_len = if self.is_stream { LINE_END.len() } else { 0 };
                self.line_len = match response.json_len {
                    Some(len) => Some(len),
                    None => {
                        let writer = writer.clone();
                        let unwritten = writer.measure(source.peek(), response.events_json_len)?;
                        let unwritten_len = unwritten.ok_or(Malformed)?;
                        Some(self.text.len() + unwritten_len + line_end_len)
                    }
                };
            }
            let is_part_full = self.text.len() >= PART_BYTES;
            let needs_next_piece = self.writer.is_some() && !source.has_remaining();
            if needs_next_piece && !is_part_full {
                self.current = None;
                continue;
            }
            self.is_part_complete = self.is_stream || is_part_full;
        }
        Ok(())
    }

    /// Appends the call's error, if it has one, after the last response. Fails if the call has ended between two pieces of a
    /// message.
    fn write_error(&mut self) -> Result<(), Malformed> {
        if self.writer.is_some() && self.call.is_none() {
            return Err(Malformed);
        }
        if let Some(status) = self.error.take() {
            self.text += &status_json(&status, true);
        }
        Ok(())
    }
}
