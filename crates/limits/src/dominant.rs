//! The dominant prefix: the narrowest one that has more than a third of the database, and 1.5 times the size of each sibling.
use quorate_insight::limits::{Amounts, GUARD_RULE, Limited};
use quorate_insight::space::{Kind, Node, Sizes, TreeBuilder};
use quorate_insight::text::{is_separator, unescape};
use quorate_mvcc::{KeyRange, Revision};

use crate::Stores;
use crate::decision::COMPACTION_KEY;

/// The prefix of all Kubernetes objects.
const KUBERNETES_PREFIX: &str = "/registry/";

pub(crate) struct Dominant {
    pub(crate) prefix: Vec<u8>,
    /// True if that is a single key.
    is_key: bool,
    pub(crate) row: Limited,
}

impl Dominant {
    /// Finds it by a scan of the whole index.
    pub(crate) fn scan(stores: Stores<'_>) -> Option<Self> {
        let (mut tree, first, reader) =
            (TreeBuilder::new(&[]), "\0".into(), &stores.handles.reader);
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

    /// Finds it in the sizes of all keys. Returns `None` if only a prefix that all clients share stands out.
    pub(crate) fn find(root: &Node, stores: Stores<'_>) -> Option<Self> {
        let (mut node, used_bytes) = (root, stores.used_bytes());
        // Without the margin, similar siblings would be blocked in turn, and each would grow in between.
        while let [largest, siblings @ ..] = &node.children[..]
            && 3 * largest.sizes.bytes() > used_bytes
            && siblings
                .iter()
                .all(|sibling| 2 * largest.sizes.bytes() >= 3 * sibling.sizes.bytes())
        {
            node = largest;
        }
        let Sizes {
            keys,
            live_bytes,
            history_bytes,
            ..
        } = node.sizes;
        (!is_shared_by_all(node, root, stores)).then(|| Self {
            prefix: unescape(&node.name),
            is_key: node.kind == Kind::Key,
            row: Limited {
                prefix: node.name.clone(),
                rule: GUARD_RULE.to_owned(),
                used: Amounts {
                    live_bytes,
                    keys,
                    history_bytes,
                },
                ..Limited::default()
            },
        })
    }

    pub(crate) fn contains(&self, key: &[u8]) -> bool {
        key == self.prefix || !self.is_key && key.starts_with(&self.prefix)
    }
}

fn is_shared_by_all(node: &Node, root: &Node, stores: Stores<'_>) -> bool {
    let reader = &stores.handles.reader;
    let compaction_key = reader.key_state(
        COMPACTION_KEY,
        Revision::new(reader.current_revision() + 1, 0),
    );
    let has_all_prefixes = root.sizes.keys - node.sizes.keys <= i64::from(compaction_key.live > 0)
        && node.children.iter().any(|part| part.kind == Kind::Prefix);
    has_all_prefixes || node.name == KUBERNETES_PREFIX || node.name.bytes().all(is_separator)
}
