//! Bytes from other members. The input is the kind of the data, the size of a read, and the data.

use prost::Message as _;
use quorate_core::RowDecoder;
use quorate_proto::raftpb::Message;
use quorate_transport::fuzz::parsers::{read_batches, read_stream, read_texts};

/// Checks that the size of the reads has no effect, and that a stream has the messages which `prost` finds in it.
pub(crate) fn check(input: &[u8]) -> Option<()> {
    let ([kind, read_bytes], data) = input.split_first_chunk()?;
    let read_bytes = 1 + usize::from(*read_bytes);
    match kind % 5 {
        kind @ (0 | 1) => {
            let messages = read_stream(kind == 1, data, read_bytes);
            assert_eq!(messages, read_stream(kind == 1, data, usize::MAX));
            if kind == 0 {
                assert_eq!(messages, messages_of_prost(data));
            }
            messages.first().map(drop)
        }
        2 => {
            let batches = read_batches(data, read_bytes);
            assert_eq!(batches, read_batches(data, usize::MAX));
            batches.first().map(drop)
        }
        3 => {
            let rows = count_rows(data, read_bytes);
            assert_eq!(rows, count_rows(data, usize::MAX));
            rows.map(drop)
        }
        _ => read_texts(data).then_some(()),
    }
}

/// Decodes messages that each follow their length in eight bytes.
fn messages_of_prost(mut data: &[u8]) -> Vec<Message> {
    let next = || {
        let (len, rest) = data.split_first_chunk()?;
        let (message, rest) = rest.split_at_checked(u64::from_be_bytes(*len).try_into().ok()?)?;
        data = rest;
        // Raft has responses inside a message only between its own threads.
        Message::decode(message)
            .ok()
            .filter(|m| m.responses.is_empty())
    };
    std::iter::from_fn(next).collect()
}

/// Returns the number of rows in a snapshot, if it is whole.
fn count_rows(data: &[u8], read_bytes: usize) -> Option<usize> {
    let mut decoder = RowDecoder::with_batch_rows_max(3);
    let mut count = 0;
    for piece in data.chunks(read_bytes) {
        decoder.push(piece);
        while let Some(rows) = decoder.next_batch().ok()? {
            count += rows.len();
        }
    }
    Some(count + decoder.finish().ok()?.0.len())
}
