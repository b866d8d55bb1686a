//! Ranges and read-only transactions, after their caller is known.
//!
//! `SmallRead` names the routes of a read. The handles of a connection thread are memory-only: they use the shared index, the memtable, the
//! value cache and the page cache, and otherwise fail with `WouldBlock`. The read is then repeated on a `file-read` thread
//! (`file_reads.rs`). A debug assertion enforces that a connection thread never waits for the disk. Large reads go to `large_read.rs`.
use std::rc::Rc;
use std::sync::Arc;
use std::time::Instant;

use quorate_auth::Identity;
use quorate_core::{MemberStatus, OpCounts};
use quorate_frontend::send_buffer::{Room, TINY_RESPONSE_BYTES};
use quorate_frontend::{Call, Message, Status, UnaryResponse};
use quorate_mvcc::{Error, PinnedRead, ReadLimit, Reader, TxnResult};
use quorate_proto::etcdserverpb as pb;

use crate::blocking::{BlockingPool, SMALL_READ};
use crate::encode::{self, Header};
use crate::large_read::LargeRead;
use crate::raft_client::Outcome;
use crate::service::context::Context;
use crate::service::insight::keys_in;
use crate::service::read_metrics;

/// Limit of a small read while unread responses take much memory. Larger reads then wait for memory of their own.
const TINY_READ: ReadLimit = ReadLimit {
    bytes_max: TINY_RESPONSE_BYTES,
    ..SMALL_READ
};

/// A request that only reads.
pub(super) trait ReadRequest: Send + Sync + 'static {
    /// Data of a response for the metrics.
    type Summary: Send + 'static;

    /// Runs a small read and encodes its response. Fails with [`Error::TooLarge`] if it is not small. `limit` replaces
    /// the usual one.
    fn read_small(
        &self,
        reader: &Reader,
        view: &MemberStatus,
        limit: Option<ReadLimit>,
    ) -> Result<(Message, Self::Summary), Error>;

    /// Pins the revision for a large read.
    fn pin(&self, reader: &Reader, limit: ReadLimit) -> Result<PinnedRead, Error>;

    /// Encodes the response of a large read.
    fn encode_large(&self, read: LargeRead, header: &Header) -> (Message, Self::Summary);

    /// Records the metrics of a read and returns its response.
    fn record(
        &self,
        context: &Context,
        begun: Instant,
        result: Result<(Message, Self::Summary), Status>,
    ) -> Result<Message, Status>;
}

impl ReadRequest for pb::RangeRequest {
    /// Number of key-values in the response.
    type Summary = usize;

    fn read_small(
        &self,
        reader: &Reader,
        view: &MemberStatus,
        limit: Option<ReadLimit>,
    ) -> Result<(Message, usize), Error> {
        // A single value is always small enough to be read on this thread.
        let usual = if self.range_end.is_empty() {
            ReadLimit::NONE
        } else {
            SMALL_READ
        };
        let result = reader.range_within(self, limit.unwrap_or(usual))?;
        let answer = encode::range(&Header::new(view, result.revision), &result);
        Ok((answer, result.kvs.len()))
    }

    fn pin(&self, reader: &Reader, limit: ReadLimit) -> Result<PinnedRead, Error> {
        reader.pin_range(self, limit)
    }

    fn encode_large(&self, read: LargeRead, header: &Header) -> (Message, usize) {
        let kv_count = read.kv_count();
        (read.into_range_response(header), kv_count)
    }

    /// Also adds the number of examined keys to the call's statistics.
    fn record(
        &self,
        context: &Context,
        begun: Instant,
        result: Result<(Message, usize), Status>,
    ) -> Result<Message, Status> {
        if let Ok((_, returned_count)) = &result {
            let has_filter = !quorate_mvcc::RangeFilters::of(self).is_empty();
            let sorts_by_key = self.sort_target == i32::from(pb::range_request::SortTarget::Key);
            // To filter a range, or to sort it by another field, the read must examine all of its keys.
            let scanned = if !self.range_end.is_empty() && (has_filter || !sorts_by_key) {
                keys_in(context, &self.key, &self.range_end)
            } else {
                *returned_count as u64
            };
            context.raft_client.notes.borrow_mut().scanned += scanned;
        }
        read_metrics::record_range(context, begun, self, result)
    }
}

impl ReadRequest for pb::TxnRequest {
    /// Counts of the operations with the number of their responses, and their outcomes.
    type Summary = ((OpCounts, usize), Vec<Outcome>);

    fn read_small(
        &self,
        reader: &Reader,
        view: &MemberStatus,
        limit: Option<ReadLimit>,
    ) -> Result<(Message, Self::Summary), Error> {
        let result = reader.txn_read_only_within(self, limit.unwrap_or(SMALL_READ))?;
        let answer = encode::txn(&Header::new(view, result.revision), &result);
        Ok((answer, txn_summary(self, &result)))
    }

    fn pin(&self, reader: &Reader, limit: ReadLimit) -> Result<PinnedRead, Error> {
        reader.pin_txn(self, limit)
    }

    fn encode_large(&self, read: LargeRead, header: &Header) -> (Message, Self::Summary) {
        let (answer, result) = read.into_txn_response(header);
        (answer, txn_summary(self, &result))
    }

    /// Also stores the outcomes of the operations in the call's statistics.
    fn record(
        &self,
        context: &Context,
        begun: Instant,
        result: Result<(Message, Self::Summary), Status>,
    ) -> Result<Message, Status> {
        let result = match result {
            Ok((response, (counts, outcomes))) => {
                let mut notes = context.raft_client.notes.borrow_mut();
                notes.set_outcomes(outcomes);
                Ok((response, counts))
            }
            Err(status) => Err(status),
        };
        read_metrics::record_txn(context, begun, self, result)
    }
}

/// Returns the counts of a transaction's operations and the number of its responses, for the metrics, and the outcome
/// of each operation, for the call's statistics.
fn txn_summary(request: &pb::TxnRequest, result: &TxnResult) -> ((OpCounts, usize), Vec<Outcome>) {
    let work = OpCounts::of_txn(request, result.succeeded, &result.responses);
    (
        (work, result.responses.len()),
        Outcome::all(&result.responses),
    )
}

/// Result of the attempt to run a read as a small one.
enum SmallRead<R: ReadRequest> {
    /// It has ended, with its response and its summary for the metrics.
    Done(Result<(Message, R::Summary), Status>),
    /// It would have to wait for the disk.
    NeedsFile,
    /// It has too many keys or bytes.
    Large,
}

impl<R: ReadRequest> SmallRead<R> {
    fn run(request: &R, reader: &Reader, view: &MemberStatus, limit: Option<ReadLimit>) -> Self {
        match request.read_small(reader, view, limit) {
            Ok(response) => Self::Done(Ok(response)),
            Err(Error::TooLarge) => Self::Large,
            Err(error) if error.would_block() => Self::NeedsFile,
            Err(error) => Self::Done(Err(error.into())),
        }
    }
}

/// Runs a small read from memory on this thread. A small read that needs the disk runs on a file thread, and a large
/// one on the blocking pool, so that the other calls of this thread do not wait for them. `permitted` is the result of
/// the permission check; its error is recorded and returned.
pub(super) fn read_inline_or_on_pool<R: ReadRequest>(
    context: &Rc<Context>,
    call: &Call,
    begun: Instant,
    permitted: Result<Identity, Status>,
    request: R,
) -> UnaryResponse {
    let identity = match permitted {
        Ok(identity) => identity,
        Err(status) => return UnaryResponse::Now(request.record(context, begun, Err(status))),
    };
    // A read fails if the auth store has changed since its caller was identified.
    let finish = move |context: &Context, request: &R, result: Result<_, Status>| {
        let result = result.and_then(|response| {
            context.auth().recheck(&identity)?;
            Ok(response)
        });
        request.record(context, begun, result)
    };
    let limit = call.is_memory_short().then_some(TINY_READ);
    let inline = SmallRead::run(&request, &context.reader(), &context.handles.view, limit);
    let needs_file = match inline {
        SmallRead::Done(result) => return UnaryResponse::Now(finish(context, &request, result)),
        SmallRead::NeedsFile => true,
        SmallRead::Large => false,
    };
    let request = Arc::new(request);
    let file_read = needs_file.then(|| read_file(context, call, request.clone()));
    let pool = context.pool(call);
    let context = context.clone();
    UnaryResponse::later(async move {
        // A read that needs the file may still turn out to be large.
        if let Some(file_read) = file_read
            && let SmallRead::Done(result) = file_read.await?
        {
            return finish(&context, &request, result);
        }
        // The box keeps the future of a file read small.
        let result = Box::pin(read_large(&context, &pool, request.clone())).await;
        finish(&context, &request, result)
    })
}

/// Begins a small read on a file thread. Without room for its response, it counts as large, and so waits for memory.
fn read_file<R: ReadRequest>(
    context: &Context,
    call: &Call,
    request: Arc<R>,
) -> impl Future<Output = Result<SmallRead<R>, Status>> + use<R> {
    let reader = context.reader().blocking();
    let view = context.handles.view.clone();
    let read = move |room| match room {
        Room::Enough => SmallRead::run(&*request, &reader, &view, None),
        Room::OneTinyResponse => SmallRead::run(&*request, &reader, &view, Some(TINY_READ)),
        Room::None => SmallRead::Large,
    };
    context
        .file_reads
        .respond(call.origin(), Box::new(call.room_check()), read)
}

/// Measures and encodes a large read on the blocking pool. Returns its response and its summary for the metrics.
async fn read_large<R: ReadRequest>(
    context: &Context,
    pool: &BlockingPool,
    request: Arc<R>,
) -> Result<(Message, R::Summary), Status> {
    let permit = LargeRead::reserve(pool).await?;
    // Only the calls that have memory allocate this large future.
    Box::pin(async move {
        let reader = context.reader().blocking();
        let pinned = request.clone();
        let pin = move |limit| pinned.pin(&reader, limit);
        let read = LargeRead::measure(pool, permit, pin).await?;
        let header = context.whole_header(read.revision());
        pool.step(move || Ok(request.encode_large(read, &header)))
            .await
    })
    .await
}
