//! Fuzz targets as plain functions of a seed, for all decoders of data from other members.
//!
//! Each target generates input from the seed, decodes it, and checks conditions that hold for every input. A violation panics.
//! The same seed reproduces it.
pub mod parsers;

use bytes::{Buf as _, Bytes};
use quorate_go_std::time::parse_rfc3339;
use quorate_proto::MemberId;
use quorate_proto::etcdserverpb::Member;
use quorate_proto::raftpb::{Entry, Message, MessageType};
use quorate_random::SplitMix64;

use crate::codec::{
    ChecksummedDecoder, Chunks, Decoder, StreamKind, add_checksum, encode_batch, encode_heartbeat,
};
use crate::inbound::has_valid_checksum;
use crate::url::PeerUrl;
use crate::version::Version;
use crate::{HashKv, headers, json};

/// Fuzz target. It panics if the input generated from the seed violates a condition.
pub type Target = fn(u64);

/// All targets by name.
pub const TARGETS: &[(&str, Target)] = &[
    ("transport_round_trip", round_trip),
    ("transport_spoilt_stream", corrupted_stream),
    ("transport_sealed", checksummed_batches),
    ("transport_texts", text_parsers),
];

/// Returns true if a checksummed stream delivers a message after one of its bits was flipped. This must never happen.
///
/// For simulations, in which messages are not sent over streams.
pub fn accepts_damaged_message(message: &Message, bit: u64) -> bool {
    let mut checksummed = add_checksum(encode_batch(StreamKind::Message, vec![message.clone()]));
    let mut bytes = checksummed.copy_to_bytes(checksummed.remaining()).to_vec();
    let bits = bytes.len() as u64 * 8;
    let position = usize::try_from(bit % bits / 8).unwrap_or(0);
    bytes[position] ^= 1 << (bit % 8);
    let mut decoder = ChecksummedDecoder::default();
    decoder.push(bytes.to_vec().into());
    matches!(decoder.next(), Ok(Some(_)))
}

/// Returns true if the image of a snapshot is accepted after one bit of it or of its checksum was flipped. This must never
/// happen.
///
/// For simulations, like [`accepts_damaged_message`].
pub fn accepts_damaged_image(image: &[u8], bit: u64) -> bool {
    const PIECE_BYTES: usize = 32 << 10;
    let mut checksummed = image.to_vec();
    checksummed.extend_from_slice(&crc32fast::hash(image).to_be_bytes());
    let position = usize::try_from(bit / 8 % checksummed.len() as u64).unwrap_or(0);
    checksummed[position] ^= 1 << (bit % 8);
    has_valid_checksum(&checksummed, PIECE_BYTES)
}

fn draw_kind(random: &mut SplitMix64) -> StreamKind {
    *random.pick(&[StreamKind::MsgApp, StreamKind::Message])
}

/// Generates a message with a few entries.
pub(crate) fn draw_message(random: &mut SplitMix64) -> Message {
    let index = random.next_u64() >> random.below(64);
    let entries = (0..random.below(5)).map(|at| {
        let length = *random.pick(&[0, 1, 7, 100, 8191, 8192, 20_000]);
        let data = vec![random.byte(); length];
        Entry {
            term: Some(3),
            index: Some(index.wrapping_add(at + 1)),
            r#type: random.one_in(2).then_some(0),
            data: (!random.one_in(4)).then(|| Bytes::from(data)),
        }
    });
    Message {
        entries: entries.collect(),
        r#type: Some(MessageType::MsgApp.into()),
        from: Some(1),
        to: Some(2),
        term: Some(random.next_u64()),
        index: Some(index),
        reject: random.one_in(2).then_some(true),
        context: random.one_in(3).then(|| Bytes::from(random.bytes(8))),
        ..Message::default()
    }
}

fn draw_messages(random: &mut SplitMix64) -> Vec<Message> {
    (0..random.below(5)).map(|_| draw_message(random)).collect()
}

/// Corrupts the bytes in one of several ways.
fn corrupt(random: &mut SplitMix64, bytes: &mut Vec<u8>) {
    if bytes.is_empty() {
        return;
    }
    let at = random.index(bytes.len());
    match random.below(4) {
        0 => bytes[at] ^= 1 << random.below(8),
        1 => bytes.truncate(at),
        2 => drop(bytes.drain(at..(at + 1 + random.index(50)).min(bytes.len()))),
        _ => {
            let insert = random.bytes(30);
            bytes.splice(at..at, insert);
        }
    }
}

pub(crate) fn flatten(mut chunks: Chunks) -> Vec<u8> {
    let mut flat = vec![0; chunks.remaining()];
    chunks.copy_to_slice(&mut flat);
    flat
}

/// Returns a decoder for a stream from member 1 to member 2.
pub(crate) fn decoder(kind: StreamKind) -> Decoder {
    Decoder::new(kind, MemberId(2), MemberId(1))
}

/// Decodes bytes in chunks until the end or the first error. The second value is true if there was an error.
fn decode(decoder: &mut Decoder, bytes: &[u8], piece: usize) -> (Vec<Message>, bool) {
    let mut messages = Vec::new();
    for part in bytes.chunks(piece.max(1)) {
        decoder.push(part.to_vec().into());
        loop {
            match decoder.next() {
                Ok(Some(message)) => messages.push(message),
                Ok(None) => break,
                Err(_) => return (messages, true),
            }
        }
    }
    (messages, false)
}

/// Checks that encoded messages are decoded unchanged, however the bytes are split.
fn round_trip(seed: u64) {
    let mut random = SplitMix64::new(seed);
    let kind = draw_kind(&mut random);
    let messages = draw_messages(&mut random);
    let mut bytes = flatten(encode_batch(kind, messages.clone()));
    bytes.extend_from_slice(&encode_heartbeat(kind));
    let piece = *random.pick(&[1, 3, 17, 1000, usize::MAX]);
    let mut decoder = decoder(kind);
    let (mut decoded, is_broken) = decode(&mut decoder, &bytes, piece);
    assert!(!is_broken, "what was encoded is refused");
    let heartbeat = decoded.pop().map(|message| message.r#type());
    assert_eq!(
        heartbeat,
        Some(MessageType::MsgHeartbeat),
        "heartbeat is lost"
    );
    assert!(decoded == messages, "messages changed");
    assert!(decoder.is_between_messages(), "bytes are left");
}

/// Checks that corrupted bytes never panic, and that messages before the corruption are unchanged.
fn corrupted_stream(seed: u64) {
    let mut random = SplitMix64::new(seed);
    let kind = draw_kind(&mut random);
    let mut bytes = if random.below(4) == 0 {
        random.bytes(200)
    } else {
        let messages = draw_messages(&mut random);
        flatten(encode_batch(kind, messages))
    };
    let whole = bytes.clone();
    corrupt(&mut random, &mut bytes);
    let same = whole.iter().zip(&bytes).take_while(|(a, b)| a == b).count();
    let piece = 1 + random.index(300);
    let (before, _) = decode(&mut decoder(kind), &whole[..same], piece);
    let mut after = decoder(kind);
    let (decoded, is_broken) = decode(&mut after, &bytes, piece);
    assert!(
        decoded.starts_with(&before),
        "messages before the fault changed"
    );
    if is_broken {
        after.push(encode_heartbeat(kind));
        assert!(after.next().is_err(), "a broken stream goes on");
    }
}

/// Checks that batches with checksums are delivered unchanged and in order, or not at all.
fn checksummed_batches(seed: u64) {
    let mut random = SplitMix64::new(seed);
    let batches: Vec<Vec<u8>> = (0..1 + random.below(4))
        .map(|_| random.bytes(2000))
        .collect();
    let checksummed = batches
        .iter()
        .map(|batch| add_checksum(Chunks::from(Bytes::from(batch.clone()))));
    let whole: Vec<u8> = checksummed.flat_map(flatten).collect();
    let mut bytes = whole.clone();
    if random.below(10) > 0 {
        corrupt(&mut random, &mut bytes);
    }
    let piece = 1 + random.index(500);
    let mut decoder = ChecksummedDecoder::default();
    let mut decoded = Vec::new();
    let mut is_rejected = false;
    'feeding: for part in bytes.chunks(piece) {
        decoder.push(part.to_vec().into());
        loop {
            match decoder.next() {
                Ok(Some(batch)) => decoded.push(batch.to_vec()),
                Ok(None) => break,
                Err(_) => {
                    is_rejected = true;
                    break 'feeding;
                }
            }
        }
    }
    // A completely lost batch is allowed, because raft repeats lost messages. No batch may change or arrive out of order.
    let mut sent = batches.iter();
    let in_order = decoded.iter().all(|batch| sent.any(|sent| sent == batch));
    assert!(in_order, "a batch changed");
    let is_noticed = is_rejected || !decoder.is_between_batches();
    assert!(
        is_noticed || bytes == whole || decoded.len() < batches.len(),
        "spoilt bytes are not noticed"
    );
    let is_all = decoded == batches && !is_noticed;
    assert!(bytes != whole || is_all, "whole batches are refused");
}

/// Checks that the text parsers never panic, and that written text is parsed to the same values.
fn text_parsers(seed: u64) {
    let mut random = SplitMix64::new(seed);
    let member = Member {
        id: random.next_u64(),
        name: String::from_utf8_lossy(&random.bytes(12)).into_owned(),
        peer_ur_ls: vec!["http://h:1".to_owned(); random.index(3)],
        client_ur_ls: vec![String::from_utf8_lossy(&random.bytes(5)).into_owned(); random.index(2)],
        is_learner: random.below(2) == 0,
    };
    let hash = HashKv {
        revision: i64::from_le_bytes(random.next_u64().to_le_bytes()),
        hash: u32::from(random.byte()),
        compact_revision: i64::from(random.byte()),
        hash_revision: 0,
    };
    let ns = i64::from_le_bytes((random.next_u64() >> 2).to_le_bytes());
    let written = [
        json::write_members(vec![member.clone()]),
        json::write_hash(&hash),
        json::write_probe(ns),
    ];
    let members = json::parse_members(written[0].as_bytes());
    assert_eq!(members, Some(vec![member]), "a member changed");
    let read = json::parse_hash(written[1].as_bytes());
    assert_eq!(read, Some(hash), "a hash changed");
    let read = json::parse_probe(written[2].as_bytes());
    assert_eq!(read, Some(ns), "a time changed");
    for text in written {
        let mut bytes = text.into_bytes();
        corrupt(&mut random, &mut bytes);
        let _ = (json::parse_members(&bytes), json::parse_hash(&bytes));
        let _ = (json::parse_probe(&bytes), json::parse_versions(&bytes));
        let _ = json::parse_hash_request(&bytes);
    }
    let mut text = random
        .pick(&[
            "2026-11-21T12:00:00.5+01:30",
            "3.7.1",
            "http://h:2380",
            "beef",
        ])
        .to_string();
    let mut bytes = text.clone().into_bytes();
    corrupt(&mut random, &mut bytes);
    text = String::from_utf8_lossy(&bytes).into_owned();
    let _ = (parse_rfc3339(&text), Version::parse(&text));
    let _ = (PeerUrl::parse(&text), headers::parse_id(&text));
}
