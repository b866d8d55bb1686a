//! Limit on the data that is read for the response to a write, and estimates of its size.

use quorate_proto::etcdserverpb::compare::CompareTarget;
use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::etcdserverpb::{Compare, RangeRequest, TxnRequest};

use crate::Error;
use crate::RangeFilters;
use crate::range::{CountMode, is_default_order, read_range};
use crate::txn::TxnPath;
use crate::view::{Budget, ReadError, ReadLimit, View};

/// Most records that a small transaction may read.
const SMALL_TXN_RECORDS_MAX: usize = 8;

/// Result of a write. The write itself has happened, even if the data for its response was too large.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct WriteResult<R> {
    /// The result. If the data for the response was too large or not needed, previous records and ranges may be missing.
    pub result: R,
    /// True if the data for the response was too large.
    pub is_answer_too_large: bool,
}

/// Reads data for the response to a write. These reads never affect the write itself.
pub(crate) struct ResponseBudget {
    /// Remaining budget; `None` if no response is needed, or the limit was exceeded.
    budget: Option<Budget>,
    pub(crate) is_too_large: bool,
}

impl ResponseBudget {
    /// Creates a budget with a limit, or one for a write that needs no response.
    pub(crate) fn new(limit: Option<ReadLimit>) -> ResponseBudget {
        ResponseBudget {
            budget: limit.map(Budget::new),
            is_too_large: false,
        }
    }

    /// Runs `read` with the remaining budget. Returns `None` if no response is needed, or if this read or an earlier
    /// one has exceeded the limit.
    pub(crate) fn read<R>(
        &mut self,
        read: impl FnOnce(&Budget) -> Result<R, Error>,
    ) -> Result<Option<R>, Error> {
        let Some(budget) = &self.budget else {
            return Ok(None);
        };
        let before = budget.clone();
        match read(budget) {
            // An interrupted read is repeated later, so its charges are undone.
            Err(Error::Interrupted) => {
                self.budget = Some(before);
                Err(Error::Interrupted)
            }
            Err(Error::TooLarge) => {
                self.budget = None;
                self.is_too_large = true;
                Ok(None)
            }
            other => other.map(Some),
        }
    }
}

/// Returns true if a transaction may read more than a few records for its compares and its response, or if the number has no
/// known limit. Both branches count.
pub fn may_read_much(request: &TxnRequest) -> bool {
    subtract_txn_records(request, SMALL_TXN_RECORDS_MAX).is_none()
}

/// Returns `left` minus the number of records that both branches of a transaction and its compares may read. Returns `None` if
/// `left` is too small or the number has no known limit.
fn subtract_txn_records(request: &TxnRequest, mut left: usize) -> Option<usize> {
    for compare in &request.compare {
        left = left.checked_sub(records_of_compare(compare)?)?;
    }
    for op in request.success.iter().chain(&request.failure) {
        left = match &op.request {
            Some(Request::RequestRange(range)) => left.checked_sub(records_of_range(range)?)?,
            Some(Request::RequestPut(put)) => left.checked_sub(usize::from(put.prev_kv))?,
            Some(Request::RequestDeleteRange(delete)) if delete.prev_kv => {
                // The number of keys in an interval has no known limit.
                if !delete.range_end.is_empty() {
                    return None;
                }
                left.checked_sub(1)?
            }
            Some(Request::RequestTxn(nested)) => subtract_txn_records(nested, left)?,
            Some(Request::RequestDeleteRange(_)) | None => left,
        };
    }
    Some(left)
}

/// Returns the number of records that a compare of a single key reads, 0 or 1, or `None` for a compare of a range.
fn records_of_compare(compare: &Compare) -> Option<usize> {
    let reads_record = [CompareTarget::Value as i32, CompareTarget::Lease as i32];
    let is_single = compare.range_end.is_empty();
    is_single.then(|| usize::from(reads_record.contains(&compare.target)))
}

/// Returns the most records that a range reads, or `None` if there is no known limit.
fn records_of_range(request: &RangeRequest) -> Option<usize> {
    if request.range_end.is_empty() {
        return Some(1);
    }
    // The response also has the count of all keys. At an earlier revision, that may need a walk over the whole range.
    let stops_at_limit = request.limit > 0
        && request.revision == 0
        && is_default_order(request)
        && RangeFilters::of(request).is_empty();
    stops_at_limit.then(|| usize::try_from(request.limit).unwrap_or(usize::MAX))
}

/// Reads the data for the response as if the transaction ran now, so that the view's budget counts it, and drops it.
pub(crate) fn measure_response(
    view: &View<'_>,
    request: &TxnRequest,
    current: i64,
    compact: i64,
) -> Result<(), ReadError> {
    let mut path = TxnPath::from_compares(view, current, request)?;
    measure_branch(view, request, &mut path, current, compact)
}

/// Does the work of `measure_response` for the branch that `path` has chosen, and for its nested transactions.
fn measure_branch(
    view: &View<'_>,
    request: &TxnRequest,
    path: &mut TxnPath,
    current: i64,
    compact: i64,
) -> Result<(), ReadError> {
    let measure =
        |range: &RangeRequest| read_range(view, range, current, compact, CountMode::All).map(drop);
    let (_, ops) = path.next_branch(request);
    for op in ops {
        match &op.request {
            Some(Request::RequestRange(range)) => measure(range)?,
            Some(Request::RequestPut(put)) if put.prev_kv => {
                if let Some(version) = view.get(&put.key, current)? {
                    view.record(version.revision)?;
                }
            }
            Some(Request::RequestDeleteRange(delete)) if delete.prev_kv => {
                measure(&RangeRequest {
                    key: delete.key.clone(),
                    range_end: delete.range_end.clone(),
                    ..RangeRequest::default()
                })?
            }
            Some(Request::RequestTxn(nested)) => {
                measure_branch(view, nested, path, current, compact)?;
            }
            Some(Request::RequestPut(_) | Request::RequestDeleteRange(_)) | None => {}
        }
    }
    Ok(())
}
