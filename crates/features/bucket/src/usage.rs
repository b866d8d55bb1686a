//! Counters of a store, and the switch that ends its calls.
use std::sync::atomic::{AtomicU64, Ordering};

use tokio::sync::watch;

/// Counters of a store, and the switch that ends its calls.
#[derive(Debug, Default)]
pub struct Usage {
    requests: AtomicU64,
    sent_bytes: AtomicU64,
    is_cancelled: watch::Sender<bool>,
}

impl Usage {
    /// Returns the number of requests so far.
    pub fn requests(&self) -> u64 {
        self.requests.load(Ordering::Relaxed)
    }

    /// Returns the number of bytes that were written so far.
    pub fn sent_bytes(&self) -> u64 {
        self.sent_bytes.load(Ordering::Relaxed)
    }

    /// Makes all running and later calls to a bucket fail.
    pub fn cancel(&self) {
        self.is_cancelled.send_replace(true);
    }

    pub(crate) fn count_request(&self, sent_bytes: u64) {
        self.requests.fetch_add(1, Ordering::Relaxed);
        self.sent_bytes.fetch_add(sent_bytes, Ordering::Relaxed);
    }

    pub(crate) async fn cancelled(&self) {
        // The sender is a field, so it outlives the wait.
        let _ = self.is_cancelled.subscribe().wait_for(|is| *is).await;
    }
}
