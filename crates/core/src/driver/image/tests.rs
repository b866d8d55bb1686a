use std::io::Read as _;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use prost::Message as _;
use quorate_backend::{Applied, Backend, Options, Revision, Table};
use quorate_disk::{CrashPolicy, Disk, OpenMode, OperationKind, SimDisk, read_exact_at};
use quorate_proto::{leasepb::Lease, mvccpb::KeyValue};
use quorate_snap::{ImageHash, ImageReader, Snapshotter};
use quorate_wal::Wal;

use super::*;

const IMAGE: &str = "/backup";

pub(super) fn new_disk() -> Arc<dyn Disk> {
    let disk = SimDisk::new(3);
    disk.create_dir_all(Path::new("/data")).unwrap();
    Arc::new(disk)
}

fn open(disk: &Arc<dyn Disk>, path: &str) -> Backend {
    Backend::open(Arc::clone(disk), Path::new(path), Options::default()).unwrap()
}

/// Creates a backend with rows in every table. The last ones are not flushed.
pub(super) fn sample(disk: &Arc<dyn Disk>) -> Backend {
    let backend = open(disk, "/data/db");
    for index in 5..305_u64 {
        let mut txn = backend.begin_apply(index, 2);
        let main = i64::try_from(index).unwrap();
        let record = KeyValue {
            key: format!("k{}", index % 50).into(),
            value: vec![7; usize::try_from(index * index % 7_000).unwrap()].into(),
            ..KeyValue::default()
        };
        let record = Bytes::from(record.encode_to_vec());
        txn.put_revision(Revision::new(main, 0), false, record.clone());
        txn.put_revision(Revision::new(main, 1), index % 3 == 0, record);
        let lease = Lease {
            id: main,
            ttl: 60,
            ..Lease::default()
        };
        txn.put(
            Table::Lease,
            &main.to_be_bytes(),
            lease.encode_to_vec().into(),
        );
        if index == 300 {
            let put = |txn: &mut quorate_backend::ApplyTxn,
                       table,
                       key: &'static [u8],
                       value: &'static [u8]| {
                txn.put(table, key, Bytes::from_static(value));
            };
            put(&mut txn, Table::Meta, b"storageVersion", b"3.7.0");
            put(
                &mut txn,
                Table::Meta,
                b"confState",
                br#"{"voters":[9],"auto_leave":false}"#,
            );
            put(
                &mut txn,
                Table::Members,
                b"9",
                br#"{"id":9,"peerURLs":["http://old:1"],"name":"old"}"#,
            );
            put(&mut txn, Table::MembersRemoved, b"8", b"removed");
            put(&mut txn, Table::Cluster, b"clusterVersion", b"3.7.0");
            put(&mut txn, Table::Auth, b"authEnabled", b"\x01");
            put(&mut txn, Table::AuthRoles, b"r", b"\x0a\x01r");
            put(&mut txn, Table::AuthUsers, b"u", b"\x0a\x01u");
            put(&mut txn, Table::Alarm, b"\x08\x09\x10\x01", b"");
        }
        txn.commit(index * 11);
        if index == 200 {
            backend.freeze().unwrap().run().unwrap();
        }
    }
    backend
}

fn export(backend: &Backend) -> Vec<u8> {
    let mut stream = BboltEncoder::open(backend.read().unwrap()).unwrap();
    let mut image = Vec::new();
    stream.read_to_end(&mut image).unwrap();
    assert_eq!(u64::try_from(image.len()).unwrap(), stream.image_bytes());
    image
}

fn append_hash(image: &[u8]) -> Vec<u8> {
    let mut hash = ImageHash::default();
    hash.update(image);
    [image, &hash.finish()].concat()
}

fn store(disk: &dyn Disk, bytes: &[u8]) {
    let file = disk.open(Path::new(IMAGE), OpenMode::CreateOrOpen).unwrap();
    file.set_len(0).unwrap();
    file.write_all_at(bytes, 0).unwrap();
}

pub(super) fn all_rows(backend: &Backend) -> Vec<(Table, Bytes, Bytes)> {
    let txn = backend.read().unwrap();
    Table::ALL
        .into_iter()
        .flat_map(|table| {
            let rows = txn.scan(table, std::ops::Bound::Unbounded, 10_000).unwrap();
            rows.into_iter()
                .map(move |(key, value)| (table, key, value))
        })
        .collect()
}

#[test]
fn imported_image_creates_equal_backend() {
    let disk = new_disk();
    let backend = sample(&disk);
    let image = export(&backend);
    assert_eq!(export(&backend), image);
    store(&*disk, &image);
    let reader = ImageReader::open(&*disk, Path::new(IMAGE)).unwrap();
    let facts = check_image(&reader).unwrap();
    let copy = open(&disk, "/data/copy");
    assert_eq!(
        import_image(&reader, &copy, Import::default(), &mut Sequential).unwrap(),
        facts
    );
    assert_eq!((facts.consistent_index, facts.term), (304, 2));
    assert_eq!(facts.revision, Revision::new(304, 1));
    let expected = Applied {
        index: 304,
        term: 2,
        digest: 0,
    };
    assert_eq!(copy.durable(), expected);
    assert!(all_rows(&copy) == all_rows(&backend));
    assert_eq!(export(&copy), image);
}

#[test]
fn image_of_empty_backend_has_all_buckets() {
    let disk = new_disk();
    store(&*disk, &export(&open(&disk, "/data/db")));
    let reader = ImageReader::open(&*disk, Path::new(IMAGE)).unwrap();
    assert_eq!(reader.buckets().count(), Table::COUNT);
    assert_eq!(check_image(&reader).unwrap(), SnapshotInfo::default());
}

#[test]
fn images_with_invalid_rows_are_rejected() {
    let cases: [(Table, &[u8], &[u8]); 8] = [
        (Table::Meta, b"storageVersion", b"3.9.0"),
        (Table::Meta, b"storageVersion", b"new"),
        (Table::Meta, b"confState", b"{"),
        (Table::Lease, b"1234567", b""),
        (Table::Members, b"9", b"[]"),
        (Table::MembersRemoved, b"x", b"removed"),
        (Table::AuthUsers, b"u", b"\x0a\x09"),
        (Table::Alarm, b"\x08", b""),
    ];
    for (table, key, value) in cases {
        let disk = new_disk();
        let backend = open(&disk, "/data/db");
        let mut txn = backend.begin_apply(1, 1);
        txn.put(table, key, Bytes::from_static(value));
        txn.commit(0);
        store(&*disk, &export(&backend));
        let reader = ImageReader::open(&*disk, Path::new(IMAGE)).unwrap();
        let error = check_image(&reader).unwrap_err();
        let newer = matches!(error, ImageError::NewerStorage(_));
        assert!(newer || matches!(error, ImageError::Row { .. }), "{error}");
        assert_eq!(newer, value == b"3.9.0");
    }
}

fn restore_of_three(name: &str) -> RestoreConfig {
    let member = |name: &str, port: u16| InitialMember {
        name: name.to_owned(),
        peer_urls: vec![format!("http://127.0.0.1:{port}")],
    };
    RestoreConfig {
        backup: IMAGE.into(),
        data_dir: "/new/dir".into(),
        name: name.to_owned(),
        members: vec![member("a", 1), member("b", 2), member("c", 3)],
        token: "token".to_owned(),
        ..RestoreConfig::default()
    }
}

#[test]
fn restored_backup_has_new_members_and_old_data() {
    let disk = new_disk();
    let old = sample(&disk);
    store(&*disk, &append_hash(&export(&old)));
    let restore = restore_of_three("b");
    let restored = restore_backup(&disk, &restore, &mut Sequential).unwrap();
    assert_eq!(restored.revision, 304);

    let backend = open(&disk, "/new/dir/member/snap/quorate.db");
    let identity = backend.identity().unwrap();
    assert_eq!(identity.member_id, restored.member_id.0);
    assert_eq!(identity.cluster_id, restored.cluster_id.0);
    assert_eq!((backend.durable().index, backend.durable().term), (3, 1));
    let is_kept = |row: &(Table, Bytes, Bytes)| {
        !matches!(row.0, Table::Members | Table::MembersRemoved | Table::Meta)
    };
    let kept =
        |backend: &Backend| -> Vec<_> { all_rows(backend).into_iter().filter(is_kept).collect() };
    assert!(kept(&backend) == kept(&old));
    let cluster = crate::Cluster::restore(&backend, 1).unwrap();
    let mut names: Vec<&str> = cluster.members().map(|member| &member.name[..]).collect();
    names.sort_unstable();
    assert_eq!(names, ["a", "b", "c"]);
    let txn = backend.read().unwrap();
    assert_eq!(txn.get(Table::MembersRemoved, b"8").unwrap(), None);
    assert_eq!(
        txn.get(Table::Meta, b"storageVersion").unwrap().unwrap(),
        "3.7.0"
    );

    let wal_dir = Path::new("/new/dir/member/wal");
    let options = quorate_wal::Options::default();
    let (_wal, recovered) = Wal::open(Arc::clone(&disk), wal_dir, options).unwrap();
    assert_eq!(recovered.identity.member_id, restored.member_id.0);
    assert_eq!(recovered.snapshot.unwrap().index, 3);
    assert_eq!(
        (recovered.hard_state.term, recovered.hard_state.commit),
        (1, 3)
    );
    assert_eq!(recovered.entries, []);
    let snap_identity = quorate_snap::Identity {
        cluster_id: identity.cluster_id,
        member_id: identity.member_id,
    };
    let snapshotter = Snapshotter::open(
        Arc::clone(&disk),
        Path::new("/new/dir/member/snap"),
        snap_identity,
    )
    .unwrap();
    let snapshot = snapshotter.load_newest().unwrap().snapshot.unwrap();
    assert_eq!((snapshot.id.term, snapshot.id.index), (1, 3));
    assert!(matches!(
        restore_backup(&disk, &restore, &mut Sequential),
        Err(ImageError::NotEmpty(_))
    ));
}

#[test]
fn restore_writes_bumped_revision_and_marks_it_compacted() {
    let disk = new_disk();
    store(&*disk, &export(&sample(&disk)));
    let mut restore = restore_of_three("a");
    restore.skip_hash_check = true;
    restore.bump_revision = Some(1_000);
    restore.wal_dir = Some("/log/here".into());
    assert_eq!(
        restore_backup(&disk, &restore, &mut Sequential)
            .unwrap()
            .revision,
        1_304
    );
    let backend = open(&disk, "/new/dir/member/snap/quorate.db");
    let newest = Revision::new(1_304, 0);
    assert_eq!(backend.value(newest).unwrap().unwrap(), "");
    let mark = backend
        .read()
        .unwrap()
        .get(Table::Meta, b"scheduledCompactRev")
        .unwrap()
        .unwrap();
    assert_eq!(mark, newest.table_key(false).as_bytes());
    assert!(disk.exists(Path::new("/log/here")).unwrap());
    restore.data_dir = "/other".into();
    assert!(matches!(
        restore_backup(&disk, &restore, &mut Sequential),
        Err(ImageError::WalDirExists(_))
    ));
    restore.wal_dir = None;
    restore.bump_revision = Some(u64::MAX);
    assert!(matches!(
        restore_backup(&disk, &restore, &mut Sequential),
        Err(ImageError::RevisionOverflow)
    ));
    restore.name = "x".to_owned();
    assert!(matches!(
        restore_backup(&disk, &restore, &mut Sequential),
        Err(ImageError::UnknownMember(_))
    ));
}

#[test]
fn restore_treats_directory_with_only_lost_found_as_empty() {
    let disk = new_disk();
    store(&*disk, &export(&sample(&disk)));
    let mut restore = restore_of_three("a");
    restore.skip_hash_check = true;
    restore.wal_dir = Some("/log".into());
    for dir in [restore.data_dir.as_path(), Path::new("/log")] {
        disk.create_dir_all(&dir.join("lost+found")).unwrap();
    }
    restore_backup(&disk, &restore, &mut Sequential).unwrap();
    assert_eq!(
        disk.read_dir(&restore.data_dir).unwrap(),
        ["lost+found", "member"]
    );
    assert!(Wal::exists(&*disk, Path::new("/log")).unwrap());
}

#[test]
fn restore_that_is_interrupted_in_its_check_leaves_a_mark() {
    let sim = SimDisk::new(3);
    let disk: Arc<dyn Disk> = Arc::new(sim.clone());
    store(&*disk, &append_hash(&export(&sample(&new_disk()))));
    let restore = restore_of_three("a");
    sim.power_off_before(OperationKind::Read, 0);
    restore_backup(&disk, &restore, &mut Sequential).unwrap_err();
    let after = sim.crash(&CrashPolicy::KeepNone);
    assert_eq!(after.list(&restore.data_dir).unwrap(), [RESTORING]);
}

/// Every flipped bit and every truncation of a backup with a hash must be rejected, and nothing written.
#[test]
fn damaged_backups_are_rejected_and_write_nothing() {
    let disk = new_disk();
    let backend = open(&disk, "/data/db");
    let mut txn = backend.begin_apply(1, 1);
    txn.put(
        Table::Cluster,
        b"clusterVersion",
        Bytes::from_static(b"3.7.0"),
    );
    txn.commit(0);
    let whole = append_hash(&export(&backend));
    let restore = restore_of_three("a");
    let refuse = |bytes: &[u8], what: &str| {
        store(&*disk, bytes);
        assert!(
            restore_backup(&disk, &restore, &mut Sequential).is_err(),
            "{what}"
        );
        assert!(!disk.exists(Path::new("/new")).unwrap(), "{what}");
    };
    for at in 0..whole.len() {
        let mut bad = whole.clone();
        bad[at] ^= 1 << (at % 8);
        refuse(&bad, &format!("byte {at}"));
    }
    for len in (0..whole.len()).step_by(511) {
        refuse(&whole[..len], &format!("length {len}"));
    }
    refuse(&[&whole[..], b"more"].concat(), "longer");
    store(&*disk, &whole);
    restore_backup(&disk, &restore, &mut Sequential).unwrap();
    let mut stored = vec![0; whole.len()];
    let file = disk.open(Path::new(IMAGE), OpenMode::Read).unwrap();
    read_exact_at(&*file, &mut stored, 0).unwrap();
    assert!(stored == whole);
}

/// Returns a disk with the sample as a backup without a hash, and the bytes of that file.
fn disk_with_sample() -> (SimDisk, Arc<dyn Disk>, Vec<u8>) {
    let sim = SimDisk::new(3);
    let disk: Arc<dyn Disk> = Arc::new(sim.clone());
    let image = export(&sample(&new_disk()));
    store(&*disk, &image);
    (sim, disk, image)
}

#[test]
fn both_restores_reject_the_same_pages_and_leave_no_files() {
    let (_, disk, whole) = disk_with_sample();
    let restore = RestoreConfig {
        skip_hash_check: true,
        ..restore_of_three("a")
    };
    let mut rejections = 0;
    for page in (0..whole.len()).step_by(4_096).skip(2) {
        let mut bad = whole.clone();
        bad[page] ^= 1;
        store(&*disk, &bad);
        let open = ImageReader::open(&*disk, Path::new(IMAGE));
        if open.is_ok_and(|image| image.check().is_ok()) {
            continue;
        }
        rejections += 1;
        assert!(
            restore_backup(&disk, &restore, &mut Sequential).is_err(),
            "byte {page}"
        );
        assert!(!disk.exists(Path::new("/new")).unwrap(), "byte {page}");
    }
    assert!(rejections > 5, "{rejections}");
}

#[test]
fn restore_reads_the_rows_only_once_after_the_hash() {
    let count_reads = |restore: &dyn Fn(&Arc<dyn Disk>)| {
        let (sim, disk, image) = disk_with_sample();
        store(&*disk, &append_hash(&image));
        sim.start_trace();
        restore(&disk);
        let mut trace = sim.take_trace();
        trace.retain(|done| done.kind == OperationKind::Read && done.path == Path::new(IMAGE));
        trace.len()
    };
    let hash_and_check = count_reads(&|disk| {
        let image = ImageReader::open(&**disk, Path::new(IMAGE)).unwrap();
        image.check_hash().unwrap();
        image.check().unwrap();
    });
    let streaming = count_reads(&|disk| {
        restore_backup(disk, &restore_of_three("a"), &mut Sequential).unwrap();
    });
    assert_eq!(streaming, hash_and_check);
}
