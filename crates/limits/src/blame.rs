//! Finds the prefix that explains the growth between two marks.
use std::collections::BTreeMap;

use quorate_insight::limits::Resource;
use quorate_insight::space::{Kind, Node};
use quorate_insight::text::{is_separator, unescape};

/// History weighs this many times less than live data, because the next compaction frees it.
const HISTORY_DIVISOR: i64 = 4;
/// A part is blamed in place of its prefix if it has this percentage of the growth: for one writer, and for the common prefix of all.
const WRITER_PERCENT: i64 = 25;
const COMMON_PERCENT: i64 = 75;
/// Least percentage that the culprit has of the latest growth. With less it has stopped.
const ACTIVE_PERCENT: i64 = 5;
/// Least percentage that keys have of the growth of the size in use. With less something else grows, such as leases.
const KEYS_PERCENT: i64 = 12;
/// Number of keys outside a prefix below which it is that of all clients.
const OUTSIDE_KEYS_MIN: i64 = 3;
/// The prefix of all objects of Kubernetes.
const KUBERNETES_PREFIX: &str = "/registry/";

/// The largest prefixes and keys at one moment.
#[derive(Debug)]
pub(crate) struct Mark {
    pub(crate) used_bytes: u64,
    sizes: BTreeMap<(String, Kind), Bytes>,
}

/// Size of some keys, or its growth.
#[derive(Clone, Copy, Debug, Default)]
struct Bytes {
    live: i64,
    /// Live bytes and history together, which a deletion does not change.
    stored: i64,
}

/// The widest prefix that may be blamed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scope {
    /// The narrowest one, which still grows, and is not that of all clients.
    Writer,
    /// The one that has nearly all of the growth.
    Common,
}

#[derive(Debug)]
pub(crate) struct Culprit {
    pub(crate) prefix: Vec<u8>,
    /// True if that is a whole key.
    pub(crate) is_key: bool,
    /// Live bytes or history, whichever has grown more.
    pub(crate) cause: Resource,
    /// Growth of that.
    pub(crate) grown_bytes: i64,
}

impl Mark {
    pub(crate) fn of(root: &Node, used_bytes: u64) -> Self {
        let (mut sizes, mut open) = (BTreeMap::new(), vec![root]);
        while let Some(node) = open.pop() {
            sizes.insert((node.name.clone(), node.kind), Bytes::of(node));
            open.extend(&node.children);
        }
        Self { used_bytes, sizes }
    }

    /// Returns the growth of a node since this mark.
    fn growth(&self, node: &Node) -> Bytes {
        let old = self.sizes.get(&(node.name.clone(), node.kind));
        Bytes::of(node).minus(old.copied().unwrap_or_default())
    }
}

impl Bytes {
    fn of(node: &Node) -> Self {
        Self {
            live: node.sizes.live_bytes,
            stored: node.sizes.live_bytes + node.sizes.history_bytes,
        }
    }

    fn minus(self, other: Self) -> Self {
        Self {
            live: self.live - other.live,
            stored: self.stored - other.stored,
        }
    }

    fn weight(self) -> i64 {
        let live = self.live.clamp(0, self.stored.max(0));
        live + (self.stored - live) / HISTORY_DIVISOR
    }
}

fn has_share(part: i64, percent: i64, whole: i64) -> bool {
    part > 0 && part * 100 >= percent * whole
}

/// Returns the prefix of `root` that has grown most since the mark `base`. `last` is the newest mark.
pub(crate) fn blame(
    root: &Node,
    used_bytes: u64,
    (base, last): (&Mark, &Mark),
    scope: Scope,
) -> Option<Culprit> {
    let used_growth = used_bytes.saturating_sub(base.used_bytes).cast_signed();
    if !has_share(base.growth(root).stored, KEYS_PERCENT, used_growth) {
        return None;
    }
    let node = match scope {
        Scope::Writer => Some(narrow(root, base, WRITER_PERCENT)).filter(|node| {
            let is_active = has_share(
                last.growth(node).weight(),
                ACTIVE_PERCENT,
                last.growth(root).weight(),
            );
            is_active && !is_of_all_clients(node, root)
        })?,
        Scope::Common => narrow(root, base, COMMON_PERCENT),
    };
    let growth = base.growth(node);
    let (cause, grown_bytes) = match 2 * growth.live >= growth.stored {
        true => (Resource::LiveBytes, growth.live),
        false => (Resource::HistoryBytes, growth.stored - growth.live),
    };
    Some(Culprit {
        prefix: unescape(&node.name),
        is_key: node.kind == Kind::Key,
        cause,
        grown_bytes,
    })
}

/// Descends while a part has a percentage of its prefix's growth, and more than the keys that are in no part.
fn narrow<'a>(node: &'a Node, base: &Mark, percent: i64) -> &'a Node {
    // A single key can run away only by its history. It is named if its prefix would tell nothing.
    let parts = node.children.iter().filter(|part| {
        part.kind == Kind::Prefix
            || is_nameless(node) && part.sizes.history_bytes > part.sizes.live_bytes
    });
    let whole = base.growth(node);
    let rest = parts
        .clone()
        .map(|part| base.growth(part))
        .fold(whole, Bytes::minus);
    let weighed = parts.map(|part| (base.growth(part).weight(), part));
    match weighed.max_by_key(|(weight, _)| *weight) {
        Some((weight, part))
            if has_share(weight, percent, whole.weight()) && weight >= rest.weight() =>
        {
            narrow(part, base, percent)
        }
        _ => node,
    }
}

fn is_nameless(node: &Node) -> bool {
    node.name.bytes().all(is_separator)
}

fn is_of_all_clients(node: &Node, root: &Node) -> bool {
    let has_all_keys = root.sizes.keys - node.sizes.keys < OUTSIDE_KEYS_MIN
        && node.children.iter().any(|part| part.kind == Kind::Prefix);
    is_nameless(node) || has_all_keys || node.name == KUBERNETES_PREFIX
}
