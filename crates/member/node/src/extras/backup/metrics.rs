//! Metrics of the continuous backup.
use std::time::Duration;

use quorate_archive::Duty;
use quorate_bucket::Usage;
use quorate_metrics::TextEncoder;

use super::Shared;

/// Writes the `quorate_backup_*` metrics.
pub(super) fn render(shared: &Shared, text: &mut TextEncoder) {
    let state = shared.state();
    let sum = |count: fn(&Usage) -> u64| shared.usages.iter().map(|usage| count(usage)).sum();
    let archived = state
        .archived
        .filter(|archived| archived.end.position.index > 0);
    let is_failing =
        state.has_failed || state.cannot_delete || state.lacks_key || state.has_lost_key;
    let revision = archived.map_or(0, |archived| archived.end.revision);
    for (name, value) in [
        ("quorate_backup_breaks_total", state.breaks),
        ("quorate_backup_failing", u64::from(is_failing)),
        ("quorate_backup_failures_total", state.failures),
        ("quorate_backup_gaps_total", state.gaps),
        ("quorate_backup_requests_total", sum(Usage::requests)),
        ("quorate_backup_revision", revision.unsigned_abs()),
        ("quorate_backup_sent_bytes_total", sum(Usage::sent_bytes)),
        (
            "quorate_backup_writer",
            u64::from(state.duty == Duty::Write),
        ),
    ] {
        text.own_metric(name).sample(&[], value);
    }
    if let Some(id) = state.timeline_to_name {
        text.own_metric("quorate_backup_needs_timeline")
            .labelled_sample(&[&id.to_string()], 1);
    }
    let age = |time_ms| Duration::from_millis(shared.clock.now_ms().saturating_sub(time_ms));
    let entry_age = archived.map(|archived| age(archived.end.time_ms));
    let base_age = archived.map(|archived| age(archived.base_time_ms));
    // A member without a leader applies nothing, so its lag of zero would hide the lag of the others.
    let has_leader = shared.view.leader().0 != 0;
    let lag = has_leader.then(|| shared.lag().unwrap_or_default());
    for (name, time) in [
        ("quorate_backup_base_age_seconds", base_age),
        ("quorate_backup_lag_seconds", lag),
        ("quorate_backup_newest_entry_age_seconds", entry_age),
    ] {
        if let Some(time) = time {
            text.own_metric(name).float_sample(&[], time.as_secs_f64());
        }
    }
    if shared.options.rehearsal_interval.is_some() {
        let last = state.rehearsals.last.unwrap_or_default();
        text.own_metric("quorate_backup_rehearsal_duration_seconds")
            .float_sample(&[], Duration::from_millis(last.took_ms).as_secs_f64());
        text.own_metric("quorate_backup_rehearsal_failing")
            .sample(&[], state.rehearsals.warning.is_some().into());
        text.own_metric("quorate_backup_rehearsal_last_time_seconds")
            .sample(&[], last.time_ms / 1_000);
    }
}
