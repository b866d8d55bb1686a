//! Semaphore whose permits connections share by the time for which they hold them.
use std::collections::VecDeque;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quorate_core::FairQueue;
use tokio::sync::oneshot;

use crate::connection_info::CallOrigin;
use crate::status::Status;

/// Wait for a permit up to which no call is refused.
const WAIT_MIN: Duration = Duration::from_millis(100);

/// Number of released permits after which the connections that no longer wait are forgotten.
const SWEEP_RELEASES: u64 = 256;

/// Permits for work whose cost is only known afterwards, such as a read of many keys or bytes.
#[derive(Debug)]
pub(crate) struct FairSemaphore(Mutex<State>);

#[derive(Debug)]
struct State {
    free: usize,
    /// Waiting calls by connection; `None` while there are none. **Limit:** one entry for each step of a call that waits.
    queue: Option<FairQueue<VecDeque<oneshot::Sender<FairPermit>>>>,
    releases: u64,
}

/// Permit of a [`FairSemaphore`], released when dropped.
#[derive(Debug)]
pub(crate) struct FairPermit {
    /// `None` if the permit has reached no call, and is passed on by its sender.
    semaphore: Option<&'static FairSemaphore>,
    connection: u64,
    since: Instant,
}

impl FairSemaphore {
    pub(crate) const fn new(permits: usize) -> Self {
        Self(Mutex::new(State {
            free: permits,
            queue: None,
            releases: 0,
        }))
    }

    /// Waits for a permit for the call that is being polled. Fails with "too many requests" after half of the call's
    /// remaining time, since the work would probably end too late.
    pub(crate) async fn acquire(&'static self) -> Result<FairPermit, Status> {
        let origin = CallOrigin::current();
        let granted = {
            let mut state = self.0.lock();
            if state.free > 0 {
                state.free -= 1;
                return Ok(self.permit(origin.connection));
            }
            let (grant, granted) = oneshot::channel();
            let queue = state.queue.get_or_insert_default();
            queue.activate(origin.connection).push_back(grant);
            granted
        };
        let half = |ms: u64| Duration::from_millis(ms / 2).max(WAIT_MIN);
        let granted = match origin.timeout_ms.map(half) {
            Some(limit) => tokio::time::timeout(limit, granted).await.ok(),
            None => Some(granted.await),
        };
        let permit = granted.and_then(Result::ok);
        permit.ok_or(Status::REQUEST_TOO_MANY_REQUESTS)
    }

    /// Creates a permit whose holding time, from now on, is charged to `connection`.
    fn permit(&'static self, connection: u64) -> FairPermit {
        FairPermit {
            semaphore: Some(self),
            connection,
            since: Instant::now(),
        }
    }

    /// Charges a connection for the time that it held a permit. Passes the permit to the next waiting call, or frees it if
    /// none waits.
    fn release(&'static self, connection: u64, held: Duration) {
        let state = &mut *self.0.lock();
        if let Some(queue) = &mut state.queue {
            let held_us = u32::try_from(held.as_micros()).unwrap_or(u32::MAX);
            queue.charge(connection, u64::from(held_us));
            state.releases += 1;
            if state.releases.is_multiple_of(SWEEP_RELEASES) {
                queue.sweep(|calls| {
                    calls.retain(|call| !call.is_closed());
                    !calls.is_empty()
                });
            }
            while let Some((connection, calls)) = queue.first() {
                let call = calls.pop_front().expect("a waiting connection has a call");
                if calls.is_empty() {
                    queue.deactivate(connection);
                }
                match call.send(self.permit(connection)) {
                    // The turn ends now, so that the next free permit goes to another connection.
                    Ok(()) => return queue.charge(connection, 1),
                    Err(mut unused) => unused.semaphore = None,
                }
            }
        }
        state.queue = None;
        state.free += 1;
    }
}

impl Drop for FairPermit {
    fn drop(&mut self) {
        if let Some(semaphore) = self.semaphore {
            semaphore.release(self.connection, self.since.elapsed());
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::Pin;
    use std::task::{Context, Poll, Waker};

    use super::*;

    type Acquire = Pin<Box<dyn Future<Output = Result<FairPermit, Status>>>>;

    fn poll(acquire: &mut Acquire) -> Poll<Result<FairPermit, Status>> {
        let mut cx = Context::from_waker(Waker::noop());
        acquire.as_mut().poll(&mut cx)
    }

    fn wait(semaphore: &'static FairSemaphore, connection: u64, ms: Option<u64>) -> Acquire {
        let origin = CallOrigin {
            connection,
            timeout_ms: ms,
            ..CallOrigin::UNKNOWN
        };
        let mut acquire: Acquire = Box::pin(semaphore.acquire());
        assert!(origin.enter(|| poll(&mut acquire)).is_pending());
        acquire
    }

    #[tokio::test]
    async fn connections_get_equal_time_and_cancelled_calls_lose_no_permit() {
        static READS: FairSemaphore = FairSemaphore::new(1);
        let first = READS.acquire().await.unwrap();
        drop(wait(&READS, 6, None));
        let connections = [2; 40].into_iter().chain([4; 40]);
        let mut calls: Vec<_> = connections.map(|c| wait(&READS, c, None)).collect();
        drop(first);
        let mut slow_turns = 0;
        for _ in 0..44 {
            let granted = calls
                .iter_mut()
                .map(poll)
                .enumerate()
                .find(|p| p.1.is_ready());
            let Some((at, Poll::Ready(Ok(mut permit)))) = granted else {
                panic!("a call has the permit")
            };
            drop(calls.remove(at));
            let is_slow = permit.connection == 2;
            slow_turns += u32::from(is_slow);
            permit.semaphore = None;
            let held = Duration::from_millis(if is_slow { 10 } else { 1 });
            READS.release(permit.connection, held);
        }
        assert_eq!(slow_turns, 4);
        drop(calls);
        assert_eq!(READS.0.lock().free, 1);
    }

    #[tokio::test]
    async fn call_is_refused_after_half_of_its_timeout() {
        static READS: FairSemaphore = FairSemaphore::new(0);
        let refused = wait(&READS, 2, Some(200)).await;
        assert_eq!(refused.unwrap_err(), Status::REQUEST_TOO_MANY_REQUESTS);
    }
}
