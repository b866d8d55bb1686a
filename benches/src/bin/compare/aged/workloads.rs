//! The workloads, on 60,000 pods in 200 namespaces and on 300,000 small keys.
use futures_util::future::LocalBoxFuture;
use quorate_benches::Outcome;
use quorate_benches::requests::value;
use quorate_integration_tests::requests::{delete_between, physical_compaction};
use quorate_proto::etcdserverpb::compare::{CompareResult, CompareTarget};
use quorate_proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use quorate_proto::etcdserverpb::{self as pb, request_op::Request};
use quorate_proto::v3lockpb::{LockRequest, LockResponse};
use tonic_prost::ProstCodec;

use super::store::{Store, each, get, list, put, txn, watch, watched, watcher};

const PODS: u64 = 60_000;
const POD_PREFIX: &str = "/registry/pods/";
const NAMESPACES: u64 = 200;
const ITEMS: u64 = 300_000;
const ITEM_PREFIX: &str = "/small/";
/// Primes that scatter the order of writes and of reads.
pub(super) const WRITE_STRIDE: u64 = 7_919;
const READ_STRIDE: u64 = 104_729;

type Workload = for<'a> fn(&'a Store) -> LocalBoxFuture<'a, Outcome<()>>;

pub(crate) const FILLS: &[(&str, Workload)] = &[
    ("fill the pods", |s| Box::pin(fill_pods(s))),
    ("fill the small keys", |s| Box::pin(fill_items(s))),
];

/// The workloads after [`FILLS`]. Any of them may be left out, but their order matters.
pub(crate) const ON_DATA: &[(&str, Workload)] = &[
    ("random gets of pods", |s| {
        Box::pin(s.calls("KV/Range", 20_000, 32, |n| get(&pod(s, n * READ_STRIDE))))
    }),
    ("transactions of 100 random gets", |s| {
        let read = move |n| Request::RequestRange(get(&item(s, n * READ_STRIDE)));
        Box::pin(s.calls("KV/Txn", 1_500, 4, move |n| {
            txn((n * 100..(n + 1) * 100).map(read))
        }))
    }),
    ("list the pods in pages of 500", |s| Box::pin(pages(s, 500))),
    ("list the pods in pages of 10,000", |s| {
        Box::pin(pages(s, 10_000))
    }),
    ("list the pods by `RangeStream`", |s| {
        Box::pin(s.call("KV/RangeStream", list(POD_PREFIX)))
    }),
    ("list each namespace", |s| {
        Box::pin(s.calls("KV/Range", 400, 4, |n| list(&namespace(n))))
    }),
    ("list the small keys", |s| {
        Box::pin(s.call("KV/Range", list(ITEM_PREFIX)))
    }),
    ("keys only", |s| {
        Box::pin(s.calls("KV/Range", 16, 2, |_| pb::RangeRequest {
            keys_only: true,
            ..list(POD_PREFIX)
        }))
    }),
    ("count only", |s| Box::pin(counts(s, 0))),
    ("count at an old revision", |s| {
        Box::pin(async { counts(s, s.revision().await? / 2).await })
    }),
    ("sort by mod revision", |s| {
        Box::pin(s.calls("KV/Range", 4, 2, |_| sorted(SortTarget::Mod)))
    }),
    ("sort by value", |s| {
        Box::pin(s.calls("KV/Range", 2, 2, |_| sorted(SortTarget::Value)))
    }),
    ("compare the values of a range", |s| {
        Box::pin(s.calls("KV/Txn", 4, 1, |_| compare_values()))
    }),
    ("replay one namespace", |s| {
        Box::pin(replay_namespaces(s, 1))
    }),
    ("replay 50 namespaces", |s| {
        Box::pin(replay_namespaces(s, 50))
    }),
    ("replay 200 namespaces", |s| {
        Box::pin(replay_namespaces(s, 200))
    }),
    ("replay 200 single keys", |s| Box::pin(replay_keys(s))),
    ("update pods, watched with `prev_kv`", |s| {
        let writes = s.calls("KV/Put", 10_000, 32, |n| {
            put(&pod(s, n * 31), value(n, s.data.pod_bytes))
        });
        Box::pin(watched(s, 3, with_previous(POD_PREFIX), 10_000, writes))
    }),
    ("500 watchers of one key", |s| {
        let writes = s.calls("KV/Put", 600, 10, |_| put("/fan", b"v"));
        Box::pin(watched(s, 500, watcher(get("/fan"), 0), 600, writes))
    }),
    ("puts to one key", |s| {
        Box::pin(s.calls("KV/Put", 30_000, 64, |_| put("/hot", b"v")))
    }),
    ("puts of keys of 4 kB", |s| {
        Box::pin(s.fill(10_000, |n| put(&format!("/long/{n:k>4000}"), b"v")))
    }),
    ("puts of 1 MB", |s| {
        Box::pin(s.calls("KV/Put", 150, 2, |n| put(&big(s, n), value(n, 1_000_000))))
    }),
    ("gets of 1 MB", |s| {
        Box::pin(s.calls("KV/Range", 900, 2, |n| get(&big(s, n))))
    }),
    ("grant, put, revoke", |s| {
        Box::pin(each(s.scaled(4_000), 32, |n| use_lease(s, n)))
    }),
    ("a lock with 50 waiters", |s| {
        Box::pin(each(50, 50, |_| use_lock(s)))
    }),
    ("hash", |s| {
        Box::pin(s.calls("Maintenance/HashKV", 2, 1, |_| ()))
    }),
    ("snapshot", |s| Box::pin(s.call("Maintenance/Snapshot", ()))),
    ("delete the small keys, watched with `prev_kv`", |s| {
        let deletion = delete_items(s);
        Box::pin(watched(s, 1, with_previous(ITEM_PREFIX), ITEMS, deletion))
    }),
    ("first key among deleted ones", |s| {
        Box::pin(s.calls("KV/Range", 60, 2, |_| pb::RangeRequest {
            limit: 1,
            ..list(ITEM_PREFIX)
        }))
    }),
    ("compact", |s| {
        Box::pin(async {
            let revision = s.revision().await?;
            s.call("KV/Compact", physical_compaction(revision)).await
        })
    }),
    ("defragment", |s| {
        Box::pin(s.call("Maintenance/Defragment", ()))
    }),
];

async fn fill_pods(store: &Store) -> Outcome<()> {
    let lease = if store.data.has_lease {
        grant(store).await?
    } else {
        0
    };
    let request = |n| pb::PutRequest {
        lease,
        ..put(&pod(store, n), value(n, store.data.pod_bytes))
    };
    store.fill(PODS, request).await?;
    if store.data.has_churn {
        store.fill(PODS / 2, |n| request(n * WRITE_STRIDE)).await?;
    }
    Ok(())
}

async fn fill_items(store: &Store) -> Outcome<()> {
    if store.data.has_tombstones {
        store
            .fill(ITEMS / 4, |n| put(&(item(store, n) + "-"), b""))
            .await?;
        delete_items(store).await?;
    }
    let request = |n| put(&item(store, n), value(n, store.data.item_bytes));
    if store.data.has_churn {
        store.fill(ITEMS / 2, request).await?;
    }
    store.fill(ITEMS, request).await
}

async fn delete_items(store: &Store) -> Outcome<()> {
    let pb::RangeRequest { key, range_end, .. } = list(ITEM_PREFIX);
    store
        .call("KV/DeleteRange", delete_between(key, range_end))
        .await
}

fn namespace(number: u64) -> String {
    format!("{POD_PREFIX}ns-{:03}/", number % NAMESPACES)
}

fn pod(store: &Store, number: u64) -> String {
    let number = number % store.scaled(PODS);
    format!("{}pod-{number:06}", namespace(number))
}

fn item(store: &Store, number: u64) -> String {
    format!(
        "{ITEM_PREFIX}{:01$}",
        number * store.data.stride % store.scaled(ITEMS),
        store.data.key_digits
    )
}

fn big(store: &Store, number: u64) -> String {
    format!("/big/{}", number % store.scaled(150))
}

async fn pages(store: &Store, limit: i64) -> Outcome<()> {
    let mut request = pb::RangeRequest {
        limit,
        ..list(POD_PREFIX)
    };
    loop {
        let page: pb::RangeResponse = store.client.call("KV/Range", request.clone()).await?;
        match page.kvs.last().filter(|_| page.more) {
            Some(last) => request.key = [&last.key[..], &[0]].concat().into(),
            None => return Ok(()),
        }
    }
}

async fn counts(store: &Store, revision: i64) -> Outcome<()> {
    store
        .calls("KV/Range", 60, 2, |_| pb::RangeRequest {
            count_only: true,
            revision,
            ..list(ITEM_PREFIX)
        })
        .await
}

fn sorted(target: SortTarget) -> pb::RangeRequest {
    pb::RangeRequest {
        limit: 10,
        sort_target: target.into(),
        sort_order: SortOrder::Descend.into(),
        ..list(ITEM_PREFIX)
    }
}

fn compare_values() -> pb::TxnRequest {
    let pb::RangeRequest { key, range_end, .. } = list(ITEM_PREFIX);
    let compare = vec![pb::Compare {
        key,
        range_end,
        target: CompareTarget::Value.into(),
        result: CompareResult::NotEqual.into(),
        target_union: None,
    }];
    pb::TxnRequest {
        compare,
        ..txn([Request::RequestPut(put("x", b"y"))])
    }
}

async fn replay_namespaces(store: &Store, count: u64) -> Outcome<()> {
    let pods = store.scaled(PODS);
    let churn = (0..store.scaled(PODS / 2)).filter(|_| store.data.has_churn);
    let events = (0..pods)
        .chain(churn.map(|number| number * WRITE_STRIDE % pods))
        .filter(|number| number % NAMESPACES < count)
        .count();
    watch(
        &store.client,
        (0..count).map(|number| watcher(list(&namespace(number)), 1)),
        events as u64,
    )
    .await
}

/// Watches the keys that were written last, from two thirds of their fill on.
async fn replay_keys(store: &Store) -> Outcome<()> {
    let items = store.scaled(ITEMS);
    let first: pb::RangeResponse = store
        .client
        .call("KV/Range", get(&item(store, items * 2 / 3)))
        .await?;
    let start = first.kvs.first().ok_or("a key is missing")?.mod_revision;
    let count = store.scaled(200);
    watch(
        &store.client,
        (items - count..items).map(|number| watcher(get(&item(store, number)), start)),
        count,
    )
    .await
}

fn with_previous(prefix: &str) -> pb::WatchCreateRequest {
    pb::WatchCreateRequest {
        prev_kv: true,
        ..watcher(list(prefix), 0)
    }
}

async fn grant(store: &Store) -> Outcome<i64> {
    let granted: pb::LeaseGrantResponse = store
        .client
        .call(
            "Lease/LeaseGrant",
            pb::LeaseGrantRequest { ttl: 36_000, id: 0 },
        )
        .await?;
    Ok(granted.id)
}

async fn use_lease(store: &Store, number: u64) -> Outcome<()> {
    let lease = grant(store).await?;
    store
        .call(
            "KV/Put",
            pb::PutRequest {
                lease,
                ..put(&format!("/leased/{number}"), b"v")
            },
        )
        .await?;
    store
        .call("Lease/LeaseRevoke", pb::LeaseRevokeRequest { id: lease })
        .await
}

async fn use_lock(store: &Store) -> Outcome<()> {
    let request = LockRequest {
        name: "/lock".into(),
        lease: grant(store).await?,
    };
    for _ in 0..store.scaled(10) {
        let codec = ProstCodec::<LockRequest, LockResponse>::default();
        let held = store
            .client
            .unary(
                "/v3lockpb.Lock/Lock",
                request.clone(),
                codec,
                Default::default(),
            )
            .await?;
        store
            .call(
                "KV/DeleteRange",
                pb::DeleteRangeRequest {
                    key: held.key,
                    ..Default::default()
                },
            )
            .await?;
    }
    Ok(())
}
