//! Requests as Protobuf, with the rules of Go's library. The input is read as each kind of message.

use bytes::Bytes;
use quorate_proto::{Decodable, decode, decoded_txn_bytes, etcdserverpb as pb};

use crate::target::within;

/// Most memory for each byte of a transaction beside its lists, which the server charges before it decodes them.
const MEMORY_PER_BYTE: usize = 40;

/// First field with a wire type that no message has. Go skips it and `prost` fails, so it leads into this project's decoder.
const MISTYPED_FIELD: [u8; 5] = [0x0d, 0, 0, 0, 0];

/// Checks that this project's decoder finds the same message as `prost`, if that finds one.
pub(crate) fn check(input: &[u8]) -> Option<()> {
    compare::<pb::WatchRequest>(input);
    compare::<pb::AuthRoleGrantPermissionRequest>(input);
    compare::<pb::MemberAddRequest>(input);
    let request = Bytes::copy_from_slice(input);
    // The first use of Go's rules loads the schema.
    decode::<pb::PutRequest>(&Bytes::from_static(&MISTYPED_FIELD)).ok()?;
    let bytes_max = decoded_txn_bytes(&request) + MEMORY_PER_BYTE * input.len();
    drop(within(bytes_max, || decode::<pb::TxnRequest>(&request)));
    compare::<pb::TxnRequest>(input)
}

fn compare<M: Decodable + PartialEq + std::fmt::Debug>(input: &[u8]) -> Option<()> {
    let ours = decode::<M>(&Bytes::from([&MISTYPED_FIELD, input].concat()));
    let theirs = M::decode(input).ok()?;
    assert!(
        ours.as_ref().is_ok_and(|ours| *ours == theirs),
        "{ours:?} {theirs:?}"
    );
    Some(())
}
