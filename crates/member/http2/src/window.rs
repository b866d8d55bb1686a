//! Flow control of received data. Source: RFC 9113 section 5.2.
use std::sync::atomic::{AtomicUsize, Ordering};

/// Largest window that the protocol allows, in bytes.
pub(crate) const WINDOW_MAX_BYTES: u32 = 0x7fff_ffff;

/// Divisor of the remaining budget. A connection gets at most this part of it at a time, so that some remains for others.
const GRANT_DIVISOR: usize = 8;

/// Memory budget that connections share for windows beyond the initial ones.
#[derive(Debug)]
pub struct WindowBudget {
    left_bytes: AtomicUsize,
}

impl WindowBudget {
    /// Creates a budget of `bytes`.
    #[must_use]
    pub const fn new(bytes: usize) -> Self {
        Self {
            left_bytes: AtomicUsize::new(bytes),
        }
    }

    /// Returns the remaining bytes.
    #[must_use]
    pub fn left_bytes(&self) -> usize {
        self.left_bytes.load(Ordering::Relaxed)
    }

    /// Takes up to `wanted` bytes, but at most an eighth of the remaining budget. Returns the number taken.
    pub(crate) fn take(&self, wanted: u32) -> u32 {
        let granted_of = |left: usize| {
            let grant_max = u32::try_from(left / GRANT_DIVISOR).unwrap_or(u32::MAX);
            wanted.min(grant_max)
        };
        let subtract_granted = |left| Some(left - granted_of(left) as usize);
        let updated =
            self.left_bytes
                .fetch_update(Ordering::Relaxed, Ordering::Relaxed, subtract_granted);
        // The update never fails. Both variants have the previous value.
        let (Ok(left_before) | Err(left_before)) = updated;
        granted_of(left_before)
    }

    pub(crate) fn give_back(&self, bytes: u32) {
        self.left_bytes.fetch_add(bytes as usize, Ordering::Relaxed);
    }
}

/// Flow-control window for received data, of a stream or of the connection.
#[derive(Debug)]
pub(crate) struct ReceiveWindow {
    /// Number of bytes that the peer may send when everything is read.
    size: u32,
    /// Number of bytes that the peer may still send. Negative if it has sent more than allowed.
    available: i64,
    /// Number of bytes that were read, but not yet announced to the peer. Negative if more was announced in advance.
    unannounced: i64,
}

impl ReceiveWindow {
    pub(crate) fn new(size: u32) -> Self {
        Self {
            size,
            available: i64::from(size),
            unannounced: 0,
        }
    }

    /// Counts received data. Returns `false` if the peer has sent more than allowed.
    pub(crate) fn receive(&mut self, bytes: u32) -> bool {
        self.available -= i64::from(bytes);
        self.available >= 0 || bytes == 0
    }

    /// Counts data as read. Returns the increment for a WINDOW_UPDATE frame once it is at least half the window.
    pub(crate) fn release(&mut self, bytes: u32) -> Option<u32> {
        self.unannounced += i64::from(bytes);
        let is_due = self.unannounced >= i64::from(self.size / 2);
        self.announce(if is_due { self.unannounced } else { 0 })
    }

    /// Lets the peer send so much that `bytes` more can be read, whatever the size of the window. Returns the increment for a
    /// WINDOW_UPDATE frame if that needs one.
    pub(crate) fn expect(&mut self, bytes: u32) -> Option<u32> {
        self.announce(i64::from(bytes) + self.unannounced - i64::from(self.size))
    }

    /// Counts `bytes` as announced and returns them, unless there are none.
    fn announce(&mut self, bytes: i64) -> Option<u32> {
        let increment = u32::try_from(bytes).ok().filter(|bytes| *bytes > 0)?;
        self.unannounced -= bytes;
        self.available += bytes;
        Some(increment)
    }

    /// Returns the number of bytes that the peer may send when everything is read.
    pub(crate) fn size(&self) -> u32 {
        self.size
    }

    /// Returns the number of bytes that the peer may still send.
    pub(crate) fn available(&self) -> i64 {
        self.available
    }

    /// Grows the window to `size`, and returns the increment. Never shrinks it.
    pub(crate) fn grow(&mut self, size: u32) -> u32 {
        let increment = size.saturating_sub(self.size);
        self.resize(self.size + increment);
        increment
    }

    /// Changes the size, as a new SETTINGS_INITIAL_WINDOW_SIZE does.
    pub(crate) fn resize(&mut self, size: u32) {
        self.available += i64::from(size) - i64::from(self.size);
        self.size = size;
    }
}

/// Estimates the bandwidth-delay product of the path. A window must hold all data that arrives within one round trip.
///
/// Source: grpc-go v1.82.1 internal/transport/bdp_estimator.go. Differs from grpc-go: the path is measured only when
/// a part of a window is used, so that single small requests cause no pings.
#[derive(Debug)]
pub(crate) struct BdpEstimator {
    window: u32,
    window_max: u32,
    /// Number of bytes received since the last ping was sent. `None` if no ping is outstanding.
    sample: Option<u32>,
}

/// Payload of the pings that measure the path.
pub(crate) const BDP_PING: [u8; 8] = *b"pathping";

impl BdpEstimator {
    pub(crate) fn new(window: u32, window_max: u32) -> Self {
        Self {
            window,
            window_max,
            sample: None,
        }
    }

    /// Counts received data.
    pub(crate) fn receive(&mut self, bytes: u32) {
        if let Some(sample) = &mut self.sample {
            *sample = sample.saturating_add(bytes);
        }
    }

    /// Begins a sample with `bytes`. Returns whether to send a ping for it: not if one is outstanding, or the window cannot grow.
    pub(crate) fn begin(&mut self, bytes: u32) -> bool {
        let needs_ping = self.sample.is_none() && self.window < self.window_max;
        if needs_ping {
            self.sample = Some(bytes);
        }
        needs_ping
    }

    /// Handles the ack of the measuring ping. Returns a larger window size if at least a third of the window arrived during
    /// the round trip and the window can still grow. A third suffices, because up to half of the window may already
    /// have been used before the ping was sent.
    pub(crate) fn finish(&mut self) -> Option<u32> {
        let sample = self.sample.take()?;
        if sample < self.window / 3 {
            return None;
        }
        let window = sample
            .max(self.window)
            .saturating_mul(2)
            .min(self.window_max);
        (window > self.window).then_some(window)
    }

    /// Sets the current size of the windows.
    pub(crate) fn set_window(&mut self, window: u32) {
        self.window = window;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn window_updates_are_sent_in_large_steps() {
        let mut window = ReceiveWindow::new(100);
        assert!(window.receive(100));
        assert_eq!(window.release(49), None);
        assert_eq!(window.release(1), Some(50));
        assert!(window.receive(50));
        assert!(!window.receive(1), "more than was announced");
    }

    #[test]
    fn the_more_is_taken_the_less_each_connection_gets() {
        let budget = WindowBudget::new(800);
        assert_eq!(budget.take(60), 60);
        assert_eq!(budget.take(1_000), 740 / 8);
        let taken: u32 = (0..1_000).map(|_| budget.take(1_000)).sum();
        assert!(budget.left_bytes() < 8);
        budget.give_back(60 + 740 / 8 + taken);
        assert_eq!(budget.left_bytes(), 800);
    }

    #[test]
    fn window_grows_with_bytes_per_round_trip_up_to_limit() {
        let mut path = BdpEstimator::new(64, 1_000);
        path.receive(50);
        assert_eq!(path.finish(), None);
        assert!(path.begin(40));
        path.receive(24);
        assert!(!path.begin(24), "one ping at a time");
        assert_eq!(path.finish(), Some(128));
        path.set_window(128);
        assert!(path.begin(10));
        assert_eq!(
            path.finish(),
            None,
            "little came, so the window does not hold it up"
        );
        assert!(path.begin(900));
        assert_eq!(path.finish(), Some(1_000));
        path.set_window(1_000);
        assert!(!path.begin(900));
    }
}
