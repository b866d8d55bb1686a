//! Tells a slow connection from a silent one.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

/// Bytes that count as a transfer: one full HTTP/2 frame. Pings and polls stay below it.
const TRANSFER_BYTES_MIN: usize = 16 << 10;

/// Number of bytes that the sockets of a channel have received. It wraps around.
#[derive(Clone, Debug, Default)]
pub(crate) struct Progress(Arc<AtomicUsize>);

impl Progress {
    pub(crate) fn add(&self, bytes: usize) {
        self.0.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Awaits `call` for as long as the channel keeps receiving data, since its response may be large or queued behind
    /// others. Returns `None` after a `period` with fewer than `TRANSFER_BYTES_MIN` received bytes.
    pub(crate) async fn unless_stalled<T>(
        &self,
        period: Duration,
        call: impl Future<Output = T>,
    ) -> Option<T> {
        let mut call = pin!(call);
        loop {
            let before = self.0.load(Ordering::Relaxed);
            let result = tokio::time::timeout(period, &mut call).await.ok();
            let received = self.0.load(Ordering::Relaxed).wrapping_sub(before);
            if result.is_some() || received < TRANSFER_BYTES_MIN {
                return result;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::task::Poll;

    use super::*;

    #[tokio::test]
    async fn call_outlasts_its_period_only_during_a_transfer() {
        for (bytes, expected) in [(TRANSFER_BYTES_MIN, Some(())), (17, None)] {
            let progress = Progress::default();
            let mut polls = 0..20;
            let call = poll_fn(|_| {
                progress.add(bytes);
                polls.next().map_or(Poll::Ready(()), |_| Poll::Pending)
            });
            assert_eq!(
                progress
                    .unless_stalled(Duration::from_millis(1), call)
                    .await,
                expected
            );
        }
    }
}
