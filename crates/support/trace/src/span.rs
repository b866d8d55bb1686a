//! A span that is being recorded.
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::otlp::{self, KeyValue, Value};
use crate::queue::Queue;
use crate::tracer::random_id;

/// Longest text of an attribute or a status, in bytes. Longer texts are truncated.
pub const TEXT_BYTES_MAX: usize = 1_024;

/// Flag of a span that knows whether its parent is in another process.
pub(crate) const HAS_IS_REMOTE: u32 = 0x100;
/// Flag of a span whose parent is in another process.
pub(crate) const IS_REMOTE: u32 = 0x200;

/// One operation of a trace. It ends when it is dropped, and is then exported.
#[derive(Debug)]
pub struct Span {
    /// `None` if the span is discarded.
    queue: Option<Arc<Queue>>,
    scope: &'static str,
    /// Boxed, so that a call that is not traced carries only a small `None`.
    message: Box<otlp::Span>,
    started: Instant,
}

impl Span {
    /// Starts a span inside this one. It may end later than this one.
    #[must_use]
    pub fn child(&self, scope: &'static str, name: &str) -> Span {
        let message = otlp::Span {
            trace_id: self.message.trace_id.clone(),
            trace_state: self.message.trace_state.clone(),
            parent_span_id: self.message.span_id.clone(),
            flags: self.message.flags & !IS_REMOTE,
            kind: otlp::SPAN_KIND_INTERNAL,
            // The time is derived from the parent's start, since the wall clock may have jumped since then.
            start_time_unix_nano: self.now_unix_ns(),
            ..otlp::Span::default()
        };
        Self::new(self.queue.clone(), scope, name, message)
    }

    /// Sets an attribute to a text, truncated to `TEXT_BYTES_MAX`. Bytes that are not UTF-8 are replaced.
    pub fn set_text(&mut self, key: &str, text: &[u8]) {
        self.set(key, Value::Text(bounded_text(text)));
    }

    /// Sets an attribute to a number.
    pub fn set_int(&mut self, key: &str, number: i64) {
        self.set(key, Value::Int(number));
    }

    /// Sets an attribute to a boolean.
    pub fn set_bool(&mut self, key: &str, state: bool) {
        self.set(key, Value::Bool(state));
    }

    /// Adds an event at the current time.
    pub fn add_event(&mut self, name: &str) {
        self.push_event(name, Vec::new());
    }

    /// Adds the event `exception` with the message of an error. Does not mark the span as failed.
    pub fn record_error(&mut self, message: &str) {
        let message = Value::Text(bounded_text(message.as_bytes()));
        self.push_event(
            "exception",
            vec![KeyValue::new("exception.message", message)],
        );
    }

    /// Marks the span as failed.
    pub fn set_failed(&mut self, message: &str) {
        self.message.status = Some(otlp::Status {
            message: bounded_text(message.as_bytes()),
            code: otlp::STATUS_CODE_ERROR,
        });
    }

    /// Ends the span without exporting it.
    pub fn discard(mut self) {
        self.queue = None;
    }

    /// Starts a span at the current time. `message` has its trace id, parent, kind and flags.
    pub(crate) fn start(
        queue: Arc<Queue>,
        scope: &'static str,
        name: &str,
        mut message: otlp::Span,
    ) -> Self {
        message.start_time_unix_nano = quorate_net::unix_time_ns().unsigned_abs();
        Self::new(Some(queue), scope, name, message)
    }

    /// Starts a span with a new random id. `message` has its trace, parent and start time. Without a `queue` it is not
    /// exported.
    fn new(
        queue: Option<Arc<Queue>>,
        scope: &'static str,
        name: &str,
        mut message: otlp::Span,
    ) -> Self {
        let started = Instant::now();
        message.span_id = random_id().to_be_bytes().to_vec();
        name.clone_into(&mut message.name);
        Self {
            queue,
            scope,
            message: Box::new(message),
            started,
        }
    }

    /// Sets an attribute, and replaces an earlier one with the same key.
    fn set(&mut self, key: &str, value: Value) {
        let attributes = &mut self.message.attributes;
        let new = KeyValue::new(key, value);
        match attributes.iter_mut().find(|attribute| attribute.key == key) {
            Some(old) => *old = new,
            None => attributes.push(new),
        }
    }

    fn push_event(&mut self, name: &str, attributes: Vec<KeyValue>) {
        let event = otlp::Event {
            time_unix_nano: self.now_unix_ns(),
            name: name.to_owned(),
            attributes,
        };
        self.message.events.push(event);
    }

    /// Returns the current Unix time as the span's start plus the monotonic time since then, so that it never jumps.
    fn now_unix_ns(&self) -> u64 {
        let elapsed = nanos(self.started.elapsed());
        self.message.start_time_unix_nano.saturating_add(elapsed)
    }
}

impl Drop for Span {
    fn drop(&mut self) {
        if let Some(queue) = self.queue.take() {
            self.message.end_time_unix_nano = self.now_unix_ns();
            queue.push((self.scope, std::mem::take(&mut self.message)));
        }
    }
}

fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

/// Converts bytes to valid UTF-8 of at most `TEXT_BYTES_MAX` bytes. A collector rejects a whole batch for one invalid
/// text.
fn bounded_text(bytes: &[u8]) -> String {
    let text = String::from_utf8_lossy(&bytes[..bytes.len().min(TEXT_BYTES_MAX)]);
    text[..text.floor_char_boundary(TEXT_BYTES_MAX)].to_owned()
}
