//! Counters and reports of the writes that are not admitted, and counters of the calls that are not served in time.
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use parking_lot::Mutex;
use quorate_metrics::Counter;

use super::{Report, TextEncoder, ThreadMetrics};

/// Most counters with the address of a client, for each thread. Further clients count as `other`.
const COUNTERS_MAX: usize = 128;

/// Shortest time between two reports of a thread, in milliseconds.
const REPORT_INTERVAL_MS: u64 = 5_000;

/// Write that is not admitted.
pub struct RefusedCall<'a> {
    /// Cause of the refusal, as the metric labels it.
    pub reason: &'static str,
    /// Address of the client.
    pub remote: SocketAddr,
    /// Name of its user; empty if it has none.
    pub user: &'a str,
    /// Prefix of the key.
    pub prefix: &'a [u8],
}

/// Refusals of one thread.
#[derive(Debug, Default)]
pub(super) struct Refusals {
    totals: BTreeMap<(Option<IpAddr>, &'static str), u64>,
    /// Report of the refusals since the last one.
    unreported: Option<Report>,
    next_report_ms: u64,
}

impl ThreadMetrics {
    /// Counts a refused write by client and reason, and adds it to the next report.
    pub fn refused(&self, call: &RefusedCall<'_>) {
        let refusals = &mut *self.refusals.lock();
        let client = Some(call.remote.ip());
        let reason = call.reason;
        match refusals.totals.get_mut(&(client, reason)) {
            Some(total) => *total += 1,
            None => {
                // At the limit, further clients share the counter without an address.
                let has_room = refusals.totals.len() < COUNTERS_MAX;
                let client = if has_room { client } else { None };
                *refusals.totals.entry((client, reason)).or_default() += 1;
            }
        }
        let report = refusals.unreported.get_or_insert_with(|| Report::Refused {
            counts: Vec::new(),
            remote: call.remote,
            user: call.user.to_owned(),
            prefix: call.prefix.escape_ascii().to_string(),
        });
        if let Report::Refused { counts, .. } = report {
            match counts.iter_mut().find(|(known, _)| *known == reason) {
                Some((_, count)) => *count += 1,
                None => counts.push((reason, 1)),
            }
        }
    }

    /// Reports the writes that were refused since the last report, at most once in `REPORT_INTERVAL_MS`.
    pub fn report_refusals(&self, now_ms: u64) {
        let mut refusals = self.refusals.lock();
        if now_ms >= refusals.next_report_ms
            && let Some(report) = refusals.unreported.take()
        {
            refusals.next_report_ms = now_ms + REPORT_INTERVAL_MS;
            drop(refusals);
            self.report(report);
        }
    }
}

/// Numbers of calls that have ended while they waited for the blocking pool, by the name of their work.
#[derive(Debug, Default)]
pub(super) struct UnservedCalls(Mutex<BTreeMap<&'static str, Arc<Counter>>>);

impl UnservedCalls {
    pub(super) fn counter(&self, work: &'static str) -> Arc<Counter> {
        self.0.lock().entry(work).or_default().clone()
    }

    /// Writes the counters, if a call was not served.
    pub(super) fn write(&self, text: &mut TextEncoder) {
        let totals = self.0.lock();
        if totals.values().any(|count| count.get() > 0) {
            text.own_metric("quorate_unserved_calls_total");
            for (work, count) in &*totals {
                text.labelled_sample(&[work], count.get());
            }
        }
    }
}

/// Writes the counters of all threads, if a write was refused.
pub(super) fn write(text: &mut TextEncoder, threads: &[Arc<ThreadMetrics>]) {
    let mut totals = BTreeMap::<_, u64>::new();
    for thread in threads {
        for ((client, reason), count) in &thread.refusals.lock().totals {
            let client = client.map_or("other".to_owned(), |ip| ip.to_canonical().to_string());
            *totals.entry((client, *reason)).or_default() += count;
        }
    }
    text.own_metric("quorate_refused_writes_total");
    for ((client, reason), count) in totals {
        text.labelled_sample(&[&client, reason], count);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::{MetricsOptions, Registry};

    #[test]
    fn refusals_are_counted_by_client_and_reported_at_intervals() {
        let reports = Arc::new(Mutex::new(Vec::new()));
        let sink = reports.clone();
        let options = MetricsOptions {
            reporter: Box::new(move |report| sink.lock().push(report)),
            ..MetricsOptions::default()
        };
        let registry = Registry::with_options(1, options);
        let remote = |host| SocketAddr::from(([10, 0, 0, host], 1));
        for host in 0..200 {
            registry.thread(0).refused(&RefusedCall {
                reason: "late",
                remote: remote(host),
                user: "alice",
                prefix: b"a/",
            });
            registry.thread(0).report_refusals(u64::from(host));
        }
        registry.thread(0).report_refusals(REPORT_INTERVAL_MS);
        let report = |count, host| Report::Refused {
            counts: vec![("late", count)],
            remote: remote(host),
            user: "alice".to_owned(),
            prefix: "a/".to_owned(),
        };
        assert_eq!(*reports.lock(), [report(1, 0), report(199, 1)]);
        let text = registry.scrape();
        assert!(text.contains("refused_writes_total{client=\"10.0.0.5\",reason=\"late\"} 1\n"));
        assert!(text.contains("refused_writes_total{client=\"other\",reason=\"late\"} 72\n"));
    }
}
