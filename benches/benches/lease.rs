//! The lessor among few and among many leases. The time of an operation should hardly depend on their number.
//!
//! `cargo bench -p quorate-benches --bench lease`.

use std::sync::Arc;

use criterion::{BatchSize, BenchmarkId, Criterion, Throughput, criterion_group, criterion_main};
use quorate_backend::Backend;
use quorate_disk::SimDisk;
use quorate_lease::{Lessor, Options};
use quorate_proto::LeaseId;

const COUNTS: [i64; 2] = [1_000, 100_000];
const TTL_S: i64 = 60;

/// Returns a primary lessor with the leases from 1 to `count`, and its backend.
fn grant(count: i64) -> (Lessor, Backend) {
    let disk = Arc::new(SimDisk::new(1));
    let backend = Backend::open(disk, "db".as_ref(), Default::default()).expect("it opens");
    let mut lessor = Lessor::restore(&backend, Options::default()).expect("it is empty");
    lessor.promote(0, 0);
    let mut txn = backend.begin_apply(1, 1);
    for id in 1..=count {
        lessor
            .grant(&mut txn, LeaseId(id), TTL_S, 0)
            .expect("the id is new");
    }
    txn.commit(0);
    (lessor, backend)
}

fn expire_all(lessor: &mut Lessor, backend: &Backend) {
    let mut txn = backend.begin_apply(2, 1);
    while lessor.lease_count() > 0 {
        for id in lessor.expired(2_000 * TTL_S.cast_unsigned(), 1_000) {
            lessor.revoke(&mut txn, id).expect("it exists");
        }
    }
    txn.commit(0);
}

fn leases(c: &mut Criterion) {
    let mut group = c.benchmark_group("lease");
    group.sample_size(20);
    for count in COUNTS {
        group.throughput(Throughput::Elements(count.cast_unsigned()));
        group.bench_function(BenchmarkId::new("grant", count), |b| {
            b.iter_batched(|| count, grant, BatchSize::PerIteration);
        });
        group.bench_function(BenchmarkId::new("renew", count), |b| {
            let (mut lessor, _backend) = grant(count);
            let mut now_ms = 0;
            b.iter(|| {
                now_ms += 1_000;
                for id in 1..=count {
                    lessor.renew(LeaseId(id), now_ms).expect("it lives");
                }
            });
        });
        group.bench_function(BenchmarkId::new("expire and revoke", count), |b| {
            b.iter_batched_ref(
                || grant(count),
                |(lessor, backend)| expire_all(lessor, backend),
                BatchSize::PerIteration,
            );
        });
    }
    group.finish();
}

criterion_group!(benches, leases);
criterion_main!(benches);
