//! The checked configuration of a member, for the rest of the server.

use std::num::{NonZeroU64, NonZeroUsize};
use std::path::PathBuf;
use std::time::Duration;

use quorate_log as log;

use crate::auth_token::{self, AuthToken, JwtConfig};
use crate::auto_compaction::AutoCompaction;
use crate::backup::BackupOptions;
use crate::discovery_options::Discovery;
use crate::error::Error;
use crate::extras::Extras;
use crate::feature_gates::FeatureGates;
use crate::flag_set::FlagSet;
use crate::healing::HealingOptions;
use crate::insight::InsightOptions;
use crate::limits::LimitOptions;
use crate::migration::MigrationOptions;
use crate::observability::Observability;
use crate::peer_connections::PeerConnectionOptions;
use crate::platform::PlatformOptions;
use crate::shadow::ShadowOptions;
use crate::tls_options::TlsConfig;
use crate::url::Url;

/// Configuration of a member. All values are checked, and defaults are filled in.
#[derive(Clone, Debug)]
pub struct Config {
    /// Name of the member.
    pub name: String,
    /// Directory for all data.
    pub data_dir: PathBuf,
    /// Directory of the log, if it is not in `data_dir`.
    pub wal_dir: Option<PathBuf>,
    /// Applied entries between snapshots.
    pub snapshot_count: u64,
    /// Entries that the log keeps before a snapshot, for followers that lag.
    pub snapshot_catchup_entries: u64,
    /// Snapshot files that are kept; `None` means all.
    pub max_snapshots: Option<u64>,
    /// Released log files that are kept; `None` means all.
    pub max_wals: Option<u64>,
    /// Duration of a tick of Raft. **Invariant:** at least 1 ms.
    pub heartbeat_interval: Duration,
    /// Ticks without a leader before an election. **Invariant:** at least 5.
    pub election_ticks: u32,
    /// True if the first election may start earlier.
    pub initial_election_tick_advance: bool,
    /// True if a member asks for pre-votes before it starts an election.
    pub pre_vote: bool,
    /// Listeners for clients; sorted.
    pub listen_client_urls: Vec<Url>,
    /// Listeners for HTTP alone; sorted. If there are any, those for clients serve gRPC alone.
    pub listen_client_http_urls: Vec<Url>,
    /// Listeners for metrics and health alone; sorted.
    pub listen_metrics_urls: Vec<Url>,
    /// Advertised client URLs; sorted.
    pub advertise_client_urls: Vec<Url>,
    /// Listeners for members; sorted.
    pub listen_peer_urls: Vec<Url>,
    /// Advertised peer URLs, from which the member id is computed; sorted.
    pub initial_advertise_peer_urls: Vec<Url>,
    /// True if other processes may listen on the same ports.
    pub socket_reuse_port: bool,
    /// TLS for clients and metrics.
    pub client_tls: TlsConfig,
    /// TLS between members.
    pub peer_tls: TlsConfig,
    /// Way to find the members of a new cluster, in place of `initial_cluster`.
    pub discovery: Option<Discovery>,
    /// Options of the connections to other members.
    pub links: PeerConnectionOptions,
    /// Members of a new cluster, not parsed yet: see [`Config::parse_initial_cluster`].
    pub initial_cluster: String,
    /// True if a member without data joins a running cluster.
    pub joins_existing_cluster: bool,
    /// Token that is mixed into the ids.
    pub initial_cluster_token: String,
    /// True if membership changes that would lose the quorum are rejected.
    pub strict_reconfig_check: bool,
    /// Bytes that a defragmentation at the start must free to be run; 0 means never.
    pub bootstrap_defragment_bytes: u64,
    /// Time between two checks whether a downgrade is complete; zero means never.
    pub downgrade_check_time: Duration,
    /// Largest number of learners.
    pub max_learners: usize,
    /// Database size above which writes are rejected, as set. 0 means the default of 2 GiB, and a negative value means
    /// no limit.
    pub quota_backend_bytes: i64,
    /// Longest time between commits of the database.
    pub backend_batch_interval: Duration,
    /// Largest number of operations between commits of the database.
    pub backend_batch_limit: usize,
    /// Largest number of operations in a transaction.
    pub max_txn_ops: usize,
    /// Largest replicated request.
    pub max_request_bytes: usize,
    /// Largest number of streams of a client connection.
    pub max_concurrent_streams: u32,
    /// Shortest time between pings of a client.
    pub grpc_keepalive_min_time: Duration,
    /// Pings to idle clients; `None` for the default of grpc-go.
    pub grpc_keepalive: Option<Keepalive>,
    /// Origins whose web pages may call; `*` stands for all.
    pub cors: Vec<String>,
    /// Host names that HTTP requests may have; `*` stands for all.
    pub host_whitelist: Vec<String>,
    /// True if the JSON gateway is served.
    pub enable_grpc_gateway: bool,
    /// Prefix of the keys of the v2 API; `None` if it is not served.
    pub v2_prefix: Option<String>,
    /// Prefix of those keys, also if the API is not served.
    pub stored_v2_prefix: String,
    /// Automatic compaction.
    pub auto_compaction: AutoCompaction,
    /// Largest number of revisions that a step of a compaction removes.
    pub compaction_batch_limit: usize,
    /// Pause between steps of a compaction.
    pub compaction_sleep_interval: Duration,
    /// Time between progress notifications of watchers.
    pub watch_progress_notify_interval: Duration,
    /// Kind of the auth tokens.
    pub auth_token: AuthToken,
    /// Options of signed tokens, if the member uses these.
    pub jwt: Option<JwtConfig>,
    /// Cost of hashing a password, from 4 to 31.
    pub bcrypt_cost: u32,
    /// Time for which an unused token stays valid.
    pub auth_token_ttl: Duration,
    /// Time above which applying or reading is slow.
    pub warning_apply_duration: Duration,
    /// True if this member becomes the only one of its cluster.
    pub force_new_cluster: bool,
    /// Time between two comparisons of the data of all members; zero means never.
    pub corrupt_check_time: Duration,
    /// Time between comparisons of the members' hashes of compactions.
    pub compact_hash_check_time: Duration,
    /// Time above which a call is slow.
    pub warning_unary_request_duration: Duration,
    /// Amount of metrics.
    pub metrics: MetricsLevel,
    /// Feature gates.
    pub feature_gates: FeatureGates,
    /// True if files are not synced.
    pub unsafe_no_fsync: bool,
    /// Options of the log.
    pub log: log::Options,
    /// Options for traces, profiles and the outputs of the log.
    pub observability: Observability,
    /// True if the process and its database file are kept in RAM.
    pub memory_mlock: bool,
    /// Options for a data directory of etcd.
    pub migration: MigrationOptions,
    /// Bytes of `memory-limit`, if that is set.
    pub memory_limit: Option<NonZeroU64>,
    /// Number of processors of `max-procs`, if that is set.
    pub max_procs: Option<NonZeroUsize>,
    /// Options of the continuous backup, if there is one.
    pub backup: Option<BackupOptions>,
    /// Options with which the member looks after itself.
    pub healing: HealingOptions,
    /// Switches for what the member does by default and etcd does not.
    pub extras: Extras,
    /// Options for the platform that runs the member.
    pub platform: PlatformOptions,
    /// Options of the audit log and of the console.
    pub insight: InsightOptions,
    /// Options of the limits by prefix.
    pub limits: LimitOptions,
    /// Options of `--shadow-of`, if that is set.
    pub shadow: Option<ShadowOptions>,
}

/// Pings from the server to idle clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Keepalive {
    /// Idle time before a ping.
    pub interval: Duration,
    /// Longest time for the response to a ping.
    pub timeout: Duration,
}

/// Amount of metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MetricsLevel {
    /// Counters only.
    Basic,
    /// Counters, and durations of calls.
    Extensive,
}

/// Default of `snapshot-count`, also used for 0. Source: etcd v3.7.1 server/etcdserver/server.go.
const SNAPSHOT_COUNT: u64 = 10_000;
/// Default of `snapshot-catchup-entries`, also used for 0. Source: the same.
const SNAPSHOT_CATCHUP_ENTRIES: u64 = 5_000;
/// Flags that log a message if 0 is replaced by the default: name, message, keys of both numbers, default. Source: the
/// same.
pub(crate) const ZERO_IS_DEFAULT: [(&str, &str, &str, &str, u64); 2] = [
    (
        "snapshot-count",
        "updating snapshot-count to default",
        "given-snapshot-count",
        "updated-snapshot-count",
        SNAPSHOT_COUNT,
    ),
    (
        "snapshot-catchup-entries",
        "updating snapshot catch-up entries to default",
        "given-snapshot-catchup-entries",
        "updated-snapshot-catchup-entries",
        SNAPSHOT_CATCHUP_ENTRIES,
    ),
];
/// Default of `backend-batch-interval`. Source: etcd v3.7.1 server/storage/backend/backend.go.
const BACKEND_BATCH_INTERVAL: Duration = Duration::from_millis(100);
/// Default of `backend-batch-limit`. Source: the same.
const BACKEND_BATCH_LIMIT: usize = 10_000;
/// Default of `compaction-batch-limit`. Source: etcd v3.7.1 server/storage/mvcc/kvstore.go.
const COMPACTION_BATCH_LIMIT: usize = 1_000;
/// Default of `compaction-sleep-interval`. Source: etcd v3.7.1 server/storage/mvcc/kvstore.go.
pub const COMPACTION_SLEEP_INTERVAL: Duration = Duration::from_millis(10);
/// Default of `watch-progress-notify-interval`. Source: etcd v3.7.1 server/etcdserver/api/v3rpc/watch.go.
const WATCH_PROGRESS_INTERVAL: Duration = Duration::from_secs(600);
/// Shortest progress interval. Source: the same.
const WATCH_PROGRESS_INTERVAL_MIN: Duration = Duration::from_millis(100);
/// Default of `warning-unary-request-duration`.
const WARNING_UNARY_REQUEST: Duration = Duration::from_millis(300);
/// Default of `bcrypt-cost`, also used for values out of range.
const BCRYPT_COST: u32 = 10;

impl Config {
    /// Converts flags that have passed all checks.
    ///
    /// # Errors
    ///
    /// Returns an error if a text with a grammar of its own does not parse.
    #[expect(
        clippy::too_many_lines,
        reason = "one line a field, and nothing branches"
    )]
    pub(crate) fn from_flags(flags: &FlagSet, log: log::Options) -> Result<Config, Error> {
        let heartbeat_ms = flags.uint("heartbeat-interval");
        let name = flags.text("name").to_owned();
        let data_dir = match flags.text("data-dir") {
            "" => format!("{name}.etcd"),
            given => given.to_owned(),
        };
        let duration_or = |name, default| {
            if flags.nanos(name) == 0 {
                default
            } else {
                duration(flags, name)
            }
        };
        let count_or = |name, default| match flags.uint(name) {
            0 => default,
            count => count,
        };
        let progress_interval = match duration(flags, "watch-progress-notify-interval") {
            Duration::ZERO => WATCH_PROGRESS_INTERVAL,
            interval => interval.max(WATCH_PROGRESS_INTERVAL_MIN),
        };
        let interval = duration(flags, "grpc-keepalive-interval");
        let timeout = duration(flags, "grpc-keepalive-timeout");
        let (auth_token, jwt) = auth_token::parse(flags.text("auth-token"))?;
        Ok(Config {
            name,
            data_dir: PathBuf::from(data_dir),
            wal_dir: Some(flags.text("wal-dir"))
                .filter(|dir| !dir.is_empty())
                .map(PathBuf::from),
            snapshot_count: count_or("snapshot-count", SNAPSHOT_COUNT),
            snapshot_catchup_entries: count_or(
                "snapshot-catchup-entries",
                SNAPSHOT_CATCHUP_ENTRIES,
            ),
            max_snapshots: Some(flags.uint("max-snapshots")).filter(|&files| files > 0),
            max_wals: Some(flags.uint("max-wals")).filter(|&files| files > 0),
            heartbeat_interval: Duration::from_millis(heartbeat_ms),
            election_ticks: u32::try_from(flags.uint("election-timeout") / heartbeat_ms)
                .expect("the timeout is at most 50000 and a heartbeat at least 1"),
            initial_election_tick_advance: flags.bool("initial-election-tick-advance"),
            pre_vote: flags.bool("pre-vote"),
            listen_client_urls: flags.urls("listen-client-urls").to_vec(),
            listen_metrics_urls: flags.urls("listen-metrics-urls").to_vec(),
            advertise_client_urls: flags.urls("advertise-client-urls").to_vec(),
            listen_peer_urls: flags.urls("listen-peer-urls").to_vec(),
            initial_advertise_peer_urls: flags.urls("initial-advertise-peer-urls").to_vec(),
            listen_client_http_urls: flags.urls("listen-client-http-urls").to_vec(),
            socket_reuse_port: flags.bool("socket-reuse-port"),
            client_tls: TlsConfig::of_clients(flags)?,
            peer_tls: TlsConfig::of_peers(flags)?,
            discovery: Discovery::from_flags(flags),
            links: PeerConnectionOptions::from_flags(flags),
            initial_cluster: flags.text("initial-cluster").to_owned(),
            joins_existing_cluster: flags.text("initial-cluster-state") == "existing",
            initial_cluster_token: flags.text("initial-cluster-token").to_owned(),
            strict_reconfig_check: flags.bool("strict-reconfig-check"),
            max_learners: usize::try_from(flags.int("max-learners")).unwrap_or(0),
            quota_backend_bytes: flags.int("quota-backend-bytes"),
            backend_batch_interval: duration_or("backend-batch-interval", BACKEND_BATCH_INTERVAL),
            backend_batch_limit: limit_or_default(
                flags.int("backend-batch-limit"),
                BACKEND_BATCH_LIMIT,
            ),
            max_txn_ops: saturate(flags.uint("max-txn-ops")),
            max_request_bytes: saturate(flags.uint("max-request-bytes")),
            max_concurrent_streams: u32::try_from(count_or(
                "max-concurrent-streams",
                u32::MAX.into(),
            ))
            .expect("the flag has 32 bits"),
            grpc_keepalive_min_time: duration(flags, "grpc-keepalive-min-time"),
            grpc_keepalive: (!interval.is_zero() && !timeout.is_zero())
                .then_some(Keepalive { interval, timeout }),
            cors: flags.list("cors").to_vec(),
            host_whitelist: flags.list("host-whitelist").to_vec(),
            enable_grpc_gateway: flags.bool("enable-grpc-gateway"),
            stored_v2_prefix: flags.text("v2-prefix").to_owned(),
            v2_prefix: flags
                .bool("enable-v2")
                .then(|| flags.text("v2-prefix").to_owned()),
            auto_compaction: AutoCompaction::parse(
                flags.text("auto-compaction-mode"),
                flags.text("auto-compaction-retention"),
            )?,
            compaction_batch_limit: limit_or_default(
                flags.int("compaction-batch-limit"),
                COMPACTION_BATCH_LIMIT,
            ),
            compaction_sleep_interval: duration_or(
                "compaction-sleep-interval",
                COMPACTION_SLEEP_INTERVAL,
            ),
            watch_progress_notify_interval: progress_interval,
            auth_token,
            jwt,
            bcrypt_cost: bcrypt_cost(flags).unwrap_or(BCRYPT_COST),
            auth_token_ttl: Duration::from_secs(flags.uint("auth-token-ttl")),
            warning_apply_duration: duration(flags, "warning-apply-duration"),
            force_new_cluster: flags.bool("force-new-cluster"),
            bootstrap_defragment_bytes: flags
                .uint("bootstrap-defrag-threshold-megabytes")
                .saturating_mul(1 << 20),
            downgrade_check_time: duration(flags, "downgrade-check-time"),
            corrupt_check_time: duration(flags, "corrupt-check-time"),
            compact_hash_check_time: duration(flags, "compact-hash-check-time"),
            warning_unary_request_duration: duration_or(
                "warning-unary-request-duration",
                WARNING_UNARY_REQUEST,
            ),
            metrics: if flags.text("metrics") == "extensive" {
                MetricsLevel::Extensive
            } else {
                MetricsLevel::Basic
            },
            feature_gates: flags.gates().clone(),
            unsafe_no_fsync: flags.bool("unsafe-no-fsync"),
            log,
            observability: Observability::from_flags(flags)?,
            memory_mlock: flags.bool("memory-mlock"),
            migration: MigrationOptions::from_flags(flags),
            memory_limit: NonZeroU64::new(flags.uint("memory-limit")),
            max_procs: NonZeroUsize::new(saturate(flags.uint("max-procs"))),
            backup: BackupOptions::from_flags(flags)?,
            healing: HealingOptions::from_flags(flags),
            extras: Extras::from_flags(flags),
            platform: PlatformOptions::from_flags(flags),
            insight: InsightOptions::from_flags(flags)?,
            limits: LimitOptions::from_flags(flags)?,
            shadow: ShadowOptions::from_flags(flags)?,
        })
    }

    /// Returns the directory of the write-ahead log: `wal_dir` if it is set, and otherwise `member/wal` in the data
    /// directory.
    pub fn wal_dir(&self) -> PathBuf {
        self.wal_dir
            .clone()
            .unwrap_or_else(|| self.data_dir.join("member").join("wal"))
    }

    /// Returns the time without a leader after which an election starts. It is a whole number of heartbeats.
    pub fn election_timeout(&self) -> Duration {
        self.heartbeat_interval * self.election_ticks
    }
}

/// Returns the value of `bcrypt-cost`; `None` if it is outside 4 to 31.
pub(crate) fn bcrypt_cost(flags: &FlagSet) -> Option<u32> {
    u32::try_from(flags.uint("bcrypt-cost"))
        .ok()
        .filter(|cost| (4..=31).contains(cost))
}

/// Returns the duration of a flag. A negative duration becomes zero.
pub(crate) fn duration(flags: &FlagSet, name: &str) -> Duration {
    Duration::from_nanos(u64::try_from(flags.nanos(name)).unwrap_or(0))
}

/// Converts the value of a limit flag: 0 means `default`, and a negative value means 1.
fn limit_or_default(value: i64, default: usize) -> usize {
    match usize::try_from(value) {
        Ok(0) => default,
        Ok(limit) => limit,
        Err(_) => 1,
    }
}

fn saturate(value: u64) -> usize {
    usize::try_from(value).unwrap_or(usize::MAX)
}
