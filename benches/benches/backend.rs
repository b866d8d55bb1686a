//! The storage engine: batches, their flush to the file, and reads from it, with small and with large values.
//!
//! `cargo bench -p quorate-benches --bench backend`. The files are in the directory that `TMPDIR` names.

use std::sync::Arc;

use bytes::Bytes;
use criterion::{BatchSize, BenchmarkId, Criterion, Throughput, criterion_group, criterion_main};
use prost::Message as _;
use quorate_backend::{Backend, Options, Revision};
use quorate_disk::RealDisk;
use quorate_proto::mvccpb::KeyValue;
use tempfile::TempDir;

const ROWS: i64 = 10_000;
/// Sizes of the values. Those of the second kind lie in chunks.
const VALUE_BYTES: [usize; 2] = [256, 4096];

fn open() -> (Backend, TempDir) {
    let dir = tempfile::tempdir().expect("a directory");
    let backend = Backend::open(
        Arc::new(RealDisk),
        &dir.path().join("db"),
        Options::default(),
    );
    (backend.expect("it opens"), dir)
}

fn apply(backend: &Backend, record: &Bytes) {
    let mut txn = backend.begin_apply(1, 1);
    for main in 1..=ROWS {
        txn.put_revision(Revision::new(main, 0), false, record.clone());
    }
    txn.commit(0);
}

fn flush(backend: &Backend) {
    let job = backend.freeze().expect("there are rows");
    job.run().expect("they are written");
}

fn rows(c: &mut Criterion) {
    let mut group = c.benchmark_group("backend");
    group
        .throughput(Throughput::Elements(ROWS.cast_unsigned()))
        .sample_size(10);
    for bytes in VALUE_BYTES {
        let key = "key".into();
        let value = vec![b'v'; bytes].into();
        let record = KeyValue {
            key,
            value,
            ..KeyValue::default()
        };
        let record = Bytes::from(record.encode_to_vec());
        let applied = || {
            let opened = open();
            apply(&opened.0, &record);
            opened
        };
        group.bench_function(BenchmarkId::new("apply", bytes), |b| {
            b.iter_batched_ref(
                open,
                |(backend, _)| apply(backend, &record),
                BatchSize::PerIteration,
            );
        });
        group.bench_function(BenchmarkId::new("flush", bytes), |b| {
            b.iter_batched_ref(
                applied,
                |(backend, _)| flush(backend),
                BatchSize::PerIteration,
            );
        });
        group.bench_function(BenchmarkId::new("read", bytes), |b| {
            let (backend, _dir) = applied();
            flush(&backend);
            b.iter(|| {
                for main in 1..=ROWS {
                    let found = backend.value(Revision::new(main, 0)).expect("it is read");
                    assert!(found.is_some());
                }
            });
        });
    }
    group.finish();
}

criterion_group!(benches, rows);
criterion_main!(benches);
