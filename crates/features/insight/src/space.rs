//! Sizes by prefix. A size is that of the encoded `KeyValue`, as a range returns it.
use std::cmp::Reverse;
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::limits::Limited;
use crate::text::{escape_start, is_separator};

/// Number of the largest prefixes and keys that a report has.
const NODES_MAX: usize = 400;
/// Longest prefix that a member sums up, in bytes. Each node of a report begins with it.
pub const ROOT_BYTES_MAX: usize = 8 << 10;
/// Longest prefix that is told apart, in bytes.
const PREFIX_BYTES_MAX: usize = 512;
/// A prefix is split if its largest part has at least this percentage of it.
const SPLIT_PART_PERCENT_MIN: u64 = 20;
/// The prefix itself must then have at least this percentage of the total.
const SPLIT_PREFIX_PERCENT_MIN: u64 = 5;
/// Number of parts of a split prefix that get a row of their own.
const PARTS_MAX: usize = 15;

/// Sizes of some keys.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Sizes {
    /// Number of the keys that exist.
    pub keys: i64,
    /// Size of their current versions.
    pub live_bytes: i64,
    /// Size of all other versions and of deletions, which a compaction frees.
    pub history_bytes: i64,
    /// Change of `live_bytes` in the window of the report.
    pub growth_bytes: i64,
    /// Size of the versions and deletions that were written in it.
    pub written_bytes: i64,
}

impl Sizes {
    /// Returns live and history bytes together.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.live_bytes
            .saturating_add(self.history_bytes)
            .unsigned_abs()
    }

    fn add(&mut self, other: &Self, sign: i64) {
        self.keys += sign * other.keys;
        self.live_bytes += sign * other.live_bytes;
        self.history_bytes += sign * other.history_bytes;
        self.growth_bytes += sign * other.growth_bytes;
        self.written_bytes += sign * other.written_bytes;
    }
}

/// Meaning of a name.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    /// All keys with this prefix.
    #[default]
    Prefix,
    /// One key.
    Key,
    /// The keys with this prefix that no other row has.
    Rest,
}

/// A prefix or a key, with its largest parts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Node {
    /// The whole prefix or key, [escaped](crate::text::escape).
    pub name: String,
    /// Meaning of the name.
    pub kind: Kind,
    /// Its sizes, which include the parts that are not listed.
    #[serde(flatten)]
    pub sizes: Sizes,
    /// Its largest parts, the largest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub children: Vec<Node>,
}

/// Sizes of a prefix, and of the database.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Space {
    /// The prefix that was asked for.
    pub root: Node,
    /// False if it is from a scan, which sees neither history nor growth.
    pub has_history: bool,
    /// Time that growth refers to, in milliseconds.
    pub window_ms: u64,
    /// Revision of the report.
    pub revision: i64,
    /// Size of the database file.
    pub file_bytes: i64,
    /// Part of the file that a defragmentation frees.
    pub free_bytes: i64,
    /// Quota of the database; 0 if it is unknown.
    pub quota_bytes: i64,
    /// True if there is a `NOSPACE` alarm.
    pub is_full: bool,
    /// True if the member reaches no leader, so that its data may be old.
    pub is_stale: bool,
    /// Prefixes with limits that overlap the root, the fullest first.
    pub limits: Vec<Limited>,
}

/// Sums up keys that come in ascending order, and keeps the largest prefixes.
#[derive(Debug)]
pub struct TreeBuilder {
    /// Beginning of the last key.
    last: Vec<u8>,
    /// Prefixes of `last`, each with its length and its sizes so far. The first is the root.
    open: Vec<(usize, Sizes)>,
    /// Closed nodes, the smallest first. A prefix comes after its parts, so it is never dropped before them.
    largest: BTreeMap<(u64, Reverse<Name>), Sizes>,
    /// Size that a node needs to get into `largest`.
    bytes_min: u64,
}

impl TreeBuilder {
    /// Deepest level below the root that is told apart.
    const DEPTH_MAX: usize = 12;

    /// Creates a builder for the keys with a prefix.
    #[must_use]
    pub fn new(prefix: &[u8]) -> Self {
        Self {
            last: prefix.to_vec(),
            open: vec![(prefix.len(), Sizes::default())],
            largest: BTreeMap::new(),
            bytes_min: 0,
        }
    }

    /// Adds the sizes of a key to all its prefixes, and keeps the key itself if it is among the largest nodes. The key
    /// must have the root's prefix, and keys must come in ascending order.
    ///
    /// A prefix is *open* while further keys may have it. Only the longest open prefix is updated here; `close` passes
    /// its sum upward.
    pub fn add(&mut self, key: &[u8], sizes: Sizes) {
        let (root_len, _) = self.open[0];
        let start = &key[..key.len().min(root_len + PREFIX_BYTES_MAX)];
        // The open prefixes that this key does not have are complete.
        while self.open.len() > 1 && !start.starts_with(&self.last[..self.open_len()]) {
            self.close();
        }
        // Each further segment of the key opens a prefix.
        let shared_len = self.open_len();
        for (at, byte) in start.iter().enumerate().skip(shared_len) {
            if is_separator(*byte) && self.open.len() <= Self::DEPTH_MAX {
                self.open.push((at + 1, Sizes::default()));
            }
        }
        // `last` must contain the longest open prefix.
        if self.open_len() > shared_len {
            self.last.clear();
            self.last.extend_from_slice(start);
        }
        let is_whole_key = start.len() == key.len();
        if is_whole_key && sizes.bytes() >= self.bytes_min {
            self.keep(key.to_vec(), Kind::Key, sizes);
        }
        if let Some((_, sum)) = self.open.last_mut() {
            sum.add(&sizes, 1);
        }
    }

    /// Closes all open prefixes, and returns the tree of the largest nodes.
    #[must_use]
    pub fn finish(mut self) -> Node {
        while self.open.len() > 1 {
            self.close();
        }
        let (root_len, root_sizes) = self.open[0];
        let root_name = (self.last[..root_len].to_vec(), Kind::Prefix);
        let mut by_name = BTreeMap::new();
        for ((_, Reverse(name)), sizes) in self.largest {
            by_name.insert(name, sizes);
        }
        nest((root_name, root_sizes), &mut by_name.into_iter().peekable())
    }

    /// Returns the length of the longest open prefix.
    fn open_len(&self) -> usize {
        self.open.last().map_or(0, |(len, _)| *len)
    }

    /// Completes the longest open prefix, and adds its sizes to its parent.
    fn close(&mut self) {
        let (len, sizes) = self.open.pop().unwrap_or_default();
        if sizes.bytes() >= self.bytes_min {
            self.keep(self.last[..len].to_vec(), Kind::Prefix, sizes);
        }
        if let Some((_, sum)) = self.open.last_mut() {
            sum.add(&sizes, 1);
        }
    }

    /// Adds a node to the largest ones. If there are too many, drops the smallest and raises the size that later ones need.
    fn keep(&mut self, name: Vec<u8>, kind: Kind, sizes: Sizes) {
        self.largest
            .insert((sizes.bytes(), Reverse((name, kind))), sizes);
        if self.largest.len() > NODES_MAX
            && let Some(((bytes, _), _)) = self.largest.pop_first()
        {
            self.bytes_min = bytes + 1;
        }
    }
}

type Name = (Vec<u8>, Kind);
type Named = (Name, Sizes);

/// Builds the tree below a node. Takes its descendants from the front of `following`, which is sorted by name.
fn nest(node: Named, following: &mut std::iter::Peekable<impl Iterator<Item = Named>>) -> Node {
    let ((name, kind), sizes) = node;
    let is_descendant = |((other, _), _): &Named| kind == Kind::Prefix && other.starts_with(&name);
    let mut children = Vec::new();
    while let Some(child) = following.next_if(is_descendant) {
        children.push(nest(child, following));
    }
    children.sort_by_key(|child| Reverse(child.sizes.bytes()));
    Node {
        name: escape_start(&name, 2 * PREFIX_BYTES_MAX),
        kind,
        sizes,
        children,
    }
}

impl Node {
    /// Flattens the tree into rows that do not overlap and add up to this node, the largest first. A prefix is split
    /// into its parts if some of them stand out; one with many similar parts stays a single row.
    #[must_use]
    pub fn rows(&self) -> Vec<Node> {
        let mut rows = Vec::new();
        self.split(self.sizes.bytes(), &mut rows);
        rows.sort_by_key(|row| Reverse(row.sizes.bytes()));
        rows
    }

    /// Appends rows for the largest parts of this node, and one for the remainder. `total_bytes` is the size of the root.
    fn split(&self, total_bytes: u64, rows: &mut Vec<Node>) {
        let mut remainder = self.sizes;
        // A part below 0.1 % of the total gets no row.
        let is_shown = |part: &&Node| part.sizes.bytes() * 1_000 >= total_bytes;
        for part in self.children.iter().filter(is_shown).take(PARTS_MAX) {
            remainder.add(&part.sizes, -1);
            if part.is_worth_a_split(total_bytes) {
                part.split(total_bytes, rows);
            } else {
                rows.push(part.row(part.kind, part.sizes));
            }
        }
        if remainder != Sizes::default() {
            // If no part got a row, this row stands for the whole node.
            let kind = if remainder == self.sizes {
                self.kind
            } else {
                Kind::Rest
            };
            rows.push(self.row(kind, remainder));
        }
    }

    /// Returns true if rows for the parts of this node say more than one row for all of it.
    fn is_worth_a_split(&self, total_bytes: u64) -> bool {
        let Some(largest) = self.children.first() else {
            return false;
        };
        let bytes = self.sizes.bytes();
        let largest_bytes = largest.sizes.bytes();
        // A single row with 90 % of the total is not informative, so it is split even if its largest nested prefix has
        // only 2 % of it.
        let is_nearly_all = bytes * 10 >= total_bytes * 9;
        if is_nearly_all && largest.kind == Kind::Prefix && largest_bytes * 50 >= bytes {
            return true;
        }
        largest_bytes * 100 >= bytes * SPLIT_PART_PERCENT_MIN
            && bytes * 100 >= total_bytes * SPLIT_PREFIX_PERCENT_MIN
    }

    fn row(&self, kind: Kind, sizes: Sizes) -> Node {
        Node {
            name: self.name.clone(),
            kind,
            sizes,
            children: Vec::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_random::SplitMix64;

    use super::*;

    fn tree(prefix: &str, keys: &BTreeMap<String, i64>) -> Node {
        let mut builder = TreeBuilder::new(prefix.as_bytes());
        for (key, &live_bytes) in keys.iter().filter(|(key, _)| key.starts_with(prefix)) {
            builder.add(
                key.as_bytes(),
                Sizes {
                    keys: 1,
                    live_bytes,
                    ..Sizes::default()
                },
            );
        }
        builder.finish()
    }

    fn assert_sums(node: &Node, keys: &BTreeMap<String, i64>) {
        let has = |key: &str| {
            key == node.name || node.kind == Kind::Prefix && key.starts_with(&node.name)
        };
        let sizes = keys
            .iter()
            .filter(|(key, _)| has(key))
            .map(|(_, bytes)| bytes);
        assert_eq!(node.sizes.live_bytes, sizes.sum::<i64>(), "{}", node.name);
        node.children
            .iter()
            .for_each(|child| assert_sums(child, keys));
    }

    #[test]
    fn each_node_has_the_sum_of_its_keys_and_the_rows_add_up() {
        for seed in 0..20 {
            let mut random = SplitMix64::new(seed);
            let key = |_| {
                let key = String::from_iter(
                    (0..=random.below(20)).map(|_| *random.pick(&['a', 'b', '/', ':'])),
                );
                (key, 1 + i64::from(random.byte()))
            };
            let keys = BTreeMap::from_iter((0..700).map(key));
            for root in ["", "a", "b/"].map(|prefix| tree(prefix, &keys)) {
                assert_sums(&root, &keys);
                assert_eq!(
                    root.rows().iter().map(|row| row.sizes.keys).sum::<i64>(),
                    root.sizes.keys
                );
            }
        }
    }

    #[test]
    fn rows_stop_at_the_telling_depth() {
        let mut keys = BTreeMap::from([("/registry/configmaps/a/huge".to_owned(), 90_000)]);
        for number in 0..1_000 {
            keys.insert(format!("/registry/pods/ns{}/p{number}", number % 50), 200);
            keys.insert(format!("/registry/example.com/jobs/ci/j{number}"), 500);
        }
        let names = Vec::from_iter(tree("", &keys).rows().into_iter().map(|row| row.name));
        assert_eq!(
            names,
            [
                "/registry/example.com/jobs/ci/",
                "/registry/pods/",
                "/registry/configmaps/a/huge"
            ]
        );
    }
}
