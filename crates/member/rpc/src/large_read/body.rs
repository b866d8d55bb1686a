//! The part of a large response that is read from the store while the client takes it.
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate_frontend::memory_budget::MemoryPermit;
use quorate_frontend::remainder::{Pieces, Remainder, WRONG_LENGTH};
use quorate_frontend::{Message, Status};
use quorate_mvcc::{Error, PinnedRead, RangeCursor};
use tokio::sync::mpsc;

use super::{PIECE_BYTES, STEP_TIME, memory_bytes};
use crate::blocking::BlockingPool;
use crate::encode;

/// Total time that a response waits for its client while it delays a compaction, or keeps a store that a snapshot has
/// replaced. Then the response is cut off.
const DELAY_MAX: Duration = Duration::from_secs(60);

/// Interval at which a waiting response checks [`DELAY_MAX`].
const DELAY_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Description of the bytes of a response that are not read yet.
#[derive(Debug)]
pub(crate) struct PinnedRemainder {
    read: PinnedRead,
    pool: BlockingPool,
    /// Encoded fields that follow the key-values of each range.
    tails: Vec<Bytes>,
    len: usize,
    permit: Arc<MemoryPermit>,
}

impl PinnedRemainder {
    pub(super) fn new(
        read: PinnedRead,
        mut pool: BlockingPool,
        tails: Vec<Bytes>,
        len: usize,
        permit: MemoryPermit,
    ) -> Self {
        // A response that has begun holds memory and a revision, so its pieces never count as late.
        pool.origin.deadline = None;
        Self {
            read,
            pool,
            tails,
            len,
            permit: Arc::new(permit),
        }
    }

    /// Starts the reading task. It cuts the response off once it has waited `delay_max` for the client while it delays
    /// a compaction or keeps a replaced store.
    pub(super) fn start_with(&self, delay_max: Duration) -> Pieces {
        let (sender, receiver) = mpsc::channel(1);
        let reader = self.reader();
        let pool = self.pool.clone();
        // A task of its own releases the pin even if nothing polls the response.
        tokio::spawn(async move {
            if let Err(status) = reader.send_all(&pool, &sender, delay_max).await {
                if !sender.is_closed() {
                    // A client may hide the status: grpc-go reports a truncated message as `Internal: unexpected EOF`.
                    tracing::warn!(remote = %pool.origin.remote, %status, "cannot finish a large response");
                }
                // An error means that the client is gone.
                let _ = sender.send(Err(status)).await;
            }
        });
        Pieces::new(receiver, self.len)
    }

    /// Returns a new reader, positioned at the first of the remaining bytes. Each range has a cursor and an entry in
    /// `tails`.
    fn reader(&self) -> PieceReader {
        let ranges = self.read.cursors().into_iter().zip(&self.tails);
        let unread = |(cursor, tail): (_, &Bytes)| UnreadRange {
            cursor,
            closing_fields: tail.clone(),
        };
        PieceReader {
            read: self.read.clone(),
            ranges: ranges.map(unread).collect(),
            permit: self.permit.clone(),
        }
    }
}

impl Remainder for PinnedRemainder {
    fn wire_len(&self) -> usize {
        self.len
    }

    /// Reads all pieces at once, on the calling thread. Fails if their length differs from the one that was announced.
    fn read_all(&self) -> Result<Vec<Message>, Status> {
        let mut reader = self.reader();
        let mut pieces = Vec::new();
        while !reader.ranges.is_empty() {
            pieces.push(reader.next_piece()?);
        }
        let len: usize = pieces.iter().map(Message::wire_len).sum();
        if len != self.len {
            return Err(WRONG_LENGTH);
        }
        Ok(pieces)
    }

    fn start(&self) -> Pieces {
        self.start_with(DELAY_MAX)
    }
}

/// Position in a [`PinnedRemainder`].
struct PieceReader {
    read: PinnedRead,
    ranges: VecDeque<UnreadRange>,
    permit: Arc<MemoryPermit>,
}

/// Range whose last piece is not read yet.
struct UnreadRange {
    cursor: RangeCursor,
    /// Encoded fields that follow the last key-value: `more` and `count`, and in a transaction the beginning of the next range.
    closing_fields: Bytes,
}

impl UnreadRange {
    /// Returns true if all key-values are read. Only then does the cursor have a summary.
    fn is_at_end(&self) -> bool {
        self.cursor.summary().is_some()
    }

    /// Reads the key-values of one piece: until the piece is nearly full, the step has taken its time, or the range ends.
    fn read_piece(&mut self) -> Result<Vec<Bytes>, Error> {
        let begun = Instant::now();
        let mut kvs = Vec::new();
        let mut bytes = 0;
        // A nearly full piece is not worth another read.
        let nearly_full_bytes = PIECE_BYTES / 4 * 3;
        while !self.is_at_end() && bytes < nearly_full_bytes && begun.elapsed() < STEP_TIME {
            let next = self.cursor.next_kvs(PIECE_BYTES - bytes)?;
            bytes += memory_bytes(&next);
            kvs.extend(next);
        }
        Ok(kvs)
    }
}

impl PieceReader {
    /// Reads each part of the response on the blocking pool when `sender` has room for it. Fails as "compacted" once it
    /// has waited `delay_max` while it delays a compaction or keeps a replaced store.
    async fn send_all(
        mut self,
        pool: &BlockingPool,
        sender: &mpsc::Sender<Result<Message, Status>>,
        delay_max: Duration,
    ) -> Result<(), Status> {
        let mut delay = Duration::ZERO;
        let interval = DELAY_CHECK_INTERVAL.min(delay_max);
        while !self.ranges.is_empty() {
            let begun = Instant::now();
            let reserved = tokio::time::timeout(interval, sender.reserve()).await;
            if self.read.delays_compaction() || self.read.outlives_store() {
                delay += begun.elapsed();
                if delay >= delay_max {
                    return Err(Status::COMPACTED);
                }
            }
            let Ok(reserved) = reserved else {
                // The client has not taken the previous piece yet.
                continue;
            };
            let slot = reserved.map_err(|_| Status::CONTEXT_CANCELED)?;
            // The reader moves to the pool, and comes back with the piece.
            let (piece, reader) = pool.step(move || Ok((self.next_piece()?, self))).await?;
            self = reader;
            slot.send(Ok(piece));
        }
        Ok(())
    }

    /// Reads and encodes the next part of the response, of up to about `PIECE_BYTES`. The part ends between two fields,
    /// and at the latest with its range.
    fn next_piece(&mut self) -> Result<Message, Error> {
        let kvs = match self.ranges.front_mut() {
            Some(range) => range.read_piece()?,
            None => Vec::new(),
        };
        let ended = self.ranges.pop_front_if(|range| range.is_at_end());
        let closing_fields = ended.map(|range| range.closing_fields).unwrap_or_default();
        Ok(encode::range_piece(&kvs, &closing_fields).with_shared_permit(self.permit.clone()))
    }
}
