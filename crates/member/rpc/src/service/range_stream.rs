//! The method `RangeStream` of the service `KV`.
use std::future::poll_fn;
use std::rc::Rc;

use bytes::Bytes;
use quorate_auth::Operation;
use quorate_core::MemberStatus;
use quorate_frontend::{Call, Message, Method, RequestStream, ResponseSink, Status};
use quorate_insight::traffic::Counts;
use quorate_mvcc::{Error, RangeStream, RangeStreamOptions, validate};
use quorate_proto::etcdserverpb as pb;

use super::context::{Context, decode};
use super::insight::{ObservedCall, amount, count_traffic};
use crate::encode::{self, Header};

/// Handles `RangeStream`: sends a range in chunks, as fast as the client reads them. Fails after the last chunk if the
/// auth store has changed meanwhile.
pub(super) async fn serve(
    context: Rc<Context>,
    call: Call,
    mut inbound: RequestStream,
    outbound: ResponseSink,
) -> Result<(), Status> {
    let body = inbound.only().await?;
    let observed = ObservedCall::begin(&context, Method::KvRangeStream, call.clone(), body.clone());
    observed
        .run_stream(send(context, call, body, outbound))
        .await
}

/// Validates and authorizes the request in `body`, and sends its chunks. Each chunk is added to the traffic statistics.
/// Fails after the last chunk if the auth store has changed meanwhile.
async fn send(
    context: Rc<Context>,
    call: Call,
    body: Bytes,
    outbound: ResponseSink,
) -> Result<(), Status> {
    let request: pb::RangeRequest = decode(body)?;
    validate::range_stream(&request)?;
    if !request.serializable {
        context.read_index().await?;
    }
    let identity = context.identity(&call).await?;
    context.authorize(&identity, &Operation::Range(&request))?;
    poll_fn(|cx| outbound.poll_ready(cx)).await;
    let options = RangeStreamOptions {
        chunk_bytes: context.options.max_request_bytes,
    };
    // Reads the next chunk on the blocking pool. Returns the stream and the chunk's number of keys along with the
    // chunk.
    let read_on_pool = async |mut stream: RangeStream| {
        let pool = context.pool(&call);
        let view = context.handles.view.clone();
        let mut key_count = 0;
        let read = move || {
            let chunk = read_next_chunk(&mut stream, &view, &mut key_count);
            ((stream, key_count), chunk)
        };
        pool.read_chunk(options.chunk_bytes.saturating_mul(2), read)
            .await
    };
    // The first chunk has few keys, so it is read on this thread if it is in memory.
    let mut stream = context.reader().range_stream(&request, options)?;
    let mut key_count = 0;
    let first_chunk = read_next_chunk(&mut stream, &context.handles.view, &mut key_count);
    // All further reads run on the pool, and may wait for the disk.
    stream = stream.into_blocking();
    let mut chunk;
    if matches!(&first_chunk, Err(error) if error.would_block()) {
        ((stream, key_count), chunk) = read_on_pool(stream).await?;
    } else {
        chunk = first_chunk?;
    }
    while let Some(message) = chunk {
        let counts = Counts {
            bytes: amount(message.wire_len()),
            scanned: amount(key_count),
            ..Counts::default()
        };
        count_traffic(
            &context,
            &call,
            &[(&request.key, &request.range_end)],
            counts,
        );
        outbound.send_now(message)?;
        // A chunk is only read from the store when the client has room for it.
        poll_fn(|cx| outbound.poll_ready(cx)).await;
        if stream.has_ended() {
            break;
        }
        ((stream, key_count), chunk) = read_on_pool(stream).await?;
    }
    Ok(context.auth().recheck(&identity)?)
}

/// Reads and encodes the next chunk of a streamed range, and sets its `key_count`. Returns `None` after the last.
fn read_next_chunk(
    stream: &mut RangeStream,
    view: &MemberStatus,
    key_count: &mut usize,
) -> Result<Option<Message>, Error> {
    let Some(chunk) = stream.next_chunk()? else {
        return Ok(None);
    };
    *key_count = chunk.kvs.len();
    let message = match chunk.end {
        Some(end) => {
            let header = Header::new(view, end.revision);
            encode::range_chunk(Some((&header, end.more, end.count)), &chunk.kvs)
        }
        None => encode::range_chunk(None, &chunk.kvs),
    };
    Ok(Some(message))
}
