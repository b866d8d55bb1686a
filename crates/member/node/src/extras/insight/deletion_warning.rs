//! The warning about a request that has deleted many keys, with the command that undoes it.
use quorate_core::{Member, OwnRevision, Request};
use quorate_insight::acts::{Kind, LARGE_KEYS};
use quorate_insight::selection::Selection;
use quorate_insight::text::{escape_start, is_separator, range_text};
use quorate_insight::traffic::address_text;
use quorate_proto::etcdserverpb as pb;
use quorate_proto::etcdserverpb::request_op::Request as Operation;

use super::SharedInsight;
use super::revisions::deleted_keys;

/// Most lines in a second.
const LINES_MAX: u64 = 20;
/// Most ranges that a line names, and most bytes of each key in it.
const NAMED_RANGES_MAX: usize = 8;
const NAMED_BYTES_MAX: usize = 256;

/// Rate limit of the warnings.
#[derive(Default)]
pub(super) struct LargeDeletions {
    /// The current second since 1970.
    second: u64,
    /// Number of large deletions in that second.
    count_in_second: u64,
    /// Number of warnings that were skipped since the last one.
    skipped: u64,
}

impl LargeDeletions {
    /// Logs a warning with the command that undoes it, if a client has deleted many keys in the revision `own`. Revisions without a
    /// client address are ignored.
    pub(super) fn check(&mut self, insight: &SharedInsight, member: &Member, own: &OwnRevision) {
        let Some(remote) = own.author.remote else {
            return;
        };
        if own.events.events.len() < 2 {
            return;
        }
        let count = deleted_keys(own).count();
        let remaining_keys = || member.stores().kv.reader().keys_total();
        let is_large = count >= LARGE_KEYS || (count >= 2 && count >= remaining_keys());
        if !is_large {
            return;
        }
        let Some(skipped) = self.admit((insight.statistics.unix_time_ms)() / 1_000) else {
            return;
        };
        let mut keys = Vec::from_iter(deleted_keys(own));
        keys.sort_unstable();
        let revision = own.events.main;
        let range = ranges_text(own, &keys);
        let user = escape_start(own.author.user.as_bytes(), NAMED_BYTES_MAX);
        let remote = address_text(remote);
        // An undo brings back no key of a lease that has ended.
        let undo = (own.author.method != "LeaseRevoke").then(|| undo_command(&keys, revision));
        tracing::warn!(
            user,
            remote,
            range,
            count,
            revision,
            undo,
            "skipped-lines" = (skipped > 0).then_some(skipped),
            "a client has deleted many keys"
        );
    }

    /// Applies the rate limit to a warning in the Unix time `second`. Returns `None` if it must be skipped, and
    /// otherwise the number of warnings that were skipped before it.
    fn admit(&mut self, second: u64) -> Option<u64> {
        if self.second != second {
            self.second = second;
            self.count_in_second = 0;
        }
        self.count_in_second += 1;
        if self.count_in_second > LINES_MAX {
            self.skipped += 1;
            return None;
        }
        Some(std::mem::take(&mut self.skipped))
    }
}

/// Describes what a request has deleted: the revoked lease, or those of its ranges that contain some of the sorted
/// `keys`.
fn ranges_text(own: &OwnRevision, keys: &[&[u8]]) -> String {
    let mut ranges = Vec::new();
    match own.request() {
        Some(Request::LeaseRevoke(revoke)) => return format!("lease {:016x}", revoke.id),
        Some(Request::DeleteRange(range)) => ranges.push(range),
        Some(Request::Txn(txn)) => collect_ranges(txn, &mut ranges),
        _ => {}
    }
    let had_keys = |range: &&pb::DeleteRangeRequest| {
        let first_candidate = keys.partition_point(|key| **key < range.key);
        let Some(key) = keys.get(first_candidate) else {
            return false;
        };
        match &range.range_end[..] {
            // An empty end means a single key, and a zero byte means no upper bound.
            [] => **key == range.key,
            [0] => true,
            end => *key < end,
        }
    };
    // One more than the limit is taken, and replaced by an ellipsis.
    let named = ranges.iter().filter(had_keys).take(NAMED_RANGES_MAX + 1);
    let mut named = Vec::from_iter(
        named.map(|range| range_text(&range.key, &range.range_end, NAMED_BYTES_MAX)),
    );
    if let Some(excess) = named.get_mut(NAMED_RANGES_MAX) {
        "…".clone_into(excess);
    }
    named.join(", ")
}

/// Adds the deletions in both branches of a transaction, and in its nested transactions, to `ranges`.
fn collect_ranges(txn: pb::TxnRequest, ranges: &mut Vec<pb::DeleteRangeRequest>) {
    for operation in txn.success.into_iter().chain(txn.failure) {
        match operation.request {
            Some(Operation::RequestDeleteRange(range)) => ranges.push(range),
            Some(Operation::RequestTxn(nested)) => collect_ranges(nested, ranges),
            _ => {}
        }
    }
}

/// Returns the command that undoes a revision. It is limited to the common prefix of the sorted `keys`, so that it
/// reads fewer keys.
fn undo_command(keys: &[&[u8]], revision: i64) -> String {
    let first = keys.first().copied().unwrap_or_default();
    let last = keys.last().copied().unwrap_or_default();
    let common_len = first.iter().zip(last).take_while(|(a, b)| a == b).count();
    let common = &first[..common_len.min(NAMED_BYTES_MAX)];
    let prefix = match common.iter().rposition(|byte| is_separator(*byte)) {
        Some(last_separator) => &common[..=last_separator],
        None => common,
    };
    let keys = Selection::Prefix(prefix.to_vec());
    quorate_insight::undo::undo_command(Kind::Deletion, &keys, revision, Some(revision))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn undo_names_one_revision_and_a_prefix_of_all_keys() {
        for (keys, prefix) in [
            (["/a/k1", "/a/k2"], "'/a/'"),
            (["a", "b"], "''"),
            (["job1", "job2"], "'job'"),
            (["/a/b/c", "/a/lock"], "'/a/'"),
        ] {
            assert_eq!(
                undo_command(&keys.map(str::as_bytes), 8),
                format!(
                    "quoratectl undo {prefix} --only-deleted --to-revision 7 --until-revision 8"
                )
            );
        }
    }

    #[test]
    fn next_line_counts_those_beyond_the_limit() {
        let mut lines = LargeDeletions::default();
        let admitted = (0..LINES_MAX + 3).filter_map(|_| lines.admit(7));
        assert_eq!(admitted.count() as u64, LINES_MAX);
        assert_eq!(lines.admit(8), Some(3));
    }
}
