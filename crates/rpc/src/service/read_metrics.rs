//! Metrics and slow-read reports for reads of the store.
use std::time::Instant;

use quorate_core::{OpCounts, range_text, txn_text};
use quorate_proto::etcdserverpb as pb;

use super::context::Context;
use crate::message::Message;
use crate::metrics::{ReadKind, Report};
use crate::status::Status;

/// Result of a read: its response, and a summary of the response for the log.
type ReadResult = Result<(Message, String), Status>;

/// Records the metrics of a range whose call began at `begun`, reports it if it was slow, and returns its response.
/// `gave` has the response and its number of key-values.
///
/// Source: etcd v3.7.1 server/etcdserver/v3_server.go `Range`.
pub(super) fn record_range(
    context: &Context,
    begun: Instant,
    request: &pb::RangeRequest,
    gave: Result<(Message, usize), Status>,
) -> Result<Message, Status> {
    let took = begun.elapsed();
    let metrics = &context.metrics;
    metrics.record_range(gave.is_ok(), took);
    let work = OpCounts {
        ranges: 1,
        ..OpCounts::default()
    };
    if !metrics.record_read(ReadKind::Range, gave.is_ok(), took, work) {
        return gave.map(|(answer, _)| answer);
    }
    let gave = gave.map(|(answer, kvs)| {
        let text = format!("range_response_count:{kvs} size:{}", answer.body_len());
        (answer, text)
    });
    report_slow_read(context, took, "read-only range ", range_text(request), gave)
}

/// Records the metrics of a read-only transaction whose call began at `begun`, reports it if it was slow, and returns
/// its response. `gave` has the response, the counts of its operations, and the number of their responses.
///
/// Source: etcd v3.7.1 server/etcdserver/v3_server.go `Txn`.
pub(super) fn record_txn(
    context: &Context,
    begun: Instant,
    request: &pb::TxnRequest,
    gave: Result<(Message, (OpCounts, usize)), Status>,
) -> Result<Message, Status> {
    let took = begun.elapsed();
    let work = gave
        .as_ref()
        .map_or_else(|_| OpCounts::default(), |(_, (work, _))| *work);
    let is_slow = context
        .metrics
        .record_read(ReadKind::Txn, gave.is_ok(), took, work);
    if !is_slow {
        return gave.map(|(answer, _)| answer);
    }
    let gave = gave.map(|(answer, (_, responses))| {
        let text = format!("responses:{responses} size:{}", answer.body_len());
        (answer, text)
    });
    report_slow_read(context, took, "read-only txn ", txn_text(request), gave)
}

/// Reports a slow read and returns its response.
fn report_slow_read(
    context: &Context,
    took: std::time::Duration,
    prefix: &'static str,
    request: String,
    gave: ReadResult,
) -> Result<Message, Status> {
    let (response, error) = match &gave {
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
    gave.map(|(answer, _)| answer)
}
