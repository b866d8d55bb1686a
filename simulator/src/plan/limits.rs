//! Limits of a member. They are drawn small, so that members reach them often.
use quorate_core::{AutoCompaction, Thresholds};
use quorate_mvcc::WatchOptions;
use quorate_server::recovery;

use crate::Random;

/// Settings of a member and of its machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Tick interval in milliseconds. The same on all members.
    pub tick_ms: u64,
    /// Election timeout in ticks. The same on all members.
    pub election_ticks: u64,
    /// True if elections begin with a pre-vote.
    pub pre_vote: bool,
    /// True if the first election may be brought forward.
    pub advance: bool,
    /// Maximum size of a request, in bytes.
    pub max_request_bytes: usize,
    /// Number of entries between two WAL snapshots.
    pub snapshot_count: u64,
    /// Number of applied entries that stay in memory for slow followers.
    pub catchup_entries: u64,
    /// Number of snapshot files that are kept.
    pub snapshots_kept: usize,
    /// Milliseconds between flushes.
    pub flush_ms: u64,
    /// Milliseconds between flushes of little data, if that is more than `flush_ms`.
    pub small_flush_ms: u64,
    /// Milliseconds between two trims of the caches.
    pub trim_ms: u64,
    /// Size of the newest events that a trim keeps, in bytes.
    pub untrimmed_event_bytes: usize,
    /// Work budget of a turn and of one request; `None` if there are no long writes.
    pub turn_work: Option<usize>,
    /// True if the member reports the authors of its revisions.
    pub keeps_authors: bool,
    /// True if lease revocations are accepted up to a larger gap of unapplied entries.
    pub has_priority_requests: bool,
    /// Unflushed bytes that start a flush.
    pub flush_bytes: u64,
    /// Maximum size of the entries in a batch, in bytes.
    pub batch_bytes: u64,
    /// Size of a log segment, in bytes.
    pub segment_bytes: u64,
    /// Size of the database's page cache, in bytes.
    pub page_cache_bytes: usize,
    /// Size of the value cache, in bytes.
    pub value_cache_bytes: u64,
    /// True if members draw the next four fields. The same on all members.
    pub has_small_thresholds: bool,
    /// Thresholds of the database.
    pub backend: quorate_backend::Thresholds,
    /// Thresholds of the member.
    pub thresholds: Thresholds,
    /// Rows per step of the encoder of a snapshot.
    pub export_rows: usize,
    /// Rows per transaction of the import of an image.
    pub import_rows: usize,
    /// Rows per step of a compaction.
    pub compaction_rows: usize,
    /// Maximum number of rows per read of the database.
    pub scan_rows: usize,
    /// Maximum size of the recent events that are kept for watchers, in bytes.
    pub event_log_bytes: usize,
    /// Maximum size of the queue of a watcher, in bytes.
    pub outbox_bytes: usize,
    /// Maximum number of revisions in a response to an unsynced watcher.
    pub watch_revisions: usize,
    /// Size from which a watch response is split into fragments, in bytes.
    pub fragment_bytes: usize,
    /// Maximum size of a response with new events, in bytes.
    pub live_bytes: usize,
    /// Maximum size of a range of history that watchers share, in bytes.
    pub stretch_bytes: usize,
    /// Maximum size of a response to an unsynced watcher, in bytes.
    pub history_bytes: usize,
    /// Interval of progress notifications, in milliseconds.
    pub progress_ms: u64,
    /// Maximum size of a read of the database, in bytes.
    pub scan_bytes: usize,
    /// Interval at which the progress of a downgrade is checked, in milliseconds.
    pub downgrade_check_ms: u64,
    /// True if members are replaced by an older version when the cluster is being downgraded. The same on all members.
    pub downgrades: bool,
    /// Backend quota in bytes. 0 means the default, and a negative value means no quota.
    pub quota_bytes: i64,
    /// True if members have small quotas. Each member draws its own at a start, which may also be the default or none.
    pub has_quota: bool,
    /// Number of recent key creations and deletions that are remembered, to count keys at recent revisions.
    pub births: usize,
    /// Interval of lease checkpoints in milliseconds, or `None` without checkpoints. The same on all members.
    pub checkpoint_ms: Option<u64>,
    /// Maximum duration of a disk sync, in milliseconds.
    pub sync_ms: u64,
    /// True if membership changes that endanger the quorum are rejected.
    pub strict: bool,
    /// Maximum number of learners in the cluster, for additions that this member proposes.
    pub max_learners: usize,
    /// Bcrypt cost of password hashes.
    pub bcrypt_cost: u32,
    /// Number of leases from which on a new leader spreads their expiries. The same on all members.
    pub revokes_per_second: u64,
    /// Automatic compaction while the member leads.
    pub auto_compaction: AutoCompaction,
}

/// Small quotas of the database, in bytes. An empty database has five or six pages, which is only a little less.
const QUOTAS_BYTES: [u64; 3] = [28 << 10, 40 << 10, 100 << 10];

/// TTL of tokens, in milliseconds.
const TOKEN_TTL_MS: u64 = 300_000;

impl Default for Limits {
    fn default() -> Self {
        let watch = WatchOptions::default();
        Self {
            tick_ms: 10,
            election_ticks: 10,
            pre_vote: true,
            advance: true,
            max_request_bytes: 1 << 20,
            snapshot_count: 30,
            catchup_entries: 10,
            snapshots_kept: 3,
            flush_ms: 30,
            small_flush_ms: 1_000,
            trim_ms: 5_000,
            untrimmed_event_bytes: 1 << 20,
            turn_work: None,
            keeps_authors: false,
            has_priority_requests: false,
            flush_bytes: 1 << 20,
            batch_bytes: 1 << 12,
            segment_bytes: 1 << 15,
            page_cache_bytes: 1 << 20,
            value_cache_bytes: 1 << 16,
            has_small_thresholds: false,
            backend: quorate_backend::Thresholds::default(),
            thresholds: Thresholds::default(),
            export_rows: 1_000,
            import_rows: 50_000,
            compaction_rows: 1_000,
            scan_rows: 4_096,
            event_log_bytes: 1 << 20,
            outbox_bytes: 48 << 10,
            watch_revisions: 1_000,
            fragment_bytes: watch.fragment_bytes,
            live_bytes: watch.live_batch_bytes,
            stretch_bytes: watch.stretch_bytes,
            history_bytes: watch.batch_bytes,
            progress_ms: 2_000,
            scan_bytes: quorate_mvcc::Options::default().scan_batch_bytes,
            births: quorate_mvcc::Options::default().recent_births_max,
            downgrade_check_ms: 5_000,
            downgrades: false,
            quota_bytes: 0,
            has_quota: false,
            checkpoint_ms: None,
            sync_ms: 2,
            strict: false,
            max_learners: 1,
            bcrypt_cost: 4,
            revokes_per_second: quorate_lease::Options::default().revokes_per_second,
            auto_compaction: AutoCompaction::Off,
        }
    }
}

fn choose_size(random: &mut Random, among: &[u64]) -> usize {
    usize::try_from(random.choose(among)).unwrap_or(usize::MAX)
}

/// Returns `thresholds` with other limits of queues and batches. For each, `or` chooses between the default and some small values, which are
/// large enough for the member to serve.
pub(super) fn with_queue_limits(
    thresholds: Thresholds,
    mut or: impl FnMut(u64, &[u64]) -> u64,
) -> Thresholds {
    let usual = Thresholds::default();
    let count = |number: u64| usize::try_from(number).unwrap_or(usize::MAX);
    Thresholds {
        waiters: count(or(usual.waiters as u64, &[2, 5, 20])),
        reads: count(or(usual.reads as u64, &[1, 3, 10])),
        parked: count(or(usual.parked as u64, &[0, 1, 3])),
        early_reads: count(or(usual.early_reads as u64, &[0, 1, 3])),
        apply_gap: or(usual.apply_gap, &[2, 10, 50]),
        unflushed_flushes: or(usual.unflushed_flushes, &[1, 2, 4]),
        uncommitted_bytes: or(usual.uncommitted_bytes, &[1, 1_000, 20_000]),
        proposed_bytes: count(or(usual.proposed_bytes as u64, &[1, 100, 2_000])),
        inflight_messages: count(or(usual.inflight_messages as u64, &[1, 2, 8])),
        revokes: count(or(usual.revokes as u64, &[1, 2])),
        checkpoints: count(or(usual.checkpoints as u64, &[1, 2])),
        backlog_bytes: count(or(usual.backlog_bytes as u64, &[1, 1_000, 20_000])),
        backlog_entries: count(or(usual.backlog_entries as u64, &[1, 3])),
        held_bytes: count(or(usual.held_bytes as u64, &[1_000, 20_000])),
        trim_entries: or(usual.trim_entries, &[1, 10]),
        catchup_bytes: count(or(usual.catchup_bytes as u64, &[1_000, 20_000])),
        alone_bytes: count(or(usual.alone_bytes as u64, &[1_000, 20_000])),
        snapshot_log_bytes: or(usual.snapshot_log_bytes, &[2_000, 50_000]),
        ..thresholds
    }
}

impl Limits {
    pub(crate) fn draw(random: &mut Random, has_small_thresholds: bool) -> Self {
        let mut limits = Self {
            has_small_thresholds,
            tick_ms: random.choose(&[20, 50, 100, 100]),
            election_ticks: random.choose(&[5, 10, 10]),
            pre_vote: !random.one_in(5),
            advance: !random.one_in(4),
            checkpoint_ms: random.one_in(3).then(|| random.choose(&[500, 2_000])),
            strict: random.one_in(2),
            max_learners: choose_size(random, &[1, 1, 2]),
            max_request_bytes: choose_size(random, &[4 << 10, 64 << 10, 1 << 20]),
            ..Self::default()
        };
        let pre_vote = limits.pre_vote;
        let advance = limits.advance;
        limits.draw_member_limits(random);
        limits.pre_vote = pre_vote;
        limits.advance = advance;
        limits
    }

    /// Draws a small quota of the database for a few runs. A member without space rejects writes until its alarm is cleared.
    pub(crate) fn draw_quota(&mut self, random: &mut Random) {
        if random.one_in(10) {
            self.quota_bytes = i64::try_from(random.choose(&QUOTAS_BYTES)).unwrap_or(0);
            self.has_quota = true;
        }
    }

    /// Draws the flags that concern the whole cluster, but differ between members while an operator changes them.
    pub(crate) fn draw_flags(&mut self, random: &mut Random) {
        self.strict = random.one_in(2);
        self.max_learners = choose_size(random, &[1, 1, 2, 3]);
        self.max_request_bytes = choose_size(random, &[4 << 10, 64 << 10, 1 << 20]);
        self.bcrypt_cost = 4 + u32::from(random.one_in(8));
    }

    /// Draws the limits that may differ between members, and between two starts of a member.
    pub(crate) fn draw_member_limits(&mut self, random: &mut Random) {
        self.snapshot_count = random.choose(&[5, 20, 60, 300]);
        self.catchup_entries = random.choose(&[1, 5, 20, 200]);
        self.snapshots_kept = choose_size(random, &[1, 3]);
        self.flush_ms = random.choose(&[10, 50, 200, 1_000]);
        self.flush_bytes = random.choose(&[2 << 10, 16 << 10, 1 << 20]);
        self.batch_bytes = random.choose(&[256, 2 << 10, 1 << 16]);
        self.segment_bytes = random.choose(&[8 << 10, 32 << 10, 128 << 10]);
        self.page_cache_bytes = choose_size(random, &[64 << 10, 256 << 10, 1 << 20]);
        self.value_cache_bytes = random.choose(&[0, 4 << 10, 64 << 10]);
        self.compaction_rows = choose_size(random, &[1, 5, 50, 1_000]);
        self.scan_rows = choose_size(random, &[2, 16, 256]);
        self.event_log_bytes = choose_size(random, &[512, 8 << 10, 256 << 10]);
        self.outbox_bytes = choose_size(random, &[256, 4 << 10, 48 << 10]);
        self.watch_revisions = choose_size(random, &[2, 20, 1_000]);
        self.sync_ms = random.choose(&[1, 3, 10, 40]);
        // Newer limits use their own random numbers, so that the older limits of a seed do not change.
        let seed = random.clone().number();
        if self.has_quota {
            self.quota_bytes = i64::try_from(random.choose(&QUOTAS_BYTES)).unwrap_or(0);
        }
        if self.has_small_thresholds {
            self.draw_thresholds(&mut Random::for_purpose(seed, "thresholds"));
        }
        self.backend.large_value_bytes = choose_size(
            &mut Random::for_purpose(seed, "large values"),
            &[1, 1, 16, 512],
        );
        self.draw_added_limits(&mut Random::for_purpose(seed, "later"));
        let random = &mut Random::for_purpose(seed, "background work");
        self.small_flush_ms = random.choose(&[0, 300, 1_000, 1_000, 5_000, 5_000]);
        self.trim_ms = random.choose(&[100, 500, 5_000]);
        self.untrimmed_event_bytes = choose_size(random, &[0, 0, 1 << 10, 1 << 20]);
        self.turn_work = random
            .one_in(2)
            .then(|| choose_size(random, &[3, 40, 100, 600, 8_000]));
        let random = &mut Random::for_purpose(seed, "features");
        self.keeps_authors = !random.one_in(4);
        self.has_priority_requests = random.one_in(2);
    }

    /// Draws the sizes that select a code path or end a step in `core` and `backend`.
    fn draw_thresholds(&mut self, random: &mut Random) {
        let mut below = |end: usize| usize::try_from(random.below(end as u64)).unwrap_or(0);
        let usual = Thresholds::default();
        self.thresholds = Thresholds {
            short_list_items: [0, 0, 2][below(3)],
            list_jobs: [1, 3, 8][below(3)],
            feed_entries: [1, 5, usual.feed_entries][below(3)],
            feed_bytes: [1, 500, usual.feed_bytes][below(3)],
            flush_soon_bytes: [1_000, 10_000, usual.flush_soon_bytes][below(3)],
            abandoned_authors: [0, 2, usual.abandoned_authors][below(3)],
            recent_digests: [32, 256, usual.recent_digests][below(3)],
            few_voters: [1, usual.few_voters][below(2)],
            excerpt_branches: 4,
            small_database_bytes: 0,
            ..self.thresholds
        };
        self.export_rows = [1, 3, 50][below(3)];
        self.import_rows = [20, 200][below(2)];
        self.backend = quorate_backend::Thresholds::draw(below);
    }

    /// Draws the member limits that have their own generator: mostly sizes for watches and scans, queue bounds,
    /// election options and automatic compaction.
    fn draw_added_limits(&mut self, random: &mut Random) {
        let usual = Self::default();
        let or = |usual: usize, small: &[u64], random: &mut Random| match random.one_in(2) {
            true => usual,
            false => choose_size(random, small),
        };
        self.fragment_bytes = or(usual.fragment_bytes, &[64, 400, 1_500], random);
        self.live_bytes = or(usual.live_bytes, &[64, 600, 3_000], random);
        self.stretch_bytes = or(usual.stretch_bytes, &[64, 600, 3_000], random);
        self.history_bytes = or(usual.history_bytes, &[64, 600, 3_000], random);
        self.scan_bytes = or(usual.scan_bytes, &[64, 600, 3_000], random);
        self.progress_ms = random.choose(&[100, 600, usual.progress_ms, usual.progress_ms]);
        let check_ms = usual.downgrade_check_ms;
        self.downgrade_check_ms = random.choose(&[200, 1_000, check_ms, check_ms]);
        self.pre_vote = !random.one_in(4);
        self.advance = !random.one_in(4);
        if self.has_quota {
            self.quota_bytes = match random.below(6) {
                0 => 0,
                1 => -1,
                _ => self.quota_bytes,
            };
        }
        self.thresholds =
            with_queue_limits(self.thresholds, |usual, small| match random.one_in(4) {
                true => random.choose(small),
                false => usual,
            });
        // Raft requires this.
        let uncommitted_bytes = &mut self.thresholds.uncommitted_bytes;
        *uncommitted_bytes = self.batch_bytes.max(*uncommitted_bytes);
        self.births = or(usual.births, &[0, 1, 20], random);
        // Revision-based compaction runs every five minutes, which is longer than most runs.
        self.auto_compaction = match random.one_in(4) {
            true => AutoCompaction::Periodic {
                period_ms: random.choose(&[500, 2_000, 10_000]),
            },
            false => AutoCompaction::Off,
        };
    }

    /// Draws the number of leases from which on a new leader spreads their expiries. Only one run in four has a low number, since
    /// the checks of expiry times are less strict then.
    pub(crate) fn draw_expiry_rate(&mut self, random: &mut Random) {
        if random.one_in(4) {
            self.revokes_per_second = random.choose(&[4, 10, 20]);
        }
    }

    /// Returns the number of leases that may expire per second after a promotion, if it is low. As in etcd, this is three
    /// quarters of the maximum number of revocations per second.
    pub(crate) fn expiries_per_s(&self) -> Option<u64> {
        let is_few = self.revokes_per_second < Self::default().revokes_per_second;
        is_few.then_some((3 * self.revokes_per_second / 4).max(1))
    }

    /// Returns the additional time that an expiry may take, in milliseconds. A leader with little space for uncommitted entries
    /// may drop its own revocations, and repeats them after this time.
    pub(crate) fn revoke_retry_ms(&self) -> u64 {
        let is_little = self.thresholds.uncommitted_bytes < Thresholds::default().uncommitted_bytes;
        match is_little {
            true => quorate_core::request_timeout_ms(self.election_ms()),
            false => 0,
        }
    }

    /// Returns the options for the restart of a data directory.
    pub(crate) fn bootstrap_options(&self) -> quorate_server::bootstrap::Options {
        quorate_server::bootstrap::Options {
            data_dir: crate::node::DATA_DIR.into(),
            wal_dir: None,
            start: quorate_server::bootstrap::Start::Restart,
            alone: false,
            wal: self.wal_options(),
            backend: self.backend_options(),
            recovery: self.recovery_options(),
        }
    }

    /// Returns the election timeout, in milliseconds.
    pub fn election_ms(&self) -> u64 {
        self.tick_ms * self.election_ticks
    }

    pub(crate) fn wal_options(&self) -> quorate_wal::Options {
        quorate_wal::Options {
            segment_bytes: self.segment_bytes,
            ..quorate_wal::Options::default()
        }
    }

    pub(crate) fn backend_options(&self) -> quorate_backend::Options {
        quorate_backend::Options {
            page_cache_bytes: self.page_cache_bytes,
            value_cache_bytes: self.value_cache_bytes,
            ..quorate_backend::Options::default()
        }
    }

    pub(crate) fn recovery_options(&self) -> recovery::Options {
        recovery::Options {
            kv: quorate_mvcc::Options {
                compaction_batch_rows: self.compaction_rows,
                scan_batch_rows: self.scan_rows,
                scan_batch_bytes: self.scan_bytes,
                recent_births_max: self.births,
                event_log_bytes_max: self.event_log_bytes,
                index_chunk_keys: 1 + self.scan_rows / 4,
                restore_processors: 1,
            },
            lease: quorate_lease::Options {
                min_ttl_s: i64::try_from((3 * self.election_ms() / 2).div_ceil(1_000)).unwrap_or(1),
                revoke_retry_ms: quorate_core::request_timeout_ms(self.election_ms()),
                checkpoint_interval_ms: self.checkpoint_ms,
                revokes_per_second: self.revokes_per_second,
            },
            auth: quorate_auth::Options {
                bcrypt_cost: self.bcrypt_cost,
                token_provider: quorate_auth::TokenProvider::Simple {
                    ttl_ms: TOKEN_TTL_MS,
                    tokens_max: 64,
                },
            },
            max_learners: self.max_learners,
        }
    }

    pub(crate) fn watch_options(&self, seed: u64) -> WatchOptions {
        WatchOptions {
            seed,
            fragment_bytes: self.fragment_bytes,
            progress_interval_ms: self.progress_ms,
            outbox_bytes_per_watcher: self.outbox_bytes,
            outbox_bytes_max: 4 * self.outbox_bytes,
            batch_revisions_max: self.watch_revisions,
            batch_bytes: self.history_bytes,
            live_batch_bytes: self.live_bytes,
            stretch_rows: self.scan_rows,
            stretch_bytes: self.stretch_bytes,
            watchers_per_step: [1, 4, 4, 64][(seed % 4) as usize],
            stretches_kept: [0, 1, 32][(seed % 3) as usize],
            live_revisions_per_step: 1 + self.watch_revisions / 4,
        }
    }
}
