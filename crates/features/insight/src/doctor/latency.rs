//! The checks of slow disks, links and watchers, and of overload.

use super::{Examined, Report};
use crate::Metrics;

/// Counter of the writes that have failed with "too many requests".
pub const REFUSED_WRITES: &str = "quorate_refused_writes_total";

/// Histograms with the bound in seconds below which 99 % of their observations should lie, their check, and what they measure.
const LATENCIES: [(&str, f64, &str, &str); 2] = [
    (
        "etcd_disk_wal_fsync_duration_seconds",
        0.128,
        "disk",
        "WAL fsyncs",
    ),
    (
        "etcd_network_peer_round_trip_time_seconds",
        0.2048,
        "link",
        "peer round trips",
    ),
];
/// Smallest number of slow observations that is no accident.
const SLOW_MIN: f64 = 5.0;
/// Time from which a watcher counts as staying behind, in seconds.
const WATCH_LAG_S_MIN: f64 = 10.0;

impl Report {
    /// Warns if a watcher of the member has been behind for `WATCH_LAG_S_MIN` or longer.
    pub(super) fn check_watchers(&mut self, examined: &Examined, metrics: &Metrics) {
        let lag_s = metrics.value("quorate_watch_lag_seconds");
        if let Some(lag_s) = lag_s.filter(|lag_s| *lag_s >= WATCH_LAG_S_MIN) {
            let problem =
                format!("a watcher has been behind for {lag_s} s, so its client has stale data");
            let remedy = "find the lagging watcher, and check whether its client reads its events";
            self.add("watch", Some(examined), problem, remedy)
                .run("top clients");
        }
    }

    /// Warns if the member has recently rejected writes that would have waited too long.
    pub(super) fn check_overload(&mut self, examined: &Examined, metrics: &Metrics) {
        let earlier = examined.earlier_metrics.as_ref();
        let refused = earlier.and_then(|earlier| metrics.increase(earlier, REFUSED_WRITES));
        if let Some(refused) = refused.filter(|refused| *refused > 0.0) {
            let problem = format!(
                "overloaded: {refused} writes in the last few minutes failed with \"too many requests\""
            );
            let remedy = "find the busiest client, and slow it down";
            self.add("overload", Some(examined), problem, remedy)
                .run("top clients");
        }
    }

    /// Warns if more than 1 % of a member's WAL syncs or peer round trips were slow.
    pub(super) fn check_latencies(&mut self, examined: &Examined, metrics: &Metrics) {
        let (before, period) = match &examined.earlier_metrics {
            Some(earlier) => (earlier, "in the last few minutes"),
            None => (&Metrics::default(), "since startup"),
        };
        for (histogram, bound_s, check, operations) in LATENCIES {
            let (total, slow) = metrics.count_above(before, histogram, bound_s);
            if slow >= SLOW_MIN && slow > 0.01 * total {
                let ms = bound_s * 1e3;
                let problem =
                    format!("{slow} of {total} {operations} {period} took over {ms:.0} ms");
                let remedy = format!("check whether the {check} is still slow");
                self.add(check, Some(examined), problem, &remedy).run("top");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn watcher_is_found_only_if_it_stays_behind() {
        for (lag_s, count) in [(2, 0), (30, 1)] {
            let metrics = Metrics::parse(&format!("quorate_watch_lag_seconds {lag_s}"));
            let mut report = Report::default();
            report.check_watchers(
                &Examined::unseen(Default::default(), String::new()),
                &metrics,
            );
            assert_eq!(report.findings.len(), count);
        }
    }

    #[test]
    fn slow_disk_is_found_only_while_it_lasts() {
        let syncs = |fast, all| {
            let name = "etcd_disk_wal_fsync_duration_seconds_bucket";
            Metrics::parse(&format!(
                "{name}{{le=\"0.128\"}} {fast}\n{name}{{le=\"+Inf\"}} {all}"
            ))
        };
        for (earlier, now, count) in [
            (syncs(9_000, 9_000), syncs(9_000, 9_006), 1),
            (syncs(0, 100), syncs(50, 150), 0),
        ] {
            let examined = Examined {
                earlier_metrics: Some(earlier),
                ..Examined::unseen(Default::default(), String::new())
            };
            let mut report = Report::default();
            report.check_latencies(&examined, &now);
            assert_eq!(report.findings.len(), count);
        }
    }
}
