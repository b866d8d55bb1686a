//! Prometheus text exposition format.
use std::fmt::Write as _;

use crate::families;
use crate::family::{Family, Origin};
use crate::histogram::HistogramSnapshot;

/// Type of a metric.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MetricKind {
    /// Value that only grows.
    Counter,
    /// Value that can grow and shrink.
    Gauge,
    /// Observations counted in buckets.
    Histogram,
    /// Observations summarised by quantiles.
    Summary,
}

impl MetricKind {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Counter => "counter",
            Self::Gauge => "gauge",
            Self::Histogram => "histogram",
            Self::Summary => "summary",
        }
    }
}

/// Metric with its samples.
#[derive(Debug)]
struct Metric {
    name: String,
    kind: MetricKind,
    help: String,
    /// Names of the labels, if the metric is in the table.
    labels: &'static [&'static str],
    samples: String,
    /// Histograms with their labels as text. Those of several sources with the same labels are summed.
    histograms: Vec<(String, HistogramSnapshot)>,
    /// Amount to add to the metric's one sample without labels, which is the sum over all sources.
    total: Option<u64>,
    /// True if the metric is only shown as long as no other source writes it.
    is_placeholder: bool,
}

/// Builder for the text of a scrape.
///
/// **Shape**: metrics sorted by name, those without samples left out. Each has a `# HELP` and a `# TYPE` line, then one
/// line per sample: name, labels in braces, value as Go prints a floating point number.
#[derive(Debug, Default)]
pub struct TextEncoder {
    families: Vec<Metric>,
}

impl TextEncoder {
    /// Begins a metric, or continues it if another source has begun it. The samples that follow belong to it.
    pub fn metric(&mut self, name: &str, kind: MetricKind, help: &str) -> &mut Self {
        self.families.push(Metric {
            name: name.to_owned(),
            kind,
            help: help.to_owned(),
            labels: &[],
            samples: String::new(),
            histograms: Vec::new(),
            total: None,
            is_placeholder: false,
        });
        self
    }

    /// Begins a metric that etcd has too, with etcd's type and help text.
    ///
    /// # Panics
    ///
    /// If etcd has no such metric.
    pub fn etcd_metric(&mut self, name: &str) -> &mut Self {
        let family = families::find(name).filter(|family| family.origin != Origin::Own);
        self.begin(family.unwrap_or_else(|| panic!("etcd has {name}")))
    }

    /// Begins a metric that only Quorate has, with the type and help text from the table of metrics.
    ///
    /// # Panics
    ///
    /// If the table has no such metric.
    pub fn own_metric(&mut self, name: &str) -> &mut Self {
        let family = families::find(name).filter(|family| family.origin == Origin::Own);
        self.begin(family.unwrap_or_else(|| panic!("the table of metrics has {name}")))
    }

    /// Begins a metric of etcd that is only shown if no other source writes it.
    ///
    /// # Panics
    ///
    /// If etcd has no such metric.
    pub(crate) fn placeholder(&mut self, name: &str) -> &mut Self {
        self.etcd_metric(name);
        self.last_family().is_placeholder = true;
        self
    }

    /// Adds to the only sample of an etcd metric. The amounts of several sources are summed.
    ///
    /// # Panics
    ///
    /// If etcd has no such metric.
    pub fn add(&mut self, name: &str, count: u64) {
        self.etcd_metric(name);
        self.last_family().total = Some(count);
    }

    /// Adds a sample with an unsigned integer.
    pub fn sample(&mut self, labels: &[(&str, &str)], value: u64) -> &mut Self {
        self.float_sample(labels, to_f64(value))
    }

    /// Adds a sample with a signed integer.
    pub fn signed_sample(&mut self, labels: &[(&str, &str)], value: i64) -> &mut Self {
        let magnitude = to_f64(value.unsigned_abs());
        self.float_sample(labels, if value < 0 { -magnitude } else { magnitude })
    }

    /// Adds a sample with a floating point number.
    pub fn float_sample(&mut self, labels: &[(&str, &str)], value: f64) -> &mut Self {
        self.line("", labels, value)
    }

    /// Adds the samples of a histogram. Histograms of several sources with the same labels are summed.
    pub fn histogram(
        &mut self,
        labels: &[(&str, &str)],
        histogram: &HistogramSnapshot,
    ) -> &mut Self {
        let labels = label_text(labels);
        self.last_family()
            .histograms
            .push((labels, histogram.clone()));
        self
    }

    /// Adds a sample with an unsigned integer to a metric of the table. `values` are those of its labels.
    pub fn labelled_sample(&mut self, values: &[&str], value: u64) -> &mut Self {
        self.labelled_float_sample(values, to_f64(value))
    }

    /// Adds a sample with a floating point number to a metric of the table. `values` are those of its labels.
    pub fn labelled_float_sample(&mut self, values: &[&str], value: f64) -> &mut Self {
        let labels = self.name_labels(values);
        self.float_sample(&labels, value)
    }

    /// Adds the samples of a histogram to a metric of the table. `values` are those of its labels.
    pub fn labelled_histogram(
        &mut self,
        values: &[&str],
        histogram: &HistogramSnapshot,
    ) -> &mut Self {
        let labels = self.name_labels(values);
        self.histogram(&labels, histogram)
    }

    /// Adds the sum and count of a summary.
    pub(crate) fn summary_end(&mut self, sum: f64, count: u64) {
        self.line("_sum", &[], sum);
        self.line("_count", &[], to_f64(count));
    }

    /// Adds a metric with one sample without labels.
    pub fn simple(&mut self, name: &str, kind: MetricKind, help: &str, value: u64) -> &mut Self {
        self.metric(name, kind, help).sample(&[], value)
    }

    /// Returns the text of the scrape.
    pub fn finish(mut self) -> String {
        self.families.sort_by(|a, b| a.name.cmp(&b.name));
        let mut out = String::new();
        for parts in self.families.chunk_by(|a, b| a.name == b.name) {
            write_metric(&mut out, parts);
        }
        out
    }

    fn begin(&mut self, family: &Family) -> &mut Self {
        self.metric(family.name, family.kind, family.help);
        self.last_family().labels = family.labels;
        self
    }

    /// Pairs the names of the current metric's labels with their values.
    fn name_labels<'a>(&mut self, values: &[&'a str]) -> Vec<(&'static str, &'a str)> {
        let Metric { name, labels, .. } = self.last_family();
        debug_assert_eq!(labels.len(), values.len(), "labels of {name}");
        labels.iter().copied().zip(values.iter().copied()).collect()
    }

    fn last_family(&mut self) -> &mut Metric {
        self.families
            .last_mut()
            .expect("a metric is started before its samples")
    }

    /// Adds a sample to the current metric, with `suffix` appended to its name.
    fn line(&mut self, suffix: &str, labels: &[(&str, &str)], value: f64) -> &mut Self {
        let family = self.last_family();
        let name = format!("{}{suffix}", family.name);
        write_line(&mut family.samples, &name, &label_text(labels), value);
        self
    }
}

/// Writes one metric from the `parts` that its sources have written: their totals and histograms are summed, and their
/// other samples are concatenated. A placeholder counts only if there is no other part. Writes nothing if there are no
/// samples.
fn write_metric(out: &mut String, parts: &[Metric]) {
    let has_only_placeholders = parts.iter().all(|part| part.is_placeholder);
    let shown: Vec<&Metric> = parts
        .iter()
        .filter(|part| has_only_placeholders || !part.is_placeholder)
        .collect();
    let totals: Vec<u64> = shown.iter().filter_map(|part| part.total).collect();
    let histograms = sum_histograms(&shown);
    let has_sample_lines = shown.iter().any(|part| !part.samples.is_empty());
    if totals.is_empty() && histograms.is_empty() && !has_sample_lines {
        return;
    }
    let Metric {
        name, kind, help, ..
    } = shown[0];
    // Writing to a string cannot fail.
    let _ = writeln!(out, "# HELP {name} {}", escape_help(help));
    let _ = writeln!(out, "# TYPE {name} {}", kind.name());
    if !totals.is_empty() {
        let total = totals.iter().sum();
        write_line(out, name, "", to_f64(total));
    }
    for part in &shown {
        out.push_str(&part.samples);
    }
    for (labels, histogram) in &histograms {
        write_histogram(out, name, labels, histogram);
    }
}

/// Returns labels as text, without the braces.
fn label_text(labels: &[(&str, &str)]) -> String {
    let pairs = labels.iter();
    let pairs: Vec<String> = pairs
        .map(|(name, value)| format!("{name}=\"{}\"", escape(value)))
        .collect();
    pairs.join(",")
}

/// Writes the line of one sample. `labels` is their text without the braces.
fn write_line(out: &mut String, name: &str, labels: &str, value: f64) {
    let (open, close) = if labels.is_empty() {
        ("", "")
    } else {
        ("{", "}")
    };
    // Writing to a string cannot fail.
    let _ = writeln!(out, "{name}{open}{labels}{close} {}", format_number(value));
}

/// Sums the histograms that have the same labels. Returns each sum with its labels as text, in the order of first
/// appearance.
fn sum_histograms(families: &[&Metric]) -> Vec<(String, HistogramSnapshot)> {
    let mut merged: Vec<(String, HistogramSnapshot)> = Vec::new();
    for (labels, histogram) in families.iter().flat_map(|family| &family.histograms) {
        match merged.iter_mut().find(|(known, _)| known == labels) {
            Some((_, sum)) => sum.merge(histogram),
            None => merged.push((labels.clone(), histogram.clone())),
        }
    }
    merged
}

/// Writes the lines of a histogram: its cumulative buckets, its sum and its count.
fn write_histogram(out: &mut String, name: &str, labels: &str, histogram: &HistogramSnapshot) {
    let comma = if labels.is_empty() { "" } else { "," };
    let bucket = format!("{name}_bucket");
    let mut cumulative_count = 0;
    for (bound, count) in histogram.bounds.iter().zip(&histogram.counts) {
        cumulative_count += count;
        let labels = format!("{labels}{comma}le=\"{}\"", format_number(*bound));
        write_line(out, &bucket, &labels, to_f64(cumulative_count));
    }
    let labels_inf = format!("{labels}{comma}le=\"+Inf\"");
    write_line(out, &bucket, &labels_inf, to_f64(histogram.count));
    write_line(out, &format!("{name}_sum"), labels, histogram.sum);
    write_line(
        out,
        &format!("{name}_count"),
        labels,
        to_f64(histogram.count),
    );
}

/// Converts an integer to the format's number type. As everywhere in Prometheus, numbers above 2^53 are rounded.
pub(crate) fn to_f64(value: u64) -> f64 {
    value as f64
}

/// Escapes backslashes, quotes and newlines in the value of a label.
fn escape(value: &str) -> String {
    value
        .replace('\\', "\\\\")
        .replace('"', "\\\"")
        .replace('\n', "\\n")
}

fn escape_help(help: &str) -> String {
    help.replace('\\', "\\\\").replace('\n', "\\n")
}

/// Formats a number as Go does with format `g` and the shortest exact precision. Bucket bounds are labels, which must
/// match etcd's letter by letter.
fn format_number(value: f64) -> String {
    /// Exponents of the numbers that are written without one.
    const PLAIN: std::ops::Range<i32> = -4..6;
    if value.is_nan() {
        return "NaN".to_owned();
    }
    if value.is_infinite() {
        return if value > 0.0 { "+Inf" } else { "-Inf" }.to_owned();
    }
    let scientific = format!("{value:e}");
    let (digits, exponent) = scientific.split_once('e').unwrap_or((&scientific, "0"));
    let exponent: i32 = exponent.parse().unwrap_or(0);
    if PLAIN.contains(&exponent) {
        return format!("{value}");
    }
    let sign = if exponent < 0 { '-' } else { '+' };
    format!("{digits}e{sign}{:02}", exponent.abs())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Histogram;

    #[test]
    fn metrics_are_written_in_prometheus_text_format() {
        let mut text = TextEncoder::default();
        text.metric("g", MetricKind::Gauge, "G.")
            .signed_sample(&[], -3);
        text.metric("a_total", MetricKind::Counter, "Counts \\ a.")
            .sample(&[("x", "1"), ("y", "q\"\\\n")], 5)
            .sample(&[], 6);
        text.metric("nothing", MetricKind::Gauge, "Has no samples.");
        assert_eq!(
            text.finish(),
            "# HELP a_total Counts \\\\ a.\n# TYPE a_total counter\na_total{x=\"1\",y=\"q\\\"\\\\\\n\"} 5\na_total 6\n\
             # HELP g G.\n# TYPE g gauge\ng -3\n"
        );
    }

    #[test]
    fn samples_of_one_metric_are_merged_and_replace_placeholder() {
        let mut text = TextEncoder::default();
        text.add("etcd_mvcc_put_total", 2);
        text.placeholder("etcd_disk_defrag_inflight").sample(&[], 0);
        text.placeholder("etcd_snap_db_fsync_duration_seconds")
            .sample(&[], 0);
        text.add("etcd_mvcc_put_total", 3);
        text.etcd_metric("etcd_disk_defrag_inflight").sample(&[], 1);
        let histogram = Histogram::exponential(1.0, 2.0, 1);
        histogram.observe(1.0);
        for kind in ["a", "b", "a"] {
            text.etcd_metric("etcd_server_request_duration_seconds")
                .histogram(&[("type", kind)], &histogram.snapshot());
        }
        let text = text.finish();
        let samples: Vec<&str> = text.lines().filter(|l| !l.starts_with('#')).collect();
        let expected = [
            "etcd_disk_defrag_inflight 1",
            "etcd_mvcc_put_total 5",
            "etcd_server_request_duration_seconds_bucket{type=\"a\",le=\"1\"} 2",
            "etcd_server_request_duration_seconds_bucket{type=\"a\",le=\"+Inf\"} 2",
            "etcd_server_request_duration_seconds_sum{type=\"a\"} 2",
            "etcd_server_request_duration_seconds_count{type=\"a\"} 2",
            "etcd_server_request_duration_seconds_bucket{type=\"b\",le=\"1\"} 1",
            "etcd_server_request_duration_seconds_bucket{type=\"b\",le=\"+Inf\"} 1",
            "etcd_server_request_duration_seconds_sum{type=\"b\"} 1",
            "etcd_server_request_duration_seconds_count{type=\"b\"} 1",
            "etcd_snap_db_fsync_duration_seconds 0",
        ];
        assert_eq!(samples, expected);
        assert_eq!(text.matches("# TYPE").count(), 4);
    }

    #[test]
    fn names_of_labels_come_from_the_table() {
        let mut text = TextEncoder::default();
        text.own_metric("quorate_refused_writes_total")
            .labelled_sample(&["other", "late"], 3);
        let sample = "quorate_refused_writes_total{client=\"other\",reason=\"late\"} 3\n";
        assert!(text.finish().ends_with(sample));
    }

    #[test]
    #[should_panic(expected = "the table of metrics has quorate_unlisted")]
    fn own_metric_must_be_in_the_table() {
        TextEncoder::default().own_metric("quorate_unlisted");
    }

    #[test]
    fn numbers_print_as_in_go() {
        for (value, expected) in [
            (0.0, "0"),
            (1.0, "1"),
            (-3.0, "-3"),
            (20_480.0, "20480"),
            (999_999.0, "999999"),
            (1_000_000.0, "1e+06"),
            (2_147_483_648.0, "2.147483648e+09"),
            (9_223_372_036_854_775_807.0, "9.223372036854776e+18"),
            (0.0001, "0.0001"),
            (0.00008, "8e-05"),
            (0.042999595, "0.042999595"),
            (1e-7, "1e-07"),
            (52.4288, "52.4288"),
            (f64::INFINITY, "+Inf"),
        ] {
            assert_eq!(format_number(value), expected);
        }
    }

    #[test]
    fn histogram_buckets_are_cumulative_and_inclusive() {
        let histogram = Histogram::exponential(0.001, 2.0, 3);
        for value in [0.0005, 0.001, 0.0015, 0.004, 9.0] {
            histogram.observe(value);
        }
        let mut text = TextEncoder::default();
        text.metric("h", MetricKind::Histogram, "H.")
            .histogram(&[("k", "v")], &histogram.snapshot());
        assert_eq!(
            text.finish(),
            "# HELP h H.\n# TYPE h histogram\n\
             h_bucket{k=\"v\",le=\"0.001\"} 2\nh_bucket{k=\"v\",le=\"0.002\"} 3\nh_bucket{k=\"v\",le=\"0.004\"} 4\n\
             h_bucket{k=\"v\",le=\"+Inf\"} 5\nh_sum{k=\"v\"} 9.007\nh_count{k=\"v\"} 5\n"
        );
    }
}
