//! The order of a role's permissions: by key, and for equal keys in the order that etcd produces.
//!
//! The order matters, since a grant compares only the first permission with the same key. etcd appends a permission and sorts
//! all by key with Go's `sort.Sort`, a pattern-defeating quicksort that does not keep the order of equal elements. It sorts a
//! list of which only the last element is out of place like this:
//!
//! | permissions | method |
//! |---|---|
//! | up to 12 | insertion sort, which keeps the order of equal elements |
//! | 13 to 49 | quicksort, see [`sort`] |
//! | 50 or more | the last element moves to its place, which keeps the order of equal elements |
//!
//! [`sort`] has no heap sort after too many bad pivots, and does not reverse descending lists. Such a list never needs either:
//! all cases were tried.
//!
//! Source: Go 1.19 to 1.26 `src/sort/zsortinterface.go` `pdqsort`; etcd v3.7.1 `server/auth/store.go`
//! `RoleGrantPermission`.
use quorate_proto::authpb::Permission;

/// Largest number of elements that Go sorts by insertion.
const INSERTION_MAX: usize = 12;
/// Smallest length of a nearly sorted list that Go repairs by moving the elements that are out of place.
pub(crate) const SHIFTING_MIN: usize = 50;

/// Inserts a permission at the position that it has in etcd. For the lengths at which Go's sort may reorder equal keys,
/// this repeats that sort. At all other lengths, the permission goes after those with the same key.
pub(crate) fn insert_permission(permissions: &mut Vec<Permission>, new: Permission) {
    let position = permissions.partition_point(|p| p.key <= new.key);
    permissions.push(new);
    let len = permissions.len();
    if (INSERTION_MAX + 1..SHIFTING_MIN).contains(&len) {
        sort(permissions, 0, len);
    } else {
        permissions[position..].rotate_right(1);
    }
}

/// Sorts `all[start..end]` by key, with equal elements in the same order as in Go.
///
/// Each round partitions the range around a pivot, sorts the shorter side recursively, and continues with the longer one.
fn sort(all: &mut [Permission], mut start: usize, mut end: usize) {
    // These describe the last partition: neither side was tiny, and no element had to move.
    let mut was_balanced = true;
    let mut was_partitioned = true;
    while end - start > INSERTION_MAX {
        let part = &mut all[start..end];
        if !was_balanced {
            break_patterns(part);
        } else if was_partitioned && part.is_sorted_by_key(|permission| &permission.key) {
            return;
        }
        // The pivot stays in the first place during a partition.
        part.swap(0, choose_pivot(part));
        if start > 0 && all[start - 1].key >= all[start].key {
            // The element before the range is not greater than any in it. So the pivot is the smallest key here, and
            // the elements equal to it only need to move to the front.
            let (equal_count, _) = partition_by(&mut all[start..end], |element, pivot| {
                element.key <= pivot.key
            });
            start += equal_count;
            continue;
        }
        let part = &mut all[start..end];
        let (right_start, has_moved) = partition_by(part, |element, pivot| element.key < pivot.key);
        // The pivot moves between the two sides, to `middle`.
        part.swap(0, right_start - 1);
        let middle = start + right_start - 1;
        let left_len = middle - start;
        let right_len = end - middle;
        was_partitioned = !has_moved;
        was_balanced = left_len.min(right_len) >= (end - start) / 8;
        if left_len < right_len {
            sort(all, start, middle);
            start = middle + 1;
        } else {
            sort(all, middle + 1, end);
            end = middle;
        }
    }
    all[start..end].sort_by(|a, b| a.key.cmp(&b.key));
}

/// Moves the elements for which `is_left` returns true to the front, after the first element, which is the pivot.
///
/// Returns the index of the first element for which it returns false, and whether any element was moved.
fn partition_by(
    part: &mut [Permission],
    is_left: impl Fn(&Permission, &Permission) -> bool,
) -> (usize, bool) {
    let mut left = 1;
    let mut right = part.len();
    let mut has_moved = false;
    loop {
        while left < right && is_left(&part[left], &part[0]) {
            left += 1;
        }
        while left < right && !is_left(&part[right - 1], &part[0]) {
            right -= 1;
        }
        if left == right {
            return (left, has_moved);
        }
        part.swap(left, right - 1);
        left += 1;
        right -= 1;
        has_moved = true;
    }
}

/// Returns the index of the median of three elements.
fn choose_pivot(part: &[Permission]) -> usize {
    let quarter = part.len() / 4;
    let mut three = [quarter, quarter * 2, quarter * 3];
    three.sort_by(|&a, &b| part[a].key.cmp(&part[b].key));
    three[1]
}

/// Swaps three elements in the middle with pseudorandom others. The numbers depend only on the length.
fn break_patterns(part: &mut [Permission]) {
    let len = part.len();
    let mut random = len as u64;
    let middle = len / 4 * 2;
    let mask = len.next_power_of_two() - 1;
    for at in middle - 1..=middle + 1 {
        // This is the xorshift generator of Go's `sort` package.
        random ^= random << 13;
        random ^= random >> 7;
        random ^= random << 17;
        // The lowest byte is enough, since the list has at most 49 elements.
        let other = usize::from(random.to_le_bytes()[0]) & mask;
        part.swap(at, if other < len { other } else { other - len });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Lists sorted by Go 1.26. Each line has the keys before the grant, the key of the added permission, and the order after
    /// it. In the order, each permission is named by its position before the sort, with the letters of [`NAMES`].
    const RECORDED: &str = include_str!("go_sort/recorded.txt");
    const NAMES: &[u8] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";

    #[test]
    fn permissions_are_sorted_as_in_etcd() {
        for line in RECORDED.lines() {
            let [keys, added, order] = line.split(' ').collect::<Vec<_>>()[..] else {
                panic!("three words are wanted: {line}");
            };
            let all = keys.bytes().chain(added.bytes()).zip(NAMES);
            let mut all = all.map(|(key, name)| Permission {
                perm_type: 0,
                key: vec![key].into(),
                range_end: vec![*name].into(),
            });
            let mut permissions: Vec<_> = all.by_ref().take(keys.len()).collect();
            insert_permission(&mut permissions, all.next().unwrap());
            let names: Vec<u8> = permissions.iter().map(|p| p.range_end[0]).collect();
            assert_eq!(str::from_utf8(&names), Ok(order), "{line}");
        }
    }
}
