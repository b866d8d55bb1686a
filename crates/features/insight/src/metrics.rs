//! Metrics of a server, from the text format of Prometheus.

/// Beginnings of the series that the doctor, the console and the samples of a day use.
const USED: [&str; 16] = [
    "etcd_debugging_mvcc_events_total",
    "etcd_debugging_mvcc_keys_total",
    "etcd_debugging_mvcc_watcher_total",
    "etcd_disk_wal_fsync_duration_seconds",
    "etcd_mvcc_db_total_size_in_use_in_bytes",
    "etcd_mvcc_delete_total",
    "etcd_mvcc_put_total",
    "etcd_network_active_peers",
    "etcd_network_client_grpc_",
    "etcd_network_peer_round_trip_time_seconds",
    "etcd_server_proposals_applied_total",
    "etcd_server_request_duration_seconds",
    "grpc_server_started_total{grpc_method=\"Range",
    "process_cpu_seconds_total",
    "process_resident_memory_bytes",
    "process_start_time_seconds",
];

/// Returns the lines of the series that are used, and of Quorate's own ones without their histograms.
#[must_use]
pub fn select_metrics(text: &str) -> String {
    let is_used = |line: &&str| match line.starts_with("quorate_") {
        true => !line.contains("_bucket{"),
        false => USED.iter().any(|start| line.starts_with(start)),
    };
    text.split_inclusive('\n').filter(is_used).collect()
}

/// All samples of one server at one time.
#[derive(Debug, Clone, Default)]
pub struct Metrics {
    samples: Vec<Sample>,
}

#[derive(Debug, Clone)]
struct Sample {
    name: String,
    /// The labels as they are written, with the closing brace.
    labels: String,
    /// The label `le` of a bucket of a histogram.
    bound: Option<f64>,
    value: f64,
}

impl Sample {
    /// Parses a line such as `name{label="a",le="0.5"} 7`.
    fn parse(line: &str) -> Option<Sample> {
        let (series, value) = line.rsplit_once(' ')?;
        let (name, labels) = series.split_once('{').unwrap_or((series, ""));
        let bound = labels.split(',').find_map(|label| {
            let after_quote = label.strip_prefix("le=\"")?;
            after_quote.split('"').next()?.parse().ok()
        });
        Some(Sample {
            name: name.to_owned(),
            labels: labels.to_owned(),
            bound,
            value: value.parse().ok()?,
        })
    }
}

impl Metrics {
    /// Parses the samples, and skips all other lines.
    pub fn parse(text: &str) -> Metrics {
        let lines = text.lines().filter(|line| !line.starts_with('#'));
        Metrics {
            samples: lines.filter_map(Sample::parse).collect(),
        }
    }

    /// Returns the sum of a metric over all its labels, or `None` if it has no sample.
    pub fn value(&self, name: &str) -> Option<f64> {
        self.named(name)
            .map(|sample| sample.value)
            .reduce(|sum, value| sum + value)
    }

    /// Returns the samples of a metric, each with the values of its labels.
    pub fn series(&self, name: &str) -> impl Iterator<Item = (Vec<&str>, f64)> {
        self.named(name).map(|sample| {
            // The values are the texts between pairs of quotation marks.
            let label_values = sample.labels.split('"').skip(1).step_by(2);
            (label_values.collect(), sample.value)
        })
    }

    /// Returns the growth of a counter since `before`. Returns `None` if either side lacks it, or if it has decreased,
    /// as after a restart.
    pub fn increase(&self, before: &Metrics, name: &str) -> Option<f64> {
        Some(self.value(name)? - before.value(name)?).filter(|increase| *increase >= 0.0)
    }

    /// Returns the upper bound of the bucket with the 99th percentile of the observations since `before`, if there are any.
    pub fn p99(&self, before: &Metrics, histogram: &str) -> Option<f64> {
        let name = format!("{histogram}_bucket");
        let up_to = |bound: f64| self.bucket(&name, bound) - before.bucket(&name, bound);
        let total = Some(up_to(f64::INFINITY)).filter(|total| *total > 0.0)?;
        // The first series has all bounds, in ascending order.
        self.named(&name)
            .filter_map(|sample| sample.bound)
            .find(|bound| up_to(*bound) >= 0.99 * total)
    }

    /// Returns the number of the observations since `before`, and of those above the upper bound of a bucket.
    pub fn count_above(&self, before: &Metrics, histogram: &str, bound: f64) -> (f64, f64) {
        let name = format!("{histogram}_bucket");
        let up_to = |bound: f64| self.bucket(&name, bound) - before.bucket(&name, bound);
        (up_to(f64::INFINITY), up_to(f64::INFINITY) - up_to(bound))
    }

    /// Returns the upper bounds of a histogram in ascending order, each with its count.
    pub fn buckets(&self, histogram: &str) -> Vec<(f64, f64)> {
        let name = format!("{histogram}_bucket");
        let mut bounds = Vec::from_iter(self.named(&name).filter_map(|sample| sample.bound));
        bounds.sort_by(f64::total_cmp);
        bounds.dedup();
        bounds
            .into_iter()
            .map(|bound| (bound, self.bucket(&name, bound)))
            .collect()
    }

    /// Returns the count of the histogram bucket with the upper bound `bound`, summed over all other labels.
    fn bucket(&self, name: &str, bound: f64) -> f64 {
        self.named(name)
            .filter(|sample| sample.bound == Some(bound))
            .map(|sample| sample.value)
            .sum()
    }

    fn named(&self, name: &str) -> impl Iterator<Item = &Sample> {
        self.samples
            .iter()
            .filter(move |sample| sample.name == name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counters_are_summed_over_labels() {
        let before = Metrics::parse("a 1");
        let now = Metrics::parse("# a 9\na{t=\"x y\"} 2\na{t=\"z\"} 1e+01\nab 5\nbroken");
        assert_eq!((now.value("a"), now.value("b")), (Some(12.0), None));
        assert_eq!(
            (now.increase(&before, "a"), before.increase(&now, "a")),
            (Some(11.0), None)
        );
    }

    #[test]
    fn percentile_counts_only_new_observations() {
        let histogram = |[a, b, c]: [u32; 3]| {
            Metrics::parse(&format!(
                "h_bucket{{t=\"x\",le=\"0.1\"}} {a}\nh_bucket{{t=\"x\",le=\"1\"}} {b}\nh_bucket{{t=\"x\",le=\"+Inf\"}} {c}"
            ))
        };
        let before = histogram([0, 0, 50]);
        assert_eq!(histogram([100, 100, 151]).p99(&before, "h"), Some(0.1));
        assert_eq!(histogram([90, 100, 150]).p99(&before, "h"), Some(1.0));
        assert_eq!(before.p99(&before, "h"), None);
    }
}
