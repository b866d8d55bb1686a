//! Time limit for silent streams.
use std::time::Duration;

use tokio::time::Instant;

use crate::config::{CONNECTION_TIMEOUT_DEFAULT, HEARTBEATS_PER_TIMEOUT};

/// Measures the link heartbeats of one stream, to determine how long the stream may be silent.
///
/// The heartbeat interval of an etcd member depends on its own read timeout, which other members do not know. So the interval is
/// measured. Until two heartbeats have arrived, the stream has no time limit, and only TCP keepalive can close it. Quorate
/// members always send heartbeats often enough for [`CONNECTION_TIMEOUT_DEFAULT`].
#[derive(Debug, Default)]
pub(super) struct HeartbeatMonitor {
    last: Option<Instant>,
    /// Longest time between two heartbeats.
    interval: Option<Duration>,
}

impl HeartbeatMonitor {
    /// Records a received heartbeat, and updates the longest interval between two of them.
    pub(super) fn record(&mut self, now: Instant) {
        let Some(last) = self.last.replace(now) else {
            return;
        };
        let gap = now - last;
        // A gap much longer than all before was a pause of a process. It says nothing about the interval.
        if let Some(interval) = self.interval {
            let gap_max = interval.max(CONNECTION_TIMEOUT_DEFAULT) * HEARTBEATS_PER_TIMEOUT;
            if gap > gap_max {
                return;
            }
        }
        self.interval = self.interval.max(Some(gap));
    }

    /// Returns the maximum time for which the stream may be silent, at least `read_timeout`. It is fixed for a Quorate peer
    /// (`is_quorate`). For any other it is three measured intervals, or unlimited before two heartbeats have arrived.
    pub(super) fn silence_max(&self, read_timeout: Duration, is_quorate: bool) -> Duration {
        let peer_timeout = if is_quorate {
            CONNECTION_TIMEOUT_DEFAULT
        } else {
            let interval = self.interval.unwrap_or(Duration::MAX);
            interval.saturating_mul(HEARTBEATS_PER_TIMEOUT)
        };
        peer_timeout.max(read_timeout)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stream_may_be_silent_for_three_heartbeat_intervals_of_peer() {
        let own = Duration::from_secs(5);
        let start = Instant::now();
        let mut beats = HeartbeatMonitor::default();
        let second = Duration::from_secs(1);
        for at in [1, 8, 15, 15, 16] {
            beats.record(start + second * at);
        }
        assert_eq!(beats.silence_max(own, false), second * 21);
        assert_eq!(beats.silence_max(second * 30, false), second * 30);
        assert_eq!(beats.silence_max(second, true), CONNECTION_TIMEOUT_DEFAULT);
    }

    #[test]
    fn stream_has_no_timeout_until_heartbeat_interval_is_known() {
        let mut beats = HeartbeatMonitor::default();
        for _ in 0..2 {
            assert_eq!(
                beats.silence_max(CONNECTION_TIMEOUT_DEFAULT, false),
                Duration::MAX
            );
            assert_eq!(
                beats.silence_max(CONNECTION_TIMEOUT_DEFAULT, true),
                CONNECTION_TIMEOUT_DEFAULT
            );
            beats.record(Instant::now());
        }
    }
}
