//! Finds the leaves of redb's trees in a damaged file.

use crate::damage::PageDamage;
use crate::paged_file::{RawFile, RawNode, stale_node};
use crate::tree::{Commit, DEPTH_MAX, Link, Node};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Size at which the cache of nodes is emptied, in bytes.
const CACHE_BYTES_MAX: usize = 4 << 20;

/// Reader of the trees of one commit.
pub(super) struct TreeReader {
    pub(super) file: RawFile,
    pub(super) commit: Commit,
    cache: BTreeMap<Link, Arc<RawNode>>,
    cache_bytes: usize,
}

/// A leaf, or the lost node that hides it.
pub(super) struct Leaf {
    link: Link,
    pub(super) raw: Arc<RawNode>,
    /// The branches above it from the root on, each with the number of the child that leads to it.
    branches: Vec<(Link, Arc<RawNode>, usize)>,
}

/// Position of a walk through all leaves of a tree.
pub(super) struct Walk {
    /// `None` after the last leaf.
    root: Option<Link>,
    /// The first children on the way to the next leaf. Child 0 follows below them.
    children: Vec<usize>,
}

impl TreeReader {
    pub(super) fn new(file: RawFile) -> TreeReader {
        TreeReader {
            commit: file.commit(),
            file,
            cache: BTreeMap::new(),
            cache_bytes: 0,
        }
    }

    /// Returns the leaf that may have the first key for which `is_before` is false.
    pub(super) fn find(&mut self, root: Link, is_before: impl Fn(&[u8]) -> bool) -> Leaf {
        self.descend(root, |_, branch| branch.partition_point(&is_before))
    }

    /// Returns the next leaf of a walk. Each call advances, whatever the keys are.
    pub(super) fn next_leaf(&mut self, walk: &mut Walk) -> Option<Leaf> {
        let choose_child = |depth, _: Node<'_>| walk.children.get(depth).copied().unwrap_or(0);
        let leaf = self.descend(walk.root?, choose_child);
        // The walk continues at the deepest branch that has another child. A branch has one child more than keys.
        let has_next_child = |(branch, child): (Node<'_>, usize)| child < branch.len();
        match leaf.branches().rposition(has_next_child) {
            Some(depth) => {
                let children = leaf.branches().map(|(_, child)| child);
                walk.children = children.take(depth + 1).collect();
                walk.children[depth] += 1;
            }
            None => walk.root = None,
        }
        Some(leaf)
    }

    /// Follows the children that `choose` returns for the depth and the content of each branch.
    fn descend(&mut self, root: Link, choose: impl Fn(usize, Node<'_>) -> usize) -> Leaf {
        let mut link = root;
        let mut branches = Vec::new();
        loop {
            let raw = self.read(link);
            let node = link.node(&raw.bytes);
            let depth = branches.len();
            let can_descend = !raw.is_lost() && node.is_branch() && depth < DEPTH_MAX;
            if can_descend {
                let child = choose(depth, node);
                if let Some(child_link) = self.commit.child(node, child) {
                    branches.push((link, raw, child));
                    link = child_link;
                    continue;
                }
            }
            return Leaf {
                link,
                raw,
                branches,
            };
        }
    }

    /// Returns a node from the cache, or else reads and caches it.
    fn read(&mut self, link: Link) -> Arc<RawNode> {
        if self.cache_bytes > CACHE_BYTES_MAX {
            self.cache.clear();
            self.cache_bytes = 0;
        }
        Arc::clone(self.cache.entry(link).or_insert_with(|| {
            let node = self.file.read_node(link);
            self.cache_bytes += node.bytes.len();
            Arc::new(node)
        }))
    }
}

impl Walk {
    /// Begins before the first leaf. A tree without a root has none.
    pub(super) fn new(root: Option<Link>) -> Walk {
        let children = Vec::new();
        Walk { root, children }
    }
}

impl Leaf {
    /// Returns the leaf, or the damage by which it is lost.
    pub(super) fn node(&self) -> Result<Node<'_>, PageDamage> {
        let node = self.link.node(&self.raw.bytes);
        match self.raw.damage {
            Some(damage) if self.raw.is_lost() => Err(damage),
            _ if node.is_branch() => Err(stale_node(self.link, &self.raw.bytes)),
            _ => Ok(node),
        }
    }

    /// Returns the nodes from the root to this one.
    pub(super) fn path(&self) -> impl Iterator<Item = &RawNode> {
        let branches = self.branches.iter().map(|(_, raw, _)| &**raw);
        branches.chain([&*self.raw])
    }

    /// Returns the closest keys of the branches above the leaf: one before all of its keys, and one that none of them exceeds.
    pub(super) fn bounds(&self) -> (Option<&[u8]>, Option<&[u8]>) {
        // Child `i` has the keys after key `i - 1`, up to key `i`.
        let upward = || self.branches().rev();
        let lower = upward().find_map(|(branch, child)| branch.key(child.checked_sub(1)?));
        let upper = upward().find_map(|(branch, child)| branch.key(child));
        (lower, upper)
    }

    fn branches(&self) -> impl DoubleEndedIterator<Item = (Node<'_>, usize)> + ExactSizeIterator {
        let branches = self.branches.iter();
        branches.map(|(link, raw, child)| (link.node(&raw.bytes), *child))
    }
}
