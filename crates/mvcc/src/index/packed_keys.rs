//! Prefix-compressed keys of a node of the B+tree.

use std::cmp::Ordering;

/// Sorted, distinct keys in one allocation. Their common prefix is stored once.
///
/// **Shape**: `bytes` has the prefix, then the rest of each key, in order. The prefix may be shorter than the longest common one;
/// splitting and merging make it as long as possible.
#[derive(Clone, Debug, Default)]
pub(super) struct PackedKeys {
    bytes: Vec<u8>,
    suffixes: Vec<Suffix>,
    prefix_len: u32,
}

/// The part of a key after the prefix.
#[derive(Clone, Copy, Debug)]
struct Suffix {
    /// First four bytes as a number, padded with zeros. Most comparisons need only this number, so a search causes few cache
    /// misses.
    head: u32,
    /// Position in `bytes` at which the suffix ends.
    end: u32,
}

/// A key in two parts: the prefix that it shares with its neighbours, and the rest.
pub(crate) type KeyParts<'a> = (&'a [u8], &'a [u8]);

/// Vectors grow by their length divided by this number. It balances memory use against copying.
const GROWTH_DIVISOR: usize = 4;

impl PackedKeys {
    pub(super) fn len(&self) -> usize {
        self.suffixes.len()
    }

    /// Returns the size of the stored keys in bytes.
    pub(super) fn bytes_len(&self) -> usize {
        self.bytes.len()
    }

    /// Returns the allocated memory in bytes.
    pub(super) fn allocated_bytes(&self) -> usize {
        self.bytes.capacity() + self.suffixes.capacity() * size_of::<Suffix>()
    }

    pub(super) fn key(&self, i: usize) -> KeyParts<'_> {
        (self.prefix(), self.suffix(i))
    }

    /// Returns a copy of the whole key at position `i`.
    pub(super) fn to_vec(&self, i: usize) -> Vec<u8> {
        let (prefix, rest) = self.key(i);
        [prefix, rest].concat()
    }

    /// Finds a key. Returns its position, or as an error the position at which to insert it.
    pub(super) fn search(&self, key: &[u8]) -> Result<usize, usize> {
        let prefix = self.prefix();
        let Some(rest) = key.strip_prefix(prefix) else {
            // All keys here begin with the prefix, so a key without it sorts before or after all of them.
            return Err(if key < prefix { 0 } else { self.len() });
        };
        let head = head(rest);
        let (mut low, mut high) = (0, self.len());
        while low < high {
            let middle = low.midpoint(high);
            let ordering = self.suffixes[middle].head.cmp(&head);
            match ordering.then_with(|| self.suffix(middle).cmp(rest)) {
                Ordering::Less => low = middle + 1,
                Ordering::Greater => high = middle,
                Ordering::Equal => return Ok(middle),
            }
        }
        Err(low)
    }

    /// Inserts a key at the position that [`PackedKeys::search`] returned.
    pub(super) fn insert(&mut self, i: usize, key: &[u8]) {
        let shared_len = common_len(self.prefix(), key);
        if shared_len < self.prefix_len as usize {
            // The new key lacks a part of the prefix, so the prefix must become shorter.
            self.rebuild(0, self.len(), shared_len);
        }
        let suffix = &key[self.prefix_len as usize..];
        let start = self.start(i);
        let end = start + suffix.len();
        let old_len = self.bytes.len();
        grow(&mut self.bytes, suffix.len());
        self.bytes.resize(old_len + suffix.len(), 0);
        self.bytes.copy_within(start..old_len, end);
        self.bytes[start..end].copy_from_slice(suffix);
        let added_bytes = to_u32(suffix.len());
        for later in &mut self.suffixes[i..] {
            later.end += added_bytes;
        }
        grow(&mut self.suffixes, 1);
        self.suffixes.insert(
            i,
            Suffix {
                head: head(suffix),
                end: to_u32(end),
            },
        );
    }

    /// Removes the key at position `i`.
    pub(super) fn remove(&mut self, i: usize) {
        let start = self.start(i);
        let end = self.end(i);
        self.bytes.drain(start..end);
        self.suffixes.remove(i);
        let removed_bytes = to_u32(end - start);
        for later in &mut self.suffixes[i..] {
            later.end -= removed_bytes;
        }
        shrink_if_sparse(&mut self.bytes);
        shrink_if_sparse(&mut self.suffixes);
    }

    /// Splits off the keys from `at` on. Both parts then store their common prefix once.
    pub(super) fn split_off(&mut self, at: usize) -> PackedKeys {
        let mut right = self.clone();
        right.rebuild(at, self.len(), right.common_prefix_len(at, self.len()));
        self.rebuild(0, at, self.common_prefix_len(0, at));
        right
    }

    /// Appends keys, which must all come after the existing ones.
    pub(super) fn append(&mut self, right: &PackedKeys) {
        for i in 0..right.len() {
            let (prefix, rest) = right.key(i);
            let key = [prefix, rest].concat();
            self.insert(self.len(), &key);
        }
        self.rebuild(0, self.len(), self.common_prefix_len(0, self.len()));
    }

    fn prefix(&self) -> &[u8] {
        &self.bytes[..self.prefix_len as usize]
    }

    fn suffix(&self, i: usize) -> &[u8] {
        &self.bytes[self.start(i)..self.end(i)]
    }

    /// Returns the offset in `bytes` at which the suffix of key `i` begins.
    fn start(&self, i: usize) -> usize {
        if i == 0 {
            self.prefix_len as usize
        } else {
            self.end(i - 1)
        }
    }

    /// Returns the offset in `bytes` at which the suffix of key `i` ends.
    fn end(&self, i: usize) -> usize {
        self.suffixes[i].end as usize
    }

    /// Returns the length of the common prefix of a part of the keys. As the keys are sorted, only the first and the last are
    /// compared.
    fn common_prefix_len(&self, from: usize, to: usize) -> usize {
        if from == to {
            return 0;
        }
        self.prefix_len as usize + common_len(self.suffix(from), self.suffix(to - 1))
    }

    /// Keeps only the keys at `from..to`, and packs them again with a prefix of `prefix_len` bytes and no spare memory.
    fn rebuild(&mut self, from: usize, to: usize, prefix_len: usize) {
        let count = to - from;
        let mut bytes = Vec::with_capacity(self.rebuilt_len(from, to, prefix_len));
        let mut suffixes = Vec::with_capacity(count);
        for i in from..to {
            let (old_prefix, old_suffix) = self.key(i);
            // The new prefix may be shorter than the old one, or reach into the old suffix.
            let (prefix_front, prefix_back) = old_prefix.split_at(prefix_len.min(old_prefix.len()));
            let (suffix_front, suffix_back) = old_suffix.split_at(prefix_len - prefix_front.len());
            if i == from {
                // The first key provides the new prefix.
                bytes.extend_from_slice(prefix_front);
                bytes.extend_from_slice(suffix_front);
            }
            let start = bytes.len();
            bytes.extend_from_slice(prefix_back);
            bytes.extend_from_slice(suffix_back);
            suffixes.push(Suffix {
                head: head(&bytes[start..]),
                end: to_u32(bytes.len()),
            });
        }
        *self = PackedKeys {
            bytes,
            suffixes,
            prefix_len: if count == 0 { 0 } else { to_u32(prefix_len) },
        };
    }

    /// Returns the length that `bytes` has after `rebuild` with the same arguments.
    fn rebuilt_len(&self, from: usize, to: usize, prefix_len: usize) -> usize {
        if from == to {
            return 0;
        }
        let count = to - from;
        let old_suffix_bytes = self.end(to - 1) - self.start(from);
        let whole_key_bytes = count * self.prefix_len as usize + old_suffix_bytes;
        let new_suffix_bytes = whole_key_bytes - count * prefix_len;
        prefix_len + new_suffix_bytes
    }
}

/// Makes room for `more` elements. A full vector grows by about a quarter instead of doubling.
pub(super) fn grow<T>(vec: &mut Vec<T>, more: usize) {
    if vec.capacity() - vec.len() < more {
        vec.reserve_exact(more.max(vec.len() / GROWTH_DIVISOR).max(4));
    }
}

/// Frees memory if most of it is unused.
pub(super) fn shrink_if_sparse<T>(vec: &mut Vec<T>) {
    if vec.capacity() > 4 * vec.len().max(2) {
        vec.shrink_to_fit();
    }
}

/// Returns the first four bytes of a suffix as a big-endian number, padded with zeros.
fn head(rest: &[u8]) -> u32 {
    match rest.first_chunk() {
        Some(first) => u32::from_be_bytes(*first),
        None => {
            let mut first = [0; 4];
            first[..rest.len()].copy_from_slice(rest);
            u32::from_be_bytes(first)
        }
    }
}

fn common_len(a: &[u8], b: &[u8]) -> usize {
    a.iter().zip(b).take_while(|(a, b)| a == b).count()
}

fn to_u32(len: usize) -> u32 {
    u32::try_from(len).expect("a node is split long before its keys take 4 GiB")
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    fn list(keys: &PackedKeys) -> Vec<Vec<u8>> {
        (0..keys.len()).map(|i| keys.to_vec(i)).collect()
    }

    fn key() -> impl Strategy<Value = Vec<u8>> {
        // With few distinct letters, common prefixes appear and disappear often.
        proptest::collection::vec(
            prop_oneof![Just(b'a'), Just(b'b'), Just(0), Just(0xff)],
            0..6,
        )
    }

    proptest! {
        #[test]
        fn packed_keys_match_sorted_set_model(
            steps in proptest::collection::vec((key(), 0..8_u8), 1..60),
            probe in key(),
        ) {
            let mut keys = PackedKeys::default();
            let mut model = BTreeSet::new();
            for (key, step) in steps {
                match (keys.search(&key), step) {
                    (Ok(i), 0..=3) => {
                        keys.remove(i);
                        prop_assert!(model.remove(&key));
                    }
                    (Ok(_), _) => prop_assert!(model.contains(&key)),
                    (Err(i), _) => {
                        keys.insert(i, &key);
                        prop_assert!(model.insert(key));
                    }
                }
                if step == 7 {
                    let right = keys.split_off(keys.len() / 2);
                    keys.append(&right);
                }
                prop_assert_eq!(list(&keys), model.iter().cloned().collect::<Vec<_>>());
                prop_assert_eq!(keys.search(&probe).is_ok(), model.contains(&probe));
                let place = model.range(..probe.clone()).count();
                prop_assert_eq!(keys.search(&probe).unwrap_or_else(|i| i), place);
            }
        }
    }

    #[test]
    fn common_prefix_is_stored_once_after_split() {
        let mut keys = PackedKeys::default();
        for i in 0..10 {
            keys.insert(i, format!("/registry/pods/default/{i}").as_bytes());
        }
        let before = keys.bytes_len();
        let right = keys.split_off(5);
        assert!(keys.bytes_len() + right.bytes_len() < before / 3);
        assert_eq!(right.to_vec(4), b"/registry/pods/default/9");
        keys.append(&right);
        assert_eq!(keys.len(), 10);
        assert_eq!(keys.search(b"/registry/pods/default/7"), Ok(7));
        assert_eq!(keys.search(b"/registry/p"), Err(0));
        assert_eq!(keys.search(b"/registry/q"), Err(10));
    }
}
