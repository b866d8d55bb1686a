//! Finds the prefix that has grown most while the database has come near its quota.
//!
//! Growth is measured from the moment at which the database had 70 % of its quota, so it does not matter how fast a writer is.
//! Live data and history are judged apart, because each compaction ends the growth of history.
use std::collections::BTreeMap;

use quorate_insight::limits::Resource;
use quorate_insight::space::{Kind, Node, Sizes, TreeBuilder};
use quorate_insight::text::{is_separator, unescape};
use quorate_mvcc::Reader;

/// Percentage of the quota from which growth counts, and below which all prefixes are released.
const BASE_PERCENT: u64 = 70;
/// Percentage below which growth is forgotten.
const FORGET_PERCENT: u64 = 65;
/// Percentage of the first decision. Each further one comes when half of the remaining room is gone.
const DECISION_PERCENT: u64 = 80;
/// Percentage from which a prefix of many writers is held, which is better than the alarm.
const LAST_RESORT_PERCENT: u64 = 94;
/// Number of keys outside a prefix below which it is that of all clients, such as `/registry/`.
const OUTSIDE_KEYS_MIN: i64 = 3;
/// A part is blamed in place of its prefix if it has one in so many bytes of the growth.
const BLAME_ONE_IN: i64 = 4;
/// Number of bits by which ages of keys with the same magnitude are told apart.
const AGE_BITS: u32 = 4;

/// Value of `--quota-guard`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GuardMode {
    /// It does nothing.
    Off,
    /// It names the prefix.
    Warn,
    /// It holds the prefix at its size.
    Enforce,
}

/// Bytes of the largest prefixes and keys.
type Bytes = BTreeMap<(String, Kind), i64>;

/// The state from which growth counts.
#[derive(Debug)]
struct Base {
    live: Bytes,
    history: Bytes,
    /// The compaction that `history` has followed.
    compacted: i64,
    /// Least size in use since the last decision.
    low_bytes: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Guard {
    base: Option<Base>,
    has_decided: bool,
}

pub(crate) enum Verdict {
    Wait,
    /// This prefix has grown, in its live bytes or its history.
    Hold(Vec<u8>, Resource),
    NoCulprit,
    Release,
}

impl GuardMode {
    /// Returns it as the flag has it.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Off => "off",
            Self::Warn => "warn",
            Self::Enforce => "enforce",
        }
    }
}

pub(crate) fn share(quota_bytes: u64, percent: u64) -> u64 {
    quota_bytes / 100 * percent
}

impl Guard {
    /// Returns the size in use at which it has to look next.
    pub(crate) fn due_bytes(&self, quota_bytes: u64) -> u64 {
        let of = |percent| share(quota_bytes, percent);
        self.base.as_ref().map_or(of(BASE_PERCENT), |base| {
            let gap = (quota_bytes.saturating_sub(base.low_bytes) / 2)
                .clamp(of(1), of(DECISION_PERCENT - BASE_PERCENT));
            (base.low_bytes + gap).max(of(DECISION_PERCENT))
        })
    }

    /// Looks at a database of which `used_bytes` are in use. It walks the index only when that is due.
    pub(crate) fn examine(
        &mut self,
        reader: &Reader,
        used_bytes: u64,
        quota_bytes: u64,
        held: &[Vec<u8>],
    ) -> Verdict {
        let base_bytes = share(quota_bytes, BASE_PERCENT);
        if used_bytes < base_bytes {
            self.base
                .take_if(|_| self.has_decided || used_bytes < share(quota_bytes, FORGET_PERCENT));
            self.base
                .iter_mut()
                .for_each(|base| base.low_bytes = base_bytes);
            return if std::mem::take(&mut self.has_decided) {
                Verdict::Release
            } else {
                Verdict::Wait
            };
        }
        let base = self
            .base
            .get_or_insert_with(|| Base::estimate(reader, used_bytes, base_bytes));
        base.low_bytes = base.low_bytes.min(used_bytes);
        let (due_bytes, compacted) = (
            self.due_bytes(quota_bytes),
            reader.finished_compact_revision(),
        );
        let Some(base) = self.base.as_mut().filter(|_| used_bytes >= due_bytes) else {
            return Verdict::Wait;
        };
        if std::mem::replace(&mut base.compacted, compacted) != compacted {
            base.history.clear();
        }
        let root = tree(reader, i64::MAX);
        let (live, history) = (
            bytes_of(&root, |sizes| sizes.live_bytes),
            bytes_of(&root, |sizes| sizes.history_bytes),
        );
        let (resource, now, before) =
            match growth(&root, &live, &base.live) >= growth(&root, &history, &base.history) {
                true => (Resource::LiveBytes, &live, &base.live),
                false => (Resource::HistoryBytes, &history, &base.history),
            };
        let is_last_resort = used_bytes >= share(quota_bytes, LAST_RESORT_PERCENT);
        let culprit = blame(
            &root,
            |node| growth(node, now, before),
            held,
            is_last_resort,
        );
        if resource == Resource::LiveBytes {
            base.live = live;
        }
        (base.history, base.low_bytes, self.has_decided) = (history, used_bytes, true);
        culprit.map_or(Verdict::NoCulprit, |prefix| Verdict::Hold(prefix, resource))
    }
}

impl Base {
    /// Returns about the state at which `base_bytes` were in use. The history, and then the youngest keys, have come since.
    fn estimate(reader: &Reader, used_bytes: u64, base_bytes: u64) -> Self {
        let (now, mut by_age, mut history) =
            (reader.current_revision(), vec![(0, 0); 64 << AGE_BITS], 0);
        reader.visit_keys(|_, created, live_bytes, history_bytes| {
            let age = (now - created).max(0).unsigned_abs();
            let shift = age.max(1).ilog2().saturating_sub(AGE_BITS);
            let (oldest, sum) = &mut by_age
                [usize::try_from((u64::from(shift) << AGE_BITS) + (age >> shift)).unwrap_or(0)];
            (*oldest, *sum, history) =
                (age.max(*oldest), *sum + live_bytes, history + history_bytes);
        });
        let part = |bytes: i64, part: i64, whole: i64| {
            i64::try_from(i128::from(bytes) * i128::from(part) / i128::from(whole.max(1)))
                .unwrap_or(0)
        };
        let all = history + by_age.iter().map(|(_, bytes)| bytes).sum::<i64>();
        let grown = part(
            all,
            (used_bytes - base_bytes).cast_signed(),
            used_bytes.cast_signed(),
        );
        let (mut younger, mut created_max) = (history, now);
        for (age, bytes) in by_age.into_iter().filter(|(_, bytes)| *bytes > 0) {
            if younger < grown {
                (younger, created_max) = (younger + bytes, now - age.cast_signed() - 1);
            }
        }
        let root = tree(reader, created_max);
        Self {
            live: bytes_of(&root, |sizes| sizes.live_bytes - sizes.growth_bytes),
            history: bytes_of(&root, |sizes| {
                part(sizes.history_bytes, (history - grown).max(0), history)
            }),
            compacted: reader.finished_compact_revision(),
            low_bytes: base_bytes,
        }
    }
}

/// Returns the largest prefixes. Their growth is the size of the keys that were created after a revision.
fn tree(reader: &Reader, created_max: i64) -> Node {
    let mut tree = TreeBuilder::new(&[]);
    reader.visit_keys(|key, created, live_bytes, history_bytes| {
        let (keys, growth_bytes) = (
            (live_bytes > 0).into(),
            if created > created_max { live_bytes } else { 0 },
        );
        tree.add(
            key,
            Sizes {
                keys,
                live_bytes,
                history_bytes,
                growth_bytes,
                written_bytes: 0,
            },
        );
    });
    tree.finish()
}

fn bytes_of(root: &Node, bytes: impl Fn(&Sizes) -> i64) -> Bytes {
    let (mut all, mut open) = (Bytes::new(), vec![root]);
    while let Some(node) = open.pop() {
        all.insert((node.name.clone(), node.kind), bytes(&node.sizes));
        open.extend(&node.children);
    }
    all
}

fn growth(node: &Node, now: &Bytes, before: &Bytes) -> i64 {
    let of = |all: &Bytes| {
        all.get(&(node.name.clone(), node.kind))
            .copied()
            .unwrap_or(0)
    };
    of(now) - of(before)
}

/// Returns the narrowest prefix that explains the growth. Only as the last resort is that one of all clients, or the parent of
/// one that is `held` already.
fn blame(
    root: &Node,
    growth: impl Fn(&Node) -> i64,
    held: &[Vec<u8>],
    is_last_resort: bool,
) -> Option<Vec<u8>> {
    let mut node = root;
    loop {
        let prefix = unescape(&node.name);
        let is_nameless = prefix.iter().all(|byte| is_separator(*byte));
        let is_prefix = |part: &&Node| part.kind == Kind::Prefix;
        // A single key can run away only by its history.
        let parts = node.children.iter().filter(|part| {
            is_prefix(part) || is_nameless && part.sizes.history_bytes > part.sizes.live_bytes
        });
        let part = parts
            .max_by_key(|part| growth(part))
            .filter(|part| growth(part) * BLAME_ONE_IN >= growth(node).max(1));
        let has_all = root.sizes.keys - node.sizes.keys < OUTSIDE_KEYS_MIN
            && node.children.iter().any(|part| is_prefix(&part));
        let is_shared = is_nameless || has_all;
        let has_moved = |part: &Node| {
            let is_held =
                |other: &Node| other.name != part.name && held.contains(&unescape(&other.name));
            is_last_resort && !is_shared && node.children.iter().any(is_held)
        };
        match part {
            Some(part) if !has_moved(part) => node = part,
            _ => return (is_last_resort || !is_shared).then_some(prefix),
        }
    }
}
