//! Timeouts that do not expire during a pause of this process.
//!
//! After a pause of the process or its machine, all timers expire at once, before any waiting data was read. So a timeout
//! consists of several steps, and a step that ends much too late does not count.
use std::future::Future;
use std::pin::{Pin, pin};
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::time::{Instant, Sleep};

/// Number of steps in a timeout.
const STEPS: u32 = 4;

/// Maximum delay at which a step still counts. It is longer than threads wait for a processor on a busy machine.
const STEP_DELAY_MAX: Duration = Duration::from_millis(250);

/// Remaining steps of a timeout.
#[derive(Debug)]
struct Steps {
    step: Duration,
    left: u32,
}

impl Steps {
    /// Splits `limit` into equal waits, so that one during which the process was paused need not count.
    fn new(limit: Duration) -> Self {
        Self {
            step: limit / STEPS,
            left: STEPS,
        }
    }

    /// Counts one step of the timeout as elapsed, unless its timer fired too `late`. Returns true if the timeout has
    /// expired.
    fn end_step(&mut self, late: Duration) -> bool {
        if late < STEP_DELAY_MAX {
            self.left = self.left.saturating_sub(1);
        }
        self.left == 0
    }
}

/// Waits for a future, but no longer than a limit. Returns `None` if the limit has expired.
///
/// # Cancel safety
///
/// Same as the future.
pub(crate) async fn timeout<T>(limit: Duration, awaited: impl Future<Output = T>) -> Option<T> {
    let mut awaited = pin!(awaited);
    let mut steps = Steps::new(limit);
    loop {
        let step = tokio::time::sleep(steps.step);
        let due = step.deadline();
        tokio::select! {
            biased;
            value = &mut awaited => return Some(value),
            () = step => {}
        }
        if steps.end_step(due.elapsed()) {
            return None;
        }
    }
}

/// Timeout as a future, which is ready when the timeout has expired.
pub(crate) struct TimeLimit {
    steps: Steps,
    sleep: Pin<Box<Sleep>>,
}

impl TimeLimit {
    pub(crate) fn new(limit: Duration) -> Self {
        let steps = Steps::new(limit);
        let sleep = Box::pin(tokio::time::sleep(steps.step));
        Self { steps, sleep }
    }
}

impl Future for TimeLimit {
    type Output = ();

    /// Sleeps one step after the other, until enough of them have ended on time.
    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        loop {
            std::task::ready!(self.sleep.as_mut().poll(cx));
            let late = self.sleep.deadline().elapsed();
            if self.steps.end_step(late) {
                return Poll::Ready(());
            }
            let next = Instant::now() + self.steps.step;
            self.sleep.as_mut().reset(next);
        }
    }
}

impl hyper::rt::Sleep for TimeLimit {}

/// Timer that lets hyper use these timeouts.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Timer;

impl hyper::rt::Timer for Timer {
    fn sleep(&self, duration: Duration) -> Pin<Box<dyn hyper::rt::Sleep>> {
        Box::pin(TimeLimit::new(duration))
    }

    fn sleep_until(&self, deadline: std::time::Instant) -> Pin<Box<dyn hyper::rt::Sleep>> {
        self.sleep(deadline.saturating_duration_since(self.now()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const IN_TIME: Duration = Duration::from_millis(1);
    const AFTER_PAUSE: Duration = Duration::from_secs(60);

    #[test]
    fn timeout_expires_after_all_its_steps() {
        let mut steps = Steps::new(Duration::from_secs(5));
        assert_eq!(steps.step * STEPS, Duration::from_secs(5));
        assert!((1..STEPS).all(|_| !steps.end_step(IN_TIME)));
        assert!(steps.end_step(IN_TIME));
    }

    #[test]
    fn timeout_does_not_expire_during_pause_of_process() {
        for before in 0..STEPS {
            let mut steps = Steps::new(Duration::from_secs(5));
            assert!((0..before).all(|_| !steps.end_step(IN_TIME)));
            assert!(!steps.end_step(AFTER_PAUSE));
            let left = STEPS - before;
            assert!((1..left).all(|_| !steps.end_step(IN_TIME)));
            assert!(steps.end_step(IN_TIME));
        }
    }

    #[tokio::test]
    async fn timeout_returns_value_only_if_ready_in_time() {
        let soon = Duration::from_millis(1);
        assert_eq!(timeout(Duration::MAX, async { 7 }).await, Some(7));
        assert_eq!(timeout(soon, std::future::pending::<()>()).await, None);
        TimeLimit::new(soon).await;
    }
}
