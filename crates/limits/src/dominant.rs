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
    /// Finds them by a scan of the whole index.
    pub(crate) fn scan(stores: Stores<'_>) -> Vec<Self> {
        let mut tree = TreeBuilder::new(&[]);
        let first = "\0".into();
        let reader = &stores.handles.reader;
        let all = KeyRange::from_wire(&first, &first);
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

    /// Finds them in the sizes of all keys, inner ones first. It leaves out those that all clients share.
    pub(crate) fn find(root: &Node, stores: Stores<'_>) -> Vec<Self> {
        let mut nodes = Vec::new();
        collect(root, stores.used_bytes() / 3, &mut nodes);
        nodes.retain(|node| !is_shared_by_all(node, root, stores));
        nodes.into_iter().map(Self::of).collect()
    }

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

/// Adds the dominant nodes in a node to `found`. Returns the bytes that they cover.
fn collect<'a>(node: &'a Node, third_bytes: u64, found: &mut Vec<&'a Node>) -> u64 {
    let bytes = node.sizes.bytes() + node.sizes.keys.unsigned_abs() * KEY_OVERHEAD_BYTES;
    let covered = node
        .children
        .iter()
        .map(|part| collect(part, third_bytes, found))
        .sum();
    if bytes <= covered + third_bytes {
        return covered;
    }
    found.push(node);
    bytes
}

fn is_shared_by_all(node: &Node, root: &Node, stores: Stores<'_>) -> bool {
    let reader = &stores.handles.reader;
    let is_kubernetes = reader
        .key_state(
            COMPACTION_KEY,
            Revision::new(reader.current_revision() + 1, 0),
        )
        .live
        > 0;
    let depth = node
        .name
        .as_bytes()
        .split(|byte| is_separator(*byte))
        .filter(|part| !part.is_empty())
        .count();
    let has_all_keys = root.sizes.keys - node.sizes.keys <= i64::from(is_kubernetes);
    let has_prefixes = node.children.iter().any(|part| part.kind == Kind::Prefix);
    depth == 0
        || node.name == KUBERNETES_PREFIX
        || has_prefixes && (has_all_keys || is_kubernetes && depth == 1)
}
