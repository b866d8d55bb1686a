//! The check for a history that nothing compacts.

use super::{Examined, Report};

/// The database is checked once its size in use has reached this fraction of the quota.
const QUOTA_DIVISOR: i64 = 3;
/// Time without a compaction after which none is expected, in seconds.
const COMPACTION_PAUSE_MAX_S: f64 = 24.0 * 3_600.0;

impl Report {
    /// Finds a database that grows towards its quota without compactions.
    pub(super) fn check_compactions(&mut self, members: &[Examined], now_s: f64) {
        let is_endangered = |examined: &&Examined| {
            has_no_retention(examined) && !has_compacted_lately(examined, now_s)
        };
        let mut statuses = members
            .iter()
            .filter(is_endangered)
            .filter_map(|examined| examined.status.as_ref().ok());
        let Some(status) = statuses.find(|status| {
            status.db_size_quota > 0
                && status.db_size_in_use >= status.db_size_quota / QUOTA_DIVISOR
        }) else {
            return;
        };
        let percent = i128::from(status.db_size_in_use) * 100 / i128::from(status.db_size_quota);
        let problem = format!(
            "nothing compacts the history, and the database uses {percent}% of its quota; writes stop when it is full"
        );
        let remedy = "set --auto-compaction-retention on all members to the history that you need, such as 24h";
        self.add("compaction", None, problem, remedy).run("du");
    }
}

/// Returns true if a member reports that it has no retention. A shadow follows the compactions of its source.
fn has_no_retention(examined: &Examined) -> bool {
    examined.metrics.as_ref().is_some_and(|metrics| {
        let mut settings = metrics.series("quorate_setting_info");
        let is_shadow = metrics.value("quorate_shadow_quota_usage_ratio").is_some();
        !is_shadow && settings.any(|(labels, _)| labels == ["auto-compaction-retention", "0"])
    })
}

/// A member knows the time of a compaction only if that was after its start.
fn has_compacted_lately(examined: &Examined, now_s: f64) -> bool {
    let latest_s = examined
        .metric("etcd_debugging_mvcc_db_compaction_last")
        .max(examined.metric("process_start_time_seconds"));
    examined.metric("etcd_debugging_mvcc_compact_revision") > 0.0
        && now_s - latest_s < COMPACTION_PAUSE_MAX_S
}

#[cfg(test)]
mod tests {
    use quorate_proto::etcdserverpb::{Member, StatusResponse};

    use super::*;
    use crate::Metrics;

    #[test]
    fn only_a_large_database_without_retention_and_recent_compaction_is_reported() {
        let now_s = 2.0 * COMPACTION_PAUSE_MAX_S;
        for (in_use, retention, revision, compacted_s, is_reported) in [
            (40, "0", -1, now_s, true),
            (40, "0", 7, 0.0, true),
            (40, "0", 7, now_s, false),
            (40, "72h0m0s", -1, 0.0, false),
            (30, "0", -1, 0.0, false),
        ] {
            let metrics = Metrics::parse(&format!(
                "quorate_setting_info{{name=\"auto-compaction-retention\",value=\"{retention}\"}} 1\n\
                 etcd_debugging_mvcc_compact_revision {revision}\n\
                 etcd_debugging_mvcc_db_compaction_last {compacted_s}"
            ));
            let examined = Examined {
                status: Ok(StatusResponse {
                    db_size_in_use: in_use,
                    db_size_quota: 100,
                    ..StatusResponse::default()
                }),
                metrics: Some(metrics),
                ..Examined::unseen(Member::default(), String::new())
            };
            let mut report = Report::default();
            report.check_compactions(&[examined], now_s);
            assert_eq!(report.findings.len(), usize::from(is_reported));
        }
    }
}
