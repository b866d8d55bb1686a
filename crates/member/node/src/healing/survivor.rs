//! The progress of a recovery with `--survivor`.
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use quorate_core::MemberStatus;
use quorate_metrics::TextEncoder;

use crate::config::Config;

/// Returns the source of the metric that counts the members in `--initial-cluster` that are not voters yet. It counts only if this
/// start `is_forced` by `--survivor`.
pub(crate) fn metrics(
    config: &Config,
    view: Arc<MemberStatus>,
    is_forced: bool,
) -> impl Fn(&mut TextEncoder) + Send + Sync + use<> {
    let is_recovery = is_forced && config.healing.survivor.is_some();
    let listed = if is_recovery {
        config.initial_peer_urls().len()
    } else {
        0
    };
    // The count never rises, so that a later removal does not look like a recovery.
    let fewest = AtomicUsize::new(listed);
    move |text| {
        let voters = view
            .members()
            .iter()
            .filter(|member| !member.is_learner)
            .count();
        fewest.fetch_min(listed.saturating_sub(voters), Ordering::Relaxed);
        text.own_metric("quorate_recovery_awaited_members")
            .sample(&[], fewest.load(Ordering::Relaxed) as u64);
    }
}
