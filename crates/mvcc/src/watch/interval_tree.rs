//! Interval tree that finds the watched ranges that contain a key.

use std::cmp::Ordering;
use std::ops::ControlFlow;

use quorate_random::SplitMix64;

use super::packed_range::PackedRange;
use super::slab::Slab;

/// Ranges by their numbers.
pub(super) trait Ranges<N> {
    /// Returns the range with this number.
    fn range(&self, number: N) -> &PackedRange;
}

/// Numbers of half-open intervals of keys. A search finds all intervals that contain a key. The caller keeps the intervals.
///
/// **Shape**: a treap, ordered by start, then by end; all intervals are distinct. Each node stores which interval in its subtree
/// has the greatest end, so that a search skips subtrees that end before the key. Insertion and removal take O(log n), and a
/// search takes O(log n) for each interval found.
#[derive(Debug)]
pub(super) struct IntervalTree<N> {
    nodes: Slab<u32, Node<N>>,
    root: u32,
    /// State of the random generator for priorities.
    random: SplitMix64,
}

#[derive(Debug)]
struct Node<N> {
    /// Number of the interval.
    number: N,
    priority: u32,
    left: u32,
    right: u32,
    /// Number of the interval in this subtree that has the greatest end.
    furthest: N,
}

/// Node number that means "no node".
const NONE: u32 = u32::MAX;

impl<N: Copy> IntervalTree<N> {
    pub(super) fn new(seed: u64) -> IntervalTree<N> {
        IntervalTree {
            nodes: Slab::new(),
            root: NONE,
            random: SplitMix64::new(seed),
        }
    }

    /// Returns the number of the interval with exactly these bounds.
    pub(super) fn find(&self, ranges: &impl Ranges<N>, range: &PackedRange) -> Option<N> {
        let mut at = self.root;
        while at != NONE {
            let node = self.node(at);
            match compare(range, ranges.range(node.number)) {
                Ordering::Less => at = node.left,
                Ordering::Greater => at = node.right,
                Ordering::Equal => return Some(node.number),
            }
        }
        None
    }

    /// Adds an interval, which must not exist yet.
    pub(super) fn insert(&mut self, ranges: &impl Ranges<N>, number: N) {
        let priority = self.priority();
        let at = self.nodes.insert(Node {
            number,
            priority,
            left: NONE,
            right: NONE,
            furthest: number,
        });
        self.root = self.insert_below(ranges, self.root, at);
    }

    /// Removes an interval, if it exists.
    pub(super) fn remove(&mut self, ranges: &impl Ranges<N>, number: N) {
        self.root = self.remove_below(ranges, self.root, ranges.range(number));
    }

    /// Calls `found` with the number of every interval that contains the key, in order, until it breaks. With `previous`, leaves
    /// out the intervals that do not start after it.
    pub(super) fn try_for_each_containing(
        &self,
        ranges: &impl Ranges<N>,
        key: &[u8],
        previous: Option<&[u8]>,
        found: &mut impl FnMut(N) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        self.search_subtree(ranges, self.root, key, previous, found)
    }

    /// Does `try_for_each_containing` in the subtree with the root `at`.
    fn search_subtree(
        &self,
        ranges: &impl Ranges<N>,
        at: u32,
        key: &[u8],
        previous: Option<&[u8]>,
        found: &mut impl FnMut(N) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        if at == NONE {
            return ControlFlow::Continue(());
        }
        let node = self.node(at);
        let key_is_before = |end: Option<&[u8]>| end.is_none_or(|end| key < end);
        let (_, subtree_end) = ranges.range(node.furthest).bounds();
        if !key_is_before(subtree_end) {
            return ControlFlow::Continue(());
        }
        // Intervals on the left start no later than this one, and those on the right no earlier.
        let (start, end) = ranges.range(node.number).bounds();
        let starts_after_previous = previous.is_none_or(|previous| previous < start);
        if starts_after_previous {
            self.search_subtree(ranges, node.left, key, previous, found)?;
        }
        if start <= key {
            if starts_after_previous && key_is_before(end) {
                found(node.number)?;
            }
            self.search_subtree(ranges, node.right, key, previous, found)?;
        }
        ControlFlow::Continue(())
    }

    /// Inserts the node `new` into the subtree with the root `at`. Returns the new root of the subtree.
    fn insert_below(&mut self, ranges: &impl Ranges<N>, at: u32, new: u32) -> u32 {
        if at == NONE {
            return new;
        }
        // A node with a higher priority belongs nearer the root, so `new` takes this place and the subtree is split
        // into its two children.
        if self.node(new).priority > self.node(at).priority {
            let (left, right) = self.split(ranges, at, new);
            self.node_mut(new).left = left;
            self.node_mut(new).right = right;
            self.update(ranges, new);
            return new;
        }
        if self.is_before(ranges, new, at) {
            let left = self.insert_below(ranges, self.node(at).left, new);
            self.node_mut(at).left = left;
        } else {
            let right = self.insert_below(ranges, self.node(at).right, new);
            self.node_mut(at).right = right;
        }
        self.update(ranges, at);
        at
    }

    /// Splits the subtree with the root `at`. Returns the roots of the parts before and after the node `by`.
    fn split(&mut self, ranges: &impl Ranges<N>, at: u32, by: u32) -> (u32, u32) {
        if at == NONE {
            return (NONE, NONE);
        }
        if self.is_before(ranges, at, by) {
            let (left, right) = self.split(ranges, self.node(at).right, by);
            self.node_mut(at).right = left;
            self.update(ranges, at);
            (at, right)
        } else {
            let (left, right) = self.split(ranges, self.node(at).left, by);
            self.node_mut(at).left = right;
            self.update(ranges, at);
            (left, at)
        }
    }

    /// Removes an interval from the subtree with the root `at`. Returns the new root of the subtree.
    fn remove_below(&mut self, ranges: &impl Ranges<N>, at: u32, range: &PackedRange) -> u32 {
        if at == NONE {
            return NONE;
        }
        let node = self.node(at);
        let (left, right) = (node.left, node.right);
        match compare(range, ranges.range(node.number)) {
            Ordering::Less => {
                let left = self.remove_below(ranges, left, range);
                self.node_mut(at).left = left;
            }
            Ordering::Greater => {
                let right = self.remove_below(ranges, right, range);
                self.node_mut(at).right = right;
            }
            Ordering::Equal => {
                self.nodes.remove(at);
                return self.merge(ranges, left, right);
            }
        }
        self.update(ranges, at);
        at
    }

    /// Merges two subtrees and returns the new root. All nodes of `left` must come before those of `right`.
    fn merge(&mut self, ranges: &impl Ranges<N>, left: u32, right: u32) -> u32 {
        if left == NONE {
            return right;
        }
        if right == NONE {
            return left;
        }
        if self.node(left).priority > self.node(right).priority {
            let joined = self.merge(ranges, self.node(left).right, right);
            self.node_mut(left).right = joined;
            self.update(ranges, left);
            left
        } else {
            let joined = self.merge(ranges, left, self.node(right).left);
            self.node_mut(right).left = joined;
            self.update(ranges, right);
            right
        }
    }

    /// Recomputes which interval in the subtree of node `at` has the greatest end.
    fn update(&mut self, ranges: &impl Ranges<N>, at: u32) {
        let node = self.node(at);
        let end = |number| ranges.range(number).bounds().1;
        let mut furthest = node.number;
        for child in [node.left, node.right] {
            if child != NONE {
                let candidate = self.node(child).furthest;
                if compare_ends(end(candidate), end(furthest)).is_gt() {
                    furthest = candidate;
                }
            }
        }
        self.node_mut(at).furthest = furthest;
    }

    fn is_before(&self, ranges: &impl Ranges<N>, a: u32, b: u32) -> bool {
        let (a, b) = (self.node(a), self.node(b));
        compare(ranges.range(a.number), ranges.range(b.number)).is_lt()
    }

    fn node(&self, at: u32) -> &Node<N> {
        &self.nodes[at]
    }

    fn node_mut(&mut self, at: u32) -> &mut Node<N> {
        &mut self.nodes[at]
    }

    /// Draws a random priority for a new node.
    fn priority(&mut self) -> u32 {
        (self.random.next_u64() >> 32) as u32
    }
}

/// Orders intervals by their start, then by their end.
fn compare(a: &PackedRange, b: &PackedRange) -> Ordering {
    let (a_start, a_end) = a.bounds();
    let (b_start, b_end) = b.bounds();
    a_start
        .cmp(b_start)
        .then_with(|| compare_ends(a_end, b_end))
}

/// Compares two exclusive ends. `None` is the greatest.
fn compare_ends(a: Option<&[u8]>, b: Option<&[u8]>) -> Ordering {
    match (a, b) {
        (Some(a), Some(b)) => a.cmp(b),
        (a, b) => a.is_none().cmp(&b.is_none()),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    type Bounds = (Vec<u8>, Option<Vec<u8>>);

    fn check(tree: &IntervalTree<u32>, ranges: &impl Ranges<u32>, model: &BTreeMap<Bounds, u32>) {
        for key in 0..=40u8 {
            let mut found = Vec::new();
            let _ = tree.try_for_each_containing(ranges, &[key], None, &mut |value| {
                found.push(value);
                ControlFlow::Continue(())
            });
            found.sort_unstable();
            let holds = |(start, end): &Bounds| {
                start[0] <= key && end.as_ref().is_none_or(|end| key < end[0])
            };
            let mut want: Vec<u32> = model
                .iter()
                .filter(|(bounds, _)| holds(bounds))
                .map(|(_, &value)| value)
                .collect();
            want.sort_unstable();
            assert_eq!(found, want, "intervals that hold {key}");
        }
    }

    #[test]
    fn interval_tree_matches_map_model() {
        for seed in 0..20u64 {
            let mut random = SplitMix64::new(seed);
            let mut tree = IntervalTree::new(seed);
            let mut model: BTreeMap<Bounds, u32> = BTreeMap::new();
            let mut ranges = Vec::new();
            for step in 0..400u32 {
                let drawn = random.next_u64().to_le_bytes();
                let start = vec![drawn[0] % 40];
                let end = (drawn[1] & 7 > 0).then(|| vec![start[0] + 1 + drawn[2] % 10]);
                let range = PackedRange::from_wire(&start, end.as_deref().unwrap_or(&[0]));
                let known = model.remove(&(start.clone(), end.clone()));
                assert_eq!(tree.find(&ranges, &range), known);
                ranges.push(range);
                match known {
                    Some(number) => tree.remove(&ranges, number),
                    None => {
                        tree.insert(&ranges, step);
                        model.insert((start, end), step);
                    }
                }
                if step % 10 == 0 {
                    check(&tree, &ranges, &model);
                }
            }
            assert_eq!(tree.nodes.len(), model.len());
        }
    }

    #[test]
    fn tree_with_many_intervals_is_shallow() {
        let mut tree = IntervalTree::new(3);
        let mut ranges = Vec::new();
        for number in 0..20_000u32 {
            let start = number.to_be_bytes();
            let end = (number + 1).to_be_bytes();
            ranges.push(PackedRange::from_wire(&start, &end));
            tree.insert(&ranges, number);
        }
        fn depth(tree: &IntervalTree<u32>, at: u32) -> usize {
            if at == NONE {
                0
            } else {
                1 + depth(tree, tree.node(at).left).max(depth(tree, tree.node(at).right))
            }
        }
        assert!(
            depth(&tree, tree.root) < 60,
            "depth {}",
            depth(&tree, tree.root)
        );
    }
}
