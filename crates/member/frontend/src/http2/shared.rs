//! HTTP/2 state that a connection's task shares with its calls.
use std::cell::{Cell, RefCell, RefMut};
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use quorate_http2::{Connection, StreamClosed, StreamId};

use crate::send_buffer::SendBuf;

/// HTTP/2 state of one connection. Its task writes the output at the end of each poll.
#[derive(Debug)]
pub(super) struct SharedConnection {
    http2: RefCell<Connection<SendBuf>>,
    task: RefCell<Option<Waker>>,
    /// True while the task is polled. It then writes new output without a wake-up.
    is_polled: Cell<bool>,
}

impl SharedConnection {
    pub(super) fn new(http2: Connection<SendBuf>) -> Rc<Self> {
        Rc::new(Self {
            http2: RefCell::new(http2),
            task: RefCell::new(None),
            is_polled: Cell::new(false),
        })
    }

    /// Borrows the state. The borrow must end before other code runs that may need it.
    pub(super) fn http2(&self) -> RefMut<'_, Connection<SendBuf>> {
        self.http2.borrow_mut()
    }

    /// Marks the task as being polled, and stores its waker.
    pub(super) fn begin_poll(&self, waker: &Waker) {
        self.is_polled.set(true);
        let mut task = self.task.borrow_mut();
        if !task.as_ref().is_some_and(|known| known.will_wake(waker)) {
            *task = Some(waker.clone());
        }
    }

    pub(super) fn end_poll(&self) {
        self.is_polled.set(false);
    }

    fn wake_unless_polled(&self) {
        if !self.is_polled.get() {
            self.wake();
        }
    }

    /// Wakes the task.
    pub(super) fn wake(&self) {
        if let Some(task) = self.task.borrow().as_ref() {
            task.wake_by_ref();
        }
    }
}

/// Stream of one call.
#[derive(Clone, Debug)]
pub(crate) struct StreamHandle {
    connection: Rc<SharedConnection>,
    id: StreamId,
}

impl StreamHandle {
    pub(super) fn new(connection: Rc<SharedConnection>, id: StreamId) -> Self {
        Self { connection, id }
    }

    /// Returns the next data of the request, or `None` when it is complete.
    pub(super) fn poll_data(&self, cx: &Context<'_>) -> Poll<Option<Result<Bytes, StreamClosed>>> {
        let data = self.connection.http2().poll_data(self.id, cx);
        // The output may have a WINDOW_UPDATE frame now.
        if data.is_ready() {
            self.connection.wake_unless_polled();
        }
        data
    }

    /// Returns true if more data of the request may arrive.
    pub(super) fn is_receiving(&self) -> bool {
        self.connection.http2().is_receiving(self.id)
    }

    /// Says that the reader has room for `bytes` more of the request.
    pub(super) fn expect_data(&self, bytes: usize) {
        self.connection.http2().expect_data(self.id, bytes);
        self.connection.wake_unless_polled();
    }

    /// Becomes ready when the client has reset the stream, or the response is complete.
    pub(super) fn poll_closed(&self, cx: &Context<'_>) -> Poll<()> {
        self.connection.http2().poll_closed(self.id, cx)
    }

    /// Calls `send` with the connection and the stream, and wakes the task to write.
    pub(super) fn send(
        &self,
        send: impl FnOnce(&mut Connection<SendBuf>, StreamId) -> Result<(), StreamClosed>,
    ) -> Result<(), StreamClosed> {
        let sent = send(&mut self.connection.http2(), self.id);
        self.connection.wake_unless_polled();
        sent
    }
}
