//! Property test: however a client encodes a request, the WAL has its canonical bytes, and all members get the same result.

use std::fs;

use prost::Message as _;
use prost::encoding::encode_varint;
use quorate_integration_tests::{Binary, Client, Random, ctl, runtime};
use quorate_proto::etcdserverpb::RangeResponse;

use crate::assertions::assert_has;
use crate::bad_input::call_raw;
use crate::launch::{direct_cluster, quorate, start_member};
use crate::machine::share_machine;

const REQUESTS: usize = 300;
const KEYS: [&str; 6] = ["a", "b", "c", "d", "e", "f"];
/// Field number that no request has.
const UNKNOWN_FIELD: u64 = 900;
/// Key of the header, which follows the request in an entry.
const HEADER_KEY: [u8; 2] = [0xa2, 0x06];

/// Fields in the order of their numbers, including those with default values.
type Message = Vec<(u64, Value)>;

enum Value {
    Number(u64),
    Text(&'static str),
    /// The elements of a repeated field, or the one message of a `oneof`.
    Messages(Vec<Message>),
}

fn range(random: &mut Random) -> Message {
    let end = random.pick(&["", "", "", "c"]);
    vec![
        (1, Value::Text(random.pick(&KEYS))),
        (2, Value::Text(end)),
        (3, Value::Number(random.below(2))),
    ]
}

fn put(random: &mut Random, key: &'static str) -> Message {
    vec![
        (1, Value::Text(key)),
        (2, Value::Text(random.pick(&["", "v"]))),
        (3, Value::Number(0)),
        (4, Value::Number(random.below(2))),
    ]
}

fn txn(random: &mut Random, depth: u64) -> Message {
    // It compares the version with 0: equal, or greater.
    let compare = vec![
        (1, Value::Number(random.below(2))),
        (2, Value::Number(0)),
        (3, Value::Text(random.pick(&KEYS))),
        (64, Value::Text("")),
    ];
    let mut branch = || {
        let (number, request) = match random.below(3 + depth) {
            0 => (1, range(random)),
            1 => (2, put(random, "d")),
            2 => (3, range(random)),
            _ => (4, txn(random, depth - 1)),
        };
        // With this deletion, each transaction is a write.
        let operations = [(number, request), (3, vec![(1, Value::Text("z"))])];
        Value::Messages(
            operations
                .map(|(number, request)| vec![(number, Value::Messages(vec![request]))])
                .into(),
        )
    };
    vec![
        (1, Value::Messages(vec![compare])),
        (2, branch()),
        (3, branch()),
    ]
}

/// Encodes a number, with a needless last byte if it `is_long`.
fn varint(number: u64, is_long: bool) -> Vec<u8> {
    let mut bytes = Vec::new();
    encode_varint(number, &mut bytes);
    if is_long {
        *bytes.last_mut().unwrap() |= 0x80;
        bytes.push(0);
    }
    bytes
}

fn number_field(field: u64, number: u64, is_long: bool) -> Vec<u8> {
    [varint(field << 3, is_long), varint(number, is_long)].concat()
}

fn bytes_field(field: u64, bytes: &[u8], is_long: bool) -> Vec<u8> {
    [
        &varint(field << 3 | 2, is_long),
        &varint(bytes.len() as u64, is_long),
        bytes,
    ]
    .concat()
}

fn canonical(message: &Message) -> Vec<u8> {
    let fields = message.iter().flat_map(|(field, value)| match value {
        Value::Number(0) | Value::Text("") => Vec::new(),
        Value::Number(number) => number_field(*field, *number, false),
        Value::Text(text) => bytes_field(*field, text.as_bytes(), false),
        Value::Messages(all) => all
            .iter()
            .flat_map(|one| bytes_field(*field, &canonical(one), false))
            .collect(),
    });
    fields.collect()
}

/// Encodes with explicit defaults, overwritten and reordered fields, long varints, unknown fields and wrong wire types.
fn distorted(message: &Message, random: &mut Random) -> Vec<u8> {
    let mut fields = Vec::from_iter(
        random
            .one_in(3)
            .then(|| bytes_field(UNKNOWN_FIELD, b"?", false)),
    );
    for (field, value) in message {
        let field = *field;
        let is_long = random.one_in(3);
        let (ignored, valid) = match value {
            Value::Number(number) => (
                number_field(field, 1, false),
                number_field(field, *number, is_long),
            ),
            Value::Text(text) => (
                bytes_field(field, b"x", false),
                bytes_field(field, text.as_bytes(), is_long),
            ),
            Value::Messages(all) => {
                let encode = |one| bytes_field(field, &distorted(one, random), is_long);
                (
                    number_field(field, 1, false),
                    all.iter().flat_map(encode).collect(),
                )
            }
        };
        fields.push(if random.one_in(5) {
            [ignored, valid].concat()
        } else {
            valid
        });
    }
    random.shuffled(fields).concat()
}

/// Draws a request, with its method and its field in an entry.
fn draw(random: &mut Random, lease: &mut u64) -> (&'static str, u64, Message) {
    let key = random.pick(&KEYS);
    match random.below(10) {
        0..4 => ("KV/Put", 4, put(random, key)),
        4 => ("KV/DeleteRange", 5, range(random)),
        5 if *lease > 0 => (
            "Lease/LeaseRevoke",
            9,
            vec![(1, Value::Number(std::mem::take(lease)))],
        ),
        5 => {
            *lease = 1 + random.below(1_000);
            (
                "Lease/LeaseGrant",
                8,
                vec![(1, Value::Number(600)), (2, Value::Number(*lease))],
            )
        }
        _ => ("KV/Txn", 6, txn(random, 2)),
    }
}

/// Sends the requests to the first member, which must be Quorate.
fn check(binaries: Vec<Binary>, seed: u64) {
    let _turn = share_machine();
    let cluster = direct_cluster(binaries, &[]);
    let endpoint = cluster.member(0).endpoint();
    let mut random = Random::new(seed);
    let mut entries = Vec::new();
    let mut lease = 0;
    let runtime = runtime();
    runtime.unwrap().block_on(async {
        let client = Client::connect(&endpoint).await.unwrap();
        for _ in 0..REQUESTS {
            let (method, field, request) = draw(&mut random, &mut lease);
            let body = distorted(&request, &mut random);
            call_raw(&client, &format!("/etcdserverpb.{method}"), &body)
                .await
                .unwrap();
            entries.push(
                [
                    bytes_field(field, &canonical(&request), false),
                    HEADER_KEY.into(),
                ]
                .concat(),
            );
        }
    });
    cluster.converge().unwrap();
    assert_has(
        &ctl(&endpoint, "doctor --hashkv"),
        &["All 3 members have the same HashKV"],
    );
    let segment = cluster
        .member(0)
        .data_dir()
        .join("member/wal/0000000000000001-0000000000000001.wal");
    let wal = fs::read(segment).unwrap();
    let mut rest = &wal[..];
    for (number, entry) in entries.iter().enumerate() {
        let at = memchr::memmem::find(rest, entry)
            .unwrap_or_else(|| panic!("the WAL lacks request {number}: {entry:x?}"));
        rest = &rest[at + entry.len()..];
    }
}

#[test]
fn wal_has_the_canonical_bytes_of_each_encoding() {
    check(vec![quorate()], 0);
}

#[test]
#[ignore = "needs a real etcd of each release"]
fn etcd_members_get_the_same_result_from_each_encoding() {
    for (seed, etcd) in (1..).zip([Binary::etcd_3_5, Binary::etcd_3_6, Binary::etcd]) {
        check(
            [Binary::quorate(), etcd(), etcd()]
                .map(Result::unwrap)
                .into(),
            seed,
        );
    }
}

#[tokio::test]
async fn header_has_a_field_beyond_those_of_3_7_only_with_3_8() {
    for (version, has_more) in [("3.7", false), ("3.8", true)] {
        let (setup, _server) = start_member(&[&format!("--reported-version={version}")]);
        let client = Client::connect(&setup.endpoint()).await.unwrap();
        let bytes = call_raw(
            &client,
            "/etcdserverpb.KV/Range",
            &bytes_field(1, b"k", false),
        )
        .await
        .unwrap();
        let known_len = RangeResponse::decode(bytes.clone()).unwrap().encoded_len();
        assert_eq!(bytes.len() > known_len, has_more, "{version}");
    }
}
