//! A connection, and the calls from which the workloads are built.
use std::time::Duration;

use futures_util::future::try_join;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use quorate_benches::{Outcome, scaled};
use quorate_integration_tests::Client;
use quorate_integration_tests::cluster::twin::Dataset;
use quorate_integration_tests::requests::{
    operation, put_request, range_request, txn_request, watch_request, watcher_between,
};
use quorate_proto::etcdserverpb::{self as pb, request_op::Request};
use quorate_proto::prost::Message;
use tonic_prost::ProstCodec;

/// Time limit of a workload.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(600);

/// Time for watchers to be created before the writes that they wait for.
const WATCH_HEAD_START: Duration = Duration::from_millis(300);

pub(crate) struct Store {
    pub(crate) client: Client,
    pub(crate) data: Dataset,
}

impl Store {
    pub(super) fn scaled(&self, count: u64) -> u64 {
        scaled(count, self.data.scale)
    }

    /// Makes a call such as `KV/Put`, and reads its responses without decoding their fields.
    pub(super) async fn call<Q: Message + 'static>(&self, method: &str, request: Q) -> Outcome<()> {
        let path = format!("/etcdserverpb.{method}");
        let codec = ProstCodec::<Q, ()>::default();
        let mut responses = self
            .client
            .server_stream(&path, request, codec, Default::default())
            .await?;
        while responses.message().await?.is_some() {}
        Ok(())
    }

    /// Lets clients share a number of calls, which is scaled.
    pub(super) async fn calls<Q: Message + 'static>(
        &self,
        method: &str,
        count: u64,
        clients: usize,
        request: impl Fn(u64) -> Q,
    ) -> Outcome<()> {
        each(self.scaled(count), clients, |number| {
            self.call(method, request(number))
        })
        .await
    }

    /// Makes a number of puts in transactions. The number is scaled.
    pub(super) async fn fill(
        &self,
        count: u64,
        put: impl Fn(u64) -> pb::PutRequest,
    ) -> Outcome<()> {
        let count = self.scaled(count);
        let per = self.data.puts_per_txn;
        let puts = |number: u64| {
            (number * per..count.min((number + 1) * per))
                .map(&put)
                .map(Request::RequestPut)
        };
        let clients = usize::try_from(400_u64.div_ceil(per))?;
        each(count.div_ceil(per), clients, |number| {
            self.call("KV/Txn", txn(puts(number)))
        })
        .await
    }

    pub(super) async fn revision(&self) -> Outcome<i64> {
        let response: pb::RangeResponse = self.client.call("KV/Range", get("none")).await?;
        Ok(response.header.unwrap_or_default().revision)
    }
}

/// Lets clients share a number of tasks.
pub(super) async fn each<F: Future<Output = Outcome<()>>>(
    count: u64,
    clients: usize,
    task: impl FnMut(u64) -> F,
) -> Outcome<()> {
    stream::iter(0..count)
        .map(Ok)
        .try_for_each_concurrent(clients, task)
        .await
}

/// Creates watchers on one stream, and waits for a number of events. As etcd's client does, it creates each after the previous one
/// is confirmed.
pub(super) async fn watch(
    client: &Client,
    watchers: impl Iterator<Item = pb::WatchCreateRequest>,
    mut events: u64,
) -> Outcome<()> {
    let mut requests = watchers.map(watch_request);
    let (sender, mut responses) = client
        .stream("Watch/Watch", requests.next().ok_or("no watcher")?)
        .await?;
    while events > 0 {
        let response: pb::WatchResponse = responses
            .message()
            .await?
            .ok_or("a watch stream has ended")?;
        if response.canceled {
            return Err(format!("a watcher was canceled: {}", response.cancel_reason).into());
        }
        if response.created
            && let Some(request) = requests.next()
        {
            sender.send(request).await?;
        }
        events = events
            .checked_sub(response.events.len() as u64)
            .ok_or("too many events")?;
    }
    Ok(())
}

/// Makes writes while some watchers of a prefix each wait for a number of events, which is scaled.
pub(super) async fn watched(
    store: &Store,
    count: u64,
    watcher: pb::WatchCreateRequest,
    events: u64,
    writes: impl Future<Output = Outcome<()>>,
) -> Outcome<()> {
    let start_revision = store.revision().await? + 1;
    let watchers = (0..count).map(|_| pb::WatchCreateRequest {
        start_revision,
        ..watcher.clone()
    });
    let later = async {
        tokio::time::sleep(WATCH_HEAD_START).await;
        writes.await
    };
    try_join(
        watch(&store.client, watchers, count * store.scaled(events)),
        later,
    )
    .await
    .map(drop)
}

pub(super) fn get(key: &str) -> pb::RangeRequest {
    range_request(key.to_owned())
}

/// Returns the range of a prefix of ASCII keys.
pub(super) fn list(prefix: &str) -> pb::RangeRequest {
    pb::RangeRequest {
        range_end: format!("{prefix}\x7f").into(),
        ..get(prefix)
    }
}

pub(super) fn watcher(range: pb::RangeRequest, start_revision: i64) -> pb::WatchCreateRequest {
    pb::WatchCreateRequest {
        start_revision,
        ..watcher_between(range.key, range.range_end)
    }
}

pub(super) fn put(key: &str, value: &'static [u8]) -> pb::PutRequest {
    put_request(key.to_owned(), value)
}

pub(super) fn txn(requests: impl IntoIterator<Item = Request>) -> pb::TxnRequest {
    let success = requests.into_iter().map(operation).collect();
    txn_request(success)
}
