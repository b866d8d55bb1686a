//! Connections that have not shown their protocol yet.
use std::collections::VecDeque;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::Notify;

/// Minimum age of a connection without a known protocol that may be closed to make room for another.
const EVICTABLE_AFTER: Duration = Duration::from_millis(250);

/// Connections whose protocol is not known yet, oldest first, each with its start time. The oldest is closed if there
/// is no room for another connection.
#[derive(Debug, Default)]
pub(super) struct PendingHandshakes(Mutex<VecDeque<(Instant, Weak<Notify>)>>);

impl PendingHandshakes {
    /// Length of the list from which on finished entries are removed before it grows.
    const PRUNE_LEN_MIN: usize = 1_024;

    /// Adds a connection. It must close when the returned `Notify` is notified, and leaves the list by dropping it.
    pub(super) fn add(&self) -> Arc<Notify> {
        let close = Arc::new(Notify::new());
        let mut pending = self.0.lock();
        let would_grow = pending.len() == pending.capacity();
        if would_grow && pending.len() >= Self::PRUNE_LEN_MIN {
            pending.retain(|(_, close)| close.strong_count() > 0);
        }
        pending.push_back((Instant::now(), Arc::downgrade(&close)));
        close
    }

    /// Tells the oldest connection without a known protocol to close, if it is at least `EVICTABLE_AFTER` old.
    pub(super) fn close_oldest(&self) {
        let mut pending = self.0.lock();
        let is_old = |(since, _): &mut (Instant, _)| since.elapsed() >= EVICTABLE_AFTER;
        while let Some((_, close)) = pending.pop_front_if(is_old) {
            // The upgrade fails if the handshake has ended meanwhile.
            if let Some(close) = close.upgrade() {
                close.notify_one();
                return;
            }
        }
    }
}
