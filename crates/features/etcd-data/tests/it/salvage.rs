//! Damages each region of a crashed member's files, salvages them, and compares the result with the acknowledged writes.
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use prost::Message as _;
use quorate_backend::{Backend, Table};
use quorate_core::{Applier, ApplySettings, CommittedEntry};
use quorate_disk::{Disk, SimDisk};
use quorate_etcd_data::{Error, Format, Salvaged, salvage, salvage_to_snapshot};
use quorate_proto::etcdserverpb::{DeleteRangeRequest, InternalRaftRequest, PutRequest};
use quorate_proto::mvccpb::KeyValue;
use quorate_random::SplitMix64;
use quorate_snap::ImageReader;
use quorate_wal::{Batch, Entry, HardState, Identity, SnapshotMark, Wal};

use crate::recorded::{dirs, options};

/// Index of the snapshot mark, of the last entry in the database, and of the last acknowledged entry.
const MARKED: u64 = 70;
const FLUSHED: u64 = 80;
const LAST: u64 = 92;
const PAGE_BYTES: usize = 4096;
/// Size of a region of the WAL in bytes. It is odd, so that the damage meets all parts of the records.
const WAL_REGION_BYTES: usize = 1_111;
/// Most large values that touch one page.
const PAGE_VALUES_MAX: usize = 7;

/// Each key's value and last revision.
type Keys = BTreeMap<Bytes, (Bytes, i64)>;

/// The files of a sole member, and what its clients know.
#[derive(Default)]
struct Member {
    files: BTreeMap<PathBuf, Vec<u8>>,
    /// The key and the new value, or a deletion, for each revision from 2 on.
    changes: Vec<(Bytes, Option<Bytes>)>,
    flushed_revision: i64,
    /// Segment and offset at which the last entry of the database ends.
    flushed_end: (PathBuf, usize),
}

#[derive(Clone, Copy, PartialEq)]
enum Damage {
    FlippedBit,
    Garbage,
}

impl Member {
    /// Writes small and large values, and deletes some. Releases the first segments of the WAL unless `keeps_wal`.
    fn crashed(keeps_wal: bool) -> Member {
        let disk = new_disk();
        let mut random = SplitMix64::new(7);
        let shared: Arc<dyn Disk> = Arc::new(disk.clone());
        let cluster_id = 1;
        let member_id = 2;
        let identity = Identity {
            cluster_id,
            member_id,
        };
        let mut wal = Wal::create(shared.clone(), wal_dir(), identity, options().wal).unwrap();
        let identity = Some(quorate_backend::Identity {
            cluster_id,
            member_id,
        });
        let backend_options = quorate_backend::Options {
            identity,
            ..Default::default()
        };
        let mut applier = applier(&shared, backend_options);
        let mut member = Member::default();
        let mut flushed_data = Bytes::new();
        for index in 1..=LAST {
            let entry = member.draw_entry(index, &mut random);
            let batch = Batch {
                snapshot: (index == MARKED + 1).then_some(SnapshotMark {
                    index: MARKED,
                    term: 2,
                }),
                entries: vec![entry.clone()],
                hard_state: Some(HardState {
                    term: 2,
                    vote: member_id,
                    commit: index - 1,
                }),
                must_sync: true,
                ..Batch::default()
            };
            let _synced = wal.append(&[batch]).unwrap();
            if index <= FLUSHED {
                member.flushed_revision = member.revision();
                flushed_data = entry.data.clone();
                apply(&mut applier, entry);
            }
            if index % 40 == 0 {
                applier.flush().unwrap();
            }
        }
        wal.release_to(if keeps_wal { 0 } else { MARKED }).unwrap();
        member.read_files(&disk, &flushed_data);
        member
    }

    fn draw_entry(&mut self, index: u64, random: &mut SplitMix64) -> Entry {
        let key = Bytes::from(format!("key{:02}", random.below(60)));
        let mut request = InternalRaftRequest::default();
        if random.one_in(5) && self.keys().contains_key(&key) {
            request.delete_range = Some(DeleteRangeRequest {
                key: key.clone(),
                ..Default::default()
            });
            self.changes.push((key, None));
        } else {
            let value = Bytes::from(format!("{index:04}").repeat(*random.pick(&[50, 175])));
            request.put = Some(PutRequest {
                key: key.clone(),
                value: value.clone(),
                ..Default::default()
            });
            self.changes.push((key, Some(value)));
        }
        request.id = index;
        Entry {
            term: 2,
            index,
            kind: 0,
            data: request.encode_to_vec().into(),
        }
    }

    fn read_files(&mut self, disk: &SimDisk, flushed_data: &[u8]) {
        let names = disk.read_dir(wal_dir()).unwrap().into_iter();
        let paths = names.map(|name| wal_dir().join(name));
        for path in paths.filter(|path| path.extension().is_some_and(|end| end == "wal")) {
            let bytes = disk.peek(&path).unwrap();
            let len = flushed_data.len();
            if let Some(at) = bytes.windows(len).position(|part| part == flushed_data) {
                self.flushed_end = (path.clone(), at + len);
            }
            self.files.insert(path, bytes);
        }
        self.files
            .insert(database(), disk.peek(&database()).unwrap());
    }

    fn revision(&self) -> i64 {
        i64::try_from(self.changes.len()).unwrap() + 1
    }

    fn keys(&self) -> Keys {
        let mut keys = Keys::new();
        for (revision, (key, value)) in (2..).zip(self.changes.clone()) {
            match value {
                Some(value) => keys.insert(key, (value, revision)),
                None => keys.remove(&key),
            };
        }
        keys
    }

    /// Returns a file and an offset in each page of the database and each region of the WAL that is not empty.
    fn places(&self) -> Vec<(&Path, usize)> {
        let mut places = Vec::new();
        for (path, bytes) in &self.files {
            let is_wal = *path != database();
            let len = if is_wal { WAL_REGION_BYTES } else { PAGE_BYTES };
            for (number, region) in bytes.chunks(len).enumerate() {
                if let Some(last) = region.iter().rposition(|byte| *byte != 0) {
                    places.push((&**path, number * len + number * 397 % (last + 1)));
                }
            }
        }
        places
    }

    fn damaged(&self, path: &Path, at: usize, damage: Damage) -> SimDisk {
        let disk = new_disk();
        for (name, bytes) in &self.files {
            let mut bytes = bytes.clone();
            match damage {
                _ if name != path => {}
                Damage::FlippedBit => bytes[at] ^= 1 << (at % 8),
                Damage::Garbage => bytes[at / 16 * 16..][..16].fill(0x5a),
            }
            disk.poke(name, bytes).unwrap();
        }
        disk
    }

    /// Fails unless each difference from the acknowledged writes is reported.
    fn assert_reported(&self, salvaged: &Salvaged, (found, revision): &(Keys, i64), place: &str) {
        let is_lost = |revision: i64| {
            let mut lost = salvaged.lost_revisions.iter();
            lost.any(|(first, last)| (*first..=last.unwrap_or(i64::MAX)).contains(&revision))
                || salvaged.lacks_wal && revision > self.flushed_revision
        };
        let last_changes =
            BTreeMap::from_iter((2..).zip(&self.changes).map(|(r, c)| (&c.0, (r, &c.1))));
        assert!(found.keys().all(|key| last_changes.contains_key(key)));
        for (key, (changed, value)) in last_changes {
            let is_right = found.get(key).map(|(value, _)| value) == value.as_ref();
            let is_reported = salvaged.lost_keys.contains(key) || is_lost(changed);
            assert!(is_right || is_reported, "{place}: {key:?}, {salvaged:?}");
        }
        let is_acknowledged = |(key, (value, revision)): (&Bytes, &(Bytes, i64))| {
            let change = self.changes.get(usize::try_from(revision - 2).unwrap());
            change == Some(&(key.clone(), Some(value.clone())))
        };
        let keeps_revisions = *revision == self.revision() && found.iter().all(is_acknowledged);
        assert!(keeps_revisions || salvaged.may_reuse_revisions, "{place}");
        // Without the branch above the chunks, all large values of the database are lost.
        let is_large = |(value, revision): &(Bytes, i64)| {
            value.len() > 512 && *revision <= self.flushed_revision
        };
        let is_local = salvaged.lost_keys.len() <= PAGE_VALUES_MAX;
        assert!(is_local || !found.values().any(is_large), "{place}");
    }

    /// Salvages the member with each damage. Returns the kinds of results, other than a complete one.
    fn check(&self, damage: Damage, keeps_wal: bool) -> BTreeSet<&'static str> {
        let acknowledged = (self.keys(), self.revision());
        let mut kinds = BTreeSet::new();
        for (path, at) in test_size::sample(5, self.places()) {
            let place = format!("byte {at} of {}", path.display());
            let is_database = path == database();
            let is_free = damage == Damage::FlippedBit
                || is_database && keeps_wal
                || !is_database && (path, at + 16) <= (&self.flushed_end.0, self.flushed_end.1);
            let disk = self.damaged(path, at, damage);
            let results = [
                Some(to_snapshot(&disk)),
                is_database.then(|| in_place(&disk)),
            ];
            for result in results.into_iter().flatten() {
                let (salvaged, found) = match result {
                    Err(Error::NotSalvageable(_)) if !is_free => {
                        kinds.insert("refused");
                        continue;
                    }
                    result => result.expect(&place),
                };
                self.assert_reported(&salvaged, &found, &place);
                let losses = [
                    ("keys", !salvaged.lost_keys.is_empty()),
                    ("revisions", !salvaged.lost_revisions.is_empty()),
                    ("end", salvaged.lacks_wal),
                ];
                kinds.extend(losses.iter().filter(|loss| loss.1).map(|loss| loss.0));
                let is_whole = found == acknowledged && !salvaged.may_reuse_revisions;
                assert!(is_whole || !is_free, "{place}: {salvaged:?}");
            }
        }
        kinds
    }
}

fn wal_dir() -> &'static Path {
    Path::new("/wal")
}

fn database() -> PathBuf {
    dirs().database(Format::Quorate)
}

fn new_disk() -> SimDisk {
    let disk = SimDisk::new(1);
    for dir in [wal_dir(), database().parent().unwrap()] {
        disk.create_dir_all(dir).unwrap();
    }
    disk
}

fn applier(disk: &Arc<dyn Disk>, options: quorate_backend::Options) -> Applier {
    let settings = ApplySettings {
        min_ttl_s: 2,
        lease_checkpoint: false,
        max_learners: 1,
    };
    let backend = Backend::open(disk.clone(), &database(), options);
    Applier::open(backend.unwrap(), settings).unwrap()
}

fn apply(applier: &mut Applier, entry: Entry) {
    let digest = None;
    applier
        .apply(0, &[CommittedEntry { entry, digest }])
        .unwrap();
}

/// Returns the keys that the rows of table `key` leave.
fn keys_of(rows: impl IntoIterator<Item = (Bytes, Bytes)>) -> Keys {
    let mut keys = Keys::new();
    for (revision, record) in rows {
        let kv = KeyValue::decode(record).unwrap();
        match revision.len() {
            17 => keys.insert(kv.key, (kv.value, kv.mod_revision)),
            _ => keys.remove(&kv.key),
        };
    }
    keys
}

/// The report of a salvage, and the keys and the revision that clients see after it.
type Outcome = Result<(Salvaged, (Keys, i64)), Error>;

fn to_snapshot(disk: &SimDisk) -> Outcome {
    let shared: Arc<dyn Disk> = Arc::new(disk.clone());
    let mut bytes = Vec::new();
    let salvaged = salvage_to_snapshot(&shared, &dirs(), Path::new("/temporary"), &mut bytes)?;
    disk.poke(Path::new("/snapshot"), bytes).unwrap();
    let image = ImageReader::open(disk, Path::new("/snapshot")).unwrap();
    let keys = keys_of(image.rows(b"key").map(Result::unwrap));
    let revision = salvaged.revision;
    Ok((salvaged, (keys, revision)))
}

/// Salvages the directory, and applies the rest of the WAL as a start does.
fn in_place(disk: &SimDisk) -> Outcome {
    let disk: Arc<dyn Disk> = Arc::new(disk.clone());
    let salvaged = salvage(&disk, &dirs(), false)?.unwrap_or_default();
    let mut applier = applier(&disk, quorate_backend::Options::default());
    let (_, log) = Wal::open(disk, wal_dir(), options().wal).unwrap();
    let applied = applier.applied().index;
    for entry in log
        .entries
        .into_iter()
        .filter(|entry| entry.index > applied)
    {
        apply(&mut applier, entry);
    }
    let txn = applier.stores().backend.read().unwrap();
    let keys = keys_of(txn.scan(Table::Key, Bound::Unbounded, usize::MAX).unwrap());
    Ok((salvaged, (keys, applier.stores().kv.current_revision())))
}

#[test]
fn flipped_bit_in_any_region_costs_nothing() {
    let kinds = Member::crashed(false).check(Damage::FlippedBit, false);
    assert_eq!(kinds, BTreeSet::new());
}

#[test]
fn garbage_in_any_region_costs_only_what_is_reported() {
    let kinds = Member::crashed(false).check(Damage::Garbage, false);
    let all = BTreeSet::from(["end", "keys", "refused", "revisions"]);
    assert!(kinds.is_subset(&all) && kinds.len() >= test_size::pick(1, 4));
}

#[test]
fn garbage_in_the_database_costs_nothing_while_the_first_segment_exists() {
    let kinds = Member::crashed(true).check(Damage::Garbage, true);
    assert!(kinds.is_subset(&["end"].into()) && kinds.len() >= test_size::pick(0, 1));
}

#[test]
fn wal_that_ends_before_the_database_restores_the_keys_that_it_has() {
    /// A revision whose entry is in the first two segments.
    const IN_WAL: i64 = 50;
    let mut member = Member::crashed(true);
    let segments = member.files.keys().filter(|path| **path != database());
    for path in Vec::from_iter(segments.skip(2).cloned()) {
        member.files.remove(&path);
    }
    assert!(!member.files.contains_key(&member.flushed_end.0));
    member.changes.truncate(usize::try_from(FLUSHED).unwrap());
    let mut expected = member.keys();
    expected.retain(|_, (_, revision)| *revision <= IN_WAL);
    let mut places = member.places();
    let mut repaired = 0;
    places.retain(|(path, _)| *path == database());
    for (path, at) in places {
        let (salvaged, found) = match to_snapshot(&member.damaged(path, at, Damage::Garbage)) {
            // Without the position of the database, nothing shows that the WAL has lost its last segments.
            Ok((salvaged, _)) if salvaged.is_rebuilt && !salvaged.lacks_wal => continue,
            result => result.unwrap(),
        };
        let place = format!("byte {at}");
        member.assert_reported(&salvaged, &found, &place);
        let is_kept = |(key, version)| found.0.get(key) == Some(version);
        assert!(expected.iter().all(is_kept), "{place}: {salvaged:?}");
        repaired += usize::from(!salvaged.has_history);
    }
    assert!(repaired >= 10, "{repaired}");
}

#[test]
fn unreadable_header_costs_nothing_while_the_first_segment_exists() {
    let member = Member::crashed(true);
    for salvage in [to_snapshot, in_place] {
        let disk = member.damaged(&database(), 0, Damage::FlippedBit);
        disk.make_sector_unreadable(&database(), 0).unwrap();
        let (salvaged, found) = salvage(&disk).unwrap();
        assert!(salvaged.is_rebuilt);
        assert_eq!(found, (member.keys(), member.revision()));
    }
}

/// Releases before 0.1.6 move the damaged file aside while the new one still has its temporary name.
#[test]
fn salvage_that_an_earlier_release_began_can_be_repeated() {
    for was_started in [false, true] {
        let member = Member::crashed(false);
        let disk = member.damaged(&database(), 0, Damage::FlippedBit);
        let kept = database().with_extension("db.damaged.1");
        disk.rename(&database(), &kept).unwrap();
        let unfinished = database().with_extension("db.salvage");
        disk.poke(&unfinished, vec![1]).unwrap();
        if was_started {
            Backend::open(Arc::new(disk.clone()), &database(), Default::default()).unwrap();
        }
        let (_, found) = in_place(&disk).unwrap();
        assert_eq!(found, (member.keys(), member.revision()));
    }
}
