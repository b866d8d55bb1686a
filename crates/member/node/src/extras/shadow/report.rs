//! The status of a shadow, and its metrics.
use std::time::Duration;

use quorate_core::{Quota, StoreHandles};
use quorate_insight::operator::ShadowStatusResponse;
use quorate_metrics::TextEncoder;
use quorate_net::unix_time_ms;
use quorate_shadow::{Follower, State};

use super::Shadow;
use crate::config::ShadowOptions;

/// A comparison is overdue after this many intervals, and after this time at the earliest.
const OVERDUE_INTERVALS: u32 = 3;
const OVERDUE_MIN: Duration = Duration::from_secs(600);

/// Returns the status of the shadow. `Shadow::status` fills in the current time when the status is requested.
pub(super) fn status(
    follower: &Follower,
    options: &ShadowOptions,
    stores: &StoreHandles,
    quota: &Quota,
) -> ShadowStatusResponse {
    let record = follower.record();
    let source = follower.source();
    let revision = stores.reader.current_revision();
    ShadowStatusResponse {
        state: follower.state().name().to_owned(),
        reason: follower.reason().to_owned(),
        since_unix_ms: record.since_unix_ms,
        copies: record.copies,
        revision,
        complete_unix_ms: record.complete_unix_ms,
        comparisons: record.compared.count,
        compared_revision: record.compared.revision,
        compared_unix_ms: record.compared.unix_ms,
        database_bytes: stores.backend.sizes().in_use_bytes,
        quota_bytes: quota.limit_bytes().unwrap_or(0).unsigned_abs(),
        now_unix_ms: 0,
        source_endpoints: options.endpoints.clone(),
        source_cluster_id: record.cluster_id,
        // The source's revision comes from polls, and the watch may already have delivered later ones.
        source_revision: if follower.state() == State::Following {
            source.revision.max(revision)
        } else {
            source.revision
        },
        source_version: source.status.version.clone(),
        source_database_bytes: source.status.db_size_in_use.unsigned_abs(),
        source_errors: source.status.errors.clone(),
        peak_revisions_per_second: source.peak_revisions_per_second,
        lacks_passwords: record.lacks_passwords,
    }
}

impl Shadow {
    /// Returns the status.
    #[must_use]
    pub fn status(&self) -> ShadowStatusResponse {
        ShadowStatusResponse {
            now_unix_ms: unix_time_ms(),
            ..self.0.status.lock().clone()
        }
    }

    /// Writes the metrics.
    pub fn render_metrics(&self, text: &mut TextEncoder) {
        let status = self.status();
        let age = |unix_ms| Duration::from_millis(status.now_unix_ms.saturating_sub(unix_ms));
        let compared_or_reset_ms = status
            .compared_unix_ms
            .max(status.since_unix_ms)
            .max(self.0.copied_unix_ms);
        let is_overdue = self.0.compare_interval.is_some_and(|interval| {
            age(compared_or_reset_ms) > (interval * OVERDUE_INTERVALS).max(OVERDUE_MIN)
        });
        let lag = status
            .source_revision
            .saturating_sub(status.revision)
            .max(0);
        for (name, value) in [
            (
                "quorate_shadow_comparison_last_time_seconds",
                status.compared_unix_ms / 1_000,
            ),
            ("quorate_shadow_comparison_overdue", is_overdue.into()),
            ("quorate_shadow_comparisons_total", status.comparisons),
            ("quorate_shadow_copies_total", status.copies),
            (
                "quorate_shadow_lacks_passwords",
                status.lacks_passwords.into(),
            ),
            ("quorate_shadow_lag_revisions", lag.unsigned_abs()),
        ] {
            text.own_metric(name).sample(&[], value);
        }
        text.own_metric("quorate_shadow_lag_seconds")
            .float_sample(&[], age(status.complete_unix_ms).as_secs_f64());
        #[expect(clippy::cast_precision_loss, reason = "a ratio")]
        let ratio = status.database_bytes as f64 / status.quota_bytes as f64;
        text.own_metric("quorate_shadow_quota_usage_ratio")
            .float_sample(&[], if ratio.is_finite() { ratio } else { 0.0 });
        let source = [
            &format!("{:x}", status.source_cluster_id)[..],
            &status.source_endpoints.join(","),
        ];
        text.own_metric("quorate_shadow_source_info")
            .labelled_sample(&source, 1);
        text.own_metric("quorate_shadow_state");
        for name in State::ALL.map(State::name) {
            text.labelled_sample(&[name], (status.state == name).into());
        }
    }
}
