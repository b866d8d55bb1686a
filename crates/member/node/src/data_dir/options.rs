//! Converts the configuration to the options of the files and stores.
use quorate_net::ms;

use crate::config::{AuthToken, Config, Gate, MemoryBudgets};
use crate::data_dir::bootstrap::{self, Start};
use crate::data_dir::recovery;

/// Largest number of simple tokens.
const TOKENS_MAX: usize = 1_000_000;

/// Smallest size of the entries after which the log is shortened, in bytes.
const SNAPSHOT_LOG_BYTES_MIN: u64 = 4 << 20;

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
                restore_processors: config.processors(),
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

/// Returns the size of the entries after which a WAL snapshot is taken, in bytes. It is a quarter of the quota, but at
/// least `SNAPSHOT_LOG_BYTES_MIN`. The default and the log's memory budget cap it, because a start reads all these
/// entries.
pub(crate) fn snapshot_log_bytes(config: &Config, budgets: &MemoryBudgets) -> u64 {
    let default_bytes = quorate_core::Thresholds::default().snapshot_log_bytes;
    let bytes_max = default_bytes.min(budgets.log as u64);
    match u64::try_from(config.quota_backend_bytes) {
        Ok(quota @ 1..) => (quota / 4).max(SNAPSHOT_LOG_BYTES_MIN).min(bytes_max),
        _ => bytes_max,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{Loaded, load};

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

    #[test]
    fn key_index_is_built_on_the_processors_of_the_flag() {
        let args = ["quorate".into(), "--max-procs=77".into()];
        let Loaded::Start { config, .. } = load(args, []) else {
            panic!("the flag is valid");
        };
        let budgets = MemoryBudgets::new(16 << 30, config.max_request_bytes);
        let options = bootstrap_options(&config, &budgets, Start::Restart);
        assert_eq!(options.recovery.kv.restore_processors, 77);
    }
}
