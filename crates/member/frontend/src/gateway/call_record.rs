//! State of a call, and its metrics.
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use crate::method::Method;
use crate::metrics::CallStart;
use crate::status::{Code, Status};
use crate::thread_state::{StreamGuard, ThreadState};

/// Counts a call while it runs, and then its result. A call that is dropped before its end is canceled.
pub(super) struct CallRecord {
    thread: StreamGuard,
    method: Method,
    started: CallStart,
    /// True when the body of the request was read to its end.
    pub(super) is_body_ended: Cell<bool>,
    /// True if a request could not be converted.
    pub(super) is_json_wrong: Cell<bool>,
    is_ended: Cell<bool>,
}

impl CallRecord {
    /// Counts a call as started, and creates its record.
    pub(super) fn begin(thread: StreamGuard, method: Method) -> Rc<Self> {
        thread.metrics.started(method);
        let started = thread.metrics.call_started(thread.now_ms.get());
        Rc::new(Self {
            thread,
            method,
            started,
            is_body_ended: Cell::new(false),
            is_json_wrong: Cell::new(false),
            is_ended: Cell::new(false),
        })
    }

    pub(super) fn thread(&self) -> &ThreadState {
        &self.thread
    }

    pub(super) fn method(&self) -> Method {
        self.method
    }

    /// Counts the result of the call, only the first time. Returns the duration if the call must be reported as slow.
    pub(super) fn end<T>(&self, result: &Result<T, Status>) -> Option<Duration> {
        if self.is_ended.replace(true) {
            return None;
        }
        let code = result.as_ref().err().map_or(Code::Ok, Status::code);
        let ThreadState {
            metrics,
            clock,
            now_ms,
            ..
        } = self.thread();
        metrics.handled(self.method, code);
        metrics.call_ended(self.method, self.started, now_ms.get(), *clock)
    }
}

impl std::fmt::Debug for CallRecord {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("CallRecord").field(&self.method).finish()
    }
}

impl Drop for CallRecord {
    fn drop(&mut self) {
        let _ = self.end::<()>(&Err(Status::CONTEXT_CANCELED));
    }
}
