//! Model of the log, and scripts that run on both the log and the model.

use bytes::Bytes;
use quorate_disk::{Disk, SimDisk};
use quorate_random::SplitMix64;
use quorate_wal::{
    Batch, Entry, Error, HardState, Identity, Options, Recovered, SnapshotMark, Wal,
};
use std::path::{Path, PathBuf};
use std::sync::Arc;

pub(crate) const IDENTITY: Identity = Identity {
    cluster_id: 0xc1,
    member_id: 0x3e,
};

/// Creates a disk with a block size that depends on the seed.
pub(crate) fn sim_disk(seed: u64) -> SimDisk {
    let disk = SimDisk::new(seed);
    disk.set_block_bytes(match seed % 3 {
        0 => 1,
        1 => 512,
        _ => 4096,
    });
    disk
}

pub(crate) fn dir() -> &'static Path {
    Path::new("/wal")
}

pub(crate) fn options(segment_bytes: u64) -> Options {
    Options {
        segment_bytes,
        identity: Some(IDENTITY),
    }
}

pub(crate) fn create(disk: &SimDisk, options: &Options) -> Result<Wal, Error> {
    Wal::create(Arc::new(disk.clone()), dir(), IDENTITY, options.clone())
}

pub(crate) fn open(disk: &SimDisk, options: &Options) -> Result<(Wal, Recovered), Error> {
    Wal::open(Arc::new(disk.clone()), dir(), options.clone())
}

/// Returns the segment files of the log in order.
pub(crate) fn segments(disk: &SimDisk) -> Vec<PathBuf> {
    let names = disk.read_dir(dir()).unwrap().into_iter();
    let names = names.filter(|name| name.to_str().unwrap().ends_with(".wal"));
    names.map(|name| dir().join(name)).collect()
}

pub(crate) fn entry(term: u64, index: u64, data: impl Into<Bytes>) -> Entry {
    Entry {
        term,
        index,
        kind: u8::try_from(index % 3).unwrap(),
        data: data.into(),
    }
}

/// Returns bytes that depend on the seed and contain no zero.
pub(crate) fn filler(seed: u64, len: usize) -> Vec<u8> {
    let mut random = SplitMix64::new(seed);
    (0..len)
        .map(|_| u8::try_from(random.below(255) + 1).unwrap())
        .collect()
}

pub(crate) fn entries_batch(ticket: u64, entries: Vec<Entry>) -> Batch {
    Batch {
        ticket,
        entries,
        must_sync: true,
        ..Batch::default()
    }
}

/// Expected content of a log.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Model {
    pub(crate) hard_state: HardState,
    pub(crate) snapshot: Option<SnapshotMark>,
    pub(crate) entries: Vec<Entry>,
}

impl Model {
    pub(crate) fn from_recovered(recovered: Recovered) -> Model {
        Model {
            hard_state: recovered.hard_state,
            snapshot: recovered.snapshot,
            entries: recovered.entries,
        }
    }

    pub(crate) fn last_index(&self) -> u64 {
        let mark = self.snapshot.map_or(0, |mark| mark.index);
        self.entries.last().map_or(mark, |entry| entry.index)
    }

    pub(crate) fn apply(&mut self, batch: &Batch) {
        if let Some(mark) = batch.snapshot {
            let held = self.entries.iter().find(|entry| entry.index == mark.index);
            if held.is_some_and(|entry| entry.term == mark.term) {
                self.entries.retain(|entry| entry.index > mark.index);
            } else if self.snapshot.is_none_or(|old| old.index != mark.index) {
                self.entries.clear();
            }
            self.snapshot = Some(mark);
        }
        for entry in &batch.entries {
            self.entries.retain(|held| held.index < entry.index);
            self.entries.push(entry.clone());
        }
        self.hard_state = batch.hard_state.unwrap_or(self.hard_state);
    }
}

/// Step of a script.
#[derive(Debug, Clone)]
pub(crate) enum Step {
    Append(Vec<Batch>),
    Release(u64),
    Prepare,
    Reopen,
}

/// Random script and the expected states of the log.
#[derive(Debug, Clone)]
pub(crate) struct Script {
    pub(crate) options: Options,
    pub(crate) steps: Vec<Step>,
    /// State before the first batch and after each batch.
    pub(crate) states: Vec<Model>,
}

/// Progress of a script.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Progress {
    /// True if the log was created.
    pub(crate) created: bool,
    /// Number of batches passed to the log.
    pub(crate) tried: usize,
    /// Number of batches that the log reported as durable.
    pub(crate) durable: usize,
}

impl Script {
    /// Generates a random script with this number of steps.
    pub(crate) fn draw(seed: u64, steps: u64, segment_bytes: u64, data_len_max: u64) -> Script {
        let mut random = SplitMix64::new(seed);
        let mut script = Script {
            options: options(segment_bytes),
            steps: Vec::new(),
            states: vec![Model::default()],
        };
        for ticket in 0..steps {
            let state = script.states.last().unwrap().clone();
            let step = match random.below(12) {
                0 => Step::Release(state.snapshot.map_or(0, |mark| mark.index)),
                1 => Step::Prepare,
                2 => Step::Reopen,
                _ => {
                    let count = 1 + random.below(3) * random.below(2);
                    let batches = (0..count)
                        .map(|_| script.draw_batch(&mut random, ticket, data_len_max))
                        .collect();
                    Step::Append(batches)
                }
            };
            script.steps.push(step);
        }
        script
    }

    fn draw_batch(&mut self, random: &mut SplitMix64, ticket: u64, data_len_max: u64) -> Batch {
        let mut state = self.states.last().unwrap().clone();
        let mut batch = Batch {
            ticket,
            must_sync: random.below(4) > 0,
            ..Batch::default()
        };
        let mut term = state.hard_state.term.max(1) + u64::from(random.below(5) == 0);
        if random.below(8) == 0 && state.last_index() > 0 {
            batch.snapshot = Some(draw_mark(random, &state, &mut term));
        }
        state.apply(&batch);
        let mark = state.snapshot.map_or(0, |mark| mark.index);
        let floor = state.hard_state.commit.max(mark);
        if random.below(5) > 0 {
            let back = random.below(3) * random.below(2);
            let from = state.last_index().saturating_sub(back).max(floor) + 1;
            for index in from..from + 1 + random.below(3) {
                let len = usize::try_from(random.below(data_len_max + 1)).unwrap();
                let data = match random.below(4) {
                    0 => vec![0; len],
                    _ => filler(term << 32 | index, len),
                };
                batch.entries.push(entry(term, index, data));
            }
        }
        state.apply(&batch);
        if random.below(3) > 0 {
            let ahead = state.last_index() - floor.min(state.last_index());
            batch.hard_state = Some(HardState {
                term,
                vote: random.below(3),
                commit: floor + random.below(ahead + 1),
            });
        }
        state.apply(&batch);
        self.states.push(state);
        batch
    }

    /// Generates a script in which segments are released and reused many times.
    pub(crate) fn rotate(seed: u64, rounds: u64) -> Script {
        let mut random = SplitMix64::new(seed);
        let mut script = Script {
            options: options(4096),
            steps: Vec::new(),
            states: vec![Model::default()],
        };
        for round in 0..rounds {
            for _ in 0..2 + random.below(3) {
                let mut state = script.states.last().unwrap().clone();
                let index = state.last_index() + 1;
                let len = usize::try_from(600 + random.below(700)).unwrap();
                let mut batch = entries_batch(round, vec![entry(1, index, filler(index, len))]);
                batch.must_sync = random.below(4) > 0;
                state.apply(&batch);
                script.states.push(state);
                script.steps.push(Step::Append(vec![batch]));
            }
            let mut state = script.states.last().unwrap().clone();
            let index = state.last_index();
            let mark = Batch {
                ticket: round,
                snapshot: Some(SnapshotMark { index, term: 1 }),
                ..Batch::default()
            };
            state.apply(&mark);
            script.states.push(state);
            script.steps.push(Step::Append(vec![mark]));
            script.steps.push(Step::Release(index));
            script.steps.push(Step::Prepare);
        }
        script
    }

    /// Runs the script until it ends or a step fails.
    pub(crate) fn run(&self, disk: &SimDisk) -> (Progress, Result<(), Error>) {
        let mut progress = Progress::default();
        let result = self.run_steps(disk, &mut progress);
        (progress, result)
    }

    fn run_steps(&self, disk: &SimDisk, progress: &mut Progress) -> Result<(), Error> {
        let mut wal = create(disk, &self.options)?;
        progress.created = true;
        for step in &self.steps {
            match step {
                Step::Append(batches) => {
                    let syncs = batches
                        .iter()
                        .any(|batch| batch.must_sync || batch.snapshot.is_some());
                    progress.tried += batches.len();
                    let synced = wal.append(batches)?;
                    assert_eq!(synced.ticket(), batches.last().unwrap().ticket);
                    if syncs {
                        progress.durable = progress.tried;
                    }
                }
                Step::Release(index) => wal.release_to(*index)?,
                Step::Prepare => {
                    if let Some(job) = wal.take_prepare_job() {
                        wal.accept_prepared(job.run()?);
                    }
                }
                Step::Reopen => {
                    drop(wal);
                    let (opened, recovered) = open(disk, &self.options)?;
                    assert_eq!(
                        Model::from_recovered(recovered),
                        self.states[progress.tried]
                    );
                    wal = opened;
                    // Opening makes everything durable that it returns.
                    progress.durable = progress.tried;
                }
            }
        }
        Ok(())
    }

    /// Checks the state found after a run. It must not be older than the last durable batch or newer than the last batch passed
    /// to the log.
    pub(crate) fn check(&self, progress: Progress, found: &Model) {
        let states = &self.states[progress.durable..=progress.tried];
        assert!(
            states.contains(found),
            "found {found:?}, durable {:?}",
            self.states[progress.durable]
        );
    }
}

fn draw_mark(random: &mut SplitMix64, state: &Model, term: &mut u64) -> SnapshotMark {
    let mark = state.snapshot.unwrap_or_default();
    match random.below(4) {
        // Snapshot from a leader that is far ahead.
        0 => {
            *term += 1;
            SnapshotMark {
                index: state.last_index() + 1 + random.below(50),
                term: *term,
            }
        }
        // Snapshot that this member created.
        _ => {
            let count = u64::try_from(state.entries.len()).unwrap();
            let at = usize::try_from(random.below(count)).unwrap();
            state.entries.get(at).map_or(mark, |entry| SnapshotMark {
                index: entry.index,
                term: entry.term,
            })
        }
    }
}
