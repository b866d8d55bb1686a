//! Encoders of responses whose key-values are measured first and sent in pieces.
use bytes::Bytes;
use quorate_frontend::Message;
use quorate_frontend::message::MessageBuilder;
use quorate_frontend::message_reader::PREFIX_BYTES;

use super::{
    FIXED_BYTES, Header, field_len, header_len, nested_header, number_len, tag, unsigned,
    write_header, write_len, write_number, write_shared_field,
};

/// Result of a range without its key-values.
#[derive(Clone, Debug, Default)]
pub(crate) struct MeasuredRange {
    /// Encoded length of the key-values, with their tags and lengths.
    pub(crate) kvs_len: usize,
    pub(crate) more: bool,
    pub(crate) count: i64,
}

impl MeasuredRange {
    /// Counts a key-value of `len` bytes.
    pub(crate) fn add_kv(&mut self, len: usize) {
        self.kvs_len += field_len(len);
    }

    /// Returns the length of the `RangeResponse`.
    fn len(&self, header: &Header) -> usize {
        field_len(header_len(header))
            + self.kvs_len
            + number_len(u64::from(self.more))
            + number_len(unsigned(self.count))
    }

    /// Returns a builder with the fields that follow the key-values: `more` and `count`.
    fn tail(&self) -> MessageBuilder {
        let mut out = MessageBuilder::with_capacity(FIXED_BYTES);
        write_number(&mut out, tag::RANGE_MORE, u64::from(self.more));
        write_number(&mut out, tag::RANGE_COUNT, unsigned(self.count));
        out
    }
}

/// All bytes of a response but its key-values.
pub(crate) struct Outline {
    /// The bytes before the key-values of the first range.
    pub(crate) head: Message,
    /// For each range, the bytes between its key-values and those of the next one.
    pub(crate) tails: Vec<Bytes>,
    /// Length of the response after `head`.
    pub(crate) rest_len: usize,
}

impl Outline {
    /// Creates the outline of a response that has `body_len` bytes in all, key-values included.
    fn new(body_len: usize, head: MessageBuilder, tails: Vec<MessageBuilder>) -> Self {
        let head = head.finish_part();
        let tails = tails.into_iter().map(|tail| tail.into_unframed().into());
        Self {
            rest_len: PREFIX_BYTES + body_len - head.wire_len(),
            tails: tails.collect(),
            head,
        }
    }
}

/// Encodes all of a `RangeResponse` except its key-values, which are sent later.
pub(crate) fn range_outline(header: &Header, range: &MeasuredRange) -> Outline {
    let len = range.len(header);
    let mut head = MessageBuilder::with_capacity(FIXED_BYTES);
    head.begin(len);
    write_header(&mut head, header);
    Outline::new(len, head, vec![range.tail()])
}

/// Encodes all of the `TxnResponse` to a read-only transaction except its key-values, which are sent later.
pub(crate) fn txn_outline(header: &Header, succeeded: bool, ranges: &[MeasuredRange]) -> Outline {
    let nested = nested_header(header.public.revision);
    // Each `RangeResponse` is a field of a `ResponseOp`, which is a field of the `TxnResponse`.
    let op_len = |range: &MeasuredRange| field_len(field_len(range.len(&nested)));
    let len = field_len(header_len(header))
        + number_len(u64::from(succeeded))
        + ranges.iter().map(op_len).sum::<usize>();
    let mut head = MessageBuilder::with_capacity(2 * FIXED_BYTES);
    head.begin(len);
    write_header(&mut head, header);
    write_number(&mut head, tag::TXN_SUCCEEDED, u64::from(succeeded));
    let mut tails = Vec::new();
    for range in ranges {
        // The start of a range directly follows the previous range's tail, or the head if it is the first range.
        let out = tails.last_mut().unwrap_or(&mut head);
        write_len(out, tag::TXN_RESPONSES, field_len(range.len(&nested)));
        write_len(out, tag::OP_RANGE, range.len(&nested));
        write_header(out, &nested);
        tails.push(range.tail());
    }
    Outline::new(len, head, tails)
}

/// Encodes one part of a large response: key-values of a range, then the already encoded fields in `tail`.
pub(crate) fn range_piece(kvs: &[Bytes], tail: &[u8]) -> Message {
    let lens = kvs.iter().map(Bytes::len);
    let mut out = MessageBuilder::with_shared(lens.clone().sum(), tail.len(), lens);
    for kv in kvs {
        write_shared_field(&mut out, tag::RANGE_KVS, kv);
    }
    out.put_slice(tail);
    out.finish_part()
}
