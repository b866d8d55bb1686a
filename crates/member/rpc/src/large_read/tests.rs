use std::future::poll_fn;
use std::path::Path;

use quorate_backend::Backend;
use quorate_disk::SimDisk;
use quorate_frontend::remainder::Pieces;
use quorate_frontend::send_buffer::ByteBudget;
use quorate_mvcc::{CompactionJob, CompactionProgress, Store};
use quorate_proto::etcdserverpb as pb;

use super::*;
use crate::blocking::tests::pool;

/// Store with values of four pieces.
struct Filled {
    backend: Backend,
    store: Store,
}

impl Filled {
    fn new() -> Self {
        let disk = Arc::new(SimDisk::new(1));
        let backend = Backend::open(disk, Path::new("db"), Default::default()).unwrap();
        let (store, _) = Store::restore(&backend, Default::default()).unwrap();
        let mut filled = Self { backend, store };
        filled.put_all(b'a');
        filled
    }

    fn put_all(&mut self, byte: u8) {
        let mut txn = self.backend.begin_apply(1, 1);
        for key in 1..=40 {
            let put = pb::PutRequest {
                key: vec![key].into(),
                value: vec![byte; if key % 2 == 0 { PIECE_BYTES / 5 } else { 9 }].into(),
                ..Default::default()
            };
            self.store.put(&mut txn, &put, |_| false).unwrap();
        }
        txn.commit(0);
        self.store.publish();
    }

    /// Replaces all values and begins to compact the old ones.
    fn overtake(&mut self) -> CompactionJob {
        self.put_all(b'b');
        let mut txn = self.backend.begin_apply(2, 1);
        let job = self.store.compact(&mut txn, self.store.current_revision());
        txn.commit(0);
        self.store.publish();
        self.backend.freeze().unwrap().run().unwrap();
        job.unwrap()
    }

    /// Measures all keys, as if there were no spare memory.
    async fn measure_all(&self) -> LargeRead {
        let reader = self.store.reader();
        let pool = pool(1);
        let permit = LargeRead::reserve(&pool).await.unwrap();
        let read = LargeRead::measure(&pool, permit, move |limit| reader.pin_range(&all(0), limit));
        without_kept(read.await.unwrap())
    }

    /// Returns the response with all keys, apart from its first bytes.
    async fn remainder(&self) -> PinnedRemainder {
        let read = self.measure_all().await;
        let outline = encode::range_outline(&header(), &read.ranges[0]);
        read.split(outline).1
    }
}

fn without_kept(read: LargeRead) -> LargeRead {
    LargeRead { kept: None, ..read }
}

fn all(limit: i64) -> pb::RangeRequest {
    pb::RangeRequest {
        key: vec![0].into(),
        range_end: vec![0].into(),
        limit,
        ..Default::default()
    }
}

fn header() -> Header {
    let header = Header {
        leader_id: 7,
        ..Default::default()
    };
    header.at(41)
}

async fn collect(mut pieces: Pieces) -> Result<Vec<u8>, Status> {
    let unsent = ByteBudget::new(None);
    let mut wire = Vec::new();
    while let Some(piece) = poll_fn(|cx| pieces.poll_next(cx, &unsent)).await? {
        assert!(piece.wire_len() <= PIECE_BYTES / 4 * 5);
        wire.extend_from_slice(&piece.to_wire());
    }
    Ok(wire)
}

#[tokio::test]
async fn pieces_have_the_bytes_of_the_whole_response_despite_a_compaction() {
    let mut filled = Filled::new();
    let whole = encode::range(&header(), &filled.store.reader().range(&all(0)).unwrap());
    let mut message = filled.measure_all().await.into_range_response(&header());
    let mut job = filled.overtake();
    assert_eq!(job.run().unwrap(), CompactionProgress::Blocked);
    assert_eq!((message.wire_len(), message.count()), (whole.wire_len(), 1));
    assert!(message.to_wire() == whole.to_wire());
    let pieces = message.take_remainder().unwrap().start();
    let rest = collect(pieces).await.unwrap();
    assert!([&message.to_wire()[..], &rest].concat() == whole.to_wire());
}

#[tokio::test]
async fn transaction_has_the_same_bytes_whether_it_is_kept_or_not() {
    let reader = Filled::new().store.reader();
    let ranges = [all(0), pb::RangeRequest::default(), all(3), all(30)];
    let op = |range| pb::RequestOp {
        request: Some(pb::request_op::Request::RequestRange(range)),
    };
    let request = pb::TxnRequest {
        success: ranges.map(op).into(),
        ..Default::default()
    };
    let whole = encode::txn(&header(), &reader.txn_read_only(&request).unwrap());
    for is_kept in [true, false] {
        let reader = reader.clone();
        let request = request.clone();
        let pool = pool(1);
        let permit = LargeRead::reserve(&pool).await.unwrap();
        let read = LargeRead::measure(&pool, permit, move |limit| reader.pin_txn(&request, limit));
        let read = read.await.unwrap();
        assert_eq!(read.kv_count(), 73);
        let read = if is_kept { read } else { without_kept(read) };
        let (message, _) = read.into_txn_response(&header());
        assert_eq!(message.has_remainder(), !is_kept);
        assert!(message.to_wire() == whole.to_wire());
    }
}

#[tokio::test]
async fn unread_response_fails_only_if_it_delays_a_compaction() {
    let mut filled = Filled::new();
    let start = async || {
        filled
            .remainder()
            .await
            .start_with(Duration::from_millis(1))
    };
    let late = start().await;
    let unread = start().await;
    tokio::time::sleep(Duration::from_millis(200)).await;
    assert!(collect(late).await.is_ok());
    let mut job = filled.overtake();
    while job.run().unwrap() == CompactionProgress::Blocked {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    assert_eq!(collect(unread).await, Err(Status::COMPACTED));
}

/// Takes each piece 40 ms after it is ready. No single wait reaches the limit of 100 ms, but their sum does.
async fn read_slowly(remainder: PinnedRemainder) -> Result<(), Status> {
    let mut pieces = remainder.start_with(Duration::from_millis(100));
    let unsent = ByteBudget::new(None);
    loop {
        while !pieces.has_next() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        tokio::time::sleep(Duration::from_millis(40)).await;
        if poll_fn(|cx| pieces.poll_next(cx, &unsent)).await?.is_none() {
            return Ok(());
        }
    }
}

#[tokio::test]
async fn steady_slow_client_delays_a_compaction_for_a_limited_time() {
    let mut filled = Filled::new();
    let remainder = filled.remainder().await;
    let mut job = filled.overtake();
    assert_eq!(read_slowly(remainder).await, Err(Status::COMPACTED));
    assert!(matches!(job.run().unwrap(), CompactionProgress::Done(_)));
}

#[tokio::test]
async fn slow_client_keeps_a_replaced_store_for_a_limited_time() {
    let filled = Filled::new();
    let remainder = filled.remainder().await;
    drop(filled.store);
    assert_eq!(read_slowly(remainder).await, Err(Status::COMPACTED));
}
