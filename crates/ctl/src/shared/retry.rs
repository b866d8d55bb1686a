//! Retries for commands that outlive connections, members and tokens.

use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use prost::Message;
use quorate_client::{CallError, Client, RetryPolicy, is_unreached};
use tonic::Status;

/// Pause before a call or a stream is started again.
pub(crate) const PAUSE: Duration = Duration::from_millis(100);
/// Maximum number of attempts that [`hedge`] runs at once.
const ATTEMPTS_MAX: usize = 8;

/// Prepares the client for another attempt after `error`: moves on to the next endpoint if the server was not reached, and logs
/// in if the token is stale. Fails if the server has refused the call for another reason, or refuses the login.
pub(crate) async fn recover(client: &Client, error: CallError) -> Result<(), CallError> {
    // After a stale token, only an error of the login remains to be handled.
    let remaining_error = match &error {
        CallError::Status(status) if client.is_stale_token(status.message()) => {
            client.log_in(None).await.err()
        }
        _ => Some(error),
    };
    match remaining_error {
        None => {}
        Some(CallError::Status(status)) if is_unreached(&status) => client.drop_channel(),
        Some(error) => return Err(error),
    }
    tokio::time::sleep(PAUSE).await;
    Ok(())
}

/// Returns the error for a stream that the server has ended without one.
pub(crate) fn stream_ended() -> CallError {
    CallError::Status(Status::unavailable("the server closed the stream"))
}

/// Repeats a unary call until a server executes or refuses it. The call must do no harm if it runs twice.
pub(crate) async fn call<Q, A>(client: &Client, method: &str, request: &Q) -> Result<A, CallError>
where
    Q: Message + Clone + 'static,
    A: Message + Default + 'static,
{
    loop {
        match client
            .call(method, request, None, RetryPolicy::Repeatable)
            .await
        {
            Ok(response) => return Ok(response),
            Err(error) => recover(client, error).await?,
        }
    }
}

/// Runs `attempt`, and starts another one on the next endpoint after each `delay`, up to `ATTEMPTS_MAX` at once.
/// Returns the first result. Earlier attempts keep running, since a member that hangs cannot be told from a cluster
/// that is slow.
pub(crate) async fn hedge<F: Future>(
    client: &Client,
    delay: Duration,
    mut attempt: impl FnMut() -> F,
) -> F::Output {
    let mut attempts = FuturesUnordered::new();
    loop {
        attempts.push(attempt());
        let has_room = attempts.len() < ATTEMPTS_MAX;
        tokio::select! {
            biased;
            Some(result) = attempts.next() => return result,
            () = tokio::time::sleep(delay), if has_room => client.drop_channel(),
        }
    }
}
