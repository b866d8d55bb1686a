//! Registry of all metrics that a scrape returns.
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use super::health_checks::{HealthCheck, HealthCounters};
use super::log_events::MetricsOptions;
use super::maintenance::MaintenanceMetrics;
use super::request_kinds::REQUEST_KINDS;
use super::thread_metrics::{DurationHistogram, StreamApi, ThreadGauges};
use super::v2_store::V2StoreCounters;
use super::{TextEncoder, ThreadMetrics, refusals};
use crate::method::Method;
use crate::status::Code;

/// Function that writes metrics into a scrape.
type Source = Box<dyn Fn(&mut TextEncoder) + Send + Sync>;

/// Function that returns a value as JSON.
type Variable = Box<dyn Fn() -> String + Send + Sync>;

/// All metrics of the process: those of the connection threads, and those of added sources.
#[derive(Default)]
pub struct Registry {
    options: Arc<MetricsOptions>,
    threads: Vec<Arc<ThreadMetrics>>,
    sources: Vec<Source>,
    variables: Vec<(&'static str, Variable)>,
    scrapes: AtomicU64,
    health: HealthCounters,
    unserved: refusals::UnservedCalls,
    maintenance: MaintenanceMetrics,
    /// Counters of the v2 API.
    pub v2_store: V2StoreCounters,
}

impl std::fmt::Debug for Registry {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Registry")
            .field("measuring", &self.options)
            .field("threads", &self.threads.len())
            .field("sources", &self.sources.len())
            .finish_non_exhaustive()
    }
}

fn labels(method: Method) -> [&'static str; 3] {
    [method.name(), method.service(), method.kind().label()]
}

/// Returns the methods with metrics. Reflection has none, since etcd does not offer it.
fn methods() -> impl Iterator<Item = Method> {
    let is_counted = |method: &Method| !method.service().starts_with("grpc.reflection");
    Method::ALL.iter().copied().filter(is_counted)
}

impl Registry {
    /// Creates a registry for `threads` connection threads.
    pub fn new(threads: usize) -> Self {
        Self::with_options(threads, MetricsOptions::default())
    }

    /// Creates a registry for `threads` connection threads, with options for measuring and reporting.
    pub fn with_options(threads: usize, options: MetricsOptions) -> Self {
        let measuring = Arc::new(options);
        let thread = |_| Arc::new(ThreadMetrics::new(measuring.clone()));
        Self {
            threads: (0..threads).map(thread).collect(),
            options: measuring,
            ..Self::default()
        }
    }

    /// Adds a source of further metrics.
    pub fn add_source(&mut self, source: impl Fn(&mut TextEncoder) + Send + Sync + 'static) {
        self.sources.push(Box::new(source));
    }

    /// Adds a variable to `/debug/vars`; `value` returns it as JSON.
    pub fn add_variable(
        &mut self,
        name: &'static str,
        value: impl Fn() -> String + Send + Sync + 'static,
    ) {
        self.variables.push((name, Box::new(value)));
        self.variables.sort_by_key(|(name, _)| *name);
    }

    /// Returns the variables as a JSON object in the format of Go's expvar.
    pub fn variables(&self) -> String {
        let lines: Vec<String> = self
            .variables
            .iter()
            .map(|(name, value)| format!("\"{name}\": {}", value()))
            .collect();
        format!("{{\n{}\n}}\n", lines.join(",\n"))
    }

    /// Returns the metrics of a connection thread.
    ///
    /// # Panics
    ///
    /// If there is no such thread.
    pub fn thread(&self, index: usize) -> Arc<ThreadMetrics> {
        self.threads[index].clone()
    }

    /// Returns the number of connection threads.
    pub fn threads(&self) -> usize {
        self.threads.len()
    }

    /// Returns the metrics of store maintenance.
    pub fn maintenance(&self) -> &MaintenanceMetrics {
        &self.maintenance
    }

    /// Returns all metrics as text, and counts the scrape.
    pub fn scrape(&self) -> String {
        let text = self.render();
        self.scrapes.fetch_add(1, Ordering::Relaxed);
        text
    }

    /// Returns all metrics as text without counting a scrape, for the server's own use.
    pub fn render(&self) -> String {
        let scrapes = self.scrapes.load(Ordering::Relaxed);
        let mut text = TextEncoder::default();
        self.write_grpc(&mut text);
        self.write_network(&mut text);
        self.write_requests(&mut text);
        self.write_watch(&mut text);
        refusals::write(&mut text, &self.threads);
        self.unserved.write(&mut text);
        self.health.write(&mut text);
        self.maintenance.write(&mut text);
        self.v2_store.write(&mut text);
        for source in &self.sources {
            source(&mut text);
        }
        // Placeholders are zeros for the etcd metrics that no other source writes.
        quorate_metrics::write_placeholders(&mut text);
        text.etcd_metric("promhttp_metric_handler_requests_in_flight")
            .sample(&[], 1);
        text.etcd_metric("promhttp_metric_handler_requests_total")
            .labelled_sample(&["200"], scrapes)
            .labelled_sample(&["500"], 0)
            .labelled_sample(&["503"], 0);
        text.finish()
    }

    /// Returns the counter of the calls that have ended while they waited for this kind of work on the blocking pool.
    pub fn unserved_calls(&self, work: &'static str) -> Arc<quorate_metrics::Counter> {
        self.unserved.counter(work)
    }

    /// Counts a request to `/health`.
    pub fn count_health(&self, is_ok: bool) {
        self.health.count_health(is_ok);
    }

    /// Counts a run of a health check.
    pub fn count_check(&self, check: HealthCheck, is_ok: bool) {
        self.health.count_check(check, is_ok);
    }

    /// Returns the sum over all threads of the counter that `of` reads.
    fn sum(&self, of: impl Fn(&ThreadMetrics) -> u64) -> u64 {
        self.threads.iter().map(|thread| of(thread)).sum()
    }

    /// Returns the sum of a histogram over all threads.
    fn sum_durations<'a>(
        &'a self,
        of: impl Fn(&'a ThreadMetrics) -> &'a DurationHistogram,
    ) -> super::HistogramSnapshot {
        DurationHistogram::sum_in_seconds(self.threads.iter().map(|thread| of(thread)))
    }

    /// Writes the counters of each gRPC method, and its durations if they are recorded.
    fn write_grpc(&self, text: &mut TextEncoder) {
        text.etcd_metric("grpc_server_handled_total");
        for method in methods() {
            for code in Code::ALL {
                let [name, service, kind] = labels(method);
                let value = self.sum(|thread| thread.handled_total(method, code));
                text.labelled_sample(&[code.name(), name, service, kind], value);
            }
        }
        text.etcd_metric("grpc_server_msg_received_total");
        for method in methods() {
            text.labelled_sample(
                &labels(method),
                self.sum(|thread| thread.received_total(method)),
            );
        }
        text.etcd_metric("grpc_server_msg_sent_total");
        for method in methods() {
            text.labelled_sample(
                &labels(method),
                self.sum(|thread| thread.sent_total(method)),
            );
        }
        text.etcd_metric("grpc_server_started_total");
        for method in methods() {
            text.labelled_sample(
                &labels(method),
                self.sum(|thread| thread.started_total(method)),
            );
        }
        if self.options.times_calls {
            text.etcd_metric("grpc_server_handling_seconds");
            for method in methods() {
                text.labelled_histogram(
                    &labels(method),
                    &self.sum_durations(|thread| thread.call_durations(method)),
                );
            }
        }
    }

    /// Writes the durations of requests, the counters of reads, and the failures of streams. Like etcd, leaves out
    /// kinds that were never requested.
    fn write_requests(&self, text: &mut TextEncoder) {
        text.etcd_metric("etcd_server_request_duration_seconds");
        for (kind, name) in REQUEST_KINDS.iter().enumerate() {
            for is_ok in [false, true] {
                let times = self.sum_durations(|thread| thread.request_durations(kind, is_ok));
                if times.count > 0 {
                    let success = if is_ok { "true" } else { "false" };
                    let labels = [success, name];
                    text.labelled_histogram(&labels, &times);
                }
            }
        }
        text.etcd_metric("etcd_server_range_duration_seconds");
        for (is_ok, success) in [(false, "false"), (true, "true")] {
            let times = self.sum_durations(|thread| &thread.ranges[usize::from(is_ok)]);
            if times.count > 0 {
                text.labelled_histogram(&[success], &times);
            }
        }
        let ranges = self.sum(|thread| thread.key_ranges.get());
        let txns = self.sum(|thread| thread.read_txns.get());
        let slow = self.sum(|thread| thread.slow_reads.get());
        text.add("etcd_mvcc_range_total", ranges);
        text.add("etcd_mvcc_txn_total", txns);
        text.add("etcd_server_slow_apply_total", slow);
        text.etcd_metric("etcd_network_server_stream_failures_total");
        for (api, name) in [
            (StreamApi::LeaseKeepAlive, "lease-keepalive"),
            (StreamApi::Watch, "watch"),
        ] {
            for (is_send, kind) in [(false, "receive"), (true, "send")] {
                let failures = self.sum(|thread| thread.stream_failures_of(api, is_send));
                if failures > 0 {
                    text.labelled_sample(&[name, kind], failures);
                }
            }
        }
    }

    /// Writes the metrics of watches, and adds the number of tasks to `go_goroutines`.
    fn write_watch(&self, text: &mut TextEncoder) {
        let mut sum = ThreadGauges::default();
        for thread in &self.threads {
            let gauges = thread.thread_gauges();
            sum.streams += gauges.streams;
            sum.watchers += gauges.watchers;
            sum.slow_watchers += gauges.slow_watchers;
            sum.watch_lag_s = sum.watch_lag_s.max(gauges.watch_lag_s);
            sum.pending_events += gauges.pending_events;
            sum.events_sent += gauges.events_sent;
            sum.tasks += gauges.tasks;
        }
        for (name, value) in [
            (
                "etcd_debugging_mvcc_pending_events_total",
                sum.pending_events,
            ),
            ("etcd_debugging_mvcc_slow_watcher_total", sum.slow_watchers),
            ("etcd_debugging_mvcc_watch_stream_total", sum.streams),
            ("etcd_debugging_mvcc_watcher_total", sum.watchers),
            ("etcd_debugging_mvcc_events_total", sum.events_sent),
        ] {
            text.etcd_metric(name).sample(&[], value);
        }
        text.own_metric("quorate_watch_lag_seconds")
            .sample(&[], sum.watch_lag_s);
        // Tasks are the closest equivalent of goroutines. The server adds its threads to this metric.
        text.add("go_goroutines", sum.tasks);
        let prefix = "etcd_debugging_server_watch_send_loop";
        for (name, times) in [
            (
                "control_stream",
                self.sum_durations(|thread| &thread.watch_sends.control),
            ),
            (
                "progress",
                self.sum_durations(|thread| &thread.watch_sends.progress),
            ),
            (
                "watch_stream",
                self.sum_durations(|thread| &thread.watch_sends.events),
            ),
        ] {
            text.etcd_metric(&format!("{prefix}_{name}_duration_seconds"))
                .histogram(&[], &times);
        }
        text.etcd_metric(&format!("{prefix}_watch_stream_duration_per_event_seconds"))
            .histogram(
                &[],
                &self.sum_durations(|thread| &thread.watch_sends.per_event),
            );
    }

    /// Writes the bytes received from and sent to clients, and the numbers of calls by client API version.
    fn write_network(&self, text: &mut TextEncoder) {
        let mut received = 0;
        let mut sent = 0;
        for thread in &self.threads {
            let (thread_received, thread_sent) = thread.bytes_total();
            received += thread_received;
            sent += thread_sent;
        }
        text.etcd_metric("etcd_network_client_grpc_received_bytes_total")
            .sample(&[], received);
        text.etcd_metric("etcd_network_client_grpc_sent_bytes_total")
            .sample(&[], sent);
        let mut versions: BTreeMap<Box<str>, [u64; 2]> = BTreeMap::new();
        for thread in &self.threads {
            for (version, [unary, stream]) in thread.client_requests() {
                let [unary_total, stream_total] = versions.entry(version).or_default();
                *unary_total += unary;
                *stream_total += stream;
            }
        }
        text.etcd_metric("etcd_server_client_requests_total");
        for (version, [unary, stream]) in &versions {
            for (kind, count) in [("stream", stream), ("unary", unary)] {
                if *count > 0 {
                    text.labelled_sample(&[version, kind], *count);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::super::request_kinds::ReadKind;
    use super::*;
    use crate::metadata::ClientApiVersion;

    fn assert_has_line(text: &str, line: &str) {
        assert!(text.lines().any(|l| l == line), "{line}\n{text}");
    }

    #[test]
    fn metrics_sum_all_threads_and_list_every_method_from_start() {
        let registry = Registry::new(2);
        for thread in 0..2 {
            registry.thread(thread).started(Method::KvPut);
            registry.thread(thread).handled(Method::KvPut, Code::Ok);
            registry
                .thread(thread)
                .client_request(true, &ClientApiVersion::Known("3.7".into()));
        }
        let text = registry.scrape();
        for line in [
            "grpc_server_started_total{grpc_method=\"Put\",grpc_service=\"etcdserverpb.KV\",grpc_type=\"unary\"} 2",
            "grpc_server_handled_total{grpc_code=\"OK\",grpc_method=\"Put\",grpc_service=\"etcdserverpb.KV\",grpc_type=\"unary\"} 2",
            "grpc_server_handled_total{grpc_code=\"DataLoss\",grpc_method=\"Watch\",grpc_service=\"etcdserverpb.Watch\",grpc_type=\"bidi_stream\"} 0",
            "etcd_server_client_requests_total{client_api_version=\"3.7\",type=\"stream\"} 2",
        ] {
            assert_has_line(&text, line);
        }
        assert!(!text.contains("grpc_server_handling_seconds"));
        assert!(!text.contains("grpc.reflection"));
    }

    #[test]
    fn call_duration_histogram_is_present_when_enabled() {
        let registry = Registry::with_options(
            1,
            MetricsOptions {
                times_calls: true,
                ..MetricsOptions::default()
            },
        );
        assert_has_line(
            &registry.scrape(),
            "grpc_server_handling_seconds_count{grpc_method=\"Put\",grpc_service=\"etcdserverpb.KV\",grpc_type=\"unary\"} 0",
        );
    }

    #[test]
    fn variables_are_rendered_as_one_json_object() {
        let mut registry = Registry::new(1);
        registry.add_variable("file_descriptor_limit", || "7".to_owned());
        registry.add_variable("cmdline", || "[\"a\"]".to_owned());
        assert_eq!(
            registry.variables(),
            "{\n\"cmdline\": [\"a\"],\n\"file_descriptor_limit\": 7\n}\n"
        );
    }

    #[test]
    fn reads_and_requests_are_counted_by_type() {
        let registry = Registry::new(2);
        let ranges = 2;
        let is_txn = true;
        for thread in 0..2 {
            let thread = registry.thread(thread);
            thread.record_range(true, Duration::from_micros(50));
            assert!(!thread.record_read(
                ReadKind::Range,
                true,
                Duration::from_micros(50),
                ranges,
                is_txn
            ));
        }
        assert!(registry.thread(1).record_read(
            ReadKind::Txn,
            false,
            Duration::from_secs(1),
            ranges,
            is_txn
        ));
        registry
            .thread(0)
            .replicated(0, true, Duration::from_millis(3));
        registry.thread(0).stream_failed(StreamApi::Watch, true);
        let text = registry.scrape();
        for line in [
            "etcd_mvcc_range_total 6",
            "etcd_mvcc_txn_total 3",
            "etcd_server_slow_apply_total 1",
            "etcd_server_range_duration_seconds_bucket{success=\"true\",le=\"0.0001\"} 2",
            "etcd_server_request_duration_seconds_count{success=\"true\",type=\"Range\"} 2",
            "etcd_server_request_duration_seconds_count{success=\"false\",type=\"ReadonlyTxn\"} 1",
            "etcd_server_request_duration_seconds_bucket{success=\"true\",type=\"Put\",le=\"0.004\"} 1",
            "etcd_network_server_stream_failures_total{API=\"watch\",Type=\"send\"} 1",
        ] {
            assert_has_line(&text, line);
        }
        assert!(
            !text.contains("type=\"Txn\""),
            "what never came is left out"
        );
    }
}
