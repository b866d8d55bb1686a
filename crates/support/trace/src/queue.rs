//! The queue of finished spans.
use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::otlp;

/// Largest number of spans that wait for the exporter.
pub const QUEUED_SPANS_MAX: usize = 8_192;
/// Largest number of spans in a request. With texts of the largest size it is still below the 4 MiB that collectors take.
pub(crate) const BATCH_SPANS_MAX: usize = 512;

/// Finished span, and the name of its instrumentation scope.
pub(crate) type Finished = (&'static str, otlp::Span);

#[derive(Debug, Default)]
pub(crate) struct Queue {
    spans: Mutex<VecDeque<Finished>>,
    /// Number of spans that the collector did not get since the last report.
    pub(crate) dropped: AtomicU64,
    /// Notified when a batch is full. Single spans do not wake the exporter.
    pub(crate) full_batch: Notify,
}

impl Queue {
    /// Queues a span, or counts it as dropped if the queue is full. Wakes the exporter when a batch is complete.
    pub(crate) fn push(&self, span: Finished) {
        let mut spans = self.spans.lock();
        if spans.len() >= QUEUED_SPANS_MAX {
            self.dropped.fetch_add(1, Relaxed);
            return;
        }
        spans.push_back(span);
        let is_batch = spans.len() == BATCH_SPANS_MAX;
        drop(spans);
        if is_batch {
            self.full_batch.notify_one();
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.spans.lock().len()
    }

    /// Removes and returns the oldest spans, at most `BATCH_SPANS_MAX`.
    pub(crate) fn take_batch(&self) -> Vec<Finished> {
        let mut spans = self.spans.lock();
        let count = spans.len().min(BATCH_SPANS_MAX);
        spans.drain(..count).collect()
    }
}
