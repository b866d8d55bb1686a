//! State of one stream.
use std::task::Waker;

use bytes::Bytes;

use crate::queue::Queue;
use crate::window::ReceiveWindow;

/// Trailers that wait until the data before them has been sent.
pub(crate) type Trailers = Vec<(&'static str, Bytes)>;

/// State of a stream that the peer opened. It is dropped once its whole response is in the output, or when one side resets
/// it.
#[derive(Debug)]
pub(crate) struct Stream<B> {
    /// Unread data of the request.
    pub(crate) received: Queue<Bytes>,
    /// Number of pieces at the end of `received` that share memory with an input buffer.
    pub(crate) borrowed: usize,
    pub(crate) window: ReceiveWindow,
    /// True if the request is complete.
    pub(crate) is_request_complete: bool,
    /// Remaining bytes of the request's body, if its header has a length.
    pub(crate) body_left: Option<u64>,
    /// Number of bytes that the peer allows to send. Negative if the peer has made its window smaller.
    pub(crate) send_window: i64,
    /// Data that waits for the peer's window or for room in the output.
    pub(crate) unsent: Queue<B>,
    /// Number of checks at which `unsent` has waited for the window, since the stream last sent data.
    pub(crate) blocked_checks: u8,
    /// True if the output shares memory with the first payload in `unsent`.
    pub(crate) is_shared: bool,
    pub(crate) trailers: Option<Trailers>,
    /// True if the stream is in the connection's send queue.
    pub(crate) is_queued: bool,
    /// Waker of the task that reads the request or waits for the end of the stream.
    pub(crate) waker: Option<Waker>,
}

impl<B> Stream<B> {
    /// Creates a stream with a receive window of `window_bytes`, on which the peer allows `send_window` bytes to be
    /// sent.
    pub(crate) fn new(window_bytes: u32, send_window: i64) -> Self {
        Self {
            received: Queue::new(),
            borrowed: 0,
            window: ReceiveWindow::new(window_bytes),
            is_request_complete: false,
            body_left: None,
            send_window,
            unsent: Queue::new(),
            blocked_checks: 0,
            is_shared: false,
            trailers: None,
            is_queued: false,
            waker: None,
        }
    }

    pub(crate) fn wake(&mut self) {
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }

    /// Stores the waker of the task that waits for this stream.
    pub(crate) fn set_waker(&mut self, waker: &Waker) {
        match &mut self.waker {
            Some(known) => known.clone_from(waker),
            None => self.waker = Some(waker.clone()),
        }
    }
}
