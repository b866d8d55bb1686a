//! The B+tree of the key index, with counts of live keys.

use std::ops::ControlFlow;

use super::packed_keys::{KeyParts, PackedKeys, grow, shrink_if_sparse};
use super::versions::Versions;

/// Most keys in a leaf, and most children of a branch.
const NODE_LEN_MAX: usize = 64;
/// Smallest size of a leaf or branch. A smaller one is merged with a neighbour if both fit well into one node.
const NODE_LEN_MIN: usize = NODE_LEN_MAX / 4;
/// Largest size of a merged node. It leaves room, so that the next insertions do not split it again.
const MERGED_LEN_MAX: usize = NODE_LEN_MAX * 3 / 4;
/// Most bytes of keys in a leaf with more than one key, so that an insertion moves little data.
const NODE_BYTES_MAX: usize = 16 << 10;

/// A B+tree from keys to their revisions. Each branch stores the number of live keys below each child.
///
/// Each node knows whether a key in it may have history, which is more than a single put. A compaction visits only such nodes.
///
/// Source: the counts make it an order-statistic tree, Cormen et al., "Introduction to Algorithms", chapter 14.
#[derive(Debug)]
pub(super) struct Tree {
    root: Node,
}

#[derive(Debug)]
enum Node {
    Leaf(Leaf),
    Branch(Branch),
}

#[derive(Debug, Default)]
struct Leaf {
    keys: PackedKeys,
    slots: Vec<Versions>,
    may_have_history: bool,
}

/// **Invariant:** `children.len() == live.len() == separators.len() + 1`. All keys in `children[i]` are at or above
/// `separators[i - 1]` and below `separators[i]`. `live[i]` is the number of live keys in `children[i]`.
#[derive(Debug)]
struct Branch {
    separators: PackedKeys,
    children: Vec<Node>,
    live: Vec<usize>,
    may_have_history: bool,
}

/// The right half of a node that was split.
struct Split {
    separator: Vec<u8>,
    right: Node,
    right_live: usize,
}

/// Slot of a key, as passed to the callback of [`Tree::upsert`].
pub(super) enum Upsert<'a> {
    Found(&'a mut Versions),
    Absent(&'a mut Option<Versions>),
}

/// Bounds of a walk. `upper` is exclusive.
#[derive(Clone, Copy)]
pub(super) struct Bounds<'a> {
    pub(super) lower: Option<&'a [u8]>,
    pub(super) upper: Option<&'a [u8]>,
}

/// Number of keys and memory of a tree.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct TreeSize {
    pub(super) keys: usize,
    pub(super) allocated_bytes: usize,
}

impl Tree {
    pub(super) fn new() -> Tree {
        Tree {
            root: Node::Leaf(Leaf::default()),
        }
    }

    /// Joins trees of consecutive ranges of keys. `separators` has the start of each range but the first.
    ///
    /// # Panics
    /// The trees do not fit into one branch, or are not one more than the separators.
    pub(super) fn join(trees: Vec<Tree>, separators: &[Vec<u8>]) -> Tree {
        assert!(trees.len() == separators.len() + 1 && trees.len() <= NODE_LEN_MAX);
        let heights = trees.iter().map(|tree| tree.root.height());
        let height = heights.max().unwrap_or_default();
        let children = Vec::from_iter(trees.into_iter().map(|tree| tree.root.raised_to(height)));
        let live = children.iter().map(Node::count_live).collect();
        let mut packed = PackedKeys::default();
        for (i, separator) in separators.iter().enumerate() {
            packed.insert(i, separator);
        }
        Tree {
            root: Node::Branch(Branch::new(packed, children, live)),
        }
    }

    pub(super) fn find(&self, key: &[u8]) -> Option<&Versions> {
        let mut node = &self.root;
        loop {
            match node {
                Node::Leaf(leaf) => return leaf.keys.search(key).ok().map(|i| &leaf.slots[i]),
                Node::Branch(branch) => node = &branch.children[branch.child_index(key)],
            }
        }
    }

    /// Returns the number of live keys.
    pub(super) fn live_count(&self) -> usize {
        self.root.count_live()
    }

    /// Returns the number of live keys before a key.
    pub(super) fn live_before(&self, key: &[u8]) -> usize {
        let mut node = &self.root;
        let mut before = 0;
        loop {
            match node {
                Node::Leaf(leaf) => {
                    let end = leaf.keys.search(key).unwrap_or_else(|i| i);
                    return before + count_live(&leaf.slots[..end]);
                }
                Node::Branch(branch) => {
                    let i = branch.child_index(key);
                    before += branch.live[..i].iter().sum::<usize>();
                    node = &branch.children[i];
                }
            }
        }
    }

    /// Changes the slot of a key with a single search. `change` gets the existing slot, or an empty one to fill. Returns the
    /// result of `change`.
    pub(super) fn upsert<R>(&mut self, key: &[u8], change: impl FnOnce(Upsert<'_>) -> R) -> R {
        let (result, _, split) = self.root.upsert(key, change);
        if let Some(split) = split {
            // The root was split, so its halves become the children of a new root.
            let Split {
                separator,
                right,
                right_live,
            } = *split;
            let left = std::mem::replace(&mut self.root, Node::Leaf(Leaf::default()));
            let mut separators = PackedKeys::default();
            separators.insert(0, &separator);
            let live = vec![left.count_live(), right_live];
            self.root = Node::Branch(Branch::new(separators, vec![left, right], live));
        }
        result
    }

    /// Visits the keys within bounds in order, until the visitor breaks. With `live_only`, subtrees without live keys are
    /// skipped, but other deleted keys are still visited.
    pub(super) fn visit<B>(
        &self,
        bounds: Bounds<'_>,
        live_only: bool,
        mut visitor: impl FnMut(KeyParts<'_>, &Versions) -> ControlFlow<B>,
    ) -> ControlFlow<B> {
        self.root.visit(bounds, live_only, &mut visitor)
    }

    /// Visits the live keys within bounds in order, until the visitor breaks. The visitor may delete them.
    pub(super) fn visit_live_mut<B>(
        &mut self,
        bounds: Bounds<'_>,
        mut visitor: impl FnMut(KeyParts<'_>, &mut Versions) -> ControlFlow<B>,
    ) -> ControlFlow<B> {
        self.root.visit_live_mut(bounds, &mut visitor).0
    }

    /// Removes the keys for which `keep` returns false from the leaf to which `key` belongs. Only deleted keys may be
    /// removed, and `keep` need not be called for a key without history. Returns the key at which the next leaf with history may
    /// begin, or `None` after the last one.
    pub(super) fn retain_in_leaf_of(
        &mut self,
        key: &[u8],
        keep: &mut impl FnMut(&mut Versions) -> bool,
    ) -> Option<Vec<u8>> {
        let next = self.root.retain_in_leaf_of(key, keep);
        // A root with a single child is replaced by that child.
        while let Node::Branch(branch) = &mut self.root {
            if branch.children.len() > 1 {
                break;
            }
            self.root = branch.children.pop().expect("a branch has a child");
        }
        next
    }

    pub(super) fn size(&self) -> TreeSize {
        let mut size = TreeSize {
            keys: 0,
            allocated_bytes: size_of::<Tree>(),
        };
        self.root.add_size(&mut size);
        size
    }

    /// Checks every invariant, for tests.
    #[cfg(test)]
    fn check(&self) {
        self.root.check(None, None);
    }
}

/// Result of the callback, change in the number of live keys, and the new sibling if the node was split.
type Upserted<R> = (R, Delta, Option<Box<Split>>);

/// Change of the number of live keys.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Delta {
    None,
    Created,
    Deleted,
}

impl Node {
    fn count_live(&self) -> usize {
        match self {
            Node::Leaf(leaf) => count_live(&leaf.slots),
            Node::Branch(branch) => branch.live.iter().sum(),
        }
    }

    fn len(&self) -> usize {
        match self {
            Node::Leaf(leaf) => leaf.slots.len(),
            Node::Branch(branch) => branch.children.len(),
        }
    }

    /// Returns the number of branches on the way to a leaf.
    fn height(&self) -> usize {
        match self {
            Node::Leaf(_) => 0,
            Node::Branch(branch) => 1 + branch.children[0].height(),
        }
    }

    /// Puts branches with a single child above this node, until it has a height.
    fn raised_to(mut self, height: usize) -> Node {
        for _ in self.height()..height {
            let live = vec![self.count_live()];
            self = Node::Branch(Branch::new(PackedKeys::default(), vec![self], live));
        }
        self
    }

    fn may_have_history(&self) -> bool {
        match self {
            Node::Leaf(leaf) => leaf.may_have_history,
            Node::Branch(branch) => branch.may_have_history,
        }
    }

    /// Does `Tree::upsert` in this subtree. Also returns the change in live keys, and the new sibling after a split.
    fn upsert<R>(&mut self, key: &[u8], change: impl FnOnce(Upsert<'_>) -> R) -> Upserted<R> {
        match self {
            Node::Leaf(leaf) => leaf.upsert(key, change),
            Node::Branch(branch) => {
                let i = branch.child_index(key);
                let (result, delta, split) = branch.children[i].upsert(key, change);
                match delta {
                    Delta::None => {}
                    Delta::Created => branch.live[i] += 1,
                    Delta::Deleted => branch.live[i] -= 1,
                }
                branch.may_have_history |= branch.children[i].may_have_history();
                let own_split = split.and_then(|split| branch.insert_split(i, *split));
                (result, delta, own_split)
            }
        }
    }

    /// Does `Tree::visit` in this subtree.
    fn visit<B>(
        &self,
        bounds: Bounds<'_>,
        live_only: bool,
        visitor: &mut impl FnMut(KeyParts<'_>, &Versions) -> ControlFlow<B>,
    ) -> ControlFlow<B> {
        match self {
            Node::Leaf(leaf) => {
                for i in leaf.indices_within(bounds) {
                    visitor(leaf.keys.key(i), &leaf.slots[i])?;
                }
            }
            Node::Branch(branch) => {
                for i in branch.children_within(bounds) {
                    if live_only && branch.live[i] == 0 {
                        continue;
                    }
                    branch.children[i].visit(branch.bounds_of(i, bounds), live_only, visitor)?;
                }
            }
        }
        ControlFlow::Continue(())
    }

    /// Does `Tree::visit_live_mut` in this subtree. Also returns the number of keys that the visitor deleted.
    fn visit_live_mut<B>(
        &mut self,
        bounds: Bounds<'_>,
        visitor: &mut impl FnMut(KeyParts<'_>, &mut Versions) -> ControlFlow<B>,
    ) -> (ControlFlow<B>, usize) {
        let mut deleted = 0;
        match self {
            Node::Leaf(leaf) => {
                for i in leaf.indices_within(bounds) {
                    let slot = &mut leaf.slots[i];
                    if !slot.is_live() {
                        continue;
                    }
                    let flow = visitor(leaf.keys.key(i), slot);
                    deleted += usize::from(!slot.is_live());
                    leaf.may_have_history |= slot.has_history();
                    if flow.is_break() {
                        return (flow, deleted);
                    }
                }
            }
            Node::Branch(branch) => {
                for i in branch.children_within(bounds) {
                    if branch.live[i] == 0 {
                        continue;
                    }
                    let inner = branch.bounds_of(i, bounds);
                    let (flow, deleted_in_child) =
                        branch.children[i].visit_live_mut(inner, visitor);
                    branch.live[i] -= deleted_in_child;
                    branch.may_have_history |= branch.children[i].may_have_history();
                    deleted += deleted_in_child;
                    if flow.is_break() {
                        return (flow, deleted);
                    }
                }
            }
        }
        (ControlFlow::Continue(()), deleted)
    }

    /// Does `Tree::retain_in_leaf_of` in this subtree. Returns where to continue if that is in this subtree too.
    fn retain_in_leaf_of(
        &mut self,
        key: &[u8],
        keep: &mut impl FnMut(&mut Versions) -> bool,
    ) -> Option<Vec<u8>> {
        if !self.may_have_history() {
            return None;
        }
        match self {
            Node::Leaf(leaf) => {
                leaf.retain(keep);
                None
            }
            Node::Branch(branch) => {
                let i = branch.child_index(key);
                let next_in_child = branch.children[i].retain_in_leaf_of(key, keep);
                let next = next_in_child.or_else(|| branch.start_of_history_after(i));
                branch.rebalance(i);
                branch.may_have_history = branch.children.iter().any(Node::may_have_history);
                shrink_if_sparse(&mut branch.children);
                shrink_if_sparse(&mut branch.live);
                next
            }
        }
    }

    /// Adds the keys and the memory of this subtree to `size`.
    fn add_size(&self, size: &mut TreeSize) {
        match self {
            Node::Leaf(leaf) => {
                let slot_bytes = leaf.slots.capacity() * size_of::<Versions>();
                let history_bytes: usize = leaf.slots.iter().map(Versions::allocated_bytes).sum();
                size.keys += leaf.slots.len();
                size.allocated_bytes += leaf.keys.allocated_bytes() + slot_bytes + history_bytes;
            }
            Node::Branch(branch) => {
                size.allocated_bytes += branch.separators.allocated_bytes()
                    + branch.children.capacity() * size_of::<Node>()
                    + branch.live.capacity() * size_of::<usize>();
                for child in &branch.children {
                    child.add_size(size);
                }
            }
        }
    }

    /// Checks the invariants of this subtree, whose keys must be at or above `lower` and below `upper`.
    #[cfg(test)]
    fn check(&self, lower: Option<&[u8]>, upper: Option<&[u8]>) {
        let keys = match self {
            Node::Leaf(leaf) => {
                assert_eq!(leaf.keys.len(), leaf.slots.len());
                assert!(leaf.may_have_history || !leaf.slots.iter().any(Versions::has_history));
                &leaf.keys
            }
            Node::Branch(branch) => {
                assert_eq!(branch.children.len(), branch.live.len());
                assert_eq!(branch.children.len(), branch.separators.len() + 1);
                &branch.separators
            }
        };
        let keys: Vec<_> = (0..keys.len()).map(|i| keys.to_vec(i)).collect();
        assert!(keys.is_sorted_by(|a, b| a < b), "keys ascend");
        assert!(
            keys.iter()
                .all(|key| lower.is_none_or(|lower| &key[..] >= lower))
        );
        assert!(
            keys.iter()
                .all(|key| upper.is_none_or(|upper| &key[..] < upper))
        );
        assert!(self.len() <= NODE_LEN_MAX);
        if let Node::Branch(branch) = self {
            for (i, child) in branch.children.iter().enumerate() {
                assert_eq!(branch.live[i], child.count_live());
                assert!(branch.may_have_history || !child.may_have_history());
                let lower = if i == 0 {
                    lower
                } else {
                    Some(&keys[i - 1][..])
                };
                child.check(lower, keys.get(i).map(|key| &key[..]).or(upper));
            }
        }
    }
}

impl Leaf {
    /// Does `Tree::upsert` in this leaf. Also returns the change in live keys, and the new sibling after a split.
    fn upsert<R>(&mut self, key: &[u8], change: impl FnOnce(Upsert<'_>) -> R) -> Upserted<R> {
        match self.keys.search(key) {
            Ok(i) => {
                let slot = &mut self.slots[i];
                let was_live = slot.is_live();
                let result = change(Upsert::Found(slot));
                self.may_have_history |= slot.has_history();
                (result, delta(was_live, slot.is_live()), None)
            }
            Err(i) => {
                let mut slot = None;
                let result = change(Upsert::Absent(&mut slot));
                let Some(slot) = slot else {
                    return (result, Delta::None, None);
                };
                let delta = delta(false, slot.is_live());
                self.may_have_history |= slot.has_history();
                self.keys.insert(i, key);
                grow(&mut self.slots, 1);
                self.slots.insert(i, slot);
                (result, delta, self.split_when_full(i))
            }
        }
    }

    /// Splits the leaf if it is too large, and returns the right part. `inserted` is the position of the new key.
    fn split_when_full(&mut self, inserted: usize) -> Option<Box<Split>> {
        let len = self.slots.len();
        let fits = len <= NODE_LEN_MAX && self.keys.bytes_len() <= NODE_BYTES_MAX;
        if len < 2 || fits {
            return None;
        }
        let at = split_index(len, inserted);
        let left_last = self.keys.to_vec(at - 1);
        let right_first = self.keys.to_vec(at);
        let keys = self.keys.split_off(at);
        let slots = self.slots.split_off(at);
        self.slots.shrink_to_fit();
        let right_live = count_live(&slots);
        let separator = separator(&left_last, right_first);
        let right = Leaf {
            keys,
            slots,
            may_have_history: self.may_have_history,
        };
        Some(Box::new(Split {
            separator,
            right: Node::Leaf(right),
            right_live,
        }))
    }

    /// Returns the positions of the keys that are within the bounds.
    fn indices_within(&self, bounds: Bounds<'_>) -> std::ops::Range<usize> {
        let position = |key| self.keys.search(key).unwrap_or_else(|i| i);
        let start = bounds.lower.map_or(0, position);
        let end = bounds.upper.map_or(self.slots.len(), position);
        start..end
    }

    /// Removes the keys for which `keep` returns false. They must be deleted keys.
    fn retain(&mut self, keep: &mut impl FnMut(&mut Versions) -> bool) {
        let mut i = 0;
        while i < self.slots.len() {
            let was_live = self.slots[i].is_live();
            if keep(&mut self.slots[i]) {
                i += 1;
            } else {
                assert!(!was_live, "only keys that do not exist are dropped");
                self.keys.remove(i);
                self.slots.remove(i);
            }
        }
        self.may_have_history = self.slots.iter().any(Versions::has_history);
        shrink_if_sparse(&mut self.slots);
    }
}

impl Branch {
    fn new(separators: PackedKeys, children: Vec<Node>, live: Vec<usize>) -> Branch {
        Branch {
            may_have_history: children.iter().any(Node::may_have_history),
            separators,
            children,
            live,
        }
    }

    /// Returns the key at which the first child after child `i` begins that may have history.
    fn start_of_history_after(&self, i: usize) -> Option<Vec<u8>> {
        let later = &self.children[i + 1..];
        let distance = later.iter().position(Node::may_have_history)?;
        Some(self.separators.to_vec(i + distance))
    }

    /// Returns the position of the child whose key range contains the key.
    fn child_index(&self, key: &[u8]) -> usize {
        match self.separators.search(key) {
            Ok(i) => i + 1,
            Err(i) => i,
        }
    }

    /// Returns the position of the last child that may have keys below `upper`.
    fn last_child_before(&self, upper: &[u8]) -> usize {
        // A child that begins at the upper bound has no keys below it.
        self.separators.search(upper).unwrap_or_else(|i| i)
    }

    /// Returns the children that may have keys within the bounds.
    fn children_within(&self, bounds: Bounds<'_>) -> std::ops::Range<usize> {
        let first = bounds.lower.map_or(0, |lower| self.child_index(lower));
        let end = match bounds.upper {
            Some(upper) => self.last_child_before(upper) + 1,
            None => self.children.len(),
        };
        first..end.max(first)
    }

    /// Returns the bounds to check within child `i`. A bound that lies outside the child becomes `None`.
    fn bounds_of<'a>(&self, i: usize, bounds: Bounds<'a>) -> Bounds<'a> {
        let lower = bounds.lower.filter(|lower| i == self.child_index(lower));
        let upper = bounds
            .upper
            .filter(|upper| i == self.last_child_before(upper));
        Bounds { lower, upper }
    }

    /// Adds the right part of the split child `i` as a new child. Returns this branch's own right part if it splits
    /// too.
    fn insert_split(&mut self, i: usize, split: Split) -> Option<Box<Split>> {
        self.separators.insert(i, &split.separator);
        grow(&mut self.children, 1);
        self.children.insert(i + 1, split.right);
        self.live[i] -= split.right_live;
        grow(&mut self.live, 1);
        self.live.insert(i + 1, split.right_live);
        let len = self.children.len();
        if len <= NODE_LEN_MAX {
            return None;
        }
        let at = split_index(len, i + 1);
        // The separator between the halves moves up.
        let separator = self.separators.to_vec(at - 1);
        self.separators.remove(at - 1);
        let separators = self.separators.split_off(at - 1);
        let children = self.children.split_off(at);
        let live = self.live.split_off(at);
        self.children.shrink_to_fit();
        let right_live = live.iter().sum();
        Some(Box::new(Split {
            separator,
            right: Node::Branch(Branch::new(separators, children, live)),
            right_live,
        }))
    }

    /// Removes child `i` if it is an empty leaf, or merges it with a neighbour if it is small and both fit well into one node.
    /// Does nothing to an only child.
    fn rebalance(&mut self, i: usize) {
        if self.children[i].len() >= NODE_LEN_MIN || self.children.len() < 2 {
            return;
        }
        if matches!(&self.children[i], Node::Leaf(leaf) if leaf.slots.is_empty()) {
            self.children.remove(i);
            self.live.remove(i);
            self.separators.remove(i.saturating_sub(1));
            return;
        }
        let left = i.saturating_sub(1);
        let merged_len = self.children[left].len() + self.children[left + 1].len();
        if merged_len <= MERGED_LEN_MAX {
            self.merge(left);
        }
    }

    /// Moves the content of the child after `left` into `left`.
    fn merge(&mut self, left: usize) {
        let separator = self.separators.to_vec(left);
        match self.children.remove(left + 1) {
            Node::Leaf(mut right) => {
                let Node::Leaf(into) = &mut self.children[left] else {
                    unreachable!("all leaves are equally deep");
                };
                into.keys.append(&right.keys);
                into.slots.append(&mut right.slots);
                into.may_have_history |= right.may_have_history;
            }
            Node::Branch(mut right) => {
                let Node::Branch(into) = &mut self.children[left] else {
                    unreachable!("all leaves are equally deep");
                };
                into.separators.insert(into.separators.len(), &separator);
                into.separators.append(&right.separators);
                into.children.append(&mut right.children);
                into.live.append(&mut right.live);
                into.may_have_history |= right.may_have_history;
            }
        }
        self.separators.remove(left);
        self.live[left] += self.live.remove(left + 1);
    }
}

fn count_live(slots: &[Versions]) -> usize {
    slots.iter().filter(|slot| slot.is_live()).count()
}

/// Returns the change in the number of live keys, given whether a key was live before and after an update.
fn delta(before: bool, after: bool) -> Delta {
    match (before, after) {
        (false, true) => Delta::Created,
        (true, false) => Delta::Deleted,
        _ => Delta::None,
    }
}

/// Returns the position at which to split a node: the middle, unless the new entry is the first or the last, which is then
/// split off alone. So keys inserted in order fill the nodes.
fn split_index(len: usize, inserted: usize) -> usize {
    match inserted {
        0 => 1,
        last if last + 1 == len => len - 1,
        _ => len / 2,
    }
}

/// Returns the shortest key that is above the left key and not above the right one.
fn separator(left: &[u8], mut right: Vec<u8>) -> Vec<u8> {
    let shared = left.iter().zip(&right).take_while(|(a, b)| a == b).count();
    right.truncate(shared + 1);
    right
}

#[cfg(test)]
mod tests;
