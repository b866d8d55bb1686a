//! Time limits of calls.

use tokio::time::Instant;
use tonic::{Code, Status};

use crate::call_error::CallError;

/// Time at which a call must be finished; `None` for no limit.
pub type Deadline = Option<Instant>;

/// Runs `call` until `deadline`.
///
/// # Errors
/// If the deadline passes, or if the call fails.
///
/// # Cancel safety
/// The call is dropped, as it is when the deadline passes.
pub async fn with_deadline<T>(
    deadline: Deadline,
    call: impl Future<Output = Result<T, Status>>,
) -> Result<T, CallError> {
    let Some(deadline) = deadline else {
        return call.await.map_err(CallError::Status);
    };
    match tokio::time::timeout_at(deadline, call).await {
        Ok(result) => result.map_err(|status| to_call_error(deadline, status)),
        Err(_) => Err(CallError::DeadlineExceeded),
    }
}

/// Converts a status to an error. A timeout status after the deadline becomes [`CallError::DeadlineExceeded`].
fn to_call_error(deadline: Instant, status: Status) -> CallError {
    let is_timeout = matches!(status.code(), Code::DeadlineExceeded | Code::Cancelled);
    if is_timeout && Instant::now() >= deadline {
        return CallError::DeadlineExceeded;
    }
    CallError::Status(status)
}
