//! Metrics of one connection thread.
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quorate_metrics::OneThread;

use super::log_events::{MetricsOptions, Report};
use super::refusals::Refusals;
use super::request_kinds::{REQUEST_KINDS, ReadKind};
use crate::Clock;
use crate::metadata::ClientApiVersion;
use crate::method::Method;
use crate::status::Code;
use crate::thread_state::TICK_MS;

/// Maximum number of client API versions with counters of their own; all others count as `unknown`.
///
/// Differs from etcd: etcd keeps every text that a client sends.
const API_VERSIONS_MAX: usize = 64;

/// Maximum stored length of an API version, in bytes.
const API_VERSION_MAX_BYTES: usize = 64;

/// Shortest limit for slow calls that the coarse clock can measure, in milliseconds.
const COARSE_LIMIT_MS: u64 = 5 * TICK_MS;

/// Default upper bounds of the Prometheus client library, in nanoseconds.
const DEFAULT_BOUNDS: [u64; 11] = [
    5_000_000,
    10_000_000,
    25_000_000,
    50_000_000,
    100_000_000,
    250_000_000,
    500_000_000,
    1_000_000_000,
    2_500_000_000,
    5_000_000_000,
    10_000_000_000,
];

type Counter = quorate_metrics::Counter<OneThread>;
pub(super) type DurationHistogram = quorate_metrics::Histogram<OneThread>;

/// Creates a histogram with bounds from 1 ms on, each twice the one before.
///
/// Source: etcd v3.7.1 server/etcdserver/metrics.go, v3rpc/metrics.go.
fn millis() -> DurationHistogram {
    DurationHistogram::doubling(1_000_000, 14)
}

/// Creates a histogram with bounds from 0.1 ms on, each twice the one before.
///
/// Source: etcd v3.7.1 server/etcdserver/txn/metrics.go.
fn fine() -> DurationHistogram {
    DurationHistogram::doubling(100_000, 20)
}

/// Counters of one gRPC method.
#[derive(Debug)]
struct MethodCounters {
    started: Counter,
    handled: [Counter; Code::ALL.len()],
    received: Counter,
    sent: Counter,
    durations: DurationHistogram,
}

impl MethodCounters {
    fn new(_: &Method) -> Self {
        Self {
            started: Counter::default(),
            handled: Default::default(),
            received: Counter::default(),
            sent: Counter::default(),
            durations: DurationHistogram::with_bounds(&DEFAULT_BOUNDS),
        }
    }
}

/// Client API version with its numbers of unary calls and of streams.
type VersionCount = (Box<str>, [u64; 2]);

/// Start time of a call.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CallStart {
    coarse_ms: u64,
    /// Precise start time, only if it is needed.
    exact: Option<Instant>,
}

/// Streaming API whose failures are counted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StreamApi {
    /// `Watch/Watch`
    Watch,
    /// `Lease/LeaseKeepAlive`
    LeaseKeepAlive,
}

/// Durations of sends on watch streams.
///
/// Source: etcd v3.7.1 server/etcdserver/api/v3rpc/metrics.go.
#[derive(Debug)]
pub(super) struct WatchSendMetrics {
    pub(super) control: DurationHistogram,
    pub(super) progress: DurationHistogram,
    pub(super) events: DurationHistogram,
    pub(super) per_event: DurationHistogram,
}

/// Numbers of messages and events in one send on a watch stream.
#[derive(Clone, Copy, Debug, Default)]
pub struct WatchSendCounts {
    /// Responses to the creation or the end of a watcher.
    pub control: u64,
    /// Progress notifications.
    pub progress: u64,
    /// Responses with events.
    pub responses: u64,
    /// Events in these.
    pub events: u64,
}

/// Gauges of a thread's watch hub and runtime.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ThreadGauges {
    /// Open watch streams.
    pub streams: u64,
    /// Watchers on them.
    pub watchers: u64,
    /// Watchers that are unsynced.
    pub slow_watchers: u64,
    /// Longest time for which one has been behind, in seconds.
    pub watch_lag_s: u64,
    /// Events that wait to be sent.
    pub pending_events: u64,
    /// Events that were sent so far.
    pub events_sent: u64,
    /// Tasks of the runtime.
    pub tasks: u64,
}

/// Metrics of one connection thread.
#[derive(Debug)]
pub struct ThreadMetrics {
    options: Arc<MetricsOptions>,
    methods: Box<[MethodCounters]>,
    received_bytes: Counter,
    sent_bytes: Counter,
    versions: Mutex<Vec<VersionCount>>,
    /// Durations of requests by kind: failures, then successes.
    requests: Box<[[DurationHistogram; 2]]>,
    /// Durations of ranges: failures, then successes.
    pub(super) ranges: [DurationHistogram; 2],
    pub(super) key_ranges: Counter,
    pub(super) read_txns: Counter,
    pub(super) slow_reads: Counter,
    /// Numbers of failures of watch streams and of lease streams, each for receiving and for sending.
    stream_failures: [[Counter; 2]; 2],
    pub(super) watch_sends: WatchSendMetrics,
    /// Values of [`ThreadGauges`], in the order of its fields.
    gauges: [Counter; 7],
    pub(super) refusals: Mutex<Refusals>,
}

impl Default for ThreadMetrics {
    fn default() -> Self {
        Self::new(Arc::default())
    }
}

fn to_u64(len: usize) -> u64 {
    u64::try_from(len).unwrap_or(u64::MAX)
}

impl ThreadMetrics {
    pub(super) fn new(options: Arc<MetricsOptions>) -> Self {
        Self {
            options,
            methods: Method::ALL.iter().map(MethodCounters::new).collect(),
            received_bytes: Counter::default(),
            sent_bytes: Counter::default(),
            versions: Mutex::default(),
            requests: (0..REQUEST_KINDS.len())
                .map(|_| [millis(), millis()])
                .collect(),
            ranges: [fine(), fine()],
            key_ranges: Counter::default(),
            read_txns: Counter::default(),
            slow_reads: Counter::default(),
            stream_failures: Default::default(),
            watch_sends: WatchSendMetrics {
                control: millis(),
                progress: millis(),
                events: millis(),
                per_event: millis(),
            },
            gauges: Default::default(),
            refusals: Mutex::default(),
        }
    }

    /// Counts a call that has started.
    pub(crate) fn started(&self, method: Method) {
        self.methods[method.index()].started.add(1);
    }

    /// Counts a call that has ended with `code`.
    pub(crate) fn handled(&self, method: Method, code: Code) {
        self.methods[method.index()].handled[usize::from(code.number())].add(1);
    }

    /// Counts a request message of `bytes` bytes.
    pub(crate) fn received(&self, method: Method, bytes: usize) {
        self.methods[method.index()].received.add(1);
        self.received_bytes.add(to_u64(bytes));
    }

    /// Counts response messages that have `bytes` bytes together.
    pub(crate) fn sent(&self, method: Method, messages: usize, bytes: usize) {
        self.methods[method.index()].sent.add(to_u64(messages));
        self.sent_bytes.add(to_u64(bytes));
    }

    /// Returns the start time of a call. Uses only `coarse_ms`, the thread's coarse clock, which costs nothing, unless
    /// durations are recorded or the limit for slow calls is too short for that clock.
    pub(crate) fn call_started(&self, coarse_ms: u64) -> CallStart {
        let options = &*self.options;
        let is_exact = options.times_calls
            || options.reports_calls
            || options.slow_call < Duration::from_millis(COARSE_LIMIT_MS);
        CallStart {
            coarse_ms,
            exact: is_exact.then(Instant::now),
        }
    }

    /// Records the duration of a call if the option `times_calls` is set. Returns the duration if the call is slow or
    /// all calls are reported. `coarse_ms` is the current time on the thread's coarse clock.
    pub(crate) fn call_ended(
        &self,
        method: Method,
        start: CallStart,
        coarse_ms: u64,
        clock: Clock,
    ) -> Option<Duration> {
        let options = &*self.options;
        let took = match start.exact {
            Some(exact) => exact.elapsed(),
            None => {
                // The precise clock is read only if the call may have been slow.
                let roughly_ms = coarse_ms.saturating_sub(start.coarse_ms) + TICK_MS;
                if Duration::from_millis(roughly_ms) <= options.slow_call {
                    return None;
                }
                Duration::from_millis(clock.now_ms().saturating_sub(start.coarse_ms))
            }
        };
        if options.times_calls {
            self.methods[method.index()].durations.record_duration(took);
        }
        (took > options.slow_call || options.reports_calls).then_some(took)
    }

    /// Passes a report to the reporter.
    pub fn report(&self, report: Report) {
        (self.options.reporter)(report);
    }

    /// Returns true if every call is reported, slow or not.
    pub(crate) fn reports_calls(&self) -> bool {
        self.options.reports_calls
    }

    /// Returns the duration above which reads are reported.
    pub fn slow_read(&self) -> Duration {
        self.options.slow_read
    }

    /// Records the duration of a replicated request whose kind has the index `op`. If raft accepted the request, it
    /// counts as a success, whatever its result.
    pub fn replicated(&self, op: usize, was_accepted: bool, took: Duration) {
        self.requests[op][usize::from(was_accepted)].record_duration(took);
    }

    /// Records a read from the store. `took` is the duration of the whole call, `ranges` adds to
    /// `etcd_mvcc_range_total`, and `is_txn` says whether it counts in `etcd_mvcc_txn_total`. Returns true if the read
    /// was slow.
    pub fn record_read(
        &self,
        read: ReadKind,
        is_ok: bool,
        took: Duration,
        ranges: u64,
        is_txn: bool,
    ) -> bool {
        self.requests[read.kind()][usize::from(is_ok)].record_duration(took);
        self.key_ranges.add(ranges);
        self.read_txns.add(u64::from(is_txn));
        let is_slow = took > self.options.slow_read;
        if is_slow {
            self.slow_reads.add(1);
        }
        is_slow
    }

    /// Records the duration of a range.
    pub fn record_range(&self, is_ok: bool, took: Duration) {
        self.ranges[usize::from(is_ok)].record_duration(took);
    }

    /// Counts a stream that failed while sending (`is_send`) or receiving. Must not be called for a stream whose caller left.
    pub fn stream_failed(&self, api: StreamApi, is_send: bool) {
        let at = usize::from(api == StreamApi::LeaseKeepAlive);
        self.stream_failures[at][usize::from(is_send)].add(1);
    }

    /// Records one send on a watch stream. Its duration is divided among the messages.
    pub fn watch_sent(&self, sent: WatchSendCounts, took: Duration) {
        let sends = &self.watch_sends;
        let messages = (sent.control + sent.progress + sent.responses).max(1);
        let share = |count: u64| took.mul_f64(count as f64 / messages as f64);
        for (times, count) in [
            (&sends.control, sent.control),
            (&sends.progress, sent.progress),
            (&sends.events, sent.responses),
        ] {
            if count > 0 {
                times.record_durations(share(count), count);
            }
        }
        if sent.events > 0 {
            // Like etcd, records one observation per response: the mean duration of its events.
            let per_response =
                share(sent.responses).mul_f64(sent.responses as f64 / sent.events as f64);
            sends
                .per_event
                .record_durations(per_response, sent.responses);
        }
    }

    /// Counts a unary call or a stream by the API version of its client. Once there are `API_VERSIONS_MAX` versions,
    /// new ones count as `unknown`.
    pub fn client_request(&self, is_stream: bool, version: &ClientApiVersion) {
        let name = match version {
            ClientApiVersion::Known(name) => {
                &name[..name.floor_char_boundary(API_VERSION_MAX_BYTES)]
            }
            ClientApiVersion::Unknown | ClientApiVersion::Invalid => "unknown",
        };
        let mut versions = self.versions.lock();
        let position_of = |name: &str| versions.iter().position(|(known, _)| &**known == name);
        let mut name = name;
        let mut position = position_of(name);
        if position.is_none() && versions.len() >= API_VERSIONS_MAX {
            name = "unknown";
            position = position_of(name);
        }
        let position = position.unwrap_or_else(|| {
            versions.push((name.into(), [0; 2]));
            versions.len() - 1
        });
        let (_, counts) = &mut versions[position];
        counts[usize::from(is_stream)] += 1;
    }

    /// Sets the gauges of the thread's watch hub and runtime.
    pub fn set_gauges(&self, gauges: ThreadGauges) {
        let values = [
            gauges.streams,
            gauges.watchers,
            gauges.slow_watchers,
            gauges.watch_lag_s,
            gauges.pending_events,
            gauges.events_sent,
            gauges.tasks,
        ];
        for (slot, value) in self.gauges.iter().zip(values) {
            slot.set(value);
        }
    }

    /// Returns the gauges of the thread's watch hub and runtime.
    pub(super) fn thread_gauges(&self) -> ThreadGauges {
        let [
            streams,
            watchers,
            slow_watchers,
            watch_lag_s,
            pending_events,
            events_sent,
            tasks,
        ] = std::array::from_fn(|at| self.gauges[at].get());
        ThreadGauges {
            streams,
            watchers,
            slow_watchers,
            watch_lag_s,
            pending_events,
            events_sent,
            tasks,
        }
    }

    /// Returns the number of started calls of a method.
    pub fn started_total(&self, method: Method) -> u64 {
        self.methods[method.index()].started.get()
    }

    /// Returns the number of calls of a method that ended with a code.
    pub fn handled_total(&self, method: Method, code: Code) -> u64 {
        self.methods[method.index()].handled[usize::from(code.number())].get()
    }

    /// Returns the number of received messages of a method.
    pub fn received_total(&self, method: Method) -> u64 {
        self.methods[method.index()].received.get()
    }

    /// Returns the number of sent messages of a method.
    pub fn sent_total(&self, method: Method) -> u64 {
        self.methods[method.index()].sent.get()
    }

    /// Returns the total size of received and of sent messages, in bytes.
    pub fn bytes_total(&self) -> (u64, u64) {
        (self.received_bytes.get(), self.sent_bytes.get())
    }

    /// Returns the client API versions with their numbers of unary calls and of streams.
    pub fn client_requests(&self) -> Vec<(Box<str>, [u64; 2])> {
        self.versions.lock().clone()
    }

    pub(super) fn call_durations(&self, method: Method) -> &DurationHistogram {
        &self.methods[method.index()].durations
    }

    pub(super) fn request_durations(&self, kind: usize, is_ok: bool) -> &DurationHistogram {
        &self.requests[kind][usize::from(is_ok)]
    }

    pub(super) fn stream_failures_of(&self, api: StreamApi, is_send: bool) -> u64 {
        let at = usize::from(api == StreamApi::LeaseKeepAlive);
        self.stream_failures[at][usize::from(is_send)].get()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn api_versions_beyond_the_limit_count_as_unknown() {
        let metrics = ThreadMetrics::default();
        for n in 0..1_000 {
            metrics.client_request(false, &ClientApiVersion::Known(format!("v{n}").into()));
        }
        let counts = metrics.client_requests();
        assert_eq!(counts.len(), API_VERSIONS_MAX + 1);
        assert_eq!(counts.iter().map(|(_, c)| c[0]).sum::<u64>(), 1_000);
        let unknown = counts.iter().find(|(v, _)| &**v == "unknown").unwrap();
        assert_eq!(unknown.1, [1_000 - to_u64(API_VERSIONS_MAX), 0]);
    }

    #[test]
    fn long_api_versions_are_truncated_at_character_boundary() {
        let metrics = ThreadMetrics::default();
        for end in ["", "x"] {
            let version = format!("3.{}{end}", "ä".repeat(2_500));
            metrics.client_request(false, &ClientApiVersion::Known(version.into()));
        }
        let kept = format!("3.{}", "ä".repeat(31));
        assert_eq!(metrics.client_requests(), [(kept.into(), [2, 0])]);
    }

    #[test]
    fn fast_calls_use_coarse_clock_and_are_not_reported() {
        let metrics = ThreadMetrics::default();
        let clock = Clock::start();
        let start = metrics.call_started(1_000);
        assert!(start.exact.is_none());
        assert_eq!(metrics.call_ended(Method::KvPut, start, 1_280, clock), None);
        assert_eq!(
            DurationHistogram::sum_in_seconds([metrics.call_durations(Method::KvPut)]).count,
            0
        );
    }

    #[test]
    fn calls_are_timed_exactly_when_slow_call_limit_is_small() {
        let metrics = ThreadMetrics::new(Arc::new(MetricsOptions {
            times_calls: true,
            slow_call: Duration::from_nanos(1),
            ..MetricsOptions::default()
        }));
        let start = metrics.call_started(1_000);
        std::hint::black_box(vec![0; 1_000]);
        let took = metrics.call_ended(Method::KvPut, start, 1_000, Clock::start());
        assert!(took.is_some_and(|took| took > Duration::from_nanos(1)));
        assert_eq!(
            DurationHistogram::sum_in_seconds([metrics.call_durations(Method::KvPut)]).count,
            1
        );
    }

    #[test]
    fn watch_send_duration_is_divided_among_messages() {
        let metrics = ThreadMetrics::default();
        let sent = WatchSendCounts {
            control: 1,
            responses: 3,
            events: 6,
            ..WatchSendCounts::default()
        };
        metrics.watch_sent(sent, Duration::from_millis(8));
        let sends = &metrics.watch_sends;
        let sum = |times: &DurationHistogram| DurationHistogram::sum_in_seconds([times]).sum;
        assert!((sum(&sends.control) - 0.002).abs() < 1e-9);
        assert!((sum(&sends.events) - 0.006).abs() < 1e-9);
        assert!((sum(&sends.per_event) - 0.003).abs() < 1e-9);
        let count = |times: &DurationHistogram| DurationHistogram::sum_in_seconds([times]).count;
        assert_eq!((count(&sends.events), count(&sends.progress)), (3, 0));
    }
}
