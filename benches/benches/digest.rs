//! Cost of the running digest per entry. Members compare this digest to find out whether their states differ.
//!
//! `cargo bench -p quorate-benches --bench digest`. Compare the result with the total CPU time of a put, which
//! `compare member` prints.

use bytes::Bytes;
use criterion::{Criterion, Throughput, criterion_group, criterion_main};
use prost::Message as _;
use quorate_core::fold_digest;
use quorate_proto::etcdserverpb::{InternalRaftRequest, PutRequest, RequestHeader};
use quorate_proto::mvccpb::KeyValue;
use raft::eraftpb::Entry;
use std::hint::black_box;

const KEY_BYTES: usize = 32;
const VALUE_BYTES: usize = 256;

/// Returns an entry with a put, and the record that this put writes.
fn put() -> (Entry, Bytes) {
    let key = vec![b'k'; KEY_BYTES];
    let value = vec![b'v'; VALUE_BYTES];
    let request = InternalRaftRequest {
        header: Some(RequestHeader {
            id: 1 << 62,
            ..RequestHeader::default()
        }),
        put: Some(PutRequest {
            key: key.clone().into(),
            value: value.clone().into(),
            ..PutRequest::default()
        }),
        ..InternalRaftRequest::default()
    };
    let record = KeyValue {
        key: key.into(),
        create_revision: 1_000_000,
        mod_revision: 2_000_000,
        version: 7,
        value: value.into(),
        lease: 0,
    };
    let entry = Entry {
        index: 2_000_000,
        term: 3,
        data: request.encode_to_vec().into(),
        ..Entry::default()
    };
    (entry, record.encode_to_vec().into())
}

/// Measures all extra work for one entry: checksums of the entry and of the written record, folded into the digest.
fn digest_put(criterion: &mut Criterion) {
    let (entry, record) = put();
    let mut group = criterion.benchmark_group("digest");
    group.throughput(Throughput::Elements(1));
    let mut digest = 1;
    group.bench_function("a put of 256 B", |bencher| {
        bencher.iter(|| {
            let content = crc32c::crc32c_append(0, black_box(&record));
            digest = fold_digest(digest, black_box(&entry), u64::from(content));
            digest
        });
    });
    group.finish();
}

criterion_group!(benches, digest_put);
criterion_main!(benches);
