//! Tests of snapshot formats, and of the delivery of stored snapshots.
use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex};

use quorate_transport::{SnapshotFile, SnapshotStore};

use crate::member::{TestMember, config, link, runtime, snapshot, wait, wait_for_quorate};

/// Image store that rejects all images while the flag is true.
struct RejectingStore(Arc<AtomicBool>);

impl SnapshotStore for RejectingStore {
    fn create(&self) -> io::Result<Box<dyn SnapshotFile>> {
        if self.0.load(Ordering::Relaxed) {
            return Err(io::Error::other("a form that is not known"));
        }
        Ok(Box::new(DiscardedImage))
    }
}

struct DiscardedImage;

impl SnapshotFile for DiscardedImage {
    fn append(&mut self, _: &[u8]) -> io::Result<()> {
        Ok(())
    }

    fn keep(self: Box<Self>, index: u64) -> io::Result<PathBuf> {
        Ok(format!("/{index}").into())
    }
}

#[test]
fn peer_that_rejected_row_snapshot_gets_image_next() {
    let runtime = runtime();
    let is_rejecting = Arc::new(AtomicBool::new(true));
    let one = TestMember::start(&runtime, config(1));
    let store = Arc::new(RejectingStore(Arc::clone(&is_rejecting)));
    let two = TestMember::start_with(&runtime, config(2), Some(store));
    link(&runtime, &one, &two);
    wait_for_quorate(&runtime, &one, 2);
    *one.images.bytes.lock().unwrap() = 300_000;
    let mut index = 3;
    let mut send = |ok: bool| {
        is_rejecting.store(!ok, Ordering::Relaxed);
        one.received(|h| h.snapshots_sent.clear());
        one.send(vec![snapshot(1, 2, index)]);
        wait(&runtime, "the end of a snapshot", || {
            one.received(|h| h.snapshots_sent == [(2, ok)])
        });
        index += 1;
        one.images.opened_for_quorate.lock().unwrap().pop().unwrap()
    };
    let rows_allowed = [true, false, true, false, false, true].map(&mut send);
    assert_eq!(rows_allowed, [true, true, false, true, false, false]);
    assert!(send(true), "as before, after one that arrived");
    let images = one.images.images_for_quorate.load(Ordering::Relaxed);
    assert_eq!(images, 3, "it is known for whom they are");
}

#[test]
fn members_without_checksums_get_snapshots_as_images() {
    let runtime = runtime();
    let mut of_others = config(1);
    of_others.checksums = false;
    let one = TestMember::start(&runtime, of_others);
    let two = TestMember::start(&runtime, config(2));
    link(&runtime, &one, &two);
    for (from, to) in [(&one, &two), (&two, &one)] {
        *from.images.bytes.lock().unwrap() = 100_000;
        from.send(vec![snapshot(from.id, to.id, 3)]);
        wait(&runtime, "it arrives", || {
            from.received(|h| h.snapshots_sent == [(to.id, true)])
        });
        assert_eq!(*from.images.opened_for_quorate.lock().unwrap(), [false]);
    }
}

/// Image store that waits for the test before it makes an image durable.
struct SlowStore {
    keeping: Mutex<Option<(Sender<()>, Receiver<()>)>>,
}

struct SlowImage(Sender<()>, Receiver<()>);

impl SnapshotStore for SlowStore {
    fn create(&self) -> io::Result<Box<dyn SnapshotFile>> {
        let (began, may_end) = self.keeping.lock().unwrap().take().unwrap();
        Ok(Box::new(SlowImage(began, may_end)))
    }
}

impl SnapshotFile for SlowImage {
    fn append(&mut self, _: &[u8]) -> io::Result<()> {
        Ok(())
    }

    fn keep(self: Box<Self>, index: u64) -> io::Result<PathBuf> {
        self.0.send(()).unwrap();
        self.1.recv().unwrap();
        Ok(format!("/{index}").into())
    }
}

#[test]
fn stored_snapshot_is_delivered_after_its_sender_stopped() {
    let runtime = runtime();
    let (began, has_begun) = channel();
    let (end, may_end) = channel();
    let store = Arc::new(SlowStore {
        keeping: Mutex::new(Some((began, may_end))),
    });
    let one = TestMember::start(&runtime, config(1));
    let two = TestMember::start_with(&runtime, config(2), Some(store));
    link(&runtime, &one, &two);
    *one.images.bytes.lock().unwrap() = 100_000;
    one.send(vec![snapshot(1, 2, 3)]);
    wait(&runtime, "all of it is there", || {
        has_begun.try_recv().is_ok()
    });
    one.transport.stop();
    wait(&runtime, "nobody waits for the answer", || {
        two.metrics(1).snapshots_being_received == 0
    });
    assert_eq!(two.received(|h| h.snapshots.len()), 0);
    end.send(()).unwrap();
    wait(&runtime, "raft is told", || {
        two.received(|h| h.snapshots.len() == 1)
    });
}
