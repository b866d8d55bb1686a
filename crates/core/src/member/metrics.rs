//! Measurement of the member's work, with a clock from its driver.
use std::collections::BTreeMap;

use super::Member;
use crate::actions::LogEvent;
use crate::metrics::succeeded;
use crate::read_index::RETRY_MS;
use crate::redact::request_text;
use crate::{ApplyResult, Error, Request};

/// Number of pending log events from which slow and failed requests are no longer logged.
const REQUEST_EVENTS_MAX: usize = 32;

/// Clock for measurements. Its values are only reported and never influence the member, so that runs stay reproducible.
#[derive(Clone, Copy, Debug)]
pub struct Stopwatch {
    /// Returns nanoseconds since a fixed moment. Never goes back.
    pub now_ns: fn() -> u64,
    /// Duration above which the apply of a request is logged as slow, in nanoseconds.
    pub slow_apply_ns: u64,
}

impl Default for Stopwatch {
    /// Returns a stopwatch that always reads 0.
    fn default() -> Self {
        Self {
            now_ns: || 0,
            slow_apply_ns: u64::MAX,
        }
    }
}

/// A stopwatch, and its last reading in nanoseconds.
#[derive(Debug, Default)]
pub(super) struct RequestTimer {
    stopwatch: Stopwatch,
    last_ns: u64,
    /// Kind and start time of the member's own pending requests, by request id.
    own_requests: BTreeMap<u64, (usize, u64)>,
}

impl RequestTimer {
    /// Starts a measurement. Each batch reads the clock once at its start, and once for each entry.
    pub(super) fn start(&mut self) {
        self.last_ns = (self.stopwatch.now_ns)();
    }

    /// Returns the nanoseconds since the last reading of the stopwatch, and starts the next measurement.
    fn take_elapsed_ns(&mut self) -> u64 {
        let before_ns = self.last_ns;
        self.start();
        self.last_ns.saturating_sub(before_ns)
    }
}

impl Member {
    /// Returns the number of waiting requests and unfinished jobs, by name. All are 0 if the member is idle.
    ///
    /// Tests use it to check that nothing remains.
    pub fn pending_counts(&self) -> [(&'static str, usize); 13] {
        let [
            proposals,
            reads,
            renewals,
            transfers,
            apply_waits,
            compactions,
        ] = self.callers.counts();
        [
            proposals,
            (
                "proposals that no leader has taken",
                self.pending_proposals.own_len() + self.stalled_writes.len(),
            ),
            (
                "proposals of others",
                self.pending_proposals.forwarded_len(),
            ),
            reads,
            ("reads of others", self.pending_read_index.len()),
            renewals,
            transfers,
            apply_waits,
            compactions,
            ("writes of the log", self.pending_syncs.len()),
            ("entries in the backlog", self.backlog.len()),
            (
                "batches read for followers",
                self.node.store().retained.batch_count(),
            ),
            ("snapshots to be sent", self.unsent_snapshots.len()),
        ]
    }

    /// Sets the clock for measurements. Without one, all durations are 0.
    pub fn set_stopwatch(&mut self, stopwatch: Stopwatch) {
        self.request_timer.stopwatch = stopwatch;
    }

    /// Records an applied request. Logs it if it was slow or failed.
    ///
    /// Source: etcd v3.7.1 server/etcdserver/apply/uber_applier.go dispatch.
    pub(super) fn measure_apply(&mut self, request: &Request, result: &Result<ApplyResult, Error>) {
        let took_ns = self.request_timer.take_elapsed_ns();
        self.shared_status
            .metrics()
            .record_applied(request, result, took_ns);
        let is_slow = took_ns > self.request_timer.stopwatch.slow_apply_ns;
        if is_slow {
            self.shared_status.metrics().slow_applies.add(1);
        }
        // Only slow or failed requests are logged, and only while few log events are pending.
        if (!is_slow && succeeded(result)) || self.actions.notices.len() >= REQUEST_EVENTS_MAX {
            return;
        }
        let error = result.as_ref().err().map(ToString::to_string);
        let request = request_text(request);
        self.actions.notices.push(if is_slow {
            LogEvent::SlowApply {
                took_ns,
                expected_ns: self.request_timer.stopwatch.slow_apply_ns,
                request,
                error,
            }
        } else {
            LogEvent::FailedApply {
                took_ns,
                request,
                error: error.unwrap_or_default(),
            }
        });
    }

    /// Records the start time of a request that this member proposes itself.
    pub(super) fn start_own_request_timer(&mut self, id: u64, request: &Request) {
        let now_ns = (self.request_timer.stopwatch.now_ns)();
        self.request_timer
            .own_requests
            .insert(id, (request.op(), now_ns));
    }

    /// Records the duration of one of this member's own requests, and whether raft accepted it. Ignores other requests.
    ///
    /// Source: etcd v3.7.1 server/etcdserver/v3_server.go processInternalRaftRequestOnce. There, a request that raft
    /// accepted is a success, whatever its result.
    pub(super) fn finish_own_request_timer(&mut self, id: u64, was_accepted: bool) {
        if let Some((op, started_ns)) = self.request_timer.own_requests.remove(&id) {
            let took_ns = (self.request_timer.stopwatch.now_ns)().saturating_sub(started_ns);
            self.shared_status
                .metrics()
                .record_own_request(op, was_accepted, took_ns);
        }
    }

    /// Drops the start times of this member's own requests that were cancelled. Their durations are not recorded.
    pub(super) fn drop_cancelled_timers(&mut self) {
        let waiters = &self.callers.waiters;
        self.request_timer
            .own_requests
            .retain(|id, _| waiters.contains(*id));
    }

    /// Logs that a ReadIndex request had no response in time and was sent again. Logs nothing for a first request, or
    /// for a retry that was forced (`at_once`).
    pub(super) fn log_read_index_retry(&mut self, at_once: bool) {
        if let Some(request_id) = self.callers.reads.previous_request_id()
            && !at_once
        {
            let retry_ms = RETRY_MS;
            self.actions.notices.push(LogEvent::ReadIndexLate {
                request_id,
                retry_ms,
            });
        }
    }

    /// Records reads that timed out before their commit index was known.
    ///
    /// Source: etcd v3.7.1 server/etcdserver/read/read.go, which counts batches. Here, each reader has its own deadline.
    pub(super) fn record_read_timeouts(&mut self, count: usize) {
        if count > 0 {
            self.shared_status
                .metrics()
                .read_indexes_slow
                .add(count as u64);
            self.actions.notices.push(LogEvent::ReadIndexTimedOut);
        }
    }
}
