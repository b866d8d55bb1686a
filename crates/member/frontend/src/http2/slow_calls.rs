//! Reports of slow calls.
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use prost::Message as _;
#[cfg(feature = "member")]
use quorate_core::{delete_text, put_text, range_text, txn_text};
use quorate_proto::etcdserverpb as pb;

#[cfg(not(feature = "member"))]
use self::{
    no_text as delete_text, no_text as put_text, no_text as range_text, no_text as txn_text,
};
use crate::message::Message;
use crate::message_reader::PREFIX_BYTES;
use crate::method::Method;
use crate::metrics::{Report, ThreadMetrics};
use crate::status::Status;

/// Largest response that is decoded for a report, in bytes.
const RESPONSE_MAX_BYTES: usize = 4 * 1024 * 1024;

/// Returns whether requests of this method are kept for the report of a slow call.
pub(crate) fn keeps_request(method: Method) -> bool {
    matches!(
        method,
        Method::KvRange | Method::KvPut | Method::KvDeleteRange | Method::KvTxn
    )
}

/// Reports a slow call to the log. Only for range, put, delete and transaction does the report have details of the request
/// and response.
///
/// Source: etcd v3.7.1 server/etcdserver/api/v3rpc/interceptor.go `logUnaryRequestStats`.
pub(crate) fn report(
    metrics: &ThreadMetrics,
    took: Duration,
    remote: SocketAddr,
    method: Method,
    request: &Bytes,
    result: &Result<Message, Status>,
) {
    // These calls are rejected before their request is read, so the report has no details.
    let early_rejections = [Status::NOT_SUPPORTED_FOR_LEARNER, Status::NO_LEADER];
    let details = match result {
        Err(status) if early_rejections.contains(status) => None,
        _ => CallDetails::from_call(method, request, result.as_ref().ok()),
    };
    let details = details.unwrap_or(CallDetails::UNKNOWN);
    metrics.report(Report::SlowCall {
        took,
        remote,
        method: method.path(),
        request_count: details.request_count,
        request_bytes: details.request_bytes,
        response_count: details.response_count,
        response_bytes: details.response_bytes,
        request: details.request,
        is_routine: metrics.reports_calls(),
    });
}

/// Details of a request and its response.
struct CallDetails {
    request_count: i64,
    request_bytes: i64,
    response_count: i64,
    response_bytes: i64,
    request: String,
}

impl CallDetails {
    const UNKNOWN: Self = Self {
        request_count: -1,
        request_bytes: -1,
        response_count: -1,
        response_bytes: -1,
        request: String::new(),
    };

    /// Returns the details of a request and its response, if it has one. Returns `None` if the method has no details or the
    /// request is malformed.
    fn from_call(method: Method, request: &Bytes, response: Option<&Message>) -> Option<Self> {
        let body = request.clone();
        let mut details = Self {
            request_count: 0,
            request_bytes: signed(request.len()),
            response_count: 0,
            response_bytes: response.map_or(0, |answer| signed(answer.body_len())),
            request: String::new(),
        };
        match method {
            Method::KvRange => {
                details.request = range_text(&pb::RangeRequest::decode(body).ok()?);
                details.response_count = count(response, |range: pb::RangeResponse| range.count);
            }
            Method::KvPut => {
                details.request = put_text(&pb::PutRequest::decode(body).ok()?);
                details.request_count = 1;
            }
            Method::KvDeleteRange => {
                details.request = delete_text(&pb::DeleteRangeRequest::decode(body).ok()?);
                details.response_count =
                    count(response, |delete: pb::DeleteRangeResponse| delete.deleted);
            }
            Method::KvTxn => {
                details.request_bytes = 0;
                // Without a response, the request is not decoded: it may have been refused because decoding takes too
                // much memory.
                if let Some(response) = response {
                    let txn = pb::TxnRequest::decode(body).ok()?;
                    // Only the branch that was executed counts.
                    let txn_response = decode::<pb::TxnResponse>(response);
                    let succeeded = txn_response.is_some_and(|response| response.succeeded);
                    let branch = if succeeded {
                        &txn.success
                    } else {
                        &txn.failure
                    };
                    details.request_count = signed(branch.len());
                    details.request_bytes =
                        signed(branch.iter().map(pb::RequestOp::encoded_len).sum());
                    details.request = txn_text(&txn);
                }
            }
            _ => return None,
        }
        Some(details)
    }
}

/// Leaves the text of a request out of its report. Only a member has a log for these reports.
#[cfg(not(feature = "member"))]
fn no_text<R>(_: &R) -> String {
    String::new()
}

fn signed(count: usize) -> i64 {
    i64::try_from(count).unwrap_or(i64::MAX)
}

/// Returns the count that `extract` takes from the response. It is 0 without a response, and -1 if the response is too large,
/// not wholly in memory, or malformed.
fn count<M: prost::Message + Default>(response: Option<&Message>, extract: fn(M) -> i64) -> i64 {
    response.map_or(0, |answer| decode(answer).map_or(-1, extract))
}

/// Decodes a response. Returns `None` if it is too large, not wholly in memory, or malformed.
fn decode<M: prost::Message + Default>(response: &Message) -> Option<M> {
    if response.wire_len() > RESPONSE_MAX_BYTES || response.has_remainder() {
        return None;
    }
    M::decode(response.to_wire().slice(PREFIX_BYTES..)).ok()
}

#[cfg(test)]
#[cfg(feature = "member")]
mod tests {
    use std::sync::{Arc, Mutex};

    use super::*;
    use crate::metrics::{MetricsOptions, Registry};

    /// Reports calls with their results, and returns the reports.
    fn reports_of(
        reports_calls: bool,
        calls: impl IntoIterator<Item = (Method, Vec<u8>, Result<Message, Status>)>,
    ) -> Vec<Report> {
        let reports = Arc::new(Mutex::new(Vec::new()));
        let sink = reports.clone();
        let measuring = MetricsOptions {
            reports_calls,
            reporter: Box::new(move |report| sink.lock().unwrap().push(report)),
            ..MetricsOptions::default()
        };
        let metrics = Registry::with_options(1, measuring).thread(0);
        for (method, request, answer) in calls {
            let request = Bytes::from(request);
            report(
                &metrics,
                Duration::from_secs(1),
                remote(),
                method,
                &request,
                &answer,
            );
        }
        std::mem::take(&mut reports.lock().unwrap())
    }

    fn remote() -> SocketAddr {
        "[::1]:7".parse().unwrap()
    }

    /// Returns a report. `counts` has the count and size of the request, then those of the response.
    fn expected(method: &'static str, counts: [i64; 4], request: &str) -> Report {
        let [request_count, request_bytes, response_count, response_bytes] = counts;
        Report::SlowCall {
            took: Duration::from_secs(1),
            remote: remote(),
            method,
            request_count,
            request_bytes,
            response_count,
            response_bytes,
            request: request.to_owned(),
            is_routine: false,
        }
    }

    #[test]
    fn a_slow_range_is_told_of_with_its_counts_and_an_unknown_call_with_its_method() {
        let request = pb::RangeRequest {
            key: "k".into(),
            limit: 3,
            ..pb::RangeRequest::default()
        };
        let request = request.encode_to_vec();
        let answer = Message::encode(&pb::RangeResponse {
            count: 9,
            ..pb::RangeResponse::default()
        });
        let grant = Message::encode(&pb::LeaseGrantResponse {
            id: 1,
            ..pb::LeaseGrantResponse::default()
        });
        let reports = reports_of(
            false,
            [
                (Method::KvRange, request.clone(), Ok(answer)),
                (
                    Method::KvRange,
                    request.clone(),
                    Err(Status::PERMISSION_DENIED),
                ),
                (Method::KvRange, request, Err(Status::NO_LEADER)),
                (Method::LeaseGrant, Vec::new(), Ok(grant)),
            ],
        );
        let range = "/etcdserverpb.KV/Range";
        let text = "key:\"k\" limit:3";
        assert_eq!(reports[0], expected(range, [0, 5, 9, 2], text));
        assert_eq!(reports[1], expected(range, [0, 5, 0, 0], text));
        assert_eq!(reports[2], expected(range, [-1; 4], ""));
        let grant = expected("/etcdserverpb.Lease/LeaseGrant", [-1; 4], "");
        assert_eq!(reports[3], grant);
    }

    #[test]
    fn of_a_transaction_the_branch_counts_that_was_taken() {
        let put = pb::RequestOp {
            request: Some(pb::request_op::Request::RequestPut(pb::PutRequest {
                key: "k".into(),
                ..pb::PutRequest::default()
            })),
        };
        let request = pb::TxnRequest {
            success: vec![put.clone(), put],
            ..pb::TxnRequest::default()
        };
        let answer = Message::encode(&pb::TxnResponse {
            succeeded: true,
            ..pb::TxnResponse::default()
        });
        let text = txn_text(&request);
        let request = request.encode_to_vec();
        let reports = reports_of(
            false,
            [
                (Method::KvTxn, request.clone(), Ok(answer)),
                (Method::KvTxn, request, Err(Status::TIMEOUT)),
            ],
        );
        let txn = "/etcdserverpb.KV/Txn";
        assert_eq!(reports[0], expected(txn, [2, 10, 0, 2], &text));
        assert_eq!(reports[1], expected(txn, [0; 4], ""));
    }

    #[test]
    fn where_all_calls_are_told_of_a_slow_one_is_routine_too() {
        let call = (Method::LeaseGrant, Vec::new(), Err(Status::STOPPED));
        let reports = reports_of(true, [call]);
        assert!(matches!(
            reports[0],
            Report::SlowCall {
                is_routine: true,
                ..
            }
        ));
    }
}
