//! Encoders of responses. Key-value pairs and events are stored in encoded form, and are sent without decoding them.
//!
//! The output is the same as prost's, byte for byte: fields in the order of their numbers, defaults left out.
mod header;
mod streamed;

use bytes::Bytes;
use prost::encoding::encoded_len_varint;
use quorate_frontend::Message;
use quorate_frontend::message::MessageBuilder;
use quorate_mvcc::{OpResult, RangeResult, TxnResult, WatchResponse};

pub(crate) use self::header::{Header, response};
use self::header::{header_len, write_header};
pub(crate) use self::streamed::{MeasuredRange, Outline, range_outline, range_piece, txn_outline};

/// Tags: field number and wire type 0 (varint) or 2 (length-delimited).
mod tag {
    const fn varint(field: u8) -> u8 {
        field << 3
    }
    const fn bytes(field: u8) -> u8 {
        field << 3 | 2
    }

    pub(super) const HEADER_CLUSTER: u8 = varint(1);
    pub(super) const HEADER_MEMBER: u8 = varint(2);
    pub(super) const HEADER_REVISION: u8 = varint(3);
    pub(super) const HEADER_TERM: u8 = varint(4);
    pub(super) const HEADER_LEADER: u8 = varint(5);
    /// Field `header` of every response.
    pub(super) const HEADER: u8 = bytes(1);
    pub(super) const RANGE_KVS: u8 = bytes(2);
    pub(super) const RANGE_MORE: u8 = varint(3);
    pub(super) const RANGE_COUNT: u8 = varint(4);
    pub(super) const PUT_PREV_KV: u8 = bytes(2);
    pub(super) const DELETE_DELETED: u8 = varint(2);
    pub(super) const DELETE_PREV_KVS: u8 = bytes(3);
    pub(super) const TXN_SUCCEEDED: u8 = varint(2);
    pub(super) const TXN_RESPONSES: u8 = bytes(3);
    pub(super) const OP_RANGE: u8 = bytes(1);
    pub(super) const OP_PUT: u8 = bytes(2);
    pub(super) const OP_DELETE: u8 = bytes(3);
    pub(super) const OP_TXN: u8 = bytes(4);
    pub(super) const STREAM_RANGE: u8 = bytes(1);
    pub(super) const WATCH_ID: u8 = varint(2);
    pub(super) const WATCH_CREATED: u8 = varint(3);
    pub(super) const WATCH_CANCELED: u8 = varint(4);
    pub(super) const WATCH_COMPACT_REVISION: u8 = varint(5);
    pub(super) const WATCH_CANCEL_REASON: u8 = bytes(6);
    pub(super) const WATCH_FRAGMENT: u8 = varint(7);
}

fn unsigned(value: i64) -> u64 {
    value.cast_unsigned()
}

/// Returns the encoded length of a varint field, which is left out if it is 0.
fn number_len(value: u64) -> usize {
    if value == 0 {
        0
    } else {
        1 + encoded_len_varint(value)
    }
}

/// Returns the encoded length of a length-delimited field.
fn field_len(len: usize) -> usize {
    1 + encoded_len_varint(to_u64(len)) + len
}

fn to_u64(len: usize) -> u64 {
    u64::try_from(len).unwrap_or(u64::MAX)
}

/// Writes a varint field, unless its value is 0.
fn write_number(out: &mut MessageBuilder, tag: u8, value: u64) {
    if value != 0 {
        out.put_slice(&[tag]);
        out.put_varint(value);
    }
}

/// Writes the tag and the length of a length-delimited field. The caller writes the content.
fn write_len(out: &mut MessageBuilder, tag: u8, len: usize) {
    out.put_slice(&[tag]);
    out.put_varint(to_u64(len));
}

fn write_shared_field(out: &mut MessageBuilder, tag: u8, bytes: &Bytes) {
    out.append_shared_field(tag, bytes);
}

/// Capacity for all fields of a message other than key-value pairs and events, in bytes.
const FIXED_BYTES: usize = 112;

/// Fields of a range response, which may have no header.
struct RangeParts<'a> {
    header: Option<&'a Header>,
    kvs: &'a [Bytes],
    more: bool,
    count: i64,
}

impl RangeParts<'_> {
    fn len(&self) -> usize {
        self.header.map_or(0, |h| field_len(header_len(h)))
            + self.kvs.iter().map(|kv| field_len(kv.len())).sum::<usize>()
            + number_len(u64::from(self.more))
            + number_len(unsigned(self.count))
    }

    /// Returns a builder with capacity for these fields, in which a message of `body_len` bytes is begun. Writes no field
    /// yet.
    fn begin_message(&self, body_len: usize) -> MessageBuilder {
        let mut out =
            MessageBuilder::with_shared(body_len, FIXED_BYTES, self.kvs.iter().map(Bytes::len));
        out.begin(body_len);
        out
    }

    fn write(&self, out: &mut MessageBuilder) {
        if let Some(header) = self.header {
            write_header(out, header);
        }
        for kv in self.kvs {
            write_shared_field(out, tag::RANGE_KVS, kv);
        }
        write_number(out, tag::RANGE_MORE, u64::from(self.more));
        write_number(out, tag::RANGE_COUNT, unsigned(self.count));
    }
}

/// Encodes a `RangeResponse`.
pub(crate) fn range(header: &Header, result: &RangeResult) -> Message {
    let parts = RangeParts {
        header: Some(header),
        kvs: &result.kvs,
        more: result.more,
        count: result.count,
    };
    let mut out = parts.begin_message(parts.len());
    parts.write(&mut out);
    out.finish()
}

/// Encodes a `RangeStreamResponse`. `last` has the header, `more` and the count, which only the last chunk carries.
pub(crate) fn range_chunk(last: Option<(&Header, bool, i64)>, kvs: &[Bytes]) -> Message {
    let (header, more, count) = match last {
        Some((header, more, count)) => (Some(header), more, count),
        None => (None, false, 0),
    };
    let parts = RangeParts {
        header,
        kvs,
        more,
        count,
    };
    let len = parts.len();
    let mut out = parts.begin_message(field_len(len));
    write_len(&mut out, tag::STREAM_RANGE, len);
    parts.write(&mut out);
    out.finish()
}

fn put_body_len(header: &Header, prev: Option<&Bytes>) -> usize {
    field_len(header_len(header)) + prev.map_or(0, |kv| field_len(kv.len()))
}

fn write_put_body(out: &mut MessageBuilder, header: &Header, prev: Option<&Bytes>) {
    write_header(out, header);
    if let Some(kv) = prev {
        write_shared_field(out, tag::PUT_PREV_KV, kv);
    }
}

/// Encodes a `PutResponse`.
pub(crate) fn put(header: &Header, prev: Option<&Bytes>) -> Message {
    let mut out = MessageBuilder::with_capacity(
        FIXED_BYTES + prev.map_or(0, |kv| MessageBuilder::copied_len(kv.len())),
    );
    out.begin(put_body_len(header, prev));
    write_put_body(&mut out, header, prev);
    out.finish()
}

fn delete_body_len(header: &Header, deleted: i64, prevs: &[Bytes]) -> usize {
    field_len(header_len(header))
        + number_len(unsigned(deleted))
        + prevs.iter().map(|kv| field_len(kv.len())).sum::<usize>()
}

fn write_delete_body(out: &mut MessageBuilder, header: &Header, deleted: i64, prevs: &[Bytes]) {
    write_header(out, header);
    write_number(out, tag::DELETE_DELETED, unsigned(deleted));
    for kv in prevs {
        write_shared_field(out, tag::DELETE_PREV_KVS, kv);
    }
}

/// Encodes a `DeleteRangeResponse`.
pub(crate) fn delete_range(header: &Header, deleted: i64, prevs: &[Bytes]) -> Message {
    let len = delete_body_len(header, deleted, prevs);
    let mut out = MessageBuilder::with_shared(len, FIXED_BYTES, prevs.iter().map(Bytes::len));
    out.begin(len);
    write_delete_body(&mut out, header, deleted, prevs);
    out.finish()
}

/// Returns the header of a response inside a transaction. It has only a revision.
fn nested_header(revision: i64) -> Header {
    Header::default().at(revision)
}

/// Lengths of the nested messages of a transaction, in the order in which they are written. Each is computed once,
/// however deep they nest.
#[derive(Default)]
struct Lengths {
    lengths: Vec<usize>,
    next: usize,
}

impl Lengths {
    fn next_len(&mut self) -> usize {
        let len = self.lengths[self.next];
        self.next += 1;
        len
    }

    /// Returns the length of a `TxnResponse` and stores those of its nested messages, in the order of
    /// [`write_txn_body`].
    fn txn(&mut self, header: &Header, succeeded: bool, responses: &[OpResult]) -> usize {
        let ops: usize = responses.iter().map(|op| field_len(self.op(op))).sum();
        field_len(header_len(header)) + number_len(u64::from(succeeded)) + ops
    }

    /// Returns the length of a `ResponseOp` and stores the length of the response in it.
    fn op(&mut self, op: &OpResult) -> usize {
        // The slot is reserved first, because a response is written before those nested in it.
        let slot = self.lengths.len();
        self.lengths.push(0);
        let body = match op {
            OpResult::Empty => return 0,
            OpResult::Range(range) => range_parts(&nested_header(range.revision), range).len(),
            OpResult::Put { revision, prev } => {
                put_body_len(&nested_header(*revision), prev.as_ref())
            }
            OpResult::Delete {
                revision,
                deleted,
                prevs,
            } => delete_body_len(&nested_header(*revision), *deleted, prevs),
            OpResult::Txn {
                succeeded,
                responses,
            } => self.txn(&Header::default(), *succeeded, responses),
        };
        self.lengths[slot] = body;
        field_len(body)
    }
}

fn range_parts<'a>(header: &'a Header, range: &'a RangeResult) -> RangeParts<'a> {
    RangeParts {
        header: Some(header),
        kvs: &range.kvs,
        more: range.more,
        count: range.count,
    }
}

/// Writes the fields of a `TxnResponse`. `lengths` must have measured the same responses before.
fn write_txn_body(
    out: &mut MessageBuilder,
    lengths: &mut Lengths,
    header: &Header,
    succeeded: bool,
    responses: &[OpResult],
) {
    write_header(out, header);
    write_number(out, tag::TXN_SUCCEEDED, u64::from(succeeded));
    for op in responses {
        let body = lengths.next_len();
        let op_len = match op {
            OpResult::Empty => 0,
            _ => field_len(body),
        };
        write_len(out, tag::TXN_RESPONSES, op_len);
        match op {
            OpResult::Empty => {}
            OpResult::Range(range) => {
                write_len(out, tag::OP_RANGE, body);
                range_parts(&nested_header(range.revision), range).write(out);
            }
            OpResult::Put { revision, prev } => {
                write_len(out, tag::OP_PUT, body);
                write_put_body(out, &nested_header(*revision), prev.as_ref());
            }
            OpResult::Delete {
                revision,
                deleted,
                prevs,
            } => {
                write_len(out, tag::OP_DELETE, body);
                write_delete_body(out, &nested_header(*revision), *deleted, prevs);
            }
            OpResult::Txn {
                succeeded,
                responses,
            } => {
                write_len(out, tag::OP_TXN, body);
                write_txn_body(out, lengths, &Header::default(), *succeeded, responses);
            }
        }
    }
}

/// Collects the lengths of all key-value pairs in the responses, however deep they nest.
fn add_kv_lengths(responses: &[OpResult], lengths: &mut Vec<usize>) {
    for op in responses {
        match op {
            OpResult::Range(range) => lengths.extend(range.kvs.iter().map(Bytes::len)),
            OpResult::Put { prev, .. } => lengths.extend(prev.iter().map(Bytes::len)),
            OpResult::Delete { prevs, .. } => lengths.extend(prevs.iter().map(Bytes::len)),
            OpResult::Txn { responses, .. } => add_kv_lengths(responses, lengths),
            OpResult::Empty => {}
        }
    }
}

/// Encodes a `TxnResponse`. The responses in it have a header with only a revision; nested transactions have an empty
/// one.
pub(crate) fn txn(header: &Header, result: &TxnResult) -> Message {
    let mut lengths = Lengths::default();
    let len = lengths.txn(header, result.succeeded, &result.responses);
    let mut kv_lengths = Vec::new();
    add_kv_lengths(&result.responses, &mut kv_lengths);
    // The transaction and each nested response need room for their fields other than key-values.
    let message_count = 1 + lengths.lengths.len();
    // `len` bounds the whole message, so small nested responses do not reserve more than they can use.
    let fixed_bytes = len.min(FIXED_BYTES * message_count);
    let mut out = MessageBuilder::with_shared(len, fixed_bytes, kv_lengths.into_iter());
    out.begin(len);
    write_txn_body(
        &mut out,
        &mut lengths,
        header,
        result.succeeded,
        &result.responses,
    );
    out.finish()
}

/// Returns the whole field of a header, with tag and length, for use in many responses.
fn encode_header(header: &Header) -> Vec<u8> {
    let mut out = MessageBuilder::with_capacity(FIXED_BYTES);
    write_header(&mut out, header);
    out.into_unframed()
}

/// Returns the encoded length of a watch response without its header and events.
fn watch_fields_len(response: &WatchResponse) -> usize {
    let reason_field_len = match response.cancel_reason.len() {
        0 => 0,
        len => field_len(len),
    };
    number_len(unsigned(response.watch_id))
        + number_len(u64::from(response.created))
        + number_len(u64::from(response.canceled))
        + number_len(unsigned(response.compact_revision))
        + reason_field_len
        + number_len(u64::from(response.fragment))
}

/// Writes the fields of a watch response other than its header and events.
fn write_watch_fields(out: &mut MessageBuilder, response: &WatchResponse) {
    write_number(out, tag::WATCH_ID, unsigned(response.watch_id));
    write_number(out, tag::WATCH_CREATED, u64::from(response.created));
    write_number(out, tag::WATCH_CANCELED, u64::from(response.canceled));
    write_number(
        out,
        tag::WATCH_COMPACT_REVISION,
        unsigned(response.compact_revision),
    );
    if !response.cancel_reason.is_empty() {
        write_len(out, tag::WATCH_CANCEL_REASON, response.cancel_reason.len());
        out.put_slice(response.cancel_reason.as_bytes());
    }
    write_number(out, tag::WATCH_FRAGMENT, u64::from(response.fragment));
}

/// Begins a `WatchResponse` whose events, `events_bytes` long when encoded, the caller sends in further parts.
pub(crate) fn watch_begin(header: Header, watch_id: i64, events_bytes: usize) -> MessageBuilder {
    let mut out = MessageBuilder::with_capacity(FIXED_BYTES);
    out.begin(field_len(header_len(&header)) + number_len(unsigned(watch_id)) + events_bytes);
    write_header(&mut out, &header);
    write_number(&mut out, tag::WATCH_ID, unsigned(watch_id));
    out
}

/// Encodes the responses of a watch stream, one message after the other. All get `header`, each with its own revision.
pub(crate) fn watch(header: Header, responses: &[WatchResponse]) -> Message {
    let capacity_of = |response: &WatchResponse| {
        let copied_event_bytes = MessageBuilder::copied_len(response.events.bytes().len());
        FIXED_BYTES + response.cancel_reason.len() + copied_event_bytes
    };
    let mut out = MessageBuilder::with_capacity(responses.iter().map(capacity_of).sum());
    // Responses that are sent together mostly have the same revision, so they can share one encoded header.
    for group in responses.chunk_by(|a, b| a.revision == b.revision) {
        let header = header.at(group[0].revision);
        let header_bytes = field_len(header_len(&header));
        let encoded_header = (group.len() > 1).then(|| encode_header(&header));
        for response in group {
            // Encoded events include their tags and lengths.
            let events = response.events.bytes();
            out.begin(header_bytes + watch_fields_len(response) + events.len());
            match &encoded_header {
                Some(encoded) => out.put_slice(encoded),
                None => write_header(&mut out, &header),
            }
            write_watch_fields(&mut out, response);
            out.append_shared(events);
        }
    }
    out.finish()
}

#[cfg(test)]
mod tests;
