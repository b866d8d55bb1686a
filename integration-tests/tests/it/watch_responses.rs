//! The grouping of events into watch responses, and the revisions of their headers. The recordings leave both out.
//!
//! The same checks run against a member, the gRPC proxy and a real etcd.

use std::collections::BTreeMap;

use quorate_integration_tests::requests::{
    compaction_request, operation, txn_request, watcher_between,
};
use quorate_integration_tests::{Binary, Client, Sender};
use quorate_proto::etcdserverpb::watch_create_request::FilterType;
use quorate_proto::etcdserverpb::watch_request::RequestUnion;
use quorate_proto::etcdserverpb::{self as pb, WatchCreateRequest, WatchRequest, WatchResponse};
use tokio::task::JoinSet;
use tonic::Streaming;

use crate::launch::{members, quorate, start_all};
use crate::proxy::{Proxy, TIMEOUT, put};

/// Revision of a response's header, and the revisions of its events.
type Response = (i64, Vec<i64>);

/// A watch stream on a connection of its own.
struct Watch {
    requests: Sender<WatchRequest>,
    responses: Streaming<WatchResponse>,
}

impl Watch {
    /// Creates watchers, which get the ids from 0 on. Only the last one may have events yet.
    async fn open(endpoint: &str, creates: &[WatchCreateRequest]) -> Self {
        let client = Client::connect(endpoint).await.unwrap();
        let create =
            |create: &WatchCreateRequest| request(RequestUnion::CreateRequest(create.clone()));
        let stream = client.stream("Watch/Watch", create(&creates[0]));
        let (requests, responses) = stream.await.unwrap();
        let mut watch = Self {
            requests,
            responses,
        };
        assert!(watch.next().await.created);
        for later in &creates[1..] {
            watch.requests.send(create(later)).await.unwrap();
            assert!(watch.next().await.created);
        }
        watch
    }

    async fn next(&mut self) -> WatchResponse {
        let next = tokio::time::timeout(TIMEOUT, self.responses.message());
        let response = next.await.unwrap().unwrap().unwrap();
        assert!(!response.canceled, "{response:?}");
        response
    }

    /// Reads responses until they have this many events. Returns them in their order, each with its watch id.
    async fn read(&mut self, mut events: usize) -> Vec<(i64, Response)> {
        let mut all = Vec::new();
        while events > 0 {
            let response = self.next().await;
            events -= response.events.len();
            let revisions = response
                .events
                .into_iter()
                .map(|event| event.kv.unwrap().mod_revision);
            all.push((
                response.watch_id,
                (response.header.unwrap().revision, revisions.collect()),
            ));
        }
        all
    }

    /// Checks the next responses of each watcher, in the order of their ids.
    async fn expect(&mut self, expected: &[Vec<Response>]) {
        let events = expected.iter().flatten().map(|(_, events)| events.len());
        let mut by_id: BTreeMap<i64, Vec<Response>> = BTreeMap::new();
        for (watch_id, response) in self.read(events.sum()).await {
            by_id.entry(watch_id).or_default().push(response);
        }
        assert_eq!(by_id.into_values().collect::<Vec<_>>(), expected);
    }
}

fn request(request: RequestUnion) -> WatchRequest {
    WatchRequest {
        request_union: Some(request),
    }
}

fn prefix(prefix: &str) -> WatchCreateRequest {
    watcher_between(format!("{prefix}/"), format!("{prefix}0"))
}

/// Returns a response for each revision, each with this many events.
fn one_each(revisions: &[i64], events: usize) -> Vec<Response> {
    revisions
        .iter()
        .map(|&main| (main, vec![main; events]))
        .collect()
}

/// Puts a key many times at once, so that several revisions are applied together. Returns them in order.
async fn put_at_once(
    client: &Client,
    key: &'static str,
    count: usize,
    value_bytes: usize,
) -> Vec<i64> {
    let mut puts = JoinSet::new();
    for client in vec![client.clone(); count] {
        puts.spawn(async move { put(&client, key, &"v".repeat(value_bytes)).await });
    }
    let mut revisions = puts.join_all().await;
    revisions.sort_unstable();
    revisions
}

/// Checks watchers with each option, on one stream. Their responses together fit into etcd's queue.
async fn check_live(writer: &Client, endpoint: &str) {
    let without = |filter: FilterType| WatchCreateRequest {
        filters: vec![filter.into()],
        ..prefix("live")
    };
    let creates = [
        WatchCreateRequest {
            prev_kv: true,
            fragment: true,
            ..prefix("live")
        },
        without(FilterType::Nodelete),
        without(FilterType::Noput),
    ];
    let mut watch = Watch::open(endpoint, &creates).await;
    let mut puts = one_each(&put_at_once(writer, "live/key", 50, 10).await, 1);

    let grant = pb::LeaseGrantRequest { ttl: 600, id: 0 };
    let lease: pb::LeaseGrantResponse = writer.call("Lease/LeaseGrant", grant).await.unwrap();
    let leased = |key: &'static str| {
        operation(pb::request_op::Request::RequestPut(pb::PutRequest {
            key: key.into(),
            lease: lease.id,
            ..Default::default()
        }))
    };
    let txn = txn_request(["live/a", "other", "live/b"].map(leased).into());
    let written: pb::TxnResponse = writer.call("KV/Txn", txn).await.unwrap();
    let revision = written.header.unwrap().revision;
    let revoke = pb::LeaseRevokeRequest { id: lease.id };
    let _: pb::LeaseRevokeResponse = writer.call("Lease/LeaseRevoke", revoke).await.unwrap();

    puts.extend(one_each(&[revision], 2));
    let deletions = one_each(&[revision + 1], 2);
    watch
        .expect(&[[&puts[..], &deletions].concat(), puts, deletions])
        .await;
}

/// Checks that a short history is one response, and that a client can resume after each header of a long one.
async fn check_catch_up(writer: &Client, endpoint: &str) {
    let mut witness = Watch::open(endpoint, &[prefix("past/end")]).await;
    let short = put_at_once(writer, "past/short/key", 5, 10).await;
    let long = put_at_once(writer, "past/long/key", 100, 2000).await;
    let newest = put(writer, "past/end/key", "").await;
    witness.read(1).await;
    let from = |name, start_revision| {
        [WatchCreateRequest {
            start_revision,
            ..prefix(name)
        }]
    };

    let mut watch = Watch::open(endpoint, &from("past/long", long[0])).await;
    let mut left = long.iter().copied().peekable();
    for (_, (header, events)) in watch.read(long.len()).await {
        let covered = std::iter::from_fn(|| left.next_if(|main| *main <= header));
        assert_eq!(
            events,
            covered.collect::<Vec<_>>(),
            "under the header {header}"
        );
    }
    let mut watch = Watch::open(endpoint, &from("past/short", short[0])).await;
    watch.expect(&[vec![(newest, short)]]).await;
}

/// Checks a client that reads nothing while it gets more than its connection holds, and while its events are compacted. The
/// responses of its watchers stay in the order of their revisions, and its request for progress is answered after them.
async fn check_pause(writer: &Client, endpoint: &str) {
    let mut watch = Watch::open(endpoint, &[prefix("paused/a"), prefix("paused/b")]).await;
    let value = "v".repeat(30_000);
    let mut expected = Vec::new();
    let mut revision = 0;
    for _ in 0..60 {
        for (watch_id, key) in (0..).zip(["paused/a/key", "paused/b/key"]) {
            revision = put(writer, key, &value).await;
            expected.push((watch_id, (revision, vec![revision])));
        }
    }
    let progress = request(RequestUnion::ProgressRequest(pb::WatchProgressRequest {}));
    watch.requests.send(progress).await.unwrap();
    let compact = compaction_request(revision);
    let _: pb::CompactionResponse = writer.call("KV/Compact", compact).await.unwrap();
    assert_eq!(watch.read(expected.len()).await, expected);
    let progress = watch.next().await;
    assert_eq!(
        (progress.watch_id, progress.header.unwrap().revision),
        (-1, revision)
    );
}

async fn check_members(binary: &Binary) {
    let setups = members::<2>(binary, "http", |_| Vec::new());
    let _servers = start_all(&setups);
    let writer = Client::connect(&setups[0].endpoint()).await.unwrap();
    // One of the two is a follower.
    for endpoint in setups.each_ref().map(|setup| setup.endpoint()) {
        check_live(&writer, &endpoint).await;
        check_catch_up(&writer, &endpoint).await;
    }
    check_pause(&writer, &setups[0].endpoint()).await;
}

#[tokio::test]
async fn members_group_events_as_etcd_does() {
    check_members(&quorate()).await;
}

#[tokio::test]
async fn proxy_groups_events_as_etcd_does() {
    let setups = members::<1>(&quorate(), "http", |_| Vec::new());
    let _servers = start_all(&setups);
    let proxy = Proxy::grpc(&setups[0].endpoint(), "");
    let writer = proxy.client().await;
    check_live(&writer, &proxy.endpoint).await;
    check_catch_up(&writer, &proxy.endpoint).await;
}

#[tokio::test]
#[ignore = "needs a real etcd"]
async fn real_etcd_groups_events_as_expected() {
    check_members(&Binary::etcd().unwrap()).await;
}
