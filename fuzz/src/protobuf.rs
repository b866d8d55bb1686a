//! Requests as Protobuf, with the rules of Go's library. The input is read as each kind of message.

use bytes::Bytes;
use quorate_proto::{Decodable, decode, etcdserverpb as pb};

/// First field with a wire type that no message has. Go skips it and `prost` fails, so it leads into this project's decoder.
const MISTYPED_FIELD: [u8; 5] = [0x0d, 0, 0, 0, 0];

/// Checks that this project's decoder finds the same message as `prost`, if that finds one.
pub(crate) fn check(input: &[u8]) -> Option<()> {
    compare::<pb::WatchRequest>(input);
    compare::<pb::AuthRoleGrantPermissionRequest>(input);
    compare::<pb::MemberAddRequest>(input);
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
