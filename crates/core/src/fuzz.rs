//! Fuzz targets: plain functions of a seed.

use std::io::Read as _;
use std::path::Path;
use std::sync::Arc;

use bytes::{BufMut as _, Bytes, BytesMut};
use prost::Message as _;
use prost::encoding::{WireType, encode_key, encode_varint};
use quorate_auth::Identity;
use quorate_backend::{Backend, Options, Revision, Table, TableRow};
use quorate_disk::{Disk, SimDisk};
use quorate_proto::etcdserverpb as pb;
use quorate_proto::etcdserverpb::request_op;
use quorate_proto::mvccpb::KeyValue;
use quorate_random::SplitMix64;

use crate::driver::image::ImageError;
use crate::internal_raft_request::{self, Content};
use crate::{BulkLoad, Request, RowDecoder, RowEncoder, RowSnapshotInfo};

/// Maximum size of generated fields, in bytes.
const ENTRY_BYTES_MAX: u64 = 400;
/// Maximum depth of generated nested transactions.
const TXN_DEPTH_MAX: u64 = 5;

/// Tests the decoding of entries. A valid request must decode to itself. Damaged requests and random fields must not
/// cause a panic.
///
/// # Panics
/// Panics if a valid request changes, if decoding panics, or if two decoders disagree about a header.
pub fn fuzz_entry(seed: u64) {
    let mut random = SplitMix64::new(seed);
    let identity = Identity {
        username: "x".repeat(random.index(12)),
        revision: random.next_u64(),
    };
    let id = random.next_u64() >> random.below(64);
    let request = draw_request(&mut random);
    let data = internal_raft_request::encode(id, &identity, &request, None);
    assert_eq!(internal_raft_request::peek_id(&data), id, "seed {seed}");
    let found = internal_raft_request::decode(&data);
    assert!(
        found.is_ok_and(|found| found.identity == identity
            && found.content == Content::Request(Box::new(request))),
        "seed {seed}: an entry does not come back"
    );
    let mut damaged = BytesMut::from(&data[..]);
    for _ in 0..=random.below(3) {
        let at = random.index(damaged.len());
        match random.below(3) {
            0 => damaged[at] ^= 1 << random.below(8),
            1 => damaged[at] = random.byte(),
            _ => damaged.truncate(at.max(1)),
        }
    }
    check_decoders(&damaged.freeze(), seed);
    check_decoders(&draw_fields(&mut random), seed);
}

/// Tests the decoding of row snapshots in chunks of random size. A valid snapshot must be accepted. From a damaged one,
/// the database must accept all rows that the decoder returns.
///
/// # Panics
/// Panics if a valid snapshot is rejected or has a wrong index, or if the import of a damaged one panics.
pub fn fuzz_state(seed: u64) {
    let mut random = SplitMix64::new(seed);
    let disk: Arc<dyn Disk> = Arc::new(SimDisk::new(seed));
    let dir = Path::new("/d");
    let created = disk.create_dir_all(dir);
    created.expect("the disk is new");
    let index_max = 1 + random.below(12);
    let mut snapshot = draw_snapshot(&mut random, &disk, index_max);
    let (batches, end) = decode_rows(&mut random, &snapshot);
    let (rest, received) = end.expect("a state that was not changed");
    assert_eq!(received.applied.index, index_max, "seed {seed}");
    let count = batches.iter().flatten().count() + rest.len();
    assert!(count > 0, "seed {seed}: a state without rows");
    for _ in 0..=random.below(3) {
        let at = random.index(snapshot.len());
        match random.below(4) {
            0 => snapshot[at] ^= 1 << random.below(8),
            1 => snapshot[at] = random.byte(),
            2 => snapshot.extend(random.bytes(20)),
            _ => snapshot.truncate(at.max(1)),
        }
    }
    let (mut batches, end) = decode_rows(&mut random, &snapshot);
    batches.extend(end.ok().map(|(rest, _)| rest));
    let bulk_load = BulkLoad::begin(&disk, dir, 1, Options::default());
    let filling = bulk_load.expect("a disk without faults");
    for rows in batches {
        let filled = filling.append(&rows);
        filled.expect("a disk without faults");
    }
}

/// Fills a database with random rows and returns its row snapshot.
fn draw_snapshot(random: &mut SplitMix64, disk: &Arc<dyn Disk>, index_max: u64) -> Vec<u8> {
    let path = Path::new("/d/db");
    let backend = Backend::open(Arc::clone(disk), path, Options::default());
    let backend = backend.expect("a disk without faults");
    for index in 1..=index_max {
        let mut txn = backend.begin_apply(index, 1);
        let main = index.cast_signed() + 1;
        for sub in 0..random.below(4).cast_signed() {
            let pair = KeyValue {
                key: random.bytes(20).into(),
                value: random.bytes(3_000).into(),
                ..KeyValue::default()
            };
            let record = Bytes::from(pair.encode_to_vec());
            txn.put_revision(Revision::new(main, sub), random.below(4) == 0, record);
        }
        let id = format!("{index:x}");
        let removed = Bytes::from_static(b"removed");
        txn.put(Table::MembersRemoved, id.as_bytes(), removed);
        let member = Bytes::from_static(br#"{"id":1,"peerURLs":["http://a:1"]}"#);
        txn.put(Table::Members, b"1", member);
        txn.commit(index);
    }
    let txn = backend.read().expect("a disk without faults");
    let mut state = Vec::new();
    let read = RowEncoder::new(txn).read_to_end(&mut state);
    read.expect("a disk without faults");
    state
}

type DecodeResult = Result<(Vec<TableRow>, RowSnapshotInfo), ImageError>;

/// Decodes a row snapshot in chunks of random size. Returns the full batches, and the decoder's final result.
fn decode_rows(random: &mut SplitMix64, state: &[u8]) -> (Vec<Vec<TableRow>>, DecodeResult) {
    let rows_max = 1 + random.index(20);
    let mut reader = RowDecoder::with_batch_rows_max(rows_max);
    let mut batches = Vec::new();
    let mut rest = state;
    while !rest.is_empty() {
        let (chunk, after) = rest.split_at((1 + random.index(2_000)).min(rest.len()));
        rest = after;
        reader.push(chunk);
        loop {
            match reader.next_batch() {
                Ok(Some(rows)) => batches.push(rows),
                Ok(None) => break,
                Err(why) => return (batches, Err(why)),
            }
        }
    }
    (batches, reader.finish())
}

/// Decodes bytes with every decoder of entries. The two decoders of the header must agree.
fn check_decoders(data: &Bytes, seed: u64) {
    let header = internal_raft_request::header(data);
    assert_eq!(
        internal_raft_request::peek_id(data),
        header.as_ref().map_or(0, |header| header.id),
        "seed {seed}"
    );
    let _ = internal_raft_request::decode(data);
}

fn draw_request(random: &mut SplitMix64) -> Request {
    match random.below(7) {
        0 => Request::DeleteRange(pb::DeleteRangeRequest {
            key: random.bytes(20).into(),
            range_end: random.bytes(20).into(),
            prev_kv: random.below(2) == 0,
        }),
        1 => Request::LeaseGrant(pb::LeaseGrantRequest {
            ttl: random.next_u64().cast_signed(),
            id: random.next_u64().cast_signed(),
        }),
        2 => Request::Compaction(pb::CompactionRequest {
            revision: random.next_u64().cast_signed(),
            physical: random.below(2) == 0,
        }),
        3 => Request::AuthRoleDelete(pb::AuthRoleDeleteRequest {
            role: "r".repeat(random.index(9)),
        }),
        4 => {
            let depth = random.below(TXN_DEPTH_MAX);
            Request::Txn(draw_txn(random, depth))
        }
        _ => Request::Put(draw_put(random)),
    }
}

fn draw_put(random: &mut SplitMix64) -> pb::PutRequest {
    pb::PutRequest {
        key: random.bytes(20).into(),
        value: random.bytes(300).into(),
        lease: random.next_u64().cast_signed() >> random.below(64),
        prev_kv: random.below(2) == 0,
        ..pb::PutRequest::default()
    }
}

fn draw_txn(random: &mut SplitMix64, depth: u64) -> pb::TxnRequest {
    let op = |random: &mut SplitMix64| {
        let request = if depth > 0 && random.below(2) == 0 {
            request_op::Request::RequestTxn(draw_txn(random, depth - 1))
        } else {
            request_op::Request::RequestPut(draw_put(random))
        };
        pb::RequestOp {
            request: Some(request),
        }
    };
    pb::TxnRequest {
        compare: Vec::new(),
        success: (0..random.below(4)).map(|_| op(random)).collect(),
        failure: (0..random.below(3)).map(|_| op(random)).collect(),
    }
}

/// Generates bytes that look like fields: mostly tags and lengths of real fields, sometimes wrong lengths or random bytes.
fn draw_fields(random: &mut SplitMix64) -> Bytes {
    const FIELDS: [u32; 12] = [1, 3, 4, 5, 6, 7, 8, 100, 1000, 1100, 9900, 12_345];
    let len = random.index(usize::try_from(ENTRY_BYTES_MAX).unwrap_or(0));
    let mut data = BytesMut::new();
    while data.len() < len {
        let field = FIELDS[random.index(FIELDS.len())];
        match random.below(6) {
            0..=2 => {
                let payload = random.bytes(30);
                encode_key(field, WireType::LengthDelimited, &mut data);
                let error = if random.below(8) == 0 {
                    random.next_u64()
                } else {
                    0
                };
                encode_varint(payload.len() as u64 ^ error, &mut data);
                data.put_slice(&payload);
            }
            3 => {
                encode_key(field, WireType::Varint, &mut data);
                encode_varint(random.next_u64() >> random.below(64), &mut data);
            }
            4 => {
                encode_key(field, WireType::SixtyFourBit, &mut data);
                data.put_u64_le(random.next_u64());
            }
            _ => data.put_u8(random.byte()),
        }
    }
    data.freeze()
}

#[cfg(test)]
mod tests {
    #[test]
    fn entries_round_trip_and_damaged_ones_cause_no_panic() {
        for seed in 0..3000 {
            super::fuzz_entry(seed);
        }
    }

    #[test]
    fn row_snapshots_decode_and_damaged_ones_cause_no_panic() {
        for seed in 0..50 {
            super::fuzz_state(seed);
        }
    }
}
