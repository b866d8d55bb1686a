//! The limits that keep a snapshot and an old watch from harming etcd.
use crate::Record;

/// Growth of the source in bytes beyond which its history is not replayed.
const REPLAY_BYTES_MAX: i64 = 128 << 20;
/// etcd's default quota, and its largest recommended one, in bytes.
const USUAL_QUOTAS: [i64; 2] = [2 << 30, 8 << 30];
/// Growth in bytes that a snapshot always allows, so that a full source can still be copied.
const GROWTH_BYTES_MIN: i64 = 256 << 10;

/// Returns the size in use at which a snapshot of the source is abandoned: half-way from its present size to its quota.
/// The source's database grows while it sends a snapshot, and must not reach its quota because of that.
#[must_use]
pub fn snapshot_size_limit(used_bytes: i64, quota_bytes: Option<i64>) -> i64 {
    let quota_bytes = match quota_bytes {
        // The source does not report its quota, so the next usual one is assumed.
        None | Some(0) => USUAL_QUOTAS.into_iter().find(|quota| *quota > used_bytes),
        Some(bytes) if bytes < 0 => None,
        Some(bytes) => Some(bytes),
    };
    let half_way = used_bytes.midpoint(quota_bytes.unwrap_or(i64::MAX));
    half_way.max(used_bytes.saturating_add(GROWTH_BYTES_MIN))
}

/// Returns true if a snapshot costs the source less than a watch that replays `gap` revisions. It now has
/// `source_bytes` in use.
///
/// A replay is costly beyond `gap_max` revisions, or if the source has grown much: for each 1,000 revisions that etcd
/// sends, it decodes all later ones, and blocks writes meanwhile. The source also writes while a snapshot is copied, so
/// a snapshot helps only if the last one left a smaller gap than this.
///
/// Source: etcd v3.7.1 `server/storage/mvcc/watchable_store.go` `syncWatchers`.
pub(crate) fn is_snapshot_cheaper(
    record: &Record,
    gap: i64,
    gap_max: i64,
    source_bytes: i64,
) -> bool {
    let has_grown = record.source_bytes > 0
        && source_bytes.saturating_sub(record.source_bytes) > REPLAY_BYTES_MAX;
    // The gap of a new copy may still grow while it is replayed, so it must double to justify another snapshot.
    let is_new_copy = record.complete_unix_ms <= record.copied_unix_ms;
    let margin = if is_new_copy { 2 } else { 1 };
    let is_replay_costly = gap > gap_max || has_grown;
    let would_shrink_gap = gap / margin > record.copy_gap.unwrap_or(0);
    is_replay_costly && would_shrink_gap
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn snapshot_is_cheaper_far_behind_unless_it_leaves_a_similar_gap() {
        for (gap, source_mib, copy_gap, is_cheaper) in [
            (5_000, 20, 0, false),
            (6_000, 20, 0, true),
            (400, 400, 0, true),
            (60_000, 400, 40_000, false),
        ] {
            let record = Record {
                copy_gap: Some(copy_gap),
                source_bytes: 1 << 20,
                ..Record::default()
            };
            assert_eq!(
                is_snapshot_cheaper(&record, gap, 5_000, source_mib << 20),
                is_cheaper,
                "{gap}"
            );
        }
    }

    #[test]
    fn snapshot_may_use_half_of_the_remaining_quota() {
        assert_eq!(snapshot_size_limit(38 << 20, Some(50 << 20)), 44 << 20);
        assert_eq!(snapshot_size_limit(4 << 30, None), 6 << 30);
        assert!(snapshot_size_limit(51 << 20, Some(50 << 20)) > 51 << 20);
        assert!(snapshot_size_limit(1 << 30, Some(-1)) > 1 << 60);
    }
}
