//! The start of traces, and the decision which requests are traced.
use std::cell::Cell;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;

use crate::context::{Parent, SAMPLED, trace_state};
use crate::otlp;
use crate::queue::Queue;
use crate::span::{HAS_IS_REMOTE, IS_REMOTE, Span};

const MILLION: u32 = 1_000_000;

/// Starter of spans for an [`Exporter`](crate::Exporter). Clones use the same exporter.
#[derive(Clone, Debug)]
pub struct Tracer {
    queue: Arc<Queue>,
    /// Bound below which the random part of a trace id is sampled.
    sampled_below: u64,
}

impl Tracer {
    pub(crate) fn new(queue: Arc<Queue>, samples_per_million: u32) -> Self {
        let bound = (u128::from(samples_per_million.min(MILLION)) << 63) / u128::from(MILLION);
        Self {
            queue,
            sampled_below: u64::try_from(bound).unwrap_or(u64::MAX),
        }
    }

    /// Starts the span of a request; `None` if the request is not traced. `scope` names the instrumentation.
    ///
    /// A valid `traceparent` decides, and the span continues its trace. Otherwise the sampling rate decides, and the span
    /// begins a trace. Header fields that the request does not have are empty.
    ///
    /// Source: opentelemetry-go v1.43.0 sdk/trace/sampling.go `ParentBased`, `TraceIDRatioBased`.
    pub fn start_server_span(
        &self,
        scope: &'static str,
        name: &str,
        traceparent: &[u8],
        tracestate: &[u8],
    ) -> Option<Span> {
        let mut span = match Parent::parse(traceparent) {
            Some(parent) if parent.flags & SAMPLED == 0 => return None,
            Some(parent) => otlp::Span {
                trace_id: parent.trace_id.to_be_bytes().to_vec(),
                parent_span_id: parent.span_id.to_be_bytes().to_vec(),
                trace_state: trace_state(tracestate),
                flags: u32::from(parent.flags) | HAS_IS_REMOTE | IS_REMOTE,
                ..otlp::Span::default()
            },
            None => otlp::Span {
                trace_id: self.sampled_trace_id()?,
                flags: u32::from(SAMPLED) | HAS_IS_REMOTE,
                ..otlp::Span::default()
            },
        };
        span.kind = otlp::SPAN_KIND_SERVER;
        Some(Span::start(self.queue.clone(), scope, name, span))
    }

    /// Draws the id for a new trace. Returns `None` if the sampling rate leaves this trace out.
    fn sampled_trace_id(&self) -> Option<Vec<u8>> {
        let low = (self.sampled_below > 0).then(random_id)?;
        (low >> 1 < self.sampled_below).then(|| [random_id(), low].map(u64::to_be_bytes).concat())
    }
}

/// Returns a random number other than 0.
pub(crate) fn random_id() -> u64 {
    thread_local! {
        static KEYS: RandomState = RandomState::new();
        static COUNT: Cell<u64> = const { Cell::new(0) };
    }
    let count = COUNT.replace(COUNT.get().wrapping_add(1));
    KEYS.with(|keys| keys.hash_one(count)).max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sampled(samples_per_million: u32, traceparent: &str) -> usize {
        let tracer = Tracer::new(Arc::default(), samples_per_million);
        let start = |_| tracer.start_server_span("", "", traceparent.as_bytes(), b"");
        (0..10_000).filter_map(start).count()
    }

    #[test]
    fn rate_decides_without_valid_parent() {
        assert_eq!(sampled(0, ""), 0);
        assert_eq!(sampled(MILLION, "invalid"), 10_000);
        // The standard deviation is 30.
        assert!((700..1_300).contains(&sampled(100_000, "")));
    }

    #[test]
    fn parent_decides_at_any_rate() {
        let parent = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7";
        assert_eq!(sampled(0, &format!("{parent}-01")), 10_000);
        assert_eq!(sampled(MILLION, &format!("{parent}-00")), 0);
    }
}
