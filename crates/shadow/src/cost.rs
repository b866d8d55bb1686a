//! The limits that keep a snapshot and an old watch from harming etcd.

/// etcd's default quota, and its largest recommended one, in bytes.
const USUAL_QUOTAS: [i64; 2] = [2 << 30, 8 << 30];
/// Growth in bytes that a snapshot always allows, so that a full source can still be copied.
const GROWTH_BYTES_MIN: i64 = 256 << 10;

/// Returns the size in use at which a snapshot of the source is abandoned: half-way from its present size to its quota.
#[must_use]
pub fn snapshot_size_limit(used_bytes: i64, quota_bytes: Option<i64>) -> i64 {
    let usual = USUAL_QUOTAS.into_iter().find(|quota| *quota > used_bytes);
    let quota = quota_bytes
        .filter(|bytes| *bytes != 0)
        .or(usual)
        .filter(|bytes| *bytes > 0);
    used_bytes
        .midpoint(quota.unwrap_or(i64::MAX))
        .max(used_bytes.saturating_add(GROWTH_BYTES_MIN))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn snapshot_may_use_half_of_the_remaining_quota() {
        assert_eq!(snapshot_size_limit(38 << 20, Some(50 << 20)), 44 << 20);
        assert_eq!(snapshot_size_limit(4 << 30, None), 6 << 30);
        assert!(snapshot_size_limit(51 << 20, Some(50 << 20)) > 51 << 20);
        assert!(snapshot_size_limit(1 << 30, Some(-1)) > 1 << 60);
    }
}
