//! Response messages of a call that its HTTP response has not sent yet.
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::num::NonZeroUsize;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Waker};

use crate::message::Message;
use crate::method::Method;
use crate::metrics::ThreadMetrics;
use crate::send_buffer::{ByteBudget, SendBuf};
use crate::status::Status;

/// Queue between a service and the body of its HTTP response. **Limit:** the service waits for the budget of the call.
#[derive(Debug)]
pub(crate) struct PendingResponses {
    method: Method,
    metrics: Arc<ThreadMetrics>,
    queue: RefCell<VecDeque<PendingResponse>>,
    reader: RefCell<Option<Waker>>,
    is_closed: Cell<bool>,
}

/// Whole messages, or a part of one.
#[derive(Debug)]
pub(super) struct PendingResponse {
    pub(super) bytes: SendBuf,
    /// See [`Message::with_events_json_len`].
    pub(super) events_json_len: Option<NonZeroUsize>,
    /// In the first piece of a unary response: the length of the whole response as JSON.
    pub(super) json_len: Option<usize>,
}

impl PendingResponses {
    pub(super) fn new(method: Method, metrics: Arc<ThreadMetrics>) -> Rc<Self> {
        Rc::new(Self {
            method,
            metrics,
            queue: RefCell::default(),
            reader: RefCell::default(),
            is_closed: Cell::new(false),
        })
    }

    /// Queues response messages and wakes the body that sends them. `budget` counts their bytes until then.
    ///
    /// # Errors
    ///
    /// [`Status::CONTEXT_CANCELED`] if the call is over.
    pub(crate) fn send(&self, message: Message, budget: &Rc<ByteBudget>) -> Result<(), Status> {
        self.send_with_len(message, None, budget)
    }

    /// Does the same as [`PendingResponses::send`], and announces the length of a response whose other pieces follow.
    pub(super) fn send_with_len(
        &self,
        message: Message,
        json_len: Option<usize>,
        budget: &Rc<ByteBudget>,
    ) -> Result<(), Status> {
        if self.is_closed.get() {
            return Err(Status::CONTEXT_CANCELED);
        }
        self.metrics
            .sent(self.method, message.count(), message.body_len());
        self.queue.borrow_mut().push_back(PendingResponse {
            events_json_len: message.events_json_len(),
            json_len,
            bytes: SendBuf::new(message, budget),
        });
        if let Some(reader) = self.reader.take() {
            reader.wake();
        }
        Ok(())
    }

    /// Removes the oldest queued response, if there is one.
    pub(super) fn take(&self) -> Option<PendingResponse> {
        self.queue.borrow_mut().pop_front()
    }

    /// Returns true if no response is queued, and then registers the task to be woken by the next one.
    pub(super) fn check_empty(&self, cx: &Context<'_>) -> bool {
        let is_empty = self.queue.borrow().is_empty();
        if is_empty {
            self.reader.replace(Some(cx.waker().clone()));
        }
        is_empty
    }

    /// Rejects all later messages.
    pub(super) fn close(&self) {
        self.is_closed.set(true);
    }
}
