//! A single member whose clock, keys and state a test sets.
use std::ops::RangeInclusive;
use std::path::Path;
use std::sync::Arc;

use prost::Message as _;
use quorate_archive::{
    Archive, Archived, Catalog, Duty, Error, Keys, MemoryStore, Notice, Replay, ReplayOptions,
    Scope, Snapshot, Source, SourceError, Target, Writer, WriterOptions,
};
use quorate_backend::Backend;
use quorate_core::{
    AppliedTimes, Applier, ApplySettings, CommittedEntry, Contact, DatedMark, Lineage, Observation,
    Quota, StoreHandles, TimeMark, Timekeeper,
};
use quorate_disk::{Disk, SimDisk};
use quorate_proto::etcdserverpb as pb;
use quorate_wal::Entry;

pub(crate) const HOUR_MS: u64 = 3_600_000;
pub(crate) const DAY_MS: u64 = 24 * HOUR_MS;
pub(crate) const OPTIONS: WriterOptions = WriterOptions {
    source_id: None,
    has_parted: false,
    cluster_id: 7,
    member_id: 1,
    interval_ms: 5_000,
    retention_ms: Some(7 * DAY_MS),
    segment_bytes: 1 << 20,
    base_log_bytes_min: 1 << 30,
    is_new_history: false,
    settings: ApplySettings {
        min_ttl_s: 2,
        lease_checkpoint: false,
        max_learners: 1,
    },
};

pub(crate) struct Member {
    pub(crate) store: Arc<MemoryStore>,
    pub(crate) archive: Archive,
    pub(crate) writer: Writer,
    pub(crate) notices: Vec<Notice>,
    pub(crate) state: State,
    pub(crate) now_ms: u64,
    /// Error of its clock.
    pub(crate) ahead_ms: u64,
    keeper: Timekeeper,
}

pub(crate) struct State {
    applier: Applier,
    log: Vec<CommittedEntry>,
    pub(crate) times: AppliedTimes,
    pub(crate) salvage_mark: u64,
}

/// Returns the archive with one key for each digit.
pub(crate) fn with_keys(store: &Arc<MemoryStore>, digits: &str) -> Archive {
    let file = String::from_iter(digits.chars().map(|d| d.to_string().repeat(64) + "\n"));
    Archive::new(store.clone(), Keys::parse(file.as_bytes()).ok())
}

/// Runs `work` with the options of a replay.
pub(crate) fn with_options<T>(work: impl FnOnce(ReplayOptions<'_>) -> T) -> T {
    work(ReplayOptions {
        disk: &(Arc::new(SimDisk::new(1)) as Arc<dyn Disk>),
        dir: Path::new("/"),
        checks_digests: true,
        on_progress: &|_| {},
        goes_on: &|| true,
    })
}

impl Member {
    /// Starts a member that has put `value`, and has stored its first base.
    pub(crate) fn start(keys: &str, value: &'static str) -> Self {
        let store = Arc::new(MemoryStore::new(1));
        let backend = Backend::open(
            Arc::new(SimDisk::new(1)),
            Path::new("/db"),
            Default::default(),
        );
        let mut member = Self {
            writer: Writer::new(with_keys(&store, keys), OPTIONS),
            archive: with_keys(&store, keys),
            store,
            notices: Vec::new(),
            state: State {
                applier: Applier::open(backend.unwrap(), OPTIONS.settings).unwrap(),
                log: Vec::new(),
                times: AppliedTimes::default(),
                salvage_mark: 0,
            },
            now_ms: 1_000 * DAY_MS,
            ahead_ms: 0,
            keeper: Timekeeper::new(100, 1_000),
        };
        member.put_value(value);
        member.run(1_000);
        member
    }

    pub(crate) fn restart(&mut self, keys: &str, options: WriterOptions) {
        self.archive = with_keys(&self.store, keys);
        self.writer = Writer::new(self.archive.clone(), options);
        self.keeper = Timekeeper::new(100, 1_000);
        self.state.times = AppliedTimes::default();
    }

    pub(crate) fn put_value(&mut self, value: &'static str) {
        let index = self.state.log.len() as u64 + 1;
        let request = pb::InternalRaftRequest {
            id: index,
            put: Some(pb::PutRequest {
                key: index.to_string().into(),
                value: value.into(),
                ..Default::default()
            }),
            ..Default::default()
        };
        let entry = Entry {
            term: 2,
            index,
            kind: 0,
            data: request.encode_to_vec().into(),
        };
        let mut entries = [CommittedEntry {
            entry,
            digest: None,
        }];
        self.state.applier.apply(0, &entries).unwrap();
        entries[0].digest = Some(self.state.applier.applied().digest);
        self.state.log.extend(entries);
    }

    /// Changes its digest outside the log, as a salvage does, and restarts. It then knows no digest of an earlier entry.
    pub(crate) fn salvage(&mut self) {
        let State { applier, log, .. } = &mut self.state;
        let backend = applier.stores().backend.clone();
        let applied = applier.applied();
        backend
            .begin_apply(applied.index, applied.term)
            .commit(applied.digest / 2);
        *applier = Applier::open(backend, OPTIONS.settings).unwrap();
        for logged in log {
            logged.digest = (logged.entry.index == applied.index).then_some(applied.digest / 2);
        }
        self.restart("", OPTIONS);
    }

    /// Puts a key, and runs until it is archived. Returns its revision.
    pub(crate) fn put(&mut self) -> i64 {
        self.put_value("value");
        self.run(6_000);
        self.revision()
    }

    pub(crate) fn revision(&self) -> i64 {
        self.state.applier.stores().kv.current_revision()
    }

    /// Looks at its state, and returns true if it needs a read.
    pub(crate) fn observe(&mut self, contact: Contact) -> bool {
        let applied = TimeMark {
            index: self.state.log.len() as u64,
            revision: self.revision(),
            time_ms: self.now_ms + self.ahead_ms,
        };
        let seen = Observation {
            now_ms: self.now_ms,
            applied,
            contact,
        };
        self.keeper.observe(&mut self.state.times, seen)
    }

    /// Runs as the only member for a time, in steps of a second.
    pub(crate) fn run(&mut self, time_ms: u64) {
        for _ in 0..time_ms / 1_000 {
            self.observe(Contact::Alone);
            if let Some(job) = self.writer.step(self.now_ms, Duty::Write, &mut self.state) {
                self.writer.finish_base(self.now_ms, job.run(&mut || true));
            }
            self.notices.extend(self.writer.take_notices());
            self.now_ms += 1_000;
        }
    }

    pub(crate) fn archived(&self) -> Archived {
        self.writer.archived().unwrap()
    }

    /// Returns the names of the objects that have a part.
    pub(crate) fn names(&self, part: &str) -> Vec<String> {
        let objects = self.store.objects();
        objects
            .keys()
            .filter(|name| name.contains(part))
            .cloned()
            .collect()
    }

    pub(crate) fn replay(&self, target: Target) -> Result<Replay, Error> {
        let catalog = Catalog::load(&self.archive)?;
        let plan = catalog.plan(&self.archive, target, Scope::default())?;
        with_options(|options| Replay::run(&self.archive, &plan, options))
    }

    /// Returns the revision of a restore with the member's keys, or the text of its error.
    pub(crate) fn restore(&self, target: Target) -> Result<i64, String> {
        let replay = self.replay(target).map_err(|error| error.to_string())?;
        Ok(replay.revision())
    }
}

impl State {
    pub(crate) fn handles(&self) -> StoreHandles {
        let stores = self.applier.stores();
        StoreHandles {
            reader: stores.kv.reader().clone(),
            backend: stores.backend.clone(),
            quota: Quota::new(stores.backend.clone(), -1),
        }
    }
}

impl Source for State {
    fn catch_up(&mut self) -> Result<u64, SourceError> {
        Ok(self.log.len() as u64)
    }

    fn read(&mut self, indexes: RangeInclusive<u64>) -> Result<Vec<CommittedEntry>, SourceError> {
        let first = self
            .log
            .partition_point(|e| e.entry.index < *indexes.start());
        let later = self.log[first..].iter();
        Ok(later
            .take_while(|e| e.entry.index <= *indexes.end())
            .cloned()
            .collect())
    }

    fn marks_after(&self, index: u64) -> Vec<DatedMark> {
        self.times.dated_after(index).collect()
    }

    fn history(&self) -> Lineage {
        Lineage::default()
    }

    fn keep_from(&mut self, _: u64) {}

    fn snapshot(&mut self) -> Result<Snapshot, SourceError> {
        let mut snapshot = Snapshot::of(&self.handles())?;
        snapshot.salvage_mark = self.salvage_mark;
        Ok(snapshot)
    }

    fn database_bytes(&self) -> u64 {
        0
    }

    fn time_ms(&self) -> u64 {
        self.times.now_ms()
    }
}
