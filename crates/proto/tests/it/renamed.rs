//! Former names of public items.
#![expect(deprecated, reason = "former names are tested")]
use bytes::Bytes;
use quorate_proto::etcdserverpb::PutRequest;
use quorate_proto::{Readable, STACK_BYTES, TXN_STACK_BYTES, Unreadable, decode};

fn read<M: Readable>(data: &'static [u8]) -> Result<M, Unreadable> {
    decode(&Bytes::from_static(data))
}

#[test]
fn former_names_decode_too() {
    assert_eq!(read::<PutRequest>(b"\n\x01a").unwrap().key, "a");
    assert_eq!(read::<PutRequest>(b"\n"), Err(Unreadable::Malformed));
    assert_eq!(STACK_BYTES, TXN_STACK_BYTES);
}

#[test]
fn former_module_has_the_keys_of_locks() {
    let queue = quorate_proto::key_queue::KeyQueue::new(b"lock");
    assert_eq!(queue.key(0x1f), "lock/1f");
}
