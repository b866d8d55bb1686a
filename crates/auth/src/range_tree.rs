//! Interval tree of a user's permissions, which gives etcd's result also for invalid ranges.
//!
//! It has the shape of etcd's tree, because the shape occasionally affects a request's result, on which Quorate and etcd members must
//! agree.

use std::cmp::Ordering;

use crate::KeyRange;
use crate::key_range::{RangeBound, range_bound};

/// Red-black tree of the key ranges that a user may read, or write. It has the same shape as etcd's tree.
///
/// Members of Quorate and etcd must come to the same result for every request, and for some requests etcd's result depends on
/// the shape of its tree: if a range ends before its key, the search skips subtrees by a rule that is only valid for other
/// ranges. No key is in such a range, but all members must reject the request if one does. A sorted list of merged ranges
/// cannot reproduce that. The shape depends on the order of insertion, and duplicate ranges have a node each.
///
/// **Shape**: ranges ascend from left to right by key, then by end. Of equal ranges, the later one is on the right.
///
/// Source: etcd v3.7.1 `pkg/adt/interval_tree.go`, `server/auth/range_perm_cache.go`.
#[derive(Debug)]
pub(crate) struct RangeTree {
    nodes: Vec<Node>,
    root: NodeIndex,
}

/// Index of a node in the tree, or [`NONE`].
type NodeIndex = u32;

const NONE: NodeIndex = NodeIndex::MAX;

#[derive(Debug)]
struct Node {
    start: Box<[u8]>,
    /// Exclusive. Empty if the range has no end.
    end: Box<[u8]>,
    /// Node with the greatest end in the subtree of this node.
    furthest: NodeIndex,
    /// Left and right child.
    children: [NodeIndex; 2],
    is_red: bool,
}

/// Start and exclusive end of a range.
type Range<'a> = (RangeBound<'a>, RangeBound<'a>);

/// Returns `Less` if the range is before the other one, `Greater` if it is after it, and `Equal` if they overlap. For a range
/// that ends before it begins, returns the same as etcd.
fn compare_ranges(range: Range<'_>, other: Range<'_>) -> Ordering {
    let (start, end) = range;
    let (other_start, other_end) = other;
    if start < other_start && end <= other_start {
        Ordering::Less
    } else if start >= other_end {
        Ordering::Greater
    } else {
        Ordering::Equal
    }
}

impl Node {
    /// Creates a red node without children. `own` is its index in the tree.
    fn new(own: NodeIndex, range: KeyRange<'_>) -> Self {
        Self {
            start: range.key.into(),
            end: range.end().into(),
            furthest: own,
            children: [NONE; 2],
            is_red: true,
        }
    }

    fn range(&self) -> Range<'_> {
        (range_bound(&self.start), range_bound(&self.end))
    }
}

impl Default for RangeTree {
    fn default() -> Self {
        Self {
            nodes: Vec::new(),
            root: NONE,
        }
    }
}

impl RangeTree {
    /// Creates a tree of the ranges, inserted in this order. Includes invalid ranges, which an old member may have stored.
    pub(crate) fn new<'a>(ranges: impl Iterator<Item = KeyRange<'a>>) -> Self {
        let nodes = (0..)
            .zip(ranges)
            .map(|(index, range)| Node::new(index, range));
        let mut tree = Self {
            nodes: nodes.collect(),
            root: NONE,
        };
        for new in (0..).take(tree.nodes.len()) {
            tree.root = tree.insert(tree.root, new);
            tree.node_mut(tree.root).is_red = false;
        }
        tree
    }

    /// Returns true if the ranges of the tree together cover a range.
    ///
    /// A range whose end is not greater than its key contains no keys. It is covered if its key is covered. If it ends before its
    /// key, the result may be false anyway, as in etcd.
    pub(crate) fn covers(&self, range: KeyRange<'_>) -> bool {
        let start = range_bound(range.key);
        if range.range_end.is_empty() {
            return self.covers_key(start);
        }
        let end = range.end();
        let end = range_bound(&end);
        // Every range that overlaps this one ends after its start. So if `reached` is still the start, no range overlaps.
        let reached = self.covered_until(self.root, (start, end), start);
        reached.is_some_and(|reached| reached > start && reached >= end)
    }

    /// Returns true if a range of the tree contains the key.
    fn covers_key(&self, key: RangeBound<'_>) -> bool {
        let mut at = self.root;
        while let Some(node) = self.node(at) {
            let (start, end) = node.range();
            if start <= key && key < end {
                return true;
            }
            let [left, right] = node.children;
            // If a range on the left ends after the key and does not contain it, no range on the right does.
            let left_ends_after_key = self
                .node(left)
                .is_some_and(|child| self.furthest(child) > key);
            at = if left_ends_after_key { left } else { right };
        }
        false
    }

    /// Visits the ranges in the subtree of `top` that overlap `range`, from left to right.
    ///
    /// `reached` is the point up to which the ranges before this subtree cover `range` without a gap. Returns the point up to
    /// which they cover it together with this subtree, or `None` if there is a gap.
    fn covered_until<'a>(
        &'a self,
        top: NodeIndex,
        range: Range<'a>,
        reached: RangeBound<'a>,
    ) -> Option<RangeBound<'a>> {
        let Some(node) = self.node(top) else {
            return Some(reached);
        };
        let (start, end) = node.range();
        let side = compare_ranges(range, (start, end));
        // The subtree is skipped if `range` is after this node and does not overlap the span up to the subtree's greatest end.
        // For a range that ends before its key, this skips subtrees that it should visit, as in etcd.
        if side.is_gt() {
            let span = (start, self.furthest(node));
            if compare_ranges(span, range).is_ne() {
                return Some(reached);
            }
        }
        let [left, right] = node.children;
        let reached = self.covered_until(left, range, reached)?;
        match side {
            Ordering::Less => Some(reached),
            Ordering::Equal if start > reached => None,
            Ordering::Equal => self.covered_until(right, range, reached.max(end)),
            Ordering::Greater => self.covered_until(right, range, reached),
        }
    }

    /// Inserts a node into the subtree of `top`, and returns the new root of the subtree.
    fn insert(&mut self, top: NodeIndex, new: NodeIndex) -> NodeIndex {
        let (Some(node), Some(new_node)) = (self.node(top), self.node(new)) else {
            return new;
        };
        // The side 0 is left, and 1 is right.
        let side = usize::from(new_node.range() >= node.range());
        let child = self.insert(node.children[side], new);
        self.node_mut(top).children[side] = child;
        self.update_furthest(top);
        self.fix_double_red(top, side)
    }

    /// Repairs the subtree of `top` if its child on `side` (0 is left, 1 is right) and a child of that child are both
    /// red, as they may be after an insertion there. Returns the new root of the subtree.
    fn fix_double_red(&mut self, top: NodeIndex, side: usize) -> NodeIndex {
        let is_red = |at| self.node(at).is_some_and(|node| node.is_red);
        let other_side = 1 - side;
        let children = self.nodes[top as usize].children;
        let child = children[side];
        let sibling = children[other_side];
        let Some(child_node) = self.node(child).filter(|node| node.is_red) else {
            return top;
        };
        let is_outer_grandchild_red = is_red(child_node.children[side]);
        let is_inner_grandchild_red = is_red(child_node.children[other_side]);
        if !is_outer_grandchild_red && !is_inner_grandchild_red {
            return top;
        }
        if is_red(sibling) {
            // Recoloring moves the conflict up, where the caller repairs it.
            self.node_mut(child).is_red = false;
            self.node_mut(sibling).is_red = false;
            self.node_mut(top).is_red = true;
            return top;
        }
        // An inner grandchild is first rotated up, so that both red nodes are on the outside.
        if is_inner_grandchild_red {
            self.node_mut(top).children[side] = self.rotate_up(child, other_side);
        }
        let new_top = self.rotate_up(top, side);
        self.node_mut(new_top).is_red = false;
        self.node_mut(top).is_red = true;
        new_top
    }

    /// Rotates the child on `side` (0 is left, 1 is right) up, so that `parent` becomes its child. Returns that child.
    fn rotate_up(&mut self, parent: NodeIndex, side: usize) -> NodeIndex {
        let child = self.node_mut(parent).children[side];
        let between = std::mem::replace(&mut self.node_mut(child).children[1 - side], parent);
        self.node_mut(parent).children[side] = between;
        self.update_furthest(parent);
        self.update_furthest(child);
        child
    }

    /// Recomputes which node in the subtree of `top` has the greatest end, from the children of `top`.
    fn update_furthest(&mut self, top: NodeIndex) {
        let node = &self.nodes[top as usize];
        let children = node.children.into_iter().filter_map(|at| self.node(at));
        let candidates = children.map(|child| child.furthest).chain([top]);
        let furthest = candidates.max_by_key(|&at| range_bound(&self.nodes[at as usize].end));
        self.node_mut(top).furthest = furthest.unwrap_or(top);
    }

    /// Returns the greatest end in the subtree of a node.
    fn furthest(&self, node: &Node) -> RangeBound<'_> {
        self.nodes[node.furthest as usize].range().1
    }

    fn node(&self, at: NodeIndex) -> Option<&Node> {
        self.nodes.get(at as usize)
    }

    fn node_mut(&mut self, at: NodeIndex) -> &mut Node {
        &mut self.nodes[at as usize]
    }
}

#[cfg(test)]
mod tests;
