//! Driver that runs a member as the server's threads do, but in one thread and step by step.
use std::path::Path;
use std::sync::Arc;

use prost::Message as _;
use quorate_auth::TokenProvider;
use quorate_backend::{Backend, Table};
use quorate_core::{
    Alarms, ApplyResult, CONF_STATE_KEY, Cluster, ClusterMember, FeedError, FeedId, FeedReply,
    ListJob, LogEvent, LongWriteJob, Member, Output, Proposal, RecoveredLog, Request, Settings,
    Stores, Submission, SubmitResult, Token,
};
use quorate_disk::{CrashPolicy, Disk, SimDisk};
use quorate_proto::etcdserverpb as pb;
use quorate_proto::raftpb::{ConfChange, ConfState};
use quorate_proto::{ClusterId, MemberId};
use quorate_wal::{Batch, Entry, HardState, Identity, Wal};

pub(crate) const MEMBER: u64 = 0x11;
const TICK_MS: u64 = 100;
pub(crate) const DATABASE: &str = "/d/db";
/// Interval of lease checkpoints, if they are on, in milliseconds.
pub(crate) const CHECKPOINT_MS: u64 = 5_000;

/// A member with its disk, and its actions that were not executed yet.
pub(crate) struct Harness {
    pub(crate) disk: SimDisk,
    pub(crate) member: Member,
    wal: Wal,
    pub(crate) now_ms: u64,
    pub(crate) replies: Vec<(Token, SubmitResult)>,
    pub(crate) unsynced: Vec<Batch>,
    pub(crate) ready: bool,
    pub(crate) saved_snapshots: Vec<u64>,
    pub(crate) released: u64,
    /// Index of the received snapshot to install.
    pub(crate) install: Option<u64>,
    pub(crate) unused_images: Vec<u64>,
    pub(crate) notices: Vec<LogEvent>,
    /// Work that the tests do themselves.
    pub(crate) long_write: Option<LongWriteJob>,
    pub(crate) list_job: Option<ListJob>,
    pub(crate) introductions: Vec<MemberId>,
    pub(crate) feed_replies: Vec<(FeedId, Result<FeedReply, FeedError>)>,
    /// True if compactions are started and never run.
    pub(crate) drops_compactions: bool,
    pub(crate) finished_compactions: usize,
    next_token: u64,
}

pub(crate) fn config() -> Settings {
    Settings {
        name: "m".to_owned(),
        client_urls: vec!["http://c:1".to_owned()],
        tick_ms: TICK_MS,
        election_ticks: 10,
        pre_vote: true,
        initial_election_tick_advance: true,
        max_request_bytes: 1 << 20,
        snapshot_count: 20,
        catchup_entries: 5,
        flush_interval_ms: 100,
        flush_bytes: 1 << 20,
        quota_bytes: 0,
        lease_checkpoint: false,
        auto_compaction: quorate_core::AutoCompaction::Off,
        seed: 1,
        batch_bytes: 1 << 16,
        downgrade_check_ms: 5_000,
        strict_reconfig_check: true,
        cluster_version: "3.7.0".to_owned(),
        ..Settings::new(MemberId(MEMBER), ClusterId(7), 1_000)
    }
}

/// Returns the settings of a member whose cluster was restored.
pub(crate) fn new_history() -> Settings {
    Settings {
        is_new_history: true,
        ..config()
    }
}

pub(crate) fn restore(backend: &Backend) -> Stores {
    let tokens = TokenProvider::Simple {
        ttl_ms: 300_000,
        tokens_max: 100,
    };
    restore_with(backend, tokens)
}

fn restore_with(backend: &Backend, token_provider: TokenProvider) -> Stores {
    let lease = quorate_lease::Options {
        min_ttl_s: 1,
        revoke_retry_ms: 7_000,
        checkpoint_interval_ms: Some(CHECKPOINT_MS),
        ..quorate_lease::Options::default()
    };
    let mut lessor = quorate_lease::Lessor::restore(backend, lease).unwrap();
    let (kv, keys) =
        quorate_mvcc::Store::restore(backend, quorate_mvcc::Options::default()).unwrap();
    lessor.attach_restored(keys);
    let auth = quorate_auth::Options {
        bcrypt_cost: 4,
        token_provider,
    };
    Stores {
        backend: backend.clone(),
        kv,
        lessor,
        alarms: Alarms::restore(backend).unwrap(),
        auth: quorate_auth::AuthStore::restore(backend, auth).unwrap(),
        cluster: Cluster::restore(backend, 1).unwrap(),
    }
}

impl Harness {
    pub(crate) fn new() -> Self {
        Self::with(config())
    }

    /// Creates the only member of a cluster, and runs it until it has published itself.
    pub(crate) fn started() -> Self {
        Self::started_with(config())
    }

    pub(crate) fn started_with(config: Settings) -> Self {
        let mut harness = Self::with(config);
        harness.sync();
        harness.run_ms(300);
        harness
    }

    pub(crate) fn with(config: Settings) -> Self {
        Self::in_term(config, 1)
    }

    /// Creates a cluster with one member, whose first entry has this term.
    pub(crate) fn in_term(config: Settings, term: u64) -> Self {
        let disk = SimDisk::new(1);
        let shared: Arc<dyn Disk> = Arc::new(disk.clone());
        shared.create_dir_all(Path::new("/d")).unwrap();
        shared.sync_dir(Path::new("/")).unwrap();
        let identity = Identity {
            cluster_id: 7,
            member_id: MEMBER,
        };
        let options = quorate_wal::Options {
            segment_bytes: 1 << 16,
            ..quorate_wal::Options::default()
        };
        let mut wal = Wal::create(shared, Path::new("/d/wal"), identity, options).unwrap();
        let initial_member = ClusterMember {
            id: MEMBER,
            peer_urls: vec!["http://p:1".into()],
            ..ClusterMember::default()
        };
        let change = ConfChange {
            id: None,
            r#type: Some(0),
            node_id: Some(MEMBER),
            context: Some(Cluster::member_context(&initial_member)),
        };
        let batch = Batch {
            ticket: 0,
            entries: vec![Entry {
                term,
                index: 1,
                kind: 1,
                data: change.encode_to_vec().into(),
            }],
            hard_state: Some(HardState {
                term,
                vote: 0,
                commit: 1,
            }),
            snapshot: None,
            must_sync: true,
        };
        let _synced = wal.append(&[batch]).unwrap();
        drop(wal);
        Self::open(disk, config, 0, restore)
    }

    fn open(
        disk: SimDisk,
        config: Settings,
        now_ms: u64,
        restore: impl FnOnce(&Backend) -> Stores,
    ) -> Self {
        let shared: Arc<dyn Disk> = Arc::new(disk.clone());
        let options = quorate_wal::Options {
            segment_bytes: 1 << 16,
            ..quorate_wal::Options::default()
        };
        let (wal, recovered) = Wal::open(shared.clone(), Path::new("/d/wal"), options).unwrap();
        let backend = Backend::open(
            shared,
            Path::new(DATABASE),
            quorate_backend::Options {
                page_cache_bytes: 0,
                value_cache_bytes: 1 << 20,
                ..quorate_backend::Options::default()
            },
        )
        .unwrap();
        // Without caches, every read comes from the disk.
        backend.set_cache_capacity(0);
        let stored = backend
            .read()
            .unwrap()
            .get(Table::Meta, CONF_STATE_KEY)
            .unwrap();
        let log = RecoveredLog {
            snapshot: recovered.snapshot.unwrap_or_default(),
            entries: recovered.entries,
            hard_state: recovered.hard_state,
            conf_state: ConfState {
                voters: vec![MEMBER],
                ..ConfState::default()
            },
        };
        if let Some(json) = stored {
            assert_eq!(
                &json[..],
                format!(r#"{{"voters":[{MEMBER}],"auto_leave":false}}"#).as_bytes()
            );
        }
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        let member = Member::start(config, log, restore(&backend), &logger, now_ms).unwrap();
        let mut harness = Self {
            disk,
            member,
            wal,
            now_ms,
            replies: Vec::new(),
            unsynced: Vec::new(),
            ready: false,
            saved_snapshots: Vec::new(),
            released: 0,
            install: None,
            unused_images: Vec::new(),
            notices: Vec::new(),
            long_write: None,
            list_job: None,
            introductions: Vec::new(),
            feed_replies: Vec::new(),
            drops_compactions: false,
            finished_compactions: 0,
            next_token: 1,
        };
        harness.run_actions();
        harness
    }

    /// Stops the member and its machine, and restarts it with the data that the crash left on the disk.
    pub(crate) fn crash(self, policy: &CrashPolicy, config: Settings) -> Self {
        let disk = self.disk.crash(policy);
        Self::open(disk, config, self.now_ms, restore)
    }

    /// Restarts the member with these options.
    pub(crate) fn restart_with(self, options: Settings) -> Self {
        let disk = self.disk.crash(&CrashPolicy::KeepAll);
        Self::open(disk, options, self.now_ms, restore)
    }

    /// Starts a copy of the member that has no token provider.
    pub(crate) fn copy_without_tokens(&self, config: Settings) -> Self {
        let disk = self.disk.crash(&CrashPolicy::KeepAll);
        let restore = |backend: &Backend| restore_with(backend, TokenProvider::Noop);
        Self::open(disk, config, self.now_ms, restore)
    }

    /// Executes the member's actions, except the writes of the log.
    pub(crate) fn run_actions(&mut self) {
        loop {
            let Output {
                persist,
                replies,
                flush,
                compact,
                save_snapshots,
                release_log,
                install,
                unused_images,
                ready,
                fatal,
                notices,
                long_write,
                list_job,
                introductions,
                feed_replies,
                ..
            } = self.member.take_output();
            assert_eq!(fatal, None);
            self.unsynced.extend(persist);
            self.replies.extend(replies);
            self.ready |= ready;
            self.notices.extend(notices);
            self.long_write = long_write.or(self.long_write.take());
            self.list_job = list_job.or(self.list_job.take());
            self.introductions.extend(introductions);
            self.feed_replies.extend(feed_replies);
            self.install = install.map(|install| install.index).or(self.install);
            self.unused_images.extend(unused_images);
            self.released = release_log.unwrap_or(self.released);
            if let Some(index) = release_log {
                self.wal.release_to(index).unwrap();
            }
            let mut idle = true;
            if let Some(job) = flush {
                job.run().unwrap();
                self.member.handle_flushed();
                idle = false;
            }
            if let Some(mut job) = compact.filter(|_| !self.drops_compactions) {
                self.finished_compactions += 1;
                while !matches!(
                    job.step().unwrap(),
                    quorate_mvcc::CompactionProgress::Done(_)
                ) {}
                self.member.handle_compacted();
                idle = false;
            }
            for snapshot in save_snapshots {
                self.saved_snapshots.push(snapshot.index);
                self.member
                    .handle_snapshot_saved(snapshot.index, snapshot.term);
                idle = false;
            }
            if idle {
                return;
            }
        }
    }

    /// Returns the next long list to build.
    pub(crate) fn take_list_job(&mut self) -> Option<ListJob> {
        self.run_actions();
        self.list_job.take()
    }

    /// Returns the peers that the member wants to ask for their lineage summaries.
    pub(crate) fn take_introductions(&mut self) -> Vec<MemberId> {
        self.run_actions();
        std::mem::take(&mut self.introductions)
    }

    /// Writes and syncs the pending batches, and reports them to the member. Executes none of its actions.
    pub(crate) fn sync_pending(&mut self) {
        let batches = std::mem::take(&mut self.unsynced);
        let synced = self.wal.append(&batches).unwrap();
        self.member.handle_synced(&synced);
    }

    /// Syncs batches and executes the member's actions until no batch is pending.
    pub(crate) fn sync(&mut self) {
        while !self.unsynced.is_empty() {
            self.sync_pending();
            self.run_actions();
        }
    }

    pub(crate) fn tick(&mut self) {
        self.now_ms += TICK_MS;
        self.member.handle_tick(self.now_ms);
        self.run_actions();
    }

    /// Ticks and syncs for this time.
    pub(crate) fn run_ms(&mut self, ms: u64) {
        for _ in 0..ms.div_ceil(TICK_MS) {
            self.tick();
            self.sync();
        }
    }

    pub(crate) fn submit(&mut self, request: Request) -> Token {
        self.submit_raw(request, None)
    }

    pub(crate) fn submit_raw(&mut self, request: Request, raw: Option<bytes::Bytes>) -> Token {
        let token = self.token();
        let identity = quorate_auth::Identity::default();
        let proposal = Proposal {
            token,
            request,
            raw,
            identity,
            added_bytes: 0,
        };
        self.member
            .handle_submissions(vec![Submission::Propose(proposal)]);
        self.run_actions();
        token
    }

    pub(crate) fn send(&mut self, make: impl FnOnce(Token) -> Submission) -> Token {
        let token = self.token();
        self.member.handle_submissions(vec![make(token)]);
        self.run_actions();
        token
    }

    fn token(&mut self) -> Token {
        self.next_token += 1;
        Token(self.next_token)
    }

    pub(crate) fn reply(&mut self, token: Token) -> Option<SubmitResult> {
        let at = self.replies.iter().position(|(t, _)| *t == token)?;
        Some(self.replies.remove(at).1)
    }

    /// Submits a request, syncs the log, and returns the result.
    pub(crate) fn call(&mut self, request: Request) -> SubmitResult {
        let token = self.submit(request);
        self.sync();
        self.reply(token).expect("an answer")
    }

    pub(crate) fn put(&mut self, key: &str, value: &str) -> i64 {
        match self.call(put(key, value, 0)) {
            SubmitResult::Applied(ApplyResult::Put(result)) => result.revision,
            other => panic!("{other:?}"),
        }
    }

    pub(crate) fn value(&self, key: &str) -> Option<Vec<u8>> {
        let request = pb::RangeRequest {
            key: key.to_owned().into(),
            ..Default::default()
        };
        let range = self.member.stores().kv.reader().range(&request).unwrap();
        let record = range.kvs.first()?.clone();
        Some(
            quorate_proto::mvccpb::KeyValue::decode(record)
                .unwrap()
                .value
                .to_vec(),
        )
    }
}

pub(crate) fn put(key: &str, value: &str, lease: i64) -> Request {
    Request::Put(pb::PutRequest {
        key: key.to_owned().into(),
        value: value.to_owned().into(),
        lease,
        ..Default::default()
    })
}
