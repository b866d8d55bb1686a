//! Metrics of the continuous backup.
use std::time::Duration;

use quorate_archive::Duty;
use quorate_metrics::TextEncoder;

use super::Shared;
use crate::crate_options::unix_time_ms;

pub(super) fn render(shared: &Shared, text: &mut TextEncoder) {
    let (state, usage) = (shared.state(), &shared.usage);
    let revision = state.archived.map_or(0, |archived| archived.end.revision);
    for (name, value) in [
        ("quorate_backup_failing", u64::from(state.has_failed)),
        ("quorate_backup_failures_total", state.failures),
        ("quorate_backup_gaps_total", state.gaps),
        ("quorate_backup_requests_total", usage.requests()),
        ("quorate_backup_revision", revision.unsigned_abs()),
        ("quorate_backup_sent_bytes_total", usage.sent_bytes()),
        (
            "quorate_backup_writer",
            u64::from(state.duty == Duty::Write),
        ),
    ] {
        text.own_metric(name).sample(&[], value);
    }
    let age = |time_ms| Duration::from_millis(unix_time_ms().saturating_sub(time_ms));
    let entry_age = state.archived.map(|archived| age(archived.end.time_ms));
    let base_age = state.archived.map(|archived| age(archived.base_time_ms));
    for (name, time) in [
        ("quorate_backup_base_age_seconds", base_age),
        (
            "quorate_backup_lag_seconds",
            // A member that is cut off applies nothing, and would hide the lag of the others.
            (shared.view.leader().0 != 0).then(|| shared.lag().unwrap_or_default()),
        ),
        ("quorate_backup_newest_entry_age_seconds", entry_age),
    ] {
        if let Some(time) = time {
            text.own_metric(name).float_sample(&[], time.as_secs_f64());
        }
    }
}
