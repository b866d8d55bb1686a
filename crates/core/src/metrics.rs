//! Metrics of a member's own work.
//!
//! Only the member's thread writes them; any thread may read them. They never influence the member: with a stopped
//! stopwatch it counts the same, and all durations are 0.
use quorate_metrics::{Histogram, OneThread};
use quorate_mvcc::{OpResult, TxnResult};
use quorate_proto::etcdserverpb as pb;
use quorate_proto::etcdserverpb::request_op::Request as Op;

use crate::{ApplyResult, Error, Request};

/// First upper bound of the histogram of apply durations, in nanoseconds. Each further bound is twice the previous one.
///
/// Source: etcd v3.7.1 server/etcdserver/txn/metrics.go, applySec.
pub const FIRST_APPLY_BOUND_NS: u64 = 100_000;
/// Number of its bounds.
pub const APPLY_BOUNDS: usize = 20;
/// First upper bound of the histogram of the member's own requests, in nanoseconds. Each further bound is twice the previous one.
///
/// Source: etcd v3.7.1 server/etcdserver/metrics.go, requestDurationSec.
pub const FIRST_REQUEST_BOUND_NS: u64 = 1_000_000;
/// Number of its bounds.
pub const REQUEST_BOUNDS: usize = 14;
/// Number of bounds of the histogram of granted lease TTLs. The first is 1 s, and each further one is twice the previous one.
///
/// Source: etcd v3.7.1 server/lease/metrics.go, leaseTTLs.
pub const TTL_BOUNDS: usize = 24;

/// A counter with a single writer, so that it needs no atomic read-modify-write instruction.
#[derive(Debug, Default)]
pub struct Counter(quorate_metrics::Counter<OneThread>);

impl Counter {
    /// Adds to the counter. Only the member's thread may call it.
    pub(crate) fn add(&self, amount: u64) {
        self.0.add(amount);
    }

    /// Returns the current value.
    pub fn get(&self) -> u64 {
        self.0.get()
    }
}

/// Histogram whose upper bounds double from bucket to bucket.
///
/// Only the member's thread writes to it, for each applied entry, so it needs no locked operation.
#[derive(Debug)]
pub struct ExponentialHistogram<const BOUNDS: usize>(Histogram<OneThread>);

impl<const BOUNDS: usize> ExponentialHistogram<BOUNDS> {
    /// Creates an empty histogram whose first bucket has the upper bound `first`.
    fn new(first: u64) -> Self {
        Self(Histogram::doubling(first, BOUNDS))
    }

    fn observe(&self, value: u64) {
        self.0.record(value, 1);
    }

    /// Returns the number of observations in each bucket, not cumulative. Those above the last bound are in no bucket.
    pub fn buckets(&self) -> [u64; BOUNDS] {
        let counts = self.0.snapshot_as_recorded().counts;
        std::array::from_fn(|at| counts[at])
    }

    /// Returns the histogram for a scrape.
    pub fn histogram(&self) -> &Histogram<OneThread> {
        &self.0
    }

    /// Returns the number of observations.
    pub fn count(&self) -> u64 {
        self.0.count()
    }

    /// Returns the sum of all observations.
    pub fn sum(&self) -> u64 {
        self.0.sum()
    }
}

/// Index of the request kinds that have no name in the metrics about applying, such as `AuthStatus`.
const UNKNOWN_OP: usize = 27;

impl Request {
    /// Number of request kinds that [`Request::op`] distinguishes.
    pub const OPS: usize = UNKNOWN_OP + 1;

    /// Returns the index of the request's kind. Kinds without a name share the last index.
    pub fn op(&self) -> usize {
        match self {
            Self::Put(_) => 0,
            Self::DeleteRange(_) => 1,
            Self::Txn(_) => 2,
            Self::Compaction(_) => 3,
            Self::LeaseGrant(_) => 4,
            Self::LeaseRevoke(_) => 5,
            Self::LeaseCheckpoint(_) => 6,
            Self::Alarm(_) => 7,
            Self::AuthEnable(_) => 8,
            Self::AuthDisable(_) => 9,
            Self::Authenticate(_) => 10,
            Self::AuthUserAdd(_) => 11,
            Self::AuthUserDelete(_) => 12,
            Self::AuthUserGet(_) => 13,
            Self::AuthUserChangePassword(_) => 14,
            Self::AuthUserGrantRole(_) => 15,
            Self::AuthUserRevokeRole(_) => 16,
            Self::AuthUserList(_) => 17,
            Self::AuthRoleList(_) => 18,
            Self::AuthRoleAdd(_) => 19,
            Self::AuthRoleDelete(_) => 20,
            Self::AuthRoleGet(_) => 21,
            Self::AuthRoleGrantPermission(_) => 22,
            Self::AuthRoleRevokePermission(_) => 23,
            Self::ClusterMemberAttrSet(_) => 24,
            Self::ClusterVersionSet(_) => 25,
            Self::DowngradeInfoSet(_) => 26,
            _ => UNKNOWN_OP,
        }
    }

    /// Returns etcd's name of a request kind.
    ///
    /// Source: etcd v3.7.1 server/etcdserver/apply/uber_applier.go dispatch.
    ///
    /// # Panics
    ///
    /// Panics if there is no such kind.
    pub fn op_name(op: usize) -> &'static str {
        match op {
            UNKNOWN_OP => "unknown",
            _ => quorate_metrics::REQUEST_KINDS[..UNKNOWN_OP][op],
        }
    }
}

/// Number of operations on keys. Source: etcd v3.7.1 server/storage/mvcc/metrics_txn.go.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OpCounts {
    /// Reads of ranges, including compares and reads of previous values.
    pub ranges: u64,
    /// Number of puts.
    pub puts: u64,
    /// Number of range deletions.
    pub deletes: u64,
    /// Size of all keys and values put, in bytes.
    pub put_bytes: u64,
}

impl OpCounts {
    /// Counts the operations of a transaction from its request and its responses.
    pub fn of_txn(request: &pb::TxnRequest, succeeded: bool, responses: &[OpResult]) -> Self {
        let mut counts = Self::default();
        counts.add_txn(request, succeeded, responses);
        counts
    }

    /// Returns true if there was more than one operation. etcd counts that as a transaction.
    pub fn is_txn(&self) -> bool {
        self.ranges + self.puts + self.deletes > 1
    }

    fn add_put(&mut self, request: &pb::PutRequest) {
        self.puts += 1;
        self.put_bytes += (request.key.len() + request.value.len()) as u64;
        self.ranges += u64::from(request.prev_kv || request.ignore_value || request.ignore_lease);
    }

    fn add_delete(&mut self, request: &pb::DeleteRangeRequest) {
        self.deletes += 1;
        self.ranges += u64::from(request.prev_kv);
    }

    /// Adds the compares of a transaction, and the operations of the branch that ran, including nested transactions.
    fn add_txn(&mut self, request: &pb::TxnRequest, succeeded: bool, responses: &[OpResult]) {
        self.ranges += request.compare.len() as u64;
        let branch = if succeeded {
            &request.success
        } else {
            &request.failure
        };
        for (op, response) in branch.iter().zip(responses) {
            match (&op.request, response) {
                (Some(Op::RequestRange(_)), _) => self.ranges += 1,
                (Some(Op::RequestPut(put)), _) => self.add_put(put),
                (Some(Op::RequestDeleteRange(delete)), _) => self.add_delete(delete),
                (
                    Some(Op::RequestTxn(txn)),
                    OpResult::Txn {
                        succeeded,
                        responses,
                    },
                ) => self.add_txn(txn, *succeeded, responses),
                _ => {}
            }
        }
    }
}

/// Metrics of a member's own work.
#[derive(Debug)]
pub struct MemberMetrics {
    /// Apply durations in nanoseconds by [`Request::op`]: first of failed requests, then of successful ones.
    applies: Vec<[ExponentialHistogram<APPLY_BOUNDS>; 2]>,
    /// Durations of the member's own requests, from proposal to result, in the same order as `applies`.
    own_requests: Vec<[ExponentialHistogram<REQUEST_BOUNDS>; 2]>,
    /// Range reads in applied requests.
    pub ranges: Counter,
    /// Applied puts.
    pub puts: Counter,
    /// Applied range deletions.
    pub deletes: Counter,
    /// Applied requests with more than one operation.
    pub txns: Counter,
    /// Size of all keys and values put, in bytes.
    pub put_bytes: Counter,
    /// Requests that took too long to apply.
    pub slow_applies: Counter,
    /// Leases granted.
    pub leases_granted: Counter,
    /// Leases revoked, including expired ones.
    pub leases_revoked: Counter,
    /// Lease renewals.
    pub leases_renewed: Counter,
    /// Leases that expired.
    pub leases_expired: Counter,
    /// Granted lease TTLs, in seconds.
    pub lease_ttls: ExponentialHistogram<TTL_BOUNDS>,
    /// Heartbeats that were sent too late.
    pub late_heartbeats: Counter,
    /// ReadIndex requests that got no response before the leader changed.
    pub read_indexes_failed: Counter,
    /// Linearizable reads that timed out before their commit index was known.
    pub read_indexes_slow: Counter,
}

impl Default for MemberMetrics {
    fn default() -> Self {
        let apply_histogram = || ExponentialHistogram::new(FIRST_APPLY_BOUND_NS);
        let request_histogram = || ExponentialHistogram::new(FIRST_REQUEST_BOUND_NS);
        Self {
            applies: (0..Request::OPS)
                .map(|_| [apply_histogram(), apply_histogram()])
                .collect(),
            own_requests: (0..Request::OPS)
                .map(|_| [request_histogram(), request_histogram()])
                .collect(),
            ranges: Counter::default(),
            puts: Counter::default(),
            deletes: Counter::default(),
            txns: Counter::default(),
            put_bytes: Counter::default(),
            slow_applies: Counter::default(),
            leases_granted: Counter::default(),
            leases_revoked: Counter::default(),
            leases_renewed: Counter::default(),
            leases_expired: Counter::default(),
            late_heartbeats: Counter::default(),
            lease_ttls: ExponentialHistogram::new(1),
            read_indexes_failed: Counter::default(),
            read_indexes_slow: Counter::default(),
        }
    }
}

impl MemberMetrics {
    /// Returns the apply durations of successful or failed requests of a kind.
    ///
    /// # Panics
    ///
    /// Panics if there is no such kind.
    pub fn apply_durations(
        &self,
        op: usize,
        succeeded: bool,
    ) -> &ExponentialHistogram<APPLY_BOUNDS> {
        &self.applies[op][usize::from(succeeded)]
    }

    /// Returns the durations of requests that the member proposed itself: those that raft accepted, or those that it did not.
    ///
    /// # Panics
    ///
    /// Panics if there is no such kind.
    pub fn own_request_durations(
        &self,
        op: usize,
        was_accepted: bool,
    ) -> &ExponentialHistogram<REQUEST_BOUNDS> {
        &self.own_requests[op][usize::from(was_accepted)]
    }

    /// Records the duration of one of the member's own requests.
    pub(crate) fn record_own_request(&self, op: usize, was_accepted: bool, took_ns: u64) {
        self.own_request_durations(op, was_accepted)
            .observe(took_ns);
    }

    /// Records an applied request: its duration and, if it succeeded, its operations on keys and leases.
    pub(crate) fn record_applied(
        &self,
        request: &Request,
        result: &Result<ApplyResult, Error>,
        took_ns: u64,
    ) {
        self.apply_durations(request.op(), succeeded(result))
            .observe(took_ns);
        let mut counts = OpCounts::default();
        match (request, result) {
            (Request::Put(put), Ok(_)) => counts.add_put(put),
            (Request::DeleteRange(delete), Ok(_)) => counts.add_delete(delete),
            (
                Request::Txn(txn),
                Ok(ApplyResult::Txn(TxnResult {
                    succeeded,
                    responses,
                    ..
                })),
            ) => counts.add_txn(txn, *succeeded, responses),
            (Request::LeaseGrant(_), Ok(ApplyResult::LeaseGrant { ttl_s, .. })) => {
                self.leases_granted.add(1);
                self.lease_ttls.observe(u64::try_from(*ttl_s).unwrap_or(0));
            }
            (Request::LeaseRevoke(_), Ok(_)) => self.leases_revoked.add(1),
            _ => {}
        }
        if counts != OpCounts::default() {
            self.ranges.add(counts.ranges);
            self.puts.add(counts.puts);
            self.deletes.add(counts.deletes);
            self.put_bytes.add(counts.put_bytes);
            self.txns.add(u64::from(counts.is_txn()));
        }
    }
}

/// Returns true if the result counts as a success. As in etcd, the error `Compacted` does.
pub(crate) fn succeeded(result: &Result<ApplyResult, Error>) -> bool {
    matches!(
        result,
        Ok(_) | Err(Error::Mvcc(quorate_mvcc::Error::Compacted))
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn histogram_bucket_bounds_are_inclusive() {
        let times: ExponentialHistogram<3> = ExponentialHistogram::new(100);
        for value in [0, 1, 100, 101, 200, 201, 400, 401, u64::MAX / 4] {
            times.observe(value);
        }
        assert_eq!(times.buckets(), [3, 2, 2]);
        assert_eq!(times.count(), 9);
        assert_eq!(times.sum(), 1_404 + u64::MAX / 4);
    }

    #[test]
    fn every_request_type_has_unique_name() {
        let mut names = Vec::from_iter((0..Request::OPS).map(Request::op_name));
        names.sort_unstable();
        names.dedup();
        assert_eq!(names.len(), Request::OPS);
        let grant = Request::LeaseGrant(pb::LeaseGrantRequest::default());
        assert_eq!(Request::op_name(grant.op()), "LeaseGrant");
        let status = Request::AuthStatus(pb::AuthStatusRequest::default());
        assert_eq!(Request::op_name(status.op()), "unknown");
        let downgrade = Request::DowngradeInfoSet(
            quorate_proto::membershippb::DowngradeInfoSetRequest::default(),
        );
        assert_eq!(Request::op_name(downgrade.op()), "DowngradeInfoSet");
    }

    #[test]
    fn txn_metrics_count_only_executed_branches() {
        let put = pb::PutRequest {
            key: "k".into(),
            value: "vv".into(),
            prev_kv: true,
            ..pb::PutRequest::default()
        };
        let op = |request| pb::RequestOp {
            request: Some(request),
        };
        let inner = pb::TxnRequest {
            failure: vec![op(
                Op::RequestDeleteRange(pb::DeleteRangeRequest::default()),
            )],
            ..pb::TxnRequest::default()
        };
        let request = pb::TxnRequest {
            compare: vec![pb::Compare::default()],
            success: vec![op(Op::RequestPut(put)), op(Op::RequestTxn(inner))],
            failure: vec![op(Op::RequestRange(pb::RangeRequest::default()))],
        };
        let responses = [
            OpResult::Empty,
            OpResult::Txn {
                succeeded: false,
                responses: vec![OpResult::Empty],
            },
        ];
        let work = OpCounts::of_txn(&request, true, &responses);
        let expected = OpCounts {
            ranges: 2,
            puts: 1,
            deletes: 1,
            put_bytes: 3,
        };
        assert_eq!(work, expected);
        assert!(work.is_txn());
        let other = OpCounts::of_txn(&request, false, &[OpResult::Empty]);
        assert_eq!((other.ranges, other.puts), (2, 0));
    }
}
