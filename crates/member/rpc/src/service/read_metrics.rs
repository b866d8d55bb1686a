//! Metrics and slow-read reports for reads of the store.
use std::time::Instant;

use quorate_core::{OpCounts, range_text, txn_text};
use quorate_frontend::metrics::ReadKind;
use quorate_frontend::{Message, Report, Status};
use quorate_proto::etcdserverpb as pb;

use super::context::Context;

/// Result of a read: its response, and a summary of the response for the log.
type ReadResult = Result<(Message, String), Status>;

/// Records the metrics of a range whose call began at `begun`, reports it if it was slow, and returns its response.
/// `result` has the response and its number of key-values.
///
/// Source: etcd v3.7.1 server/etcdserver/v3_server.go `Range`.
pub(super) fn record_range(
    context: &Context,
    begun: Instant,
    request: &pb::RangeRequest,
    result: Result<(Message, usize), Status>,
) -> Result<Message, Status> {
    let took = begun.elapsed();
    let metrics = &context.metrics;
    metrics.record_range(result.is_ok(), took);
    let work = OpCounts {
        ranges: 1,
        ..OpCounts::default()
    };
    let (ranges, is_txn) = counts_of(work);
    let is_slow = metrics.record_read(ReadKind::Range, result.is_ok(), took, ranges, is_txn);
    if !is_slow {
        return result.map(|(answer, _)| answer);
    }
    let result = result.map(|(answer, kvs)| {
        let text = format!("range_response_count:{kvs} size:{}", answer.body_len());
        (answer, text)
    });
    report_slow_read(
        context,
        took,
        "read-only range ",
        range_text(request),
        result,
    )
}

/// Records the metrics of a read-only transaction whose call began at `begun`, reports it if it was slow, and returns
/// its response. `result` has the response, the counts of its operations, and the number of their responses.
///
/// Source: etcd v3.7.1 server/etcdserver/v3_server.go `Txn`.
pub(super) fn record_txn(
    context: &Context,
    begun: Instant,
    request: &pb::TxnRequest,
    result: Result<(Message, (OpCounts, usize)), Status>,
) -> Result<Message, Status> {
    let took = begun.elapsed();
    let work = match &result {
        Ok((_response, (work, _response_count))) => *work,
        Err(_) => OpCounts::default(),
    };
    let (ranges, is_txn) = counts_of(work);
    let is_slow = context
        .metrics
        .record_read(ReadKind::Txn, result.is_ok(), took, ranges, is_txn);
    if !is_slow {
        return result.map(|(answer, _)| answer);
    }
    let result = result.map(|(answer, (_, responses))| {
        let text = format!("responses:{responses} size:{}", answer.body_len());
        (answer, text)
    });
    report_slow_read(context, took, "read-only txn ", txn_text(request), result)
}

/// Reports a read that the caller has found slow, and returns `result` without its summary. `prefix` names the kind of
/// read in the log.
fn report_slow_read(
    context: &Context,
    took: std::time::Duration,
    prefix: &'static str,
    request: String,
    result: ReadResult,
) -> Result<Message, Status> {
    let (response, error) = match &result {
        Ok((_, response)) => (response.clone(), None),
        Err(status) => (String::new(), Some(status.message().to_owned())),
    };
    context.metrics.report(Report::SlowRead {
        took,
        expected: context.metrics.slow_read(),
        prefix,
        request,
        response,
        error,
    });
    result.map(|(answer, _)| answer)
}

/// Returns the number of ranges of a read, and whether it counts as a transaction.
fn counts_of(work: OpCounts) -> (u64, bool) {
    (work.ranges, work.is_txn())
}

#[cfg(test)]
mod tests {
    use quorate_core::Request;
    use quorate_frontend::metrics::REQUEST_KINDS;

    #[test]
    fn each_kind_of_replicated_request_has_its_histogram() {
        let name = |op| match Request::op_name(op) {
            // The apply metrics call `AuthStatus` "unknown", but the request metrics name it.
            "unknown" => "AuthStatus",
            name => name,
        };
        let names = (0..Request::OPS).map(name).chain(["Range", "ReadonlyTxn"]);
        assert_eq!(REQUEST_KINDS, names.collect::<Vec<_>>());
    }
}
