//! Fuzz targets as plain functions of a seed.
use bytes::Bytes;
use quorate_core::Cluster;
use quorate_disk::Disk as _;
use quorate_proto::raftpb::ConfState;
use quorate_random::SplitMix64;
use quorate_wal::{Entry, HardState, SnapshotMark};

use crate::log_reader::Log;
use crate::membership::{Change, Membership};
use crate::simulated_etcd::{IDENTITY, SimulatedEtcd, entry, rows};
use crate::{Error, record, snapshot_file};

/// Largest number of steps in a random history.
const STEPS_MAX: u64 = 40;

/// State of raft after a history.
#[derive(Clone, Debug, Default, PartialEq)]
struct Model {
    hard_state: HardState,
    snapshot: SnapshotMark,
    entries: Vec<Entry>,
}

impl Model {
    /// Reads the state back from the log on the simulated disk.
    fn read(etcd: &SimulatedEtcd) -> Result<Self, Error> {
        let log = Log::read(&etcd.disk, &etcd.dirs)?;
        let mut entries = Vec::new();
        log.visit(&etcd.disk, &log.entries, |entry| {
            entries.push(entry);
            Ok(())
        })?;
        Ok(Self {
            hard_state: log.hard_state,
            snapshot: log.snapshot,
            entries,
        })
    }

    fn last_index(&self) -> u64 {
        self.snapshot.index + self.entries.len() as u64
    }

    /// Performs one random action of a member (append, commit, snapshot, new term or segment) on the model and on the
    /// log.
    fn step(&mut self, etcd: &mut SimulatedEtcd, random: &mut SplitMix64) {
        let commit = self.hard_state.commit;
        let last = self.last_index();
        let uncommitted = commit + random.below(last - commit + 1);
        match random.below(8) {
            0 => etcd.cut(last + 1),
            1 => self.hard_state.commit = uncommitted,
            2 => {
                if let Some(entry) = self.entries.iter().find(|entry| entry.index == commit) {
                    let term = entry.term;
                    etcd.snapshot(commit, term);
                    self.snapshot = SnapshotMark {
                        index: commit,
                        term,
                    };
                    self.entries.retain(|entry| entry.index > commit);
                }
            }
            3 => {
                self.hard_state.term += 1;
                self.hard_state.commit = uncommitted + 1 + random.below(3);
                self.snapshot = SnapshotMark {
                    index: self.hard_state.commit,
                    term: self.hard_state.term,
                };
                self.entries.clear();
                etcd.snapshot(self.snapshot.index, self.snapshot.term);
            }
            4 => {
                self.hard_state.term += 1;
                self.entries.retain(|entry| entry.index <= uncommitted);
                self.append(etcd, 1);
            }
            _ => self.append(etcd, 1 + random.below(5)),
        }
        etcd.log.hard_state(self.hard_state);
    }

    fn append(&mut self, etcd: &mut SimulatedEtcd, count: u64) {
        for _ in 0..count {
            let entry = entry(self.last_index() + 1, self.hard_state.term);
            etcd.log.entry(&entry);
            self.entries.push(entry);
        }
    }
}

/// Writes a log of random steps. Returns its directory and the state that reading it must give.
fn random_history(random: &mut SplitMix64) -> (SimulatedEtcd, Model) {
    let mut etcd = SimulatedEtcd::new();
    let mut model = Model {
        hard_state: HardState {
            term: 1,
            vote: IDENTITY.member_id,
            commit: 0,
        },
        ..Model::default()
    };
    for _ in 0..=random.below(STEPS_MAX) {
        model.step(&mut etcd, random);
    }
    etcd.flush();
    (etcd, model)
}

fn damage(random: &mut SplitMix64, bytes: &mut Vec<u8>) {
    let at = random.index(bytes.len().max(1));
    match random.below(4) {
        0 => bytes.truncate(at),
        1 => bytes.iter_mut().skip(at).take(512).for_each(|b| *b = 0),
        2 => drop(bytes.splice(at..at, random.bytes(16))),
        _ => bytes
            .get_mut(at)
            .into_iter()
            .for_each(|b| *b ^= 1 << random.below(8)),
    }
}

/// Reads a random log, intact and after random damage.
///
/// # Panics
/// If reading panics, if the intact log does not give the state of its writer, or if the damaged one gives an entry that was
/// never written.
pub fn fuzz_log(seed: u64) {
    let mut random = SplitMix64::new(seed);
    let (etcd, model) = random_history(&mut random);
    assert_eq!(Model::read(&etcd).ok(), Some(model), "seed {seed}");
    let path = random.pick(&etcd.segments);
    let mut bytes = etcd.disk.peek(path).unwrap_or_default();
    if random.one_in(10) {
        drop(etcd.disk.remove_file(path));
    } else {
        damage(&mut random, &mut bytes);
        etcd.write(path, bytes);
    }
    for found in Model::read(&etcd).unwrap_or_default().entries {
        assert_eq!(found, entry(found.index, found.term), "seed {seed}");
    }
}

/// Takes over a directory whose log has intact records that no member would write, and whose database has any index.
///
/// # Panics
/// If the conversion panics, or if it writes a log that does not open or does not contain the applied index.
pub fn fuzz_take_over(seed: u64) {
    let mut random = SplitMix64::new(seed);
    let (mut etcd, model) = random_history(&mut random);
    let number = |random: &mut SplitMix64| match random.below(20) {
        0 => u64::MAX >> random.below(4),
        _ => random.below(model.last_index() + 3),
    };
    for _ in 0..random.below(3) {
        let index = number(&mut random);
        let term = number(&mut random);
        match random.below(4) {
            0 => etcd.append(index..=index, term),
            1 => etcd.commit(index, term),
            2 => etcd.snapshot(index, term),
            _ => {
                let kind = *random.pick(&[record::ENTRY, record::SNAPSHOT, record::METADATA, 9]);
                etcd.log.record(kind, random.bytes(12).into());
            }
        }
    }
    etcd.flush();
    let applied = number(&mut random);
    etcd.write_database("db", &rows(applied, number(&mut random)));
    if let Ok(log) = etcd.take_over() {
        let first = log.snapshot.unwrap_or_default().index;
        let last = first + log.entries.len() as u64;
        let commit = log.hard_state.commit;
        assert!(
            first <= applied && applied <= commit && commit <= last,
            "seed {seed}"
        );
    }
}

/// Reads a snapshot file, its v2 store and an entry after random damage.
///
/// # Panics
/// If reading panics, or if a damaged file gives other data.
pub fn fuzz_snapshot_file(seed: u64) {
    const STORE: &str = r#"{"Root":{"Children":{"0":{"Children":{"version":{"Value":"3.5.0"},"members":{"Children":{"a":
        {"Children":{"raftAttributes":{"Value":"{\"peerURLs\":[\"u\"]}"},"attributes":{"Value":"{\"name\":\"n\"}"}}}}},
        "removed_members":{"Children":{"b":{}}}}},"1":{"Children":{"key":{"Value":"v","Children":null}}}}}}"#;
    let mut random = SplitMix64::new(seed);
    let mark = SnapshotMark {
        index: random.next_u64(),
        term: random.next_u64(),
    };
    let store = Bytes::from_static(STORE.as_bytes());
    let mut file = snapshot_file::encode(mark, ConfState::default(), store.clone());
    assert_eq!(snapshot_file::decode(&file, mark), Ok(store.clone()));
    damage(&mut random, &mut file);
    if let Ok(data) = snapshot_file::decode(&file, mark) {
        assert_eq!(data, store, "seed {seed}");
    }
    let mut json = store.to_vec();
    damage(&mut random, &mut json);
    let (mut membership, _) = Membership::from_v2_store(&json.into()).unwrap_or_default();
    let kind = u8::from(random.one_in(2));
    let mut data = match kind {
        0 => b"\x12\x03PUT\x1a\x17/0/members/a/attributes\x22\x0c{\"name\":\"m\"}".to_vec(),
        _ => [
            b"\x10\0\x18\x05\x22\x29",
            &Cluster::promotion_context(5)[..],
        ]
        .concat(),
    };
    damage(&mut random, &mut data);
    let data = data.into();
    if let Some(change) = Change::of(&Entry {
        kind,
        data,
        ..entry(1, 1)
    }) {
        membership.apply(change, &Membership::default());
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn targets_pass_their_first_seeds() {
        (0..500).for_each(super::fuzz_log);
        (0..100).for_each(super::fuzz_take_over);
        (0..500).for_each(super::fuzz_snapshot_file);
    }
}
