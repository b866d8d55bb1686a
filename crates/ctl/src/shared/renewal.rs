//! Renewal of a lease, across restarts of members and stale tokens.

use std::cell::{Cell, RefCell};
use std::fmt;
use std::time::Duration;

use quorate_client::{CallError, Client};
use quorate_proto::etcdserverpb::{LeaseKeepAliveRequest, LeaseKeepAliveResponse};
use tokio::sync::{Notify, mpsc};
use tokio::time::Instant;
use tonic::Streaming;

use crate::shared::retry;

/// Longest time without a response before a renewal is also sent to the next endpoint.
const HEDGE_DELAY_MAX: Duration = Duration::from_secs(2);
/// Pause after a server has refused a renewal.
const REFUSAL_PAUSE: Duration = Duration::from_millis(500);
/// Longest time for which a renewal is trusted. It keeps times from overflowing.
const TTL_MAX: Duration = Duration::from_hours(24 * 365);

/// Lease that this program renews.
pub(crate) struct Lease<'a> {
    client: &'a Client,
    id: i64,
    /// Last confirmed renewal.
    validity: Cell<Option<Validity>>,
    /// Last refusal since then.
    refusal: RefCell<Option<CallError>>,
    /// Notified when a new stream has confirmed a renewal. Streams that were opened earlier may lead to a member that hangs.
    pub(crate) reopened: Notify,
}

/// Time for which a lease cannot expire.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Validity {
    /// Time at which the renewal was sent. The server has begun to count the TTL later.
    sent: Instant,
    ttl: Duration,
}

impl Validity {
    /// Returns the time from which the lease may have expired.
    pub(crate) fn end(self) -> Instant {
        self.sent + self.ttl
    }

    /// Returns the time that a holder reserves for giving up before [`Validity::end`].
    pub(crate) fn margin(self) -> Duration {
        (self.ttl / 10).min(Duration::from_secs(5))
    }
}

/// Reason why a lease is not renewed any more.
#[derive(Debug)]
pub(crate) enum LeaseEnd {
    /// The server does not know the lease.
    NotFound,
    /// No server has responded in time.
    Unconfirmed,
    /// The server refuses the renewals.
    Refused(CallError),
}

impl fmt::Display for LeaseEnd {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotFound => f.write_str("its lease has expired or was revoked"),
            Self::Unconfirmed => f.write_str("no member renewed its lease in time"),
            Self::Refused(error) => write!(f, "its lease cannot be renewed: {error}"),
        }
    }
}

type Stream = (
    mpsc::Sender<LeaseKeepAliveRequest>,
    Streaming<LeaseKeepAliveResponse>,
);

/// Response to a renewal.
pub(crate) struct Renewal {
    pub(crate) response: LeaseKeepAliveResponse,
    sent: Instant,
    stream: Stream,
    is_stream_new: bool,
}

impl<'a> Lease<'a> {
    pub(crate) fn new(client: &'a Client, id: i64) -> Self {
        Self {
            client,
            id,
            validity: Cell::new(None),
            refusal: RefCell::new(None),
            reopened: Notify::new(),
        }
    }

    /// Returns the time that the last confirmed renewal covers.
    pub(crate) fn validity(&self) -> Option<Validity> {
        self.validity.get()
    }

    /// Renews the lease for the first time. Waits for a server without a time limit.
    pub(crate) async fn begin(&self) -> Result<Renewal, LeaseEnd> {
        self.renew(None).await
    }

    /// Renews the lease after each third of its TTL, and calls `show` with each response, beginning with that of
    /// `last`. Gives up at the time that `limit` returns for the last confirmed renewal. Returns why the renewals have
    /// ended.
    pub(crate) async fn keep_alive(
        &self,
        mut last: Renewal,
        limit: fn(Validity) -> Instant,
        show: impl Fn(LeaseKeepAliveResponse),
    ) -> LeaseEnd {
        while let Some(validity) = self.validity() {
            show(last.response);
            tokio::time::sleep_until(validity.sent + validity.ttl / 3).await;
            let renewal = self.renew(Some(last.stream));
            last = match tokio::time::timeout_at(limit(validity), renewal).await {
                Ok(Ok(renewal)) => renewal,
                Ok(Err(end)) => return end,
                Err(_) => break,
            };
        }
        self.refusal
            .take()
            .map_or(LeaseEnd::Unconfirmed, LeaseEnd::Refused)
    }

    /// Renews the lease, on `stream` if that still works, and records the new validity. If no response arrives in time,
    /// the renewal is also sent to the next endpoint. Notifies `reopened` if the response came on a new stream.
    async fn renew(&self, mut stream: Option<Stream>) -> Result<Renewal, LeaseEnd> {
        let delay = match self.validity() {
            Some(last) => HEDGE_DELAY_MAX.min(last.ttl / 6),
            None => HEDGE_DELAY_MAX,
        };
        loop {
            let renewal = retry::hedge(self.client, delay, || {
                self.send_until_answered(stream.take())
            });
            let renewal = renewal.await.map_err(LeaseEnd::Refused)?;
            // The server reports an unknown lease as a TTL that is not positive.
            let Ok(ttl_s @ 1..) = u64::try_from(renewal.response.ttl) else {
                return Err(LeaseEnd::NotFound);
            };
            let validity = Validity {
                sent: renewal.sent,
                ttl: Duration::from_secs(ttl_s).min(TTL_MAX),
            };
            // The TTL counts from the sending. If the response took so long that only the margin is left, it is renewed
            // again.
            if Instant::now() + validity.margin() >= validity.end() {
                stream = Some(renewal.stream);
                continue;
            }
            self.validity.set(Some(validity));
            self.refusal.take();
            if renewal.is_stream_new {
                self.reopened.notify_waiters();
            }
            return Ok(renewal);
        }
    }

    /// Sends renewals until one gets a response. A refusal is an error only for the first renewal of the lease. A later
    /// refusal is recorded and retried on the next endpoint, because its cause may pass before the lease expires.
    async fn send_until_answered(&self, mut stream: Option<Stream>) -> Result<Renewal, CallError> {
        loop {
            let error = match self.send(stream.take()).await {
                Ok(renewal) => return Ok(renewal),
                Err(error) => error,
            };
            match retry::recover(self.client, error).await {
                Ok(()) => {}
                Err(refusal) if self.validity().is_none() => return Err(refusal),
                Err(refusal) => {
                    self.refusal.replace(Some(refusal));
                    self.client.drop_channel();
                    tokio::time::sleep(REFUSAL_PAUSE).await;
                }
            }
        }
    }

    /// Sends one renewal on `stream` or on a new one, and waits for its response.
    async fn send(&self, stream: Option<Stream>) -> Result<Renewal, CallError> {
        let request = LeaseKeepAliveRequest { id: self.id };
        let is_stream_new = stream.is_none();
        if is_stream_new {
            // The wait for a connection must not count against the TTL.
            self.client.endpoint(None).await?;
        }
        let sent = Instant::now();
        let (sender, mut responses) = match stream {
            Some((sender, responses)) => {
                // A send error is ignored: the stream has ended then, and reading the response below reports why.
                let _ = sender.send(request).await;
                (sender, responses)
            }
            None => {
                let (sender, requests) = mpsc::channel(1);
                sender.try_send(request).expect("a new queue has room");
                let responses = self.client.stream("Lease/LeaseKeepAlive", requests, false);
                (sender, responses.await?)
            }
        };
        let response = responses.message().await.map_err(CallError::Status)?;
        Ok(Renewal {
            response: response.ok_or_else(retry::stream_ended)?,
            sent,
            stream: (sender, responses),
            is_stream_new,
        })
    }
}
