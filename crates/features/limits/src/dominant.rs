//! Dominant prefixes: those with more than a third of the database, without the dominant prefixes inside them.
use quorate_insight::limits::{Amounts, GUARD_RULE, Limited};
use quorate_insight::space::{Kind, Node, Sizes, TreeBuilder};
use quorate_insight::text::{is_separator, unescape};
use quorate_mvcc::{KeyRange, Revision};

use crate::Stores;
use crate::decision::COMPACTION_KEY;

/// The default prefix of all Kubernetes objects.
const KUBERNETES_PREFIX: &str = "/registry/";
/// Bytes that the size in use counts for a key besides its record: its revision, and a bbolt leaf element.
const KEY_OVERHEAD_BYTES: u64 = 17 + 16;

pub(crate) struct Dominant {
    pub(crate) prefix: Vec<u8>,
    /// True if that is a single key.
    is_key: bool,
    pub(crate) row: Limited,
}

impl Dominant {
    /// Finds the dominant prefixes by a scan of the whole key index.
    pub(crate) fn scan(stores: Stores<'_>) -> Vec<Self> {
        let mut tree = TreeBuilder::new(&[]);
        let zero = "\0".into();
        let reader = &stores.handles.reader;
        // As in a range request, this selects all keys.
        let all = KeyRange::from_wire(&zero, &zero);
        reader.visit_sizes(&all, 0, reader.current_revision(), |key, sizes| {
            let sizes = Sizes {
                keys: (sizes.live > 0).into(),
                live_bytes: sizes.live,
                history_bytes: sizes.stored - sizes.live,
                ..Sizes::default()
            };
            tree.add(key, sizes);
        });
        Self::find(&tree.finish(), stores)
    }

    /// Finds the dominant prefixes in the size tree of all keys, inner ones first. Leaves out those that all clients share.
    pub(crate) fn find(root: &Node, stores: Stores<'_>) -> Vec<Self> {
        let mut nodes = Vec::new();
        collect(root, stores.used_bytes() / 3, &mut nodes);
        nodes.retain(|node| !is_shared_by_all(node, root, stores));
        nodes.into_iter().map(Self::of).collect()
    }

    /// Creates the dominant prefix for a node of the size tree.
    fn of(node: &Node) -> Self {
        let used = Amounts::from([
            node.sizes.live_bytes,
            node.sizes.keys,
            node.sizes.history_bytes,
        ]);
        Self {
            prefix: unescape(&node.name),
            is_key: node.kind == Kind::Key,
            row: Limited {
                prefix: node.name.clone(),
                rule: GUARD_RULE.to_owned(),
                used,
                ..Limited::default()
            },
        }
    }

    pub(crate) fn contains(&self, key: &[u8]) -> bool {
        key == self.prefix || !self.is_key && key.starts_with(&self.prefix)
    }
}

/// Adds the dominant nodes in the subtree of `node` to `dominant`, inner ones first. Returns the bytes that they cover.
///
/// A node is dominant if it has more than `threshold_bytes` outside the dominant nodes below it.
fn collect<'a>(node: &'a Node, threshold_bytes: u64, dominant: &mut Vec<&'a Node>) -> u64 {
    let bytes = node.sizes.bytes() + node.sizes.keys.unsigned_abs() * KEY_OVERHEAD_BYTES;
    let mut covered_bytes = 0;
    for child in &node.children {
        covered_bytes += collect(child, threshold_bytes, dominant);
    }
    if bytes <= covered_bytes + threshold_bytes {
        return covered_bytes;
    }
    dominant.push(node);
    bytes
}

/// Returns true if blocking a prefix would block all clients: it is the root, or the prefix of all Kubernetes objects, or it
/// groups other prefixes and contains all keys.
fn is_shared_by_all(node: &Node, root: &Node, stores: Stores<'_>) -> bool {
    let reader = &stores.handles.reader;
    let next_revision = Revision::new(reader.current_revision() + 1, 0);
    let is_kubernetes = reader.key_state(COMPACTION_KEY, next_revision).live > 0;
    let segments = node.name.as_bytes().split(|byte| is_separator(*byte));
    let depth = segments.filter(|segment| !segment.is_empty()).count();
    if depth == 0 || node.name == KUBERNETES_PREFIX {
        return true;
    }
    // The compaction key shows that Kubernetes uses this store. Its prefix may be another one than the default, so any
    // top-level prefix may be it. The compaction key itself lies outside that prefix.
    let keys_outside = root.sizes.keys - node.sizes.keys;
    let has_all_keys = keys_outside <= i64::from(is_kubernetes);
    let may_be_kubernetes_prefix = is_kubernetes && depth == 1;
    let has_prefixes = node.children.iter().any(|child| child.kind == Kind::Prefix);
    has_prefixes && (has_all_keys || may_be_kubernetes_prefix)
}
