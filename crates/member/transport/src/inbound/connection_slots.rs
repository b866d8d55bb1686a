//! Limit for the number of incoming connections.
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use parking_lot::Mutex;
use tokio::sync::Notify;

/// Slots for incoming connections, shared by all listeners. If all slots are in use, the connection that has been idle for the
/// longest time is closed.
#[derive(Debug)]
pub(crate) struct ConnectionSlots {
    state: Mutex<State>,
    /// Notified when a slot may be free.
    freed: Notify,
}

#[derive(Debug)]
struct State {
    count_max: usize,
    next: u64,
    connections: BTreeMap<u64, Connection>,
}

/// State of one connection.
#[derive(Debug)]
struct Connection {
    /// Start of the idle time; `None` while a request is being handled.
    idle_since: Option<Instant>,
    /// True if the connection must close. Its slot is free after it has closed.
    is_evicted: bool,
    eviction: Arc<Notify>,
}

/// Slot of one connection. It is released on drop.
#[derive(Debug)]
pub(crate) struct ConnectionSlot {
    slots: Arc<ConnectionSlots>,
    number: u64,
    eviction: Arc<Notify>,
}

impl ConnectionSlots {
    pub(crate) fn new(count_max: usize) -> Arc<Self> {
        Arc::new(Self {
            state: Mutex::new(State {
                count_max,
                next: 0,
                connections: BTreeMap::new(),
            }),
            freed: Notify::new(),
        })
    }

    /// Sets the number of slots, at least one. Open connections stay open.
    pub(crate) fn set_max(&self, count_max: usize) {
        self.state.lock().count_max = count_max.max(1);
    }

    /// Waits for a slot. If all are in use, it closes an idle connection, and waits as long as all connections are busy.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe.
    pub(crate) async fn acquire(self: &Arc<Self>) -> ConnectionSlot {
        loop {
            let freed = self.freed.notified();
            if let Some(slot) = self.try_acquire() {
                // Another listener may be waiting. It checks again, and evicts the next connection if needed.
                self.freed.notify_one();
                return slot;
            }
            freed.await;
        }
    }

    /// Returns a free slot. If there is none, tells an idle connection to close and returns `None`. Its slot becomes
    /// free only when it has closed, so the caller must wait and try again.
    fn try_acquire(self: &Arc<Self>) -> Option<ConnectionSlot> {
        let mut state = self.state.lock();
        if state.connections.len() >= state.count_max {
            state.evict_idle();
            return None;
        }
        let number = state.next;
        state.next += 1;
        let eviction = Arc::new(Notify::new());
        let connection = Connection {
            idle_since: Some(Instant::now()),
            is_evicted: false,
            eviction: Arc::clone(&eviction),
        };
        state.connections.insert(number, connection);
        Some(ConnectionSlot {
            slots: Arc::clone(self),
            number,
            eviction,
        })
    }

    /// Tells the connection that has been idle longest to close, unless an evicted connection is still open. The listener calls
    /// this when the process has no free file descriptor.
    pub(crate) fn evict_idle(&self) {
        self.state.lock().evict_idle();
    }
}

impl State {
    /// Tells the connection that has been idle longest to close. Does nothing while an evicted connection is still
    /// open, since that is about to free a slot.
    fn evict_idle(&mut self) {
        if self
            .connections
            .values()
            .any(|connection| connection.is_evicted)
        {
            return;
        }
        let longest_idle = self
            .connections
            .values_mut()
            .filter(|connection| connection.idle_since.is_some())
            .min_by_key(|connection| connection.idle_since);
        if let Some(oldest) = longest_idle {
            oldest.is_evicted = true;
            oldest.eviction.notify_one();
        }
    }
}

impl ConnectionSlot {
    /// Records whether the connection is handling a request. An idle one may be evicted, so a waiting listener is woken.
    pub(crate) fn set_busy(&self, is_busy: bool) {
        let mut state = self.slots.state.lock();
        if let Some(connection) = state.connections.get_mut(&self.number) {
            connection.idle_since = if is_busy { None } else { Some(Instant::now()) };
        }
        drop(state);
        if !is_busy {
            self.slots.freed.notify_one();
        }
    }

    /// Waits until the connection must close for another one.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe.
    pub(crate) async fn wait_for_eviction(&self) {
        self.eviction.notified().await;
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        self.slots.state.lock().connections.remove(&self.number);
        self.slots.freed.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_evicted(slot: &ConnectionSlot) -> bool {
        let needed = std::pin::pin!(slot.wait_for_eviction());
        let waker = std::task::Waker::noop();
        let polled = needed.poll(&mut std::task::Context::from_waker(waker));
        polled.is_ready()
    }

    #[test]
    fn longest_idle_connection_is_evicted() {
        let slots = ConnectionSlots::new(3);
        let acquire = || slots.try_acquire();
        let [Some(first), Some(second), Some(third)] = [acquire(), acquire(), acquire()] else {
            panic!("there is room for three");
        };
        first.set_busy(true);
        first.set_busy(false);
        second.set_busy(true);
        assert!(
            acquire().is_none() && acquire().is_none(),
            "it has not ended yet"
        );
        assert!(is_evicted(&third) && !is_evicted(&first) && !is_evicted(&second));
        drop(third);
        let fourth = acquire().unwrap();
        fourth.set_busy(true);
        assert!(acquire().is_none() && is_evicted(&first));
        drop(first);
        let fifth = acquire().unwrap();
        fifth.set_busy(true);
        assert!(acquire().is_none(), "all are asked something");
        assert!(![&second, &fourth, &fifth].into_iter().any(is_evicted));
    }

    #[tokio::test]
    async fn connection_without_a_slot_waits() {
        let places = ConnectionSlots::new(1);
        let first = places.acquire().await;
        first.set_busy(true);
        let waiting = tokio::spawn({
            let places = Arc::clone(&places);
            async move { places.acquire().await }
        });
        tokio::task::yield_now().await;
        assert!(!waiting.is_finished());
        first.set_busy(false);
        first.wait_for_eviction().await;
        drop(first);
        waiting.await.unwrap();
    }
}
