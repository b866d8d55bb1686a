//! Entries into the private parsers, for the fuzz targets on bytes.
use bytes::Bytes;
use quorate_go_std::time::parse_rfc3339;
use quorate_proto::raftpb::Message;

use super::{decode, decoder};
use crate::codec::{ChecksummedDecoder, StreamKind};
use crate::url::PeerUrl;
use crate::version::Version;
use crate::{headers, json};

/// Returns the messages of a stream that arrives in pieces of `piece_bytes`, up to its first error.
pub fn read_stream(is_msg_app: bool, bytes: &[u8], piece_bytes: usize) -> Vec<Message> {
    let kind = match is_msg_app {
        true => StreamKind::MsgApp,
        false => StreamKind::Message,
    };
    decode(&mut decoder(kind), bytes, piece_bytes).0
}

/// Returns the batches of a stream with checksums, up to its first error.
pub fn read_batches(bytes: &[u8], piece_bytes: usize) -> Vec<Bytes> {
    let mut decoder = ChecksummedDecoder::default();
    let mut batches = Vec::new();
    for piece in bytes.chunks(piece_bytes) {
        decoder.push(piece.to_vec().into());
        loop {
            match decoder.next() {
                Ok(Some(batch)) => batches.push(batch),
                Ok(None) => break,
                Err(_) => return batches,
            }
        }
    }
    batches
}

/// Reads bytes as each kind of text that members send each other. Returns true if they are one.
pub fn read_texts(bytes: &[u8]) -> bool {
    let text = String::from_utf8_lossy(bytes);
    let results = [
        json::parse_members(bytes).is_some(),
        json::parse_hash(bytes).is_some(),
        json::parse_probe(bytes).is_some(),
        json::parse_versions(bytes).is_some(),
        json::parse_hash_request(bytes).is_some(),
        parse_rfc3339(&text).into_iter().count() > 0,
        Version::parse(&text).into_iter().count() > 0,
        PeerUrl::parse(&text).into_iter().count() > 0,
        headers::parse_id(&text).is_some(),
    ];
    results.contains(&true)
}
