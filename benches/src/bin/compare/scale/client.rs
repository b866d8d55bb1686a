//! Calls that prepare a case or that an operator makes.
use std::time::Duration;

use quorate_benches::requests::{self, Requests};
use quorate_benches::{Load, Outcome, Pace, Report, Server, runtime};
use quorate_integration_tests::requests::{delete_between, physical_compaction, watch_request};
use quorate_integration_tests::{self as tests, Failure};
use quorate_proto::etcdserverpb::{
    CompactionResponse, DefragmentRequest, DefragmentResponse, DeleteRangeResponse, StatusResponse,
    WatchCreateRequest, WatchRequest,
};
use quorate_proto::prost::Message;
use tokio::runtime::Runtime;
use tonic_prost::ProstCodec;

/// Prefix of the keys that [`fill`] puts.
pub(crate) const PREFIX: &str = "f/";
/// First key after those with [`PREFIX`].
pub(crate) const PREFIX_END: &str = "f0";
/// Time limit of anything that a case waits for.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(300);
/// Number of neighbouring keys of which [`Client::delete_share`] deletes a part.
const GROUP_KEYS: u64 = 1_000;

/// A connection whose calls block.
pub(crate) struct Client<'a> {
    pub(crate) grpc: tests::Client,
    server: &'a Server,
    runtime: Runtime,
}

impl<'a> Client<'a> {
    pub(crate) fn connect(server: &'a Server) -> Outcome<Self> {
        let runtime = runtime()?;
        let grpc = runtime.block_on(tests::Client::connect(&server.endpoint()));
        server.check()?;
        Ok(Self {
            grpc: grpc?,
            server,
            runtime,
        })
    }

    /// Runs work within [`TIMEOUT`]. If it fails because the server has ended, the error is the reason for that.
    pub(crate) fn run<T>(&self, work: impl Future<Output = Outcome<T>>) -> Outcome<T> {
        let limited = async {
            let ended = tokio::time::timeout(TIMEOUT, work).await;
            ended.map_err(|_| format!("no result after {TIMEOUT:?}"))?
        };
        let outcome = self.runtime.block_on(limited);
        self.server.check()?;
        outcome
    }

    /// Makes a call, and passes each of its responses to `receive`.
    pub(crate) fn call<Q, A>(
        &self,
        method: &str,
        request: Q,
        mut receive: impl FnMut(A),
    ) -> Outcome<()>
    where
        Q: Message + 'static,
        A: Message + Default + 'static,
    {
        self.run(async {
            // Unlike a unary call of this client, a stream has no time limit of its own.
            let path = format!("/etcdserverpb.{method}");
            let codec = ProstCodec::<Q, A>::default();
            let opened = self
                .grpc
                .server_stream(&path, request, codec, Default::default())
                .await;
            let mut responses = opened.map_err(Failure::from)?;
            while let Some(response) = responses.message().await.map_err(Failure::from)? {
                receive(response);
            }
            Ok(())
        })
    }

    /// Deletes a share of every thousand keys of [`fill`], so that the rest is spread over the file. Returns the revision.
    pub(crate) fn delete_share(&self, keys: u64, percent: u64) -> Outcome<i64> {
        let mut revision = 0;
        for first in (0..keys.div_ceil(GROUP_KEYS)).map(|group| group * GROUP_KEYS) {
            let count = (keys - first).min(GROUP_KEYS) * percent / 100;
            let request = delete_between(
                requests::key(PREFIX, first),
                requests::key(PREFIX, first + count),
            );
            self.call(
                "KV/DeleteRange",
                request,
                |response: DeleteRangeResponse| {
                    revision = response.header.map_or(0, |header| header.revision);
                },
            )?;
        }
        Ok(revision)
    }

    pub(crate) fn status(&self) -> Outcome<StatusResponse> {
        let mut status = StatusResponse::default();
        self.call("Maintenance/Status", (), |response| status = response)?;
        Ok(status)
    }

    /// Compacts, and waits until the history is removed.
    pub(crate) fn compact(&self, revision: i64) -> Outcome<()> {
        let request = physical_compaction(revision);
        self.call("KV/Compact", request, drop::<CompactionResponse>)
    }

    pub(crate) fn defragment(&self) -> Outcome<()> {
        self.call(
            "Maintenance/Defragment",
            DefragmentRequest {},
            drop::<DefragmentResponse>,
        )
    }
}

/// Puts keys with [`PREFIX`] as fast as possible. With `first_lease`, key `n` gets the lease `first_lease + n`.
pub(crate) fn fill(
    server: &Server,
    keys: u64,
    value_bytes: usize,
    first_lease: Option<u64>,
) -> Outcome<()> {
    let (requests, count) = Requests::fill(PREFIX, 0..keys, value_bytes, first_lease);
    complete(server, requests, count, 32).map(drop)
}

/// Lets clients share `count` calls, which must all succeed.
pub(crate) fn complete(
    server: &Server,
    requests: Requests,
    count: u64,
    clients: u64,
) -> Outcome<Report> {
    let load = Load {
        count,
        timeout: Duration::from_secs(60),
        ..Load::new(requests, Pace::Clients(clients), 16)
    };
    let report = load.start(&server.endpoint()).finish();
    server.check()?;
    let report = report?;
    match count - report.acknowledged {
        0 => Ok(report),
        failed => {
            Err(format!("{failed} of {count} calls that prepare the case have failed").into())
        }
    }
}

pub(crate) fn create_watch(request: WatchCreateRequest) -> WatchRequest {
    watch_request(request)
}
