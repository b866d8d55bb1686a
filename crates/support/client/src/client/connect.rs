//! Finds an endpoint that can serve.

use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::{Instant, timeout, timeout_at};

use super::Client;
use super::fitness::{self, Fitness};
use crate::call_error::CallError;
use crate::channel::{self, ConnectError, Opened, Reconnect};
use crate::deadline::{Deadline, with_deadline};
use crate::endpoint::Endpoint;
use crate::settings::{Settings, Warning};

/// Shortest and longest pause after all endpoints have failed. It doubles each time.
const RECONNECT_MIN: Duration = Duration::from_millis(50);
const RECONNECT_MAX: Duration = Duration::from_secs(1);
/// Time after which the next endpoint is dialed in parallel, if the current one has not connected.
const CONNECTION_ATTEMPT_DELAY: Duration = Duration::from_millis(250);
/// Time after which the endpoints are dialed again, beside the dials that still wait.
const ROUND_TIME: Duration = Duration::from_secs(5);
/// Time that an endpoint has to report its fitness.
const FITNESS_TIMEOUT: Duration = Duration::from_secs(5);
/// Time for which a fit endpoint is awaited if an unfit one has responded.
const SEARCH_TIME: Duration = Duration::from_secs(1);
/// Time that an endpoint has for its first response.
///
/// Source: grpc-go v1.82.1 clientconn.go `minConnectTimeout`.
const FIRST_RESPONSE_TIMEOUT: Duration = Duration::from_secs(20);

/// An endpoint that has responded.
struct Dialed {
    at: usize,
    opened: Opened,
    fitness: Fitness,
}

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
            let mut dials = JoinSet::new();
            loop {
                if let Some(dialed) = self.dial(&mut dials, deadline).await {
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

    /// Dials the endpoints in turn, and returns the index and the channel of the first that is fit. A slow endpoint does
    /// not hold up the others. If none is fit, returns the best of those that respond; `None` if all have failed
    /// or are still silent after `ROUND_TIME`. The silent ones stay in `dials`.
    async fn dial(
        &self,
        dials: &mut JoinSet<Result<Dialed, ConnectError>>,
        deadline: Deadline,
    ) -> Option<(usize, Opened)> {
        let count = self.settings.endpoints.len();
        let first = *self.next.borrow();
        let mut undialed = (0..count).map(|turn| (first + turn) % count);
        let round_ends = Instant::now() + ROUND_TIME;
        let mut best: Option<Dialed> = None;
        // Set once an unfit endpoint has responded.
        let mut search_until = None;
        while search_until.is_none_or(|until| Instant::now() < until) {
            if let Some(at) = undialed.next() {
                dials.spawn(dial_one(self.settings.clone(), at));
            } else if dials.is_empty() || Instant::now() >= round_ends {
                break;
            }
            // The next endpoint is dialed after a short delay, or as soon as a dial ends.
            let next_dial = Instant::now() + CONNECTION_ATTEMPT_DELAY;
            let wake_at = search_until.map_or(next_dial, |until| next_dial.min(until));
            match timeout_at(wake_at, dials.join_next()).await {
                Ok(Some(Ok(Ok(dialed)))) if dialed.fitness == Fitness::Fit => {
                    return Some((dialed.at, dialed.opened));
                }
                Ok(Some(Ok(Ok(dialed)))) => {
                    search_until.get_or_insert_with(|| end_of_search(deadline, undialed.len()));
                    if best
                        .as_ref()
                        .is_none_or(|best| dialed.fitness > best.fitness)
                    {
                        best = Some(dialed);
                    }
                }
                Ok(Some(Ok(Err(error)))) => self.record(error, deadline.is_none()),
                Ok(None | Some(Err(_))) | Err(_) => {}
            }
        }
        best.map(|best| (best.at, best.opened))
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

/// Returns the time until which a fit endpoint is awaited in place of an unfit one. It leaves at least half of its time to the call.
fn end_of_search(deadline: Deadline, undialed: usize) -> Instant {
    let now = Instant::now();
    let half = deadline.map_or(Duration::MAX, |deadline| (deadline - now) / 2);
    let dial_time = CONNECTION_ATTEMPT_DELAY * u32::try_from(undialed).unwrap_or(u32::MAX);
    now + half.min(dial_time + SEARCH_TIME)
}

/// Connects to the endpoint with the index `at`. If there are others to choose from, also asks for its fitness.
async fn dial_one(settings: Settings, at: usize) -> Result<Dialed, ConnectError> {
    let endpoints = &settings.endpoints;
    // The first endpoint of the list decides whether the others use TLS, except that `https` and `unixs` always do.
    let endpoint = Endpoint::parse(&endpoints[at]).following(&Endpoint::parse(&endpoints[0]));
    let is_only = endpoints.len() == 1;
    let opened = channel::open(
        endpoint,
        &settings,
        FIRST_RESPONSE_TIMEOUT,
        Reconnect::Never,
    )
    .await?;
    let fitness = match is_only {
        true => Fitness::Fit,
        false => {
            let probe = timeout(FITNESS_TIMEOUT, fitness::probe(opened.channel.clone()));
            probe.await.unwrap_or(Fitness::Leaderless)
        }
    };
    Ok(Dialed {
        at,
        opened,
        fitness,
    })
}
