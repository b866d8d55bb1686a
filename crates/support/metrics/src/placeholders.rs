//! Metrics of etcd that have nothing to count here. They exist so that dashboards and alerts find them by name.
//!
//! A placeholder disappears if another source writes the same metric.
use crate::families::FAMILIES;
use crate::family::Origin;
use crate::{HistogramSnapshot, MetricKind, TextEncoder};

/// Writes the placeholders, the metrics of etcd that have nothing to count here: zeros, and histograms and summaries
/// without observations.
pub fn write_placeholders(text: &mut TextEncoder) {
    for family in FAMILIES {
        if !matches!(family.origin, Origin::Placeholder(_)) {
            continue;
        }
        text.placeholder(family.name);
        match family.kind {
            MetricKind::Counter | MetricKind::Gauge => {
                text.sample(&[], 0);
            }
            MetricKind::Histogram => {
                text.histogram(&[], &HistogramSnapshot::empty(0.001, 2.0, 14));
            }
            MetricKind::Summary => {
                for quantile in ["0", "0.25", "0.5", "0.75", "1"] {
                    text.labelled_sample(&[quantile], 0);
                }
                text.summary_end(0.0, 0);
            }
        }
    }
}
