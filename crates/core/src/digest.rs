//! The running digest of all applied entries, and recent digests for comparison with other members.
use bytes::{Buf as _, Bytes};
use raft::eraftpb::{Entry, EntryType};

/// Key in the `meta` table of an image that holds the running digest at its applied index. etcd keeps this row and ignores it.
///
/// **Shape** of the row: index and digest, 8 bytes each, big-endian, then the byte 1. The row is valid only if its index is that
/// of the image. Releases whose digest covers the names of the initial members write no last byte, and ignore a row that has it.
pub const DIGEST_KEY: &[u8] = b"quorateDigest";

/// Returns the digest row for an image at an index.
pub fn digest_row(index: u64, digest: u64) -> Bytes {
    let mut row = [1; 17];
    row[..8].copy_from_slice(&index.to_be_bytes());
    row[8..16].copy_from_slice(&digest.to_be_bytes());
    Bytes::copy_from_slice(&row)
}

/// Returns the digest from the row of an image at an index. Returns 0, unknown, if there is no row or it is for another index.
pub fn digest_of_row(row: Option<&[u8]>, index: u64) -> u64 {
    let Some(mut row) = row else {
        return UNKNOWN;
    };
    // The index and the digest take 16 bytes. The last byte is optional.
    if !matches!(row.len(), 16 | 17) {
        return UNKNOWN;
    }
    let row_index = row.get_u64();
    let digest = row.get_u64();
    if row_index == index { digest } else { UNKNOWN }
}

/// Number of entries after which the digest starts again from a fixed value. A member that installed an image without a
/// digest then agrees with the others again.
const EPOCH_ENTRIES: u64 = 1 << 14;
const SEED: u64 = 0x5175_6f72_6174_6531;
/// Value of an unknown digest.
const UNKNOWN: u64 = 0;
/// Largest known digest. A larger value is unknown too, and stays so for as many further epochs as it is larger.
const KNOWN_MAX: u64 = u64::MAX - 0xffff;

/// Term of the entries that create a cluster. A member that has led, or has received any message of a leader, has a higher term.
pub(crate) const INITIAL_TERM: u64 = 1;

/// Returns the index of the last entry in the epoch of `index`. A difference between two digests lasts until then.
pub(crate) fn epoch_end(index: u64) -> u64 {
    index.div_ceil(EPOCH_ENTRIES).saturating_mul(EPOCH_ENTRIES)
}

/// Returns an unknown digest for the applied index that stays unknown until an epoch begins after `last_index`.
///
/// A database of etcd 3.4 may contain the effects of some entries after its consistent index. Applying them again
/// results in the same state, but not in the same digest as on other members.
pub fn unknown_digest_until(applied_index: u64, last_index: u64) -> u64 {
    let epochs_begun = |index: u64| index.div_ceil(EPOCH_ENTRIES);
    match epochs_begun(last_index).saturating_sub(epochs_begun(applied_index)) {
        0 => UNKNOWN,
        epochs => KNOWN_MAX.saturating_add(epochs),
    }
}

/// Adds an entry and its effect to the digest. An unknown digest stays unknown until the next epoch begins.
///
/// Members that applied the same entries to the same state have equal digests. A difference is a reason to compare their
/// states, and no proof that these differ.
///
/// # Panics
/// Panics if the index of the entry is 0.
pub fn fold_digest(digest: u64, entry: &Entry, effect: u64) -> u64 {
    let previous_index = entry
        .index
        .checked_sub(1)
        .expect("entries are counted from 1");
    let starts_epoch = previous_index.is_multiple_of(EPOCH_ENTRIES);
    if digest == UNKNOWN && !starts_epoch {
        return UNKNOWN;
    }
    // A value above `KNOWN_MAX` counts down the further epochs for which the digest stays unknown.
    if digest > KNOWN_MAX {
        let countdown = if starts_epoch { digest - 1 } else { digest };
        return if countdown == KNOWN_MAX {
            UNKNOWN
        } else {
            countdown
        };
    }
    let before = if starts_epoch { SEED } else { digest };
    // The result must not be one of the values that mean "unknown".
    mix(before, entry, effect).clamp(1, KNOWN_MAX)
}

/// Effect of an entry on the stores, which is the same on all members.
#[derive(Clone, Copy, Debug)]
pub(crate) struct EntryEffect {
    /// Revision after the entry.
    pub(crate) revision: i64,
    pub(crate) is_rejected: bool,
    /// Checksum of the records that the entry wrote. The branch that a transaction took may be visible only in them.
    pub(crate) records_crc: u32,
}

impl EntryEffect {
    /// Returns the effect as one number, for [`fold_digest`]. All releases must compute the same one.
    ///
    /// **Shape:** the upper half is the revision, followed by one bit for a rejection. The lower half is the checksum.
    /// Bits of the revision that do not fit into the upper half are added to the lower one by exclusive or.
    pub(crate) fn to_bits(self) -> u64 {
        let revision_and_rejection =
            (self.revision.cast_unsigned() << 1) | u64::from(self.is_rejected);
        revision_and_rejection.rotate_left(32) ^ u64::from(self.records_crc)
    }
}

/// Returns the digest, or `None` if it is unknown.
pub(crate) fn known(digest: u64) -> Option<u64> {
    (1..=KNOWN_MAX).contains(&digest).then_some(digest)
}

/// Mixes the entry's index, term, data checksum and effect into the digest. Each value is mixed in with one round of a
/// multiplicative hash (by the 64-bit golden ratio constant) and a xorshift.
fn mix(digest: u64, entry: &Entry, effect: u64) -> u64 {
    // Each initial member writes the first entries itself, with its own names for the others.
    let is_initial =
        entry.term == INITIAL_TERM && entry.get_entry_type() == EntryType::EntryConfChange;
    let data = if is_initial { &[][..] } else { &entry.data };
    let data = u64::from(crc32fast::hash(data));
    [entry.index, entry.term, data, effect]
        .iter()
        .fold(digest, |digest, value| {
            let mixed = (digest ^ value).wrapping_mul(0x9e37_79b9_7f4a_7c15);
            mixed ^ (mixed >> 29)
        })
}

/// Running digests after the newest entries.
#[derive(Debug)]
pub(crate) struct RecentDigests {
    by_index: Box<[u64]>,
    first: u64,
    next: u64,
}

impl RecentDigests {
    /// Starts with the digest at the applied index, and with `count` slots, which must be a power of two.
    pub(crate) fn new(count: usize, index: u64, digest: u64) -> Self {
        assert!(count.is_power_of_two());
        let mut recent = Self {
            by_index: vec![UNKNOWN; count].into(),
            first: index,
            next: index,
        };
        recent.push(index, digest);
        recent
    }

    /// Starts again with the digest of an installed snapshot.
    pub(crate) fn reset(&mut self, index: u64, digest: u64) {
        self.first = index;
        self.push(index, digest);
    }

    /// Records the digest after the entry at `index`, in place of the oldest one if all slots are used.
    pub(crate) fn push(&mut self, index: u64, digest: u64) {
        self.by_index[self.slot(index)] = digest;
        self.next = index + 1;
        let oldest_kept = self.next.saturating_sub(self.by_index.len() as u64);
        self.first = self.first.max(oldest_kept);
    }

    /// Returns the digest after an entry. Returns `None` if the entry is too old or not applied yet, or if its digest is unknown.
    pub(crate) fn at(&self, index: u64) -> Option<u64> {
        let is_kept = (self.first..self.next).contains(&index);
        known(is_kept.then(|| self.by_index[self.slot(index)])?)
    }

    /// Returns the position of an entry's digest in the ring buffer.
    fn slot(&self, index: u64) -> usize {
        usize::try_from(index & (self.by_index.len() as u64 - 1)).expect("small")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(index: u64) -> Entry {
        Entry {
            index,
            term: 1,
            ..Entry::default()
        }
    }

    #[test]
    fn digest_started_late_is_equal_after_next_epoch() {
        let mut whole = UNKNOWN;
        let mut late = UNKNOWN;
        for index in 1..=EPOCH_ENTRIES + 5 {
            whole = fold_digest(whole, &entry(index), index);
            if index > 100 {
                late = fold_digest(late, &entry(index), index);
                assert_eq!(late == UNKNOWN, index <= EPOCH_ENTRIES);
            }
            assert_ne!(whole, UNKNOWN);
        }
        assert_eq!(whole, late);
    }

    #[test]
    fn digest_stays_unknown_in_each_epoch_with_entries_that_may_be_applied_twice() {
        for (applied, last, known_from) in [
            (0, 5, EPOCH_ENTRIES + 1),
            (7, EPOCH_ENTRIES, EPOCH_ENTRIES + 1),
            (EPOCH_ENTRIES, EPOCH_ENTRIES + 1, 2 * EPOCH_ENTRIES + 1),
            (7, 2 * EPOCH_ENTRIES + 1, 3 * EPOCH_ENTRIES + 1),
        ] {
            let mut whole = UNKNOWN;
            let mut late = unknown_digest_until(applied, last);
            let mut recent = RecentDigests::new(65_536, applied, late);
            for index in 1..=known_from {
                whole = fold_digest(whole, &entry(index), 1);
                if index > applied {
                    late = fold_digest(late, &entry(index), u64::from(index > last));
                    recent.push(index, late);
                    assert_eq!(recent.at(index), (index == known_from).then_some(whole));
                }
            }
        }
    }

    #[test]
    fn only_entries_that_create_the_cluster_may_differ() {
        let digest = |term, name: &'static str| {
            let mut change = Entry {
                term,
                data: name.into(),
                ..entry(1)
            };
            change.set_entry_type(EntryType::EntryConfChange);
            fold_digest(UNKNOWN, &change, 0)
        };
        assert_eq!(digest(1, "m3"), digest(1, "third"));
        assert_ne!(digest(2, "m3"), digest(2, "third"));
    }

    #[test]
    fn an_effect_has_the_bits_of_all_releases() {
        let effect = EntryEffect {
            revision: 0x1_0000_0005,
            is_rejected: true,
            records_crc: 0xabcd_0003,
        };
        assert_eq!(effect.to_bits(), 0x0000_000b_abcd_0001);
    }

    #[test]
    fn only_recent_and_known_digests_are_returned() {
        const RECENT: u64 = 64;
        let mut recent = RecentDigests::new(RECENT.try_into().unwrap(), 10, 7);
        assert_eq!(
            (recent.at(9), recent.at(10), recent.at(11)),
            (None, Some(7), None)
        );
        for index in 11..=10 + RECENT {
            recent.push(index, if index == 20 { UNKNOWN } else { index });
        }
        assert_eq!(
            (recent.at(10), recent.at(11), recent.at(20)),
            (None, Some(11), None)
        );
    }

    #[test]
    fn stored_digest_is_valid_only_at_its_index() {
        let row = digest_row(5, 9);
        assert_eq!(digest_of_row(Some(&row), 5), 9);
        assert_eq!(digest_of_row(Some(&row[..16]), 5), 9);
        assert_eq!(digest_of_row(Some(&row), 6), 0);
        assert_eq!(digest_of_row(Some(&row[1..]), 5), 0);
        assert_eq!(digest_of_row(None, 5), 0);
    }
}
