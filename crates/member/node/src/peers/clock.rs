//! The cluster's clock: this member's own, unless those of most members differ from it.
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use quorate_core::clock_correction;
use quorate_net::unix_time_ms;
use quorate_transport::Transport;

use crate::tasks;

/// The clock. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct ClusterClock {
    correction_ms: Arc<AtomicI64>,
}

impl ClusterClock {
    /// Returns the milliseconds since 1970.
    pub(crate) fn now_ms(&self) -> u64 {
        unix_time_ms().saturating_add_signed(self.correction_ms.load(Ordering::Relaxed))
    }

    /// Updates the correction once per period, from the clock differences that the transport measures to the other
    /// members.
    pub(crate) async fn follow(self, transport: Transport) {
        let correction = self.correction_ms;
        loop {
            tokio::time::sleep(tasks::CLOCK.period).await;
            let peers = transport.metrics().into_iter().filter(|peer| peer.known);
            let differences_ms =
                peers.filter_map(|peer| Some(peer.clock_difference_ns? / 1_000_000));
            let current_ms = correction.load(Ordering::Relaxed);
            let wanted_ms = clock_correction(current_ms, differences_ms);
            if wanted_ms != current_ms {
                correction.store(wanted_ms, Ordering::Relaxed);
                tracing::info!(
                    "correction-ms" = wanted_ms,
                    "adjusting entry timestamps to match the majority's clocks"
                );
            }
        }
    }
}
