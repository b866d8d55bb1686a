//! Handles and threads that must not read the file.

use crate::support::{disk, flush, open};
use bytes::Bytes;
use quorate_backend::{Backend, Error, Revision};

const REVISION: Revision = Revision { main: 2, sub: 0 };

fn with_one_row() -> Backend {
    let backend = open(&disk(1)).unwrap();
    let mut txn = backend.begin_apply(1, 1);
    txn.put_revision(REVISION, false, Bytes::from_static(b"record"));
    txn.commit(0);
    backend
}

#[test]
fn memory_only_handle_reads_the_memtable_and_the_cache_but_not_the_file() {
    let backend = with_one_row();
    let handle = backend.memory_only();
    assert_eq!(handle.value(REVISION).unwrap().unwrap(), "record");
    flush(&backend);
    let errors = [
        handle.value(REVISION).err(),
        handle.values(&[REVISION], usize::MAX).err(),
        handle.value_lens(&[REVISION]).err(),
        handle.read().err(),
    ];
    for error in errors {
        assert!(matches!(error, Some(Error::WouldBlock)), "{error:?}");
    }
    backend.value(REVISION).unwrap();
    assert_eq!(handle.value(REVISION).unwrap().unwrap(), "record");
}

#[test]
#[cfg(debug_assertions)]
#[should_panic = "must not read the database file"]
fn file_read_on_a_marked_thread_fails_the_assertion() {
    let backend = with_one_row();
    flush(&backend);
    quorate_backend::forbid_file_reads();
    let _ = backend.value(REVISION);
}
