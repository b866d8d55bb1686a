//! Converts the configuration to the options of the crates.
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use crate::bootstrap::{self, Opened, Start};
use crate::config::{AuthToken, AutoCompaction, Config, Gate, MemoryBudgets};
use crate::recovery;

/// Number of keys that a request may read or delete, from which it is worth two switches between threads.
pub(crate) const LONG_WRITE_KEYS: usize = 512;

/// Unflushed bytes that start a flush at once.
const FLUSH_BYTES: u64 = 8 << 20;
/// Number of `--backend-batch-interval`s between flushes of little data, and the longest time between them in milliseconds. Such a
/// flush costs as much as dozens of writes, and only saves a start some milliseconds of applying the log.
const SMALL_FLUSH_INTERVALS: u64 = 50;
const SMALL_FLUSH_MS_MAX: u64 = 5_000;
/// Largest batch of entries that is written to the log or applied at once. Source: etcd v3.7.1 maxSizePerMsg.
const BATCH_BYTES: u64 = 1 << 20;
/// Largest number of simple tokens.
const TOKENS_MAX: usize = 1_000_000;
/// Smallest number of flushes that fit into the budget for unflushed data.
const UNFLUSHED_FLUSHES_MIN: u64 = 4;
/// Smallest size of the entries after which the log is shortened, in bytes.
const SNAPSHOT_LOG_BYTES_MIN: u64 = 4 << 20;

/// Returns the milliseconds between flushes of little data.
pub(crate) fn small_flush_interval_ms(config: &Config) -> u64 {
    let interval_ms = ms(config.backend_batch_interval).saturating_mul(SMALL_FLUSH_INTERVALS);
    interval_ms.min(SMALL_FLUSH_MS_MAX)
}

/// Returns the options for opening the data directory.
pub(crate) fn bootstrap_options(
    config: &Config,
    budgets: &MemoryBudgets,
    start: Start,
) -> bootstrap::Options {
    let election_ms = ms(config.election_timeout());
    bootstrap::Options {
        data_dir: config.data_dir.clone(),
        wal_dir: config.wal_dir.clone(),
        start,
        alone: config.force_new_cluster,
        wal: quorate_wal::Options {
            segment_bytes: (snapshot_log_bytes(config, budgets) / 2).next_multiple_of(1 << 20),
            ..quorate_wal::Options::default()
        },
        backend: quorate_backend::Options {
            page_cache_bytes: budgets.cache.min(quorate_backend::PAGE_CACHE_BYTES_DEFAULT),
            value_cache_bytes: budgets.value_cache as u64,
            ..quorate_backend::Options::default()
        },
        recovery: recovery::Options {
            kv: quorate_mvcc::Options {
                compaction_batch_rows: config.compaction_batch_limit,
                event_log_bytes_max: budgets.event_log,
                ..quorate_mvcc::Options::default()
            },
            lease: quorate_lease::Options {
                min_ttl_s: min_ttl_s(ms(config.heartbeat_interval), config.election_ticks.into()),
                revoke_retry_ms: quorate_core::request_timeout_ms(election_ms),
                checkpoint_interval_ms: config
                    .feature_gates
                    .is_enabled(Gate::LeaseCheckpoint)
                    .then_some(quorate_lease::CHECKPOINT_INTERVAL_MS),
                ..quorate_lease::Options::default()
            },
            auth: quorate_auth::Options {
                bcrypt_cost: config.bcrypt_cost,
                token_provider: match config.auth_token {
                    _ if config.jwt.is_some() => quorate_auth::TokenProvider::Jwt,
                    AuthToken::Simple => quorate_auth::TokenProvider::Simple {
                        ttl_ms: ms(config.auth_token_ttl),
                        tokens_max: TOKENS_MAX,
                    },
                    AuthToken::Disabled => quorate_auth::TokenProvider::Noop,
                },
            },
            max_learners: config.max_learners,
        },
    }
}

/// Returns the shortest TTL of a lease in seconds: three halves of the election timeout in whole ticks, rounded up.
///
/// Source: etcd v3.7.1 server/etcdserver/server.go `NewServer`, minTTL.
pub(crate) fn min_ttl_s(tick_ms: u64, election_ticks: u64) -> i64 {
    let ticks = 3 * election_ticks / 2;
    i64::try_from((ticks * tick_ms).div_ceil(1_000)).unwrap_or(i64::MAX)
}

/// Builds the configuration of `quorate_core::Member` from the flags, the ids in `opened` and the current time.
pub(crate) fn member_config(
    config: &Config,
    budgets: &MemoryBudgets,
    opened: &Opened,
    is_shadow: bool,
) -> quorate_core::Config {
    let unix = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default();
    let unix_ns = u64::try_from(unix.as_nanos() & u128::from(u64::MAX)).unwrap_or(0);
    quorate_core::Config {
        member_id: opened.member_id,
        cluster_id: opened.cluster_id,
        name: config.name.clone(),
        client_urls: config
            .advertise_client_urls
            .iter()
            .map(|u| u.as_str().to_owned())
            .collect(),
        tick_ms: ms(config.heartbeat_interval),
        election_ticks: config.election_ticks as usize,
        pre_vote: config.pre_vote,
        initial_election_tick_advance: config.initial_election_tick_advance,
        max_request_bytes: config.max_request_bytes,
        snapshot_count: config.snapshot_count,
        catchup_entries: config.snapshot_catchup_entries,
        flush_interval_ms: ms(config.backend_batch_interval),
        flush_bytes: flush_bytes(budgets),
        // A shadow takes all that its source has taken.
        quota_bytes: if is_shadow {
            -1
        } else {
            config.quota_backend_bytes
        },
        lease_checkpoint: config.feature_gates.is_enabled(Gate::LeaseCheckpoint),
        auto_compaction: match config.auto_compaction {
            AutoCompaction::Off => quorate_core::AutoCompaction::Off,
            AutoCompaction::Periodic(period) => quorate_core::AutoCompaction::Periodic {
                period_ms: ms(period),
            },
            AutoCompaction::Revision(retention) => {
                quorate_core::AutoCompaction::Revision { retention }
            }
        },
        seed: unix_ns ^ opened.member_id.0,
        start_unix_ms: ms(unix),
        batch_bytes: BATCH_BYTES,
        strict_reconfig_check: config.strict_reconfig_check,
        downgrade_check_ms: ms(config.downgrade_check_time),
        cluster_version: config.platform().version.cluster.to_owned(),
        bounds: bounds(config, budgets),
    }
}

/// Returns the limits inside the raft loop.
fn bounds(config: &Config, budgets: &MemoryBudgets) -> quorate_core::Bounds {
    let most = quorate_core::Bounds::default();
    let batch_bytes = usize::try_from(BATCH_BYTES).unwrap_or(usize::MAX);
    quorate_core::Bounds {
        unflushed_flushes: budgets.unflushed as u64 / flush_bytes(budgets),
        uncommitted_bytes: budgets.uncommitted as u64,
        inflight_messages: most
            .inflight_messages
            .min(budgets.peer_messages / batch_bytes),
        backlog_bytes: most.backlog_bytes.min(budgets.log),
        held_bytes: most.held_bytes.min(budgets.log),
        trim_entries: most.trim_entries.min(config.snapshot_count.max(1)),
        catchup_bytes: budgets.catchup,
        snapshot_log_bytes: snapshot_log_bytes(config, budgets),
        ..most
    }
}

/// Returns the size of the unflushed data that starts a flush at once, in bytes.
fn flush_bytes(budgets: &MemoryBudgets) -> u64 {
    FLUSH_BYTES.min(budgets.unflushed as u64 / UNFLUSHED_FLUSHES_MIN)
}

/// Returns the size of the entries after which the log is shortened, in bytes: at most a quarter of the quota, and the
/// budget of the log, since a start reads them all.
fn snapshot_log_bytes(config: &Config, budgets: &MemoryBudgets) -> u64 {
    let most = quorate_core::Bounds::default().snapshot_log_bytes;
    let most = most.min(budgets.log as u64);
    match u64::try_from(config.quota_backend_bytes) {
        Ok(quota @ 1..) => (quota / 4).max(SNAPSHOT_LOG_BYTES_MIN).min(most),
        _ => most,
    }
}

/// Returns a duration in whole milliseconds.
pub fn ms(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// Returns the wall clock in milliseconds since 1970.
pub(crate) fn unix_time_ms() -> u64 {
    unix_time_ns().unsigned_abs() / 1_000_000
}

/// Returns the wall clock in nanoseconds since 1970.
pub fn unix_time_ns() -> i64 {
    let now = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default();
    i64::try_from(now.as_nanos()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plenty_of_memory_gives_the_defaults_of_the_crates() {
        let crate::config::Loaded::Start { config, .. } =
            crate::config::load(["quorate".into()], [])
        else {
            panic!("the defaults are valid");
        };
        let budgets = MemoryBudgets::new(16 << 30, config.max_request_bytes);
        assert_eq!(bounds(&config, &budgets), quorate_core::Bounds::default());
        let options = bootstrap_options(&config, &budgets, Start::Restart);
        // Only the cache of values grows with the memory.
        let backend = quorate_backend::Options {
            value_cache_bytes: (4 << 30) - (48 << 20),
            ..Default::default()
        };
        assert_eq!(options.backend, backend);
        assert_eq!(
            options.wal.segment_bytes,
            quorate_wal::Options::default().segment_bytes
        );
    }

    #[test]
    fn minimum_lease_ttl_matches_etcd() {
        // Heartbeat and election timeout in milliseconds, and the TTL that etcd 3.7.1 grants for a lease of one second.
        for (heartbeat, election, ttl) in [
            (100, 1_000, 2),
            (1_000, 5_000, 7),
            (1_000, 7_000, 10),
            (100, 500, 1),
            (300, 1_500, 3),
            (300, 2_000, 3),
            (700, 3_500, 5),
            (999, 5_000, 7),
            (1_000, 5_999, 7),
            (333, 1_700, 3),
        ] {
            let granted = min_ttl_s(heartbeat, election / heartbeat);
            assert_eq!(granted, ttl, "{heartbeat} {election}");
        }
    }
}
