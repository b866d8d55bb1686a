//! Overlapping attempts: a slow one continues beside the next.
use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

/// Runs `attempt(0)`, and starts one more attempt after each `delay` without a result, up to `count` in all. Returns the first
/// success, or the last error as soon as no attempt is running.
///
/// # Cancel safety
///
/// Same as the attempts. The unfinished ones are also dropped when it returns.
pub(super) async fn first_success<T, E, F: Future<Output = Result<T, E>>>(
    delay: Duration,
    count: usize,
    attempt: impl Fn(usize) -> F,
) -> Result<T, E> {
    let mut running = vec![Box::pin(attempt(0))];
    for turn in 1..count {
        let outcome = poll_fn(|cx| poll_attempts(cx, &mut running));
        if let Ok(result) = tokio::time::timeout(delay, outcome).await {
            return result;
        }
        running.push(Box::pin(attempt(turn)));
    }
    poll_fn(|cx| poll_attempts(cx, &mut running)).await
}

/// Polls the running attempts, and removes those that fail. Ready with a success, or with the failure of the last one.
fn poll_attempts<T, E, F: Future<Output = Result<T, E>>>(
    cx: &mut Context<'_>,
    running: &mut Vec<Pin<Box<F>>>,
) -> Poll<Result<T, E>> {
    for at in (0..running.len()).rev() {
        match running[at].as_mut().poll(cx) {
            Poll::Ready(Err(_)) if running.len() > 1 => drop(running.remove(at)),
            Poll::Ready(result) => return Poll::Ready(result),
            Poll::Pending => {}
        }
    }
    Poll::Pending
}

#[cfg(test)]
mod tests {
    use tokio::sync::Notify;

    use super::*;

    const DELAY: Duration = Duration::from_millis(1);

    #[tokio::test]
    async fn silent_attempts_do_not_hold_up_the_next() {
        let attempt = |turn| async move {
            if turn < 2 {
                std::future::pending::<()>().await;
            }
            Ok::<_, ()>(turn)
        };
        assert_eq!(first_success(DELAY, 3, attempt).await, Ok(2));
    }

    #[tokio::test]
    async fn slow_attempt_outlasts_the_failure_of_the_next() {
        let has_failed = &Notify::new();
        let attempt = |turn| async move {
            if turn == 0 {
                has_failed.notified().await;
                return Ok(turn);
            }
            has_failed.notify_one();
            Err(turn)
        };
        assert_eq!(first_success(DELAY, 2, attempt).await, Ok(0));
    }

    #[tokio::test]
    async fn quick_failure_ends_the_attempts() {
        let attempt = |turn| async move { Err::<(), _>(turn) };
        assert_eq!(first_success(DELAY, usize::MAX, attempt).await, Err(0));
    }
}
