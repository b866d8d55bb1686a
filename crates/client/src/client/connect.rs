//! Finds an endpoint that responds.

use std::time::Duration;

use tokio::task::JoinSet;

use super::Client;
use crate::call_error::CallError;
use crate::channel::{self, ConnectError, Opened, Reconnect};
use crate::deadline::{Deadline, with_deadline};
use crate::endpoint::Endpoint;
use crate::settings::Warning;

/// Shortest and longest pause after all endpoints have failed. It doubles each time.
const RECONNECT_MIN: Duration = Duration::from_millis(50);
const RECONNECT_MAX: Duration = Duration::from_secs(1);
/// Time after which the next endpoint is dialed in parallel, if the current one has not connected.
const CONNECTION_ATTEMPT_DELAY: Duration = Duration::from_millis(250);
/// Time that one of several endpoints has for its first response. After it, the others are dialed again.
const FIRST_RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
/// Time that the only endpoint has for its first response.
///
/// Source: grpc-go v1.82.1 clientconn.go `minConnectTimeout`.
const ONLY_RESPONSE_TIMEOUT: Duration = Duration::from_secs(20);

impl Client {
    /// Returns the current channel with the index of its endpoint. If there is none or it has closed, dials the
    /// endpoints until one connects or `deadline` passes. The error then has the recorded reason why dialing failed.
    pub(super) async fn connect(&self, deadline: Deadline) -> Result<(usize, Opened), CallError> {
        let current = self.channel.borrow().clone();
        match current {
            Some((_, opened)) if opened.is_closed() => self.drop_channel(),
            Some(current) => return Ok(current),
            None => {}
        }
        let dial = async {
            let mut pause = RECONNECT_MIN;
            loop {
                if let Some(dialed) = self.dial(deadline.is_none()).await {
                    return Ok(dialed);
                }
                tokio::time::sleep(pause).await;
                pause = (pause * 2).min(RECONNECT_MAX);
            }
        };
        let dialed = with_deadline(deadline, dial).await;
        let (at, channel) = dialed.map_err(|error| match self.connect_error.borrow().clone() {
            Some(cause) => CallError::NotConnected(cause),
            None => error,
        })?;
        *self.connect_error.borrow_mut() = None;
        *self.channel.borrow_mut() = Some((at, channel.clone()));
        Ok((at, channel))
    }

    /// Dials the endpoints in turn, and returns the index and the channel of the first that responds; `None` if all
    /// have failed. A slow endpoint does not hold up the others. `waits_forever` is true if the call has no deadline.
    async fn dial(&self, waits_forever: bool) -> Option<(usize, Opened)> {
        let endpoints = &self.settings.endpoints;
        let first = *self.next.borrow();
        let timeout = if endpoints.len() == 1 {
            ONLY_RESPONSE_TIMEOUT
        } else {
            FIRST_RESPONSE_TIMEOUT
        };
        let mut undialed = (0..endpoints.len()).map(|turn| (first + turn) % endpoints.len());
        let mut dials = JoinSet::new();
        loop {
            if let Some(at) = undialed.next() {
                // The first endpoint of the list decides whether the others use TLS, except that `https` and `unixs` always do.
                let endpoint =
                    Endpoint::parse(&endpoints[at]).following(&Endpoint::parse(&endpoints[0]));
                let settings = self.settings.clone();
                dials.spawn(async move {
                    let opened =
                        channel::open(endpoint, &settings, timeout, Reconnect::Never).await;
                    (at, opened)
                });
            } else if dials.is_empty() {
                return None;
            }
            // While endpoints remain, the next one is dialed after a short delay, or as soon as a dial fails.
            let finished = if undialed.len() == 0 {
                dials.join_next().await
            } else {
                let next = tokio::time::timeout(CONNECTION_ATTEMPT_DELAY, dials.join_next());
                next.await.unwrap_or_default()
            };
            if let Some(Ok((at, opened))) = finished {
                match opened {
                    Ok(channel) => return Some((at, channel)),
                    Err(error) => self.record(error, waits_forever),
                }
            }
        }
    }

    /// Stores a connection error to report at the deadline. The first failed handshake is never replaced, since it says
    /// more than an endpoint that is down. It is also logged if the call has no deadline (`waits_forever`).
    fn record(&self, error: ConnectError, waits_forever: bool) {
        let mut recorded = self.connect_error.borrow_mut();
        if recorded.as_ref().is_some_and(ConnectError::is_handshake) {
            return;
        }
        // A call without a deadline never fails, so the user would not learn why nothing happens.
        if waits_forever && error.is_handshake() {
            (self.settings.warn)(&Warning {
                message: "retrying the connection",
                fields: &[
                    ("target", &self.settings.endpoints.join(",")),
                    ("error", &error.to_string()),
                ],
            });
        }
        *recorded = Some(error);
    }
}
