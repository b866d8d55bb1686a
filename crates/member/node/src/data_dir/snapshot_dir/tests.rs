//! Installation of received snapshots, with a power cut before each operation of the disk. This covers a start right
//! after an installation, and two snapshots in a row.
use std::collections::BTreeMap;
use std::io::Read as _;
use std::ops::Bound;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use prost::Message as _;
use quorate_backend::{Backend, Revision, Table};
use quorate_core::Sequential;
use quorate_core::{
    BboltEncoder, BulkLoad, CONF_STATE_KEY, ImageHash, RowDecoder, RowEncoder, image_file,
};
use quorate_disk::{CrashPolicy, Disk, SimDisk};
use quorate_proto::mvccpb::KeyValue;
use quorate_proto::raftpb::{ConfChange, ConfState, Snapshot as RaftSnapshot, SnapshotMetadata};
use quorate_snap::{Snapshot, SnapshotId};
use quorate_wal::{Batch, HardState, SnapshotMark};

use super::*;
use crate::data_dir::bootstrap::{self, Opened, Options, Start};
use crate::data_dir::recovery;
use crate::queue::Queue;
use crate::report::metrics::Metrics;
use crate::storage::snapshot::SnapshotReceiver;

pub(crate) const SNAP_DIR: &str = "/data/member/snap";
const OLD: u64 = 1;
pub(crate) const FIRST: u64 = 50;
pub(crate) const SECOND: u64 = 70;
const TERM: u64 = 3;
const LEARNER: u64 = 9;
/// Rows in a snapshot, enough for several pages.
const ROWS: i64 = 60;

pub(crate) type Rows = Vec<(Table, Bytes, Bytes)>;

pub(crate) fn options() -> Options {
    Options {
        data_dir: "/data".into(),
        wal_dir: None,
        start: Start::new_cluster([("a", vec!["http://a:1".to_owned()])], "token", "a"),
        alone: false,
        wal: quorate_wal::Options {
            segment_bytes: 1 << 15,
            ..quorate_wal::Options::default()
        },
        backend: quorate_backend::Options {
            page_cache_bytes: 1 << 20,
            value_cache_bytes: 1 << 16,
            ..quorate_backend::Options::default()
        },
        recovery: recovery::Options {
            kv: quorate_mvcc::Options::default(),
            lease: quorate_lease::Options {
                min_ttl_s: 1,
                revoke_retry_ms: 1_000,
                ..quorate_lease::Options::default()
            },
            auth: quorate_auth::Options {
                bcrypt_cost: 4,
                token_provider: quorate_auth::TokenProvider::Noop,
            },
            max_learners: 1,
        },
    }
}

pub(crate) fn open(disk: &SimDisk) -> Result<Opened, bootstrap::Error> {
    let disk: Arc<dyn Disk> = Arc::new(disk.clone());
    bootstrap::open(&disk, &options(), recovery::restore)
}

fn own() -> u64 {
    options().start.identity().unwrap().member_id
}

/// Configuration in all snapshots.
fn conf_state() -> ConfState {
    ConfState {
        voters: vec![own()],
        learners: vec![LEARNER],
        auto_leave: Some(false),
        ..ConfState::default()
    }
}

/// Applies an entry to a backend. The state after it differs from that of any other entry.
fn apply(backend: &Backend, index: u64, term: u64) {
    let mut txn = backend.begin_apply(index, term);
    let first = i64::try_from(index).unwrap() * 100;
    for main in first..first + ROWS {
        let record = KeyValue {
            key: format!("k{}", main % 20).into(),
            value: vec![u8::try_from(index).unwrap(); 300].into(),
            create_revision: main,
            mod_revision: main,
            version: 1,
            ..KeyValue::default()
        };
        let record = Bytes::from(record.encode_to_vec());
        txn.put_revision(Revision::new(main, 0), false, record);
    }
    let member = |id: u64| format!(r#"{{"id":{id},"peerURLs":["http://p:{id}"]"#);
    let voter = member(own()) + "}";
    let learner = member(LEARNER) + r#","isLearner":true}"#;
    txn.put(
        Table::Members,
        format!("{:x}", own()).as_bytes(),
        voter.into(),
    );
    txn.put(
        Table::Members,
        format!("{LEARNER:x}").as_bytes(),
        learner.into(),
    );
    // `etcdutl` leaves this row of an older cluster when it restores a backup.
    let conf_state = Bytes::from_static(br#"{"voters":[1,2,3],"auto_leave":false}"#);
    txn.put(Table::Meta, CONF_STATE_KEY, conf_state);
    // Each start writes this row if it is missing.
    let auth_revision = Bytes::copy_from_slice(&1_u64.to_be_bytes());
    txn.put(Table::Auth, b"authRevision", auth_revision);
    txn.commit(index * 7);
    backend.freeze().unwrap().run().unwrap();
}

pub(crate) fn rows(backend: &Backend) -> Rows {
    let txn = backend.read().unwrap();
    let of = |table| {
        let rows = txn.scan(table, Bound::Unbounded, 10_000).unwrap();
        rows.into_iter()
            .map(move |(key, value)| (table, key, value))
    };
    Table::ALL.into_iter().flat_map(of).collect()
}

/// Format in which a snapshot is sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SentFormat {
    Image,
    Rows,
}

/// Returns the rows of the leader's database at an index, and the bytes that the leader sends for it.
pub(crate) fn state_of_leader(index: u64, form: SentFormat) -> (Rows, Vec<u8>) {
    let disk: Arc<dyn Disk> = Arc::new(SimDisk::new(2));
    disk.create_dir_all(Path::new("/leader")).unwrap();
    let path = Path::new("/leader/db");
    let backend = Backend::open(disk, path, options().backend).unwrap();
    apply(&backend, index, TERM);
    let mut sent = Vec::new();
    let txn = backend.read().unwrap();
    let read = match form {
        SentFormat::Image => BboltEncoder::open_for_member(txn)
            .unwrap()
            .read_to_end(&mut sent),
        SentFormat::Rows => RowEncoder::new(txn).read_to_end(&mut sent),
    };
    read.unwrap();
    (rows(&backend), sent)
}

/// Returns an image as it is stored.
pub(crate) fn with_trailing_hash(image: &[u8]) -> Vec<u8> {
    [image, &ImageHash::of(image)].concat()
}

/// A member with an old state, the snapshots that it receives, and all states that it may have after a crash.
struct Fixture {
    /// Disk of a member with an old state.
    disk: SimDisk,
    states: BTreeMap<u64, Rows>,
    form: SentFormat,
    /// Bytes that the leader sent for each snapshot.
    sent: BTreeMap<u64, Vec<u8>>,
}

impl Fixture {
    fn new(form: SentFormat) -> Self {
        let disk = SimDisk::new(1);
        let opened = open(&disk).unwrap();
        apply(&opened.stores.backend, OLD, 1);
        let mut states = BTreeMap::from([(OLD, rows(&opened.stores.backend))]);
        let mut sent = BTreeMap::new();
        drop(opened);
        for index in [FIRST, SECOND] {
            let (rows, bytes) = state_of_leader(index, form);
            states.insert(index, rows);
            sent.insert(index, bytes);
        }
        Self {
            disk: disk.crash(&CrashPolicy::KeepAll),
            states,
            form,
            sent,
        }
    }

    /// Starts a member and installs the snapshots, one after the other, as the raft loop does. The power fails before
    /// operation `off_at`. Returns the disk, the index of the newest snapshot whose mark is durable, and the result.
    fn install(&self, off_at: Option<u64>) -> (SimDisk, u64, Result<(), String>) {
        let disk = self.disk.crash(&CrashPolicy::KeepAll);
        let mut opened = open(&disk).unwrap();
        let path = |index: u64| Path::new(SNAP_DIR).join(image_file(index));
        // The second image arrives before the first is installed. The leader's messages have an older index than the
        // images.
        for (index, image) in self.sent.iter().filter(|_| self.form == SentFormat::Image) {
            disk.poke(&path(index - 3), with_trailing_hash(image))
                .unwrap();
        }
        if let Some(off_at) = off_at {
            disk.power_off_at(disk.operations() + off_at);
        }
        let receiver = SnapshotReceiver::new(
            opened.place.clone(),
            options().recovery,
            recovery::restore,
            Queue::default(),
            crate::tasks::Workers::new(&Queue::default()),
            Metrics::new(),
        );
        let mut arrived = BTreeMap::new();
        if self.form == SentFormat::Rows {
            for (index, state) in &self.sent {
                match receive(&opened.place, *index, state) {
                    Ok(path) => arrived.insert(*index, path),
                    Err(why) => return (disk, OLD, Err(why)),
                };
            }
        }
        let mut marked = OLD;
        let result = self.sent.keys().try_for_each(|index| {
            let mut message = message_of(*index - 3);
            let stored = arrived.get(index).cloned();
            let image = stored.unwrap_or_else(|| path(*index - 3));
            receiver.snapshot_dir.match_metadata(&mut message, &image)?;
            assert_eq!(message.snapshot_index(), *index);
            let metadata = message.snapshot.unwrap().metadata.unwrap();
            assert_eq!(metadata.conf_state.unwrap(), conf_state());
            save(&mut opened, *index)?;
            marked = *index;
            let stores = receiver.restore(*index, None).map_err(|e| e.to_string())?;
            assert_eq!(stores.backend.applied().index, *index);
            assert_eq!(stores.backend.applied().digest, *index * 7);
            opened.stores = stores;
            Ok(())
        });
        (disk, marked, result)
    }

    /// Starts a member after a crash. It must have the state of the newest mark, or a newer one whose installation was
    /// in progress.
    fn check(&self, disk: &SimDisk, marked: u64) {
        let opened = open(disk).unwrap();
        let backend = &opened.stores.backend;
        let index = backend.durable().index;
        assert!(index >= marked, "{index} after the mark of {marked}");
        let found = rows(backend);
        let expected = self.states.get(&index).expect("a state");
        let other: Vec<_> = found.iter().filter(|row| !expected.contains(row)).collect();
        let missing: Vec<_> = expected.iter().filter(|row| !found.contains(row)).collect();
        assert!(
            other.is_empty() && missing.is_empty(),
            "{index}: {other:?} instead of {missing:?}"
        );
        let names = disk.read_dir(Path::new(SNAP_DIR)).unwrap();
        for name in names {
            let name = name.to_string_lossy().into_owned();
            let is_known = name == "quorate.db" || name.ends_with(".snap");
            assert!(is_known, "{name} is left over");
        }
        assert_eq!(opened.log.snapshot.index.max(OLD), index);
    }
}

/// Builds a database from the rows of a snapshot.
fn receive(place: &SnapshotDir, number: u64, state: &[u8]) -> Result<PathBuf, String> {
    let text = |e: ImageError| e.to_string();
    let filling = BulkLoad::begin(&place.disk, &place.snap_dir, number, place.options);
    let filling = filling.map_err(text)?;
    let mut reader = RowDecoder::default();
    reader.push(state);
    while let Some(rows) = reader.next_batch().map_err(text)? {
        filling.append(&rows).map_err(text)?;
    }
    let (rows, state) = reader.finish().map_err(text)?;
    filling.append(&rows).map_err(text)?;
    filling.persist(state).map_err(text)
}

fn message_of(index: u64) -> Message {
    Message {
        snapshot: Some(RaftSnapshot {
            data: None,
            metadata: Some(SnapshotMetadata {
                conf_state: None,
                index: Some(index),
                term: Some(TERM),
            }),
        }),
        ..Message::default()
    }
}

/// Saves the file of a snapshot, and writes its mark to the log.
fn save(opened: &mut Opened, index: u64) -> Result<(), String> {
    let id = SnapshotId { term: TERM, index };
    let snapshot = Snapshot {
        id,
        body: Bytes::from_static(b"body"),
    };
    let saved = opened.snapshotter.save(&snapshot);
    saved.map_err(|e| e.to_string())?;
    let batch = Batch {
        hard_state: Some(HardState {
            term: TERM,
            vote: 0,
            commit: index,
        }),
        snapshot: Some(SnapshotMark { index, term: TERM }),
        ..Batch::default()
    };
    let _synced = opened.wal.append(&[batch]).map_err(|e| e.to_string())?;
    Ok(())
}

#[test]
fn flipped_bit_in_stored_image_is_detected_and_changes_nothing() {
    let fixture = Fixture::new(SentFormat::Image);
    let (index, image) = fixture.sent.first_key_value().unwrap();
    let good = with_trailing_hash(image);
    for position in (0..good.len()).step_by(good.len() / 50) {
        let disk = fixture.disk.crash(&CrashPolicy::KeepAll);
        let opened = open(&disk).unwrap();
        let mut bad = good.clone();
        bad[position] ^= 1 << (position % 8);
        let path = Path::new(SNAP_DIR).join(image_file(*index));
        disk.poke(&path, bad).unwrap();
        let before = rows(&opened.stores.backend);
        assert!(
            opened.place.install(*index, &mut Sequential).is_err(),
            "byte {position}"
        );
        drop(opened);
        assert_eq!(rows(&open(&disk).unwrap().stores.backend), before);
    }
}

#[test]
fn power_loss_at_any_install_operation_leaves_one_complete_state() {
    for form in [SentFormat::Image, SentFormat::Rows] {
        crash_at_every_operation(&Fixture::new(form));
    }
}

#[test]
fn conf_state_after_install_comes_from_member_rows_of_snapshot() {
    for form in [SentFormat::Image, SentFormat::Rows] {
        let (disk, _, done) = Fixture::new(form).install(None);
        done.unwrap();
        let opened = open(&disk.crash(&CrashPolicy::KeepNone)).unwrap();
        assert_eq!(opened.log.conf_state, conf_state());

        let disk: Arc<dyn Disk> = Arc::new(disk.crash(&CrashPolicy::KeepNone));
        let alone = Options {
            alone: true,
            ..options()
        };
        let log = bootstrap::open(&disk, &alone, recovery::restore)
            .unwrap()
            .log;
        let removed = log.entries.iter().map(|e| {
            let change = ConfChange::decode(e.data.clone()).unwrap();
            change.node_id()
        });
        assert_eq!(removed.collect::<Vec<_>>(), [LEARNER]);
    }
}

fn crash_at_every_operation(fixture: &Fixture) {
    let (disk, marked, done) = fixture.install(None);
    done.unwrap();
    fixture.check(&disk.crash(&CrashPolicy::KeepNone), marked);
    let mut found = BTreeMap::new();
    for off_at in test_size::sample(37, 0..) {
        let (disk, marked, done) = fixture.install(Some(off_at));
        *found.entry(marked).or_insert(0) += 1;
        for policy in [CrashPolicy::KeepNone, CrashPolicy::Seeded(off_at)] {
            fixture.check(&disk.crash(&policy), marked);
        }
        if done.is_ok() {
            break;
        }
    }
    // The crashes have reached all stages.
    assert!(
        (test_size::pick(2, 3)..=3).contains(&found.len()),
        "{found:?}"
    );
}

#[test]
fn power_loss_while_start_finishes_install_leaves_new_state() {
    for form in [SentFormat::Image, SentFormat::Rows] {
        crash_start_at_every_operation(&Fixture::new(form));
    }
}

fn crash_start_at_every_operation(fixture: &Fixture) {
    // This is the first operation after which the mark of the second snapshot is durable. Its image is installed by the
    // next start.
    let (disk, ..) = test_size::sample(3, 0..)
        .map(|off_at| fixture.install(Some(off_at)))
        .find(|(_, marked, _)| *marked == SECOND)
        .unwrap();
    for off_at in test_size::sample(37, 0..) {
        let again = disk.crash(&CrashPolicy::KeepNone);
        again.power_off_at(off_at);
        let is_open = open(&again).is_ok();
        for policy in [CrashPolicy::KeepNone, CrashPolicy::Seeded(off_at)] {
            fixture.check(&again.crash(&policy), SECOND);
        }
        if is_open {
            break;
        }
    }
}
