//! Converts the configuration to the settings of the member.

use quorate_core::{Settings, Thresholds, has_new_history};
use quorate_net::ms;

use crate::config::{AutoCompaction, Config, Gate, MemoryBudgets};
use crate::data_dir::options::snapshot_log_bytes;
use crate::error::StartError;
use crate::extras::insight::RevisionLog;
use crate::report::metrics;
use crate::start::OpenedDir;

/// Work of a turn of the raft loop: a few milliseconds, which is much more than two switches between threads cost.
const TURN_WORK: usize = 128 << 10;

/// Unflushed bytes that start a flush at once.
const FLUSH_BYTES: u64 = 8 << 20;
/// Number of `--backend-batch-interval`s between flushes of little data, and the longest time between them in milliseconds. Such a
/// flush costs as much as dozens of writes, and only saves a start some milliseconds of applying the log.
const SMALL_FLUSH_INTERVALS: u64 = 50;
const SMALL_FLUSH_MS_MAX: u64 = 5_000;
/// Largest batch of entries that is written to the log or applied at once. Source: etcd v3.7.1 maxSizePerMsg.
const BATCH_BYTES: u64 = 1 << 20;
/// Smallest number of flushes that fit into the budget for unflushed data.
const UNFLUSHED_FLUSHES_MIN: u64 = 4;

/// Returns the milliseconds between flushes of little data.
fn small_flush_interval_ms(config: &Config) -> u64 {
    let interval_ms = ms(config.backend_batch_interval).saturating_mul(SMALL_FLUSH_INTERVALS);
    interval_ms.min(SMALL_FLUSH_MS_MAX)
}

/// Builds the settings of `quorate_core::Member` from the flags, the results of the startup and the current time.
pub(crate) fn member_settings(
    config: &Config,
    budgets: &MemoryBudgets,
    dir: &OpenedDir,
) -> Result<Settings, StartError> {
    let opened = &dir.opened;
    let is_shadow = dir.shadow.is_some();
    Ok(Settings {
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
        // A shadow must accept every write that its source has accepted, so its quota is disabled.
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
        seed: quorate_net::unix_time_ns().unsigned_abs() ^ opened.member_id.0,
        start_unix_ms: quorate_net::unix_time_ms(),
        batch_bytes: BATCH_BYTES,
        strict_reconfig_check: config.strict_reconfig_check,
        downgrade_check_ms: ms(config.downgrade_check_time),
        cluster_version: config.platform.version.cluster.to_owned(),
        history: Some(dir.lineage.clone()),
        remotes: dir.remotes.clone(),
        is_new_history: has_new_history(&*dir.disk, &config.data_dir)
            .map_err(StartError::FindHistoryMark)?,
        expects_member_lists: true,
        leader_within_ms: dir.leader_within_ms,
        rejoins: config.healing.rejoins,
        keeps_authors: RevisionLog::is_wanted(config),
        has_priority_requests: config.feature_gates.is_enabled(Gate::PriorityRequest),
        hands_over_leadership: config.extras.hands_over_leadership,
        disarms: config.extras.disarms,
        is_read_replica: config.healing.is_read_replica,
        has_leader_in_headers: !config.platform.version.server.starts_with("3.7."),
        small_flush_interval_ms: small_flush_interval_ms(config),
        turn_work: Some(TURN_WORK),
        has_list_jobs: true,
        reads_wal: true,
        stopwatch: metrics::stopwatch(config),
        thresholds: thresholds(config, budgets),
    })
}

/// Returns the limits of the Raft loop: the defaults, lowered to fit the memory budgets.
fn thresholds(config: &Config, budgets: &MemoryBudgets) -> Thresholds {
    let defaults = Thresholds::default();
    let batch_bytes = usize::try_from(BATCH_BYTES).unwrap_or(usize::MAX);
    Thresholds {
        unflushed_flushes: budgets.unflushed as u64 / flush_bytes(budgets),
        uncommitted_bytes: budgets.uncommitted as u64,
        inflight_messages: defaults
            .inflight_messages
            .min(budgets.peer_messages / batch_bytes),
        backlog_bytes: defaults.backlog_bytes.min(budgets.log),
        held_bytes: defaults.held_bytes.min(budgets.log),
        trim_entries: defaults.trim_entries.min(config.snapshot_count.max(1)),
        catchup_bytes: budgets.catchup,
        snapshot_log_bytes: snapshot_log_bytes(config, budgets),
        ..defaults
    }
}

/// Returns the size of the unflushed data that starts a flush at once, in bytes.
fn flush_bytes(budgets: &MemoryBudgets) -> u64 {
    FLUSH_BYTES.min(budgets.unflushed as u64 / UNFLUSHED_FLUSHES_MIN)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::data_dir::bootstrap::Start;
    use crate::data_dir::options::bootstrap_options;

    #[test]
    fn plenty_of_memory_gives_the_defaults_of_the_crates() {
        let crate::config::Loaded::Start { config, .. } =
            crate::config::load(["quorate".into()], [])
        else {
            panic!("the defaults are valid");
        };
        let budgets = MemoryBudgets::new(16 << 30, config.max_request_bytes);
        // Followers get older entries from the WAL.
        let expected = Thresholds {
            catchup_bytes: 16 << 20,
            ..Default::default()
        };
        assert_eq!(thresholds(&config, &budgets), expected);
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
}
