//! Snapshots that arrive complete, truncated or on a failing disk, or are dropped or replaced by a newer one.
use std::ffi::OsString;
use std::sync::mpsc::sync_channel;
use std::thread;
use std::time::Duration;

use quorate_backend::Backend;
use quorate_core::{BulkLoad, ImageError, rows_file};
use quorate_disk::{CrashPolicy, Disk, Fault, OperationKind, SimDisk};
use quorate_proto::raftpb::{Message, Snapshot, SnapshotMetadata};

use super::*;
use crate::data_dir::snapshot_dir::tests::{
    FIRST, Rows, SECOND, SNAP_DIR, SentFormat as SentForm, open, options, rows, state_of_leader,
    with_trailing_hash,
};
use crate::queue::InboxBatch;
use crate::storage::snapshot::parallel_load::bulk_load;

/// A member that receives snapshots on a simulated disk.
struct Fixture {
    disk: SimDisk,
    receiver: SnapshotReceiver,
}

impl Fixture {
    fn new() -> Self {
        let disk = SimDisk::new(1);
        let place = open(&disk).unwrap().place;
        let receiver = SnapshotReceiver::new(
            place,
            options().recovery,
            recovery::restore,
            Queue::default(),
            Workers::new(&Queue::default()),
            Metrics::new(),
        );
        Self { disk, receiver }
    }

    fn receive(&self, bytes: &[u8], index: u64) -> io::Result<(PathBuf, Option<LoadedKeys>)> {
        let mut arrival = IncomingSnapshot::new(&self.receiver);
        for piece in bytes.chunks(1_000) {
            arrival.append(piece)?;
        }
        arrival.persist(index)
    }

    /// Delivers a snapshot with a message for `index`, as the transport does. Returns what the raft loop gets.
    fn deliver(&self, bytes: &[u8], index: u64) -> Option<Box<ReceivedSnapshot>> {
        let (path, keys) = self.receive(bytes, FIRST).unwrap();
        let metadata = SnapshotMetadata {
            index: Some(index),
            ..SnapshotMetadata::default()
        };
        let message = Message {
            snapshot: Some(Snapshot {
                data: None,
                metadata: Some(metadata),
            }),
            ..Message::default()
        };
        self.receiver.receive(message, &path, keys);
        let mut taken = InboxBatch::default();
        let now = self.receiver.metrics.now();
        self.receiver
            .queue
            .wait_and_take(now, None, false, &mut taken);
        match taken.events.pop()? {
            Event::PeerSnapshot(snapshot) => Some(snapshot),
            _ => panic!("another event"),
        }
    }

    /// Returns the files of received databases.
    fn received_databases(&self) -> Vec<String> {
        let text = |name: &OsString| name.to_string_lossy().into_owned();
        let names = self.disk.read_dir(Path::new(SNAP_DIR)).unwrap();
        let names = names.iter().map(text);
        names.filter(|name| name.contains(".state.db")).collect()
    }

    fn rendered_metrics(&self) -> String {
        let mut text = quorate_metrics::TextEncoder::default();
        self.receiver.metrics.render(&mut text);
        text.finish()
    }

    /// Checks how many snapshots were synced, and how many of them were complete.
    fn assert_measured(&self, synced: u64, saved: u64) {
        let shown = self.rendered_metrics();
        for line in [
            format!("etcd_snap_db_fsync_duration_seconds_count {synced}"),
            format!("etcd_snap_db_save_total_duration_seconds_count {saved}"),
        ] {
            assert!(shown.lines().any(|shown| shown == line), "{line}");
        }
    }

    fn images(&self) -> usize {
        let names = self.disk.read_dir(Path::new(SNAP_DIR)).unwrap();
        let is_image = |name: &&OsString| name.to_string_lossy().contains(".snap.db");
        names.iter().filter(is_image).count()
    }

    /// Checks that nothing is left of received snapshots, and that no thread works on them.
    fn assert_clean(&self, what: &str) {
        assert_eq!(self.received_databases(), [""; 0], "{what}");
        assert_eq!(self.images(), 0, "{what}");
        assert_eq!(Arc::strong_count(&self.receiver.snapshot_dir), 1, "{what}");
    }
}

fn state(index: u64) -> (Rows, Vec<u8>) {
    state_of_leader(index, SentForm::Rows)
}

#[test]
fn row_snapshot_becomes_database_with_key_index_and_image_is_stored() {
    let fixture = Fixture::new();
    let (rows_sent, sent) = state(FIRST);
    let (path, keys) = fixture.receive(&sent, FIRST - 3).unwrap();
    assert_eq!(path, Path::new(SNAP_DIR).join(rows_file(FIRST)));
    let position = fixture
        .receiver
        .snapshot_dir
        .read_database_metadata(&path)
        .unwrap();
    assert_eq!(position.index, FIRST);
    let crashed: Arc<dyn Disk> = Arc::new(fixture.disk.crash(&CrashPolicy::KeepNone));
    let options = fixture.receiver.snapshot_dir.options;
    let backend = Backend::open(crashed, &path, options).unwrap();
    assert!(
        rows(&backend) == rows_sent,
        "durable before anybody is told"
    );
    assert!(keys.is_some());
    assert_eq!(fixture.images(), 0);

    let (_, image) = state_of_leader(SECOND, SentForm::Image);
    let (path, keys) = fixture.receive(&image, SECOND).unwrap();
    assert_eq!(path.parent(), Some(Path::new(SNAP_DIR)));
    assert!(fixture.disk.peek(&path).unwrap() == with_trailing_hash(&image));
    assert!(keys.is_none());
    assert_eq!(fixture.received_databases(), [rows_file(FIRST)]);
    fixture.assert_measured(2, 2);
}

#[test]
fn snapshot_install_counts_as_in_progress_until_it_is_finished() {
    let fixture = Fixture::new();
    let is_shown = |count: u8| {
        let line = format!("etcd_server_snapshot_apply_in_progress_total {count}");
        fixture
            .rendered_metrics()
            .lines()
            .any(|shown| shown == line)
    };
    fixture.receive(&state(FIRST).1, FIRST).unwrap();
    assert!(is_shown(0));
    fixture.receiver.install(FIRST, None);
    let mut taken = InboxBatch::default();
    let far = fixture.receiver.metrics.now() + Duration::from_secs(60);
    fixture
        .receiver
        .queue
        .wait_and_take(far, None, false, &mut taken);
    assert!(is_shown(1));
    let Some(Event::SnapshotInstalled(stores)) = taken.events.pop() else {
        panic!("not installed");
    };
    fixture.receiver.finish_install(*stores);
    assert!(is_shown(0));
}

#[test]
fn short_data_is_stored_as_image_and_unknown_row_format_is_rejected() {
    let fixture = Fixture::new();
    let mut arrival = fixture.receiver.create().unwrap();
    for piece in [&b"QUO"[..], b"", b"RR"] {
        arrival.append(piece).unwrap();
    }
    let path = arrival.keep(7).unwrap();
    assert_eq!(
        fixture.disk.peek(&path).unwrap(),
        with_trailing_hash(b"QUORR")
    );
    fixture.disk.remove_file(&path).unwrap();

    let (_, mut newer) = state(FIRST);
    newer[7] = 2;
    let refused = fixture.receive(&newer, FIRST).unwrap_err().to_string();
    assert!(refused.contains("in an unknown format"), "{refused}");
    fixture.assert_clean("another version");
}

#[test]
fn truncated_or_outdated_row_snapshot_is_rejected_before_ack() {
    let fixture = Fixture::new();
    let (_, sent) = state(FIRST);
    for cut in [7, 8, 100, sent.len() / 2, sent.len() - 1] {
        let refused = fixture
            .receive(&sent[..cut], FIRST)
            .unwrap_err()
            .to_string();
        assert!(refused.contains("cut short"), "{cut}: {refused}");
        fixture.assert_clean("cut short");
        let mut dropped = fixture.receiver.create().unwrap();
        dropped.append(&sent[..cut]).unwrap();
        drop(dropped);
        fixture.assert_clean("dropped");
    }
    let refused = fixture.receive(&sent, FIRST + 1).unwrap_err().to_string();
    assert!(refused.contains("older than its message"), "{refused}");
    fixture.assert_clean("too old");
    fixture.assert_measured(0, 0);
    fixture.receive(&sent, FIRST).unwrap();
    fixture.receive(&sent, FIRST).unwrap_err();
    fixture.assert_measured(2, 1);
}

#[test]
fn new_row_snapshot_aborts_earlier_row_snapshot_but_no_image() {
    let fixture = Fixture::new();
    let (_, first) = state(FIRST);
    let (_, second) = state(SECOND);
    let mut older = fixture.receiver.create().unwrap();
    older.append(&first[..first.len() / 2]).unwrap();
    let mut image = fixture.receiver.create().unwrap();
    image.append(&[0; 100]).unwrap();
    let mut newer = IncomingSnapshot::new(&fixture.receiver);
    newer.append(&second[..100]).unwrap();
    let ended = older.append(&first[first.len() / 2..]).unwrap_err();
    assert!(ended.to_string().contains("another snapshot"), "{ended}");
    drop(older);
    newer.append(&second[100..]).unwrap();
    let (_, keys) = newer.persist(SECOND).unwrap();
    assert_eq!(fixture.received_databases(), [rows_file(SECOND)]);
    assert!(fixture.receiver.if_newest(keys.unwrap()).is_some());
    image.append(b"more").unwrap();
    assert!(image.keep(9).is_ok(), "images do not mind");
}

#[test]
fn key_index_is_used_only_with_its_own_database() {
    let fixture = Fixture::new();
    let (_, first_bytes) = state(FIRST);
    let (_, second_bytes) = state(SECOND);
    let first = fixture.deliver(&first_bytes, FIRST).unwrap();

    // A second transfer of the same index must not replace the database, to which the first key index belongs.
    let error = fixture
        .receive(&first_bytes, FIRST)
        .unwrap_err()
        .to_string();
    assert!(error.contains(&rows_file(FIRST)), "{error}");
    assert_eq!(fixture.received_databases(), [rows_file(FIRST)]);

    // After a newer snapshot, only the key index of that one is valid.
    let second = fixture.deliver(&second_bytes, SECOND).unwrap();
    assert_eq!(second.message.snapshot_index(), SECOND);
    assert!(fixture.receiver.if_newest(first.keys.unwrap()).is_none());
    assert!(fixture.receiver.if_newest(second.keys.unwrap()).is_some());

    // A discarded database loses its name at once. Another thread removes the file.
    fixture.receiver.discard_received(SECOND);
    assert!(!fixture.received_databases().contains(&rows_file(SECOND)));
    while fixture.received_databases() != [rows_file(FIRST)] {
        thread::yield_now();
    }

    // A message with a newer index than its snapshot is rejected, and the received file is removed.
    assert!(fixture.deliver(&second_bytes, SECOND + 1).is_none());
    assert_eq!(fixture.received_databases(), [rows_file(FIRST)]);
}

#[test]
fn disk_fault_at_any_operation_leaves_durable_database_or_none() {
    let (rows_sent, sent) = state(FIRST);
    for fault in [Fault::Fail, Fault::NoSpace] {
        let mut refused = 0;
        for at in test_size::sample(29, 0..) {
            let fixture = Fixture::new();
            fixture.disk.inject(fixture.disk.operations() + at, fault);
            let arrived = fixture.receive(&sent, FIRST);
            let was_hit = fixture.disk.operations() > at;
            fixture.disk.clear_faults();
            if let Ok((path, _)) = &arrived {
                let crashed: Arc<dyn Disk> = Arc::new(fixture.disk.crash(&CrashPolicy::KeepNone));
                let options = fixture.receiver.snapshot_dir.options;
                let backend = Backend::open(crashed, path, options).unwrap();
                assert!(rows(&backend) == rows_sent, "{fault:?} at {at}");
            } else {
                refused += 1;
                fixture.assert_clean("after a fault");
            }
            if arrived.is_ok() && at > 200 || !was_hit {
                break;
            }
        }
        assert!(refused > test_size::pick(0, 10), "{refused}");
    }
}

#[test]
fn failed_sync_during_bulk_load_makes_database_unusable() {
    let fixture = Fixture::new();
    let place = &fixture.receiver.snapshot_dir;
    let (_, sent) = state(FIRST);
    let mut reader = RowDecoder::default();
    reader.push(&sent);
    assert!(reader.next_batch().unwrap().is_none());
    let (all, _) = reader.finish().unwrap();
    let filling = BulkLoad::begin(&place.disk, &place.snap_dir, 1, place.options).unwrap();
    fixture
        .disk
        .set_rate(OperationKind::Sync, Fault::Fail, 1_000_000);
    let (to_filler, batches) = sync_channel(all.len());
    for row in all {
        to_filler.send(vec![row]).unwrap();
    }
    drop(to_filler);
    let failed = bulk_load(&filling, &fixture.receiver.recovery.kv, &batches).unwrap_err();
    assert!(
        matches!(
            &failed,
            ImageError::Backend(quorate_backend::Error::Io { .. })
        ),
        "the reason is the disk: {failed}"
    );
    fixture.disk.clear_faults();
    // A successful sync now says nothing about the earlier writes.
    filling.backend().begin_apply(FIRST, 3).commit(0);
    filling.backend().freeze().unwrap().run().unwrap_err();
}
