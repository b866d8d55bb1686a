//! Fuzz targets for every decoder of bytes that come from a client. Each is a plain function of a seed.
//!
//! A target generates input from the seed, feeds it to a decoder, and checks invariants that hold for any input. It
//! panics on a violation, which the same seed reproduces.
#[doc(hidden)]
pub mod parsers;
mod websocket;

pub use websocket::websocket;

use std::io::IoSlice;

use bytes::{Bytes, BytesMut};
use quorate_http2::Config;
use quorate_proto::MethodDescriptor;
use quorate_random::SplitMix64;

use crate::gateway::{JsonWriter, ObjectSplitter, read_message};
use crate::message_reader::MessageReader;
use crate::metadata::{decode_grpc_message, encode_grpc_message, parse_timeout_ms};
use crate::net::{Protocol, detect_protocol};

/// Fuzz target. Panics if the input generated from the seed violates an invariant.
pub type Target = fn(u64);

/// All targets by name, but for [`websocket()`], which is much slower.
pub const TARGETS: &[(&str, Target)] = &[
    ("rpc_messages", messages),
    ("rpc_frames", frames),
    ("rpc_timeout", timeout),
    ("rpc_percent_encoding", percent_encoding),
    ("rpc_protocol", protocol),
    ("rpc_json_requests", json_requests),
    ("rpc_json_objects", json_objects),
];

/// Splits bytes into chunks that are not empty.
fn split<'a>(random: &mut SplitMix64, mut bytes: &'a [u8]) -> Vec<&'a [u8]> {
    let mut pieces = Vec::new();
    while !bytes.is_empty() {
        let max = if random.one_in(4) {
            bytes.len()
        } else {
            bytes.len().min(9)
        };
        let (piece, rest) = bytes.split_at(1 + random.index(max));
        pieces.push(piece);
        bytes = rest;
    }
    pieces
}

/// Checks that random bytes give the same messages and the same end however they are split.
///
/// # Panics
///
/// If that is not so.
pub fn messages(seed: u64) {
    let mut random = SplitMix64::new(seed);
    let mut wire = Vec::new();
    for _ in 0..random.index(8) {
        let message = random.bytes(40);
        wire.push(u8::from(random.index(20) == 0));
        let is_length_wrong = random.index(30) == 0;
        let length = if is_length_wrong {
            random.index(1 << 20)
        } else {
            message.len()
        };
        wire.extend_from_slice(&u32::try_from(length).unwrap_or(u32::MAX).to_be_bytes());
        wire.extend_from_slice(&message);
    }
    wire.extend(random.bytes(6));
    let max_bytes = 1 + random.index(60);
    let is_gzip = random.index(3) == 0;
    let read = |pieces: Vec<&[u8]>| {
        let mut reader = MessageReader::new(max_bytes, is_gzip);
        let mut messages = Vec::new();
        for piece in pieces {
            reader.push(Bytes::copy_from_slice(piece));
            loop {
                match reader.next() {
                    Ok(Some(message)) => messages.push(message),
                    Ok(None) => break,
                    Err(status) => return (messages, Some(status), false),
                }
            }
        }
        let is_whole = reader.is_between_messages();
        (messages, None, is_whole)
    };
    let whole = if wire.is_empty() {
        Vec::new()
    } else {
        vec![&wire[..]]
    };
    let expected = read(whole);
    assert!(
        expected.0.iter().all(|m| m.len() <= max_bytes),
        "a message over the limit came out"
    );
    let pieces = split(&mut random, &wire);
    assert_eq!(
        read(pieces),
        expected,
        "what comes out depends on how the data is cut"
    );
}

/// Checks that an HTTP/2 connection sees the same requests, responses and end however random frames are split.
///
/// # Panics
///
/// If that is not so.
pub fn frames(seed: u64) {
    let mut random = SplitMix64::new(seed);
    let mut wire = [quorate_http2::PREFACE, &[0, 0, 0, 4, 0, 0, 0, 0, 0]].concat();
    for _ in 0..random.index(12) {
        // POST, /, http; then anything.
        let mut payload = vec![0x83, 0x84, 0x86];
        payload.extend(random.bytes(6));
        payload.truncate(random.index(10));
        let kind = u8::try_from(random.index(11)).unwrap_or(0);
        let flags = [0, 1, 4, 5, random.byte()][random.index(5)];
        let stream = u8::try_from(random.index(6)).unwrap_or(0);
        let len = u8::try_from(payload.len()).unwrap_or(0);
        wire.extend([0, 0, len, kind, flags, 0, 0, 0, stream]);
        wire.extend(payload);
    }
    let read = |pieces: Vec<&[u8]>| {
        let mut connection = quorate_http2::Connection::<Bytes>::new(Config::default());
        let mut input = BytesMut::new();
        let mut end = Ok(());
        for piece in pieces {
            input.extend_from_slice(piece);
            end = connection.receive(&mut input);
            if end.is_err() {
                break;
            }
        }
        let requests: Vec<_> = std::iter::from_fn(|| connection.accept()).collect();
        let mut slices = [IoSlice::new(&[]); 4];
        let count = connection.output().slices(&mut slices);
        let output: Vec<u8> = slices[..count].iter().flat_map(|s| s.to_vec()).collect();
        (requests, output, end)
    };
    let expected = read(vec![&wire]);
    let pieces = split(&mut random, &wire);
    assert_eq!(
        read(pieces),
        expected,
        "what is seen depends on how the bytes are cut"
    );
}

/// Checks that parsing a random timeout never panics and never returns more than eight digits of hours.
///
/// # Panics
///
/// If that is not so.
pub fn timeout(seed: u64) {
    let mut random = SplitMix64::new(seed);
    let mut text = random.bytes(10);
    if random.index(2) == 0 {
        for byte in &mut text {
            *byte = b'0' + *byte % 10;
        }
        if let Some(last) = text.last_mut() {
            *last = b"HMSmunx"[random.index(7)];
        }
    }
    if let Ok(ms) = parse_timeout_ms(&text) {
        assert!((2..=9).contains(&text.len()), "accepted {text:?}");
        assert!(ms <= 99_999_999 * 3_600_000, "accepted {text:?} as {ms} ms");
    }
}

/// Checks that random error messages survive encoding and decoding.
///
/// # Panics
///
/// If that is not so.
pub fn percent_encoding(seed: u64) {
    let mut random = SplitMix64::new(seed);
    let bytes = random.bytes(60);
    let text = String::from_utf8_lossy(&bytes).into_owned();
    let encoded = encode_grpc_message(&text);
    assert!(
        encoded.bytes().all(|b| (b' '..=b'~').contains(&b)),
        "not printable: {encoded:?}"
    );
    assert_eq!(decode_grpc_message(encoded.as_bytes()), text);
    // Any input must decode without a panic.
    let _ = decode_grpc_message(&bytes);
}

/// Checks that protocol detection never changes its result when more bytes arrive.
///
/// # Panics
///
/// If that is not so.
pub fn protocol(seed: u64) {
    let mut random = SplitMix64::new(seed);
    let mut bytes = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec();
    for _ in 0..random.index(3) {
        let at = random.index(bytes.len());
        bytes[at] = random.byte();
    }
    let verdict = detect_protocol(&bytes);
    for cut in 0..=bytes.len() {
        let early = detect_protocol(&bytes[..cut]);
        assert!(early.is_none() || early == verdict, "the verdict changed");
    }
    if verdict == Some(Protocol::Http2) {
        assert!(bytes.starts_with(b"PRI * HTTP/2"));
    }
}

/// JSON requests with values of all types, which the targets change at random places.
const JSON_REQUESTS: [&str; 3] = [
    r#"{"key":"Zm9v","value":"_-8","lease":"7","prev_kv":true,"ignore_lease":null,"x":[1,{}]}"#,
    r#"{"compare":[{"key":"YQ==","target":"MOD","mod_revision":"-5"},{"version":0}],"success":[{"request_range":{"limit":1e3}}]}"#,
    r#"{"failure":[{"requestTxn":{"success":[{"request_put":{"key":"\u005aA=="}}]}},{"request_delete_range":{}}]}"#,
];

/// Returns a JSON request with a few random changes.
fn changed_json(random: &mut SplitMix64) -> Vec<u8> {
    const PARTS: [&[u8]; 16] = [
        b"{", b"}", b"[", b"]", b"\"", b",", b":", b"\\", b"null", b"0", b"-1", b"1e19", b"A",
        b"=", b"\xff", b" ",
    ];
    let mut json = JSON_REQUESTS[random.index(JSON_REQUESTS.len())]
        .as_bytes()
        .to_vec();
    for _ in 0..random.index(4) {
        let at = random.index(json.len());
        let end = json.len().min(at + random.index(3));
        let part = PARTS[random.index(PARTS.len())];
        json.splice(at..end, part.iter().copied());
    }
    json
}

/// Checks that a JSON request that is accepted is the same message after it is written as JSON and read again.
///
/// # Panics
///
/// If that is not so.
pub fn json_requests(seed: u64) {
    let mut random = SplitMix64::new(seed);
    let json = changed_json(&mut random);
    for path in ["/etcdserverpb.KV/Put", "/etcdserverpb.KV/Txn"] {
        let types = MethodDescriptor::find(path).expect("the method has a descriptor");
        let Ok(message) = read_message(&json, types.input) else {
            continue;
        };
        let mut text = String::new();
        let mut writer = JsonWriter::new(types.input, message.len(), &mut text);
        let written = writer.write(&mut message.clone(), &mut text, usize::MAX);
        assert_eq!(written, Ok(true), "the message is malformed");
        let again = read_message(text.as_bytes(), types.input);
        assert_eq!(again, Ok(message), "{text} is another message");
    }
}

/// Checks that the same JSON objects are found however the text is split, and that none is lost.
///
/// # Panics
///
/// If that is not so.
pub fn json_objects(seed: u64) {
    let mut random = SplitMix64::new(seed);
    let mut text = changed_json(&mut random);
    text.extend(changed_json(&mut random));
    let read = |pieces: Vec<&[u8]>| {
        let mut splitter = ObjectSplitter::default();
        let mut objects = Vec::new();
        for piece in pieces {
            splitter.push(piece);
            while let Some(object) = splitter.next_object() {
                if !object.starts_with(b"{") {
                    // The call ends here, with an error.
                    return objects;
                }
                objects.push(object);
            }
        }
        objects.push(splitter.take_rest());
        objects
    };
    let expected = read(vec![&text]);
    let pieces = split(&mut random, &text);
    assert_eq!(read(pieces), expected, "the objects depend on the pieces");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fuzz_targets_pass_for_many_seeds() {
        for (name, target) in TARGETS {
            for seed in 0..2_000 {
                target(seed);
            }
            assert!(name.starts_with("rpc_"));
        }
    }
}
