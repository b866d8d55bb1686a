//! Finds the prefix that has grown most while the database has come near its quota.
//!
//! Growth is measured from the moment at which the database had 70 % of its quota. So it does not matter how fast a writer is, and
//! neither large old data nor steady churn is taken for growth.
use std::collections::BTreeMap;

use quorate_insight::space::{Kind, Node, Sizes, TreeBuilder};
use quorate_insight::text::{is_separator, unescape};
use quorate_mvcc::{KeyRange, Reader};

/// Percentage of the quota from which growth counts, and below which all prefixes are released.
const BASE_PERCENT: u64 = 70;
/// Percentages at each of which one more prefix is held.
const STEPS_PERCENT: [u64; 3] = [80, 90, 95];
/// Distance in percent by which the usage must fall below a mark before that counts again.
const SLACK_PERCENT: u64 = 5;
/// Number of keys outside a prefix below which it is that of all clients, such as `/registry/`.
const OUTSIDE_KEYS_MIN: i64 = 10;
/// A part is blamed in place of its prefix if it has one in so many bytes of the growth, and the same for a prefix of all clients.
const BLAME_ONE_IN: (i64, i64) = (3, 20);
/// Number of bits by which ages of records with the same magnitude are told apart.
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

#[derive(Debug, Default)]
pub(crate) struct Guard {
    /// Stored bytes of the largest prefixes and keys, at the moment from which growth counts.
    base: Option<BTreeMap<(String, Kind), i64>>,
    /// Number of the steps that were taken.
    steps: usize,
}

pub(crate) enum Verdict {
    Wait,
    /// This prefix is held, in place of those within it. `None` if the growth is spread evenly.
    Hold(Option<Vec<u8>>),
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
    /// Returns the percentage of the quota at which it takes its next step.
    pub(crate) fn next_percent(&self) -> Option<u64> {
        STEPS_PERCENT.get(self.steps).copied()
    }

    /// Looks at a database of which `used_bytes` are in use. It walks the index only when a mark is passed.
    pub(crate) fn examine(
        &mut self,
        reader: &Reader,
        used_bytes: u64,
        quota_bytes: u64,
        held: &[Vec<u8>],
    ) -> Verdict {
        let is_below = |percent| used_bytes < share(quota_bytes, percent);
        if is_below(BASE_PERCENT) {
            let was_near = std::mem::take(&mut self.steps) > 0;
            self.base
                .take_if(|_| was_near || is_below(BASE_PERCENT - SLACK_PERCENT));
            return if was_near {
                Verdict::Release
            } else {
                Verdict::Wait
            };
        } else if is_below(STEPS_PERCENT[1] - SLACK_PERCENT) {
            self.steps = self.steps.min(1);
        }
        let base = self.base.get_or_insert_with(|| {
            let newer = (used_bytes - share(quota_bytes, BASE_PERCENT), used_bytes);
            sizes(&tree(reader, revision_before(reader, newer)))
        });
        if STEPS_PERCENT
            .get(self.steps)
            .is_none_or(|percent| is_below(*percent))
        {
            return Verdict::Wait;
        }
        self.steps = STEPS_PERCENT.partition_point(|percent| !is_below(*percent));
        let root = tree(reader, reader.current_revision());
        let culprit = blame(&root, base, held);
        self.base = Some(sizes(&root));
        Verdict::Hold(culprit)
    }
}

/// Returns about the revision after which a fraction of all stored bytes was written.
fn revision_before(reader: &Reader, (part, whole): (u64, u64)) -> i64 {
    let (now, mut by_age) = (reader.current_revision(), vec![(0, 0_u64); 64 << AGE_BITS]);
    reader.visit_puts(|revision, bytes| {
        let age = (now - revision).max(0).unsigned_abs();
        let shift = age.max(1).ilog2().saturating_sub(AGE_BITS);
        let (oldest, sum) = &mut by_age
            [usize::try_from((u64::from(shift) << AGE_BITS) + (age >> shift)).unwrap_or(0)];
        (*oldest, *sum) = (age.max(*oldest), *sum + u64::from(bytes));
    });
    let all: u128 = by_age.iter().map(|(_, bytes)| u128::from(*bytes)).sum();
    let (wanted, mut newer) = (all * u128::from(part) / u128::from(whole.max(1)), 0);
    let last = by_age.into_iter().find(|(_, bytes)| {
        newer += u128::from(*bytes);
        newer >= wanted
    });
    now - last.map_or(0, |(age, _)| age.cast_signed()) - 1
}

/// Returns the largest prefixes, with the bytes that were written after a revision.
fn tree(reader: &Reader, before: i64) -> Node {
    let mut tree = TreeBuilder::new(&[]);
    let all = KeyRange::from_wire(&vec![0].into(), &vec![0].into());
    reader.visit_sizes(&all, before, reader.current_revision(), |key, sizes| {
        let (keys, history_bytes) = ((sizes.live > 0).into(), sizes.stored - sizes.live);
        tree.add(
            key,
            Sizes {
                keys,
                live_bytes: sizes.live,
                history_bytes,
                growth_bytes: 0,
                written_bytes: sizes.written,
            },
        );
    });
    tree.finish()
}

/// Returns the stored bytes of all nodes, without their written ones.
fn sizes(root: &Node) -> BTreeMap<(String, Kind), i64> {
    let (mut sizes, mut open) = (BTreeMap::new(), vec![root]);
    while let Some(node) = open.pop() {
        sizes.insert(
            (node.name.clone(), node.kind),
            node.sizes.bytes().cast_signed() - node.sizes.written_bytes,
        );
        open.extend(&node.children);
    }
    sizes
}

/// Returns the narrowest prefix that explains the growth since `base`.
fn blame(root: &Node, base: &BTreeMap<(String, Kind), i64>, held: &[Vec<u8>]) -> Option<Vec<u8>> {
    let growth = |node: &Node| {
        node.sizes.bytes().cast_signed() - base.get(&(node.name.clone(), node.kind)).unwrap_or(&0)
    };
    let mut node = root;
    loop {
        let prefix = unescape(&node.name);
        let is_of_all = root.sizes.keys - node.sizes.keys < OUTSIDE_KEYS_MIN;
        let is_nameless = prefix.iter().all(|byte| is_separator(*byte));
        // A single key can run away only by its history.
        let parts = node.children.iter().filter(|part| {
            part.kind == Kind::Prefix || is_nameless && part.sizes.history_bytes > 0
        });
        let one_in = if is_of_all || is_nameless {
            BLAME_ONE_IN.1
        } else {
            BLAME_ONE_IN.0
        };
        let part = parts
            .max_by_key(|part| growth(part))
            .filter(|part| growth(part) * one_in >= growth(node).max(1));
        // The writer has gone on beside a prefix that is held.
        let has_moved = |part: &Node| {
            let is_sibling =
                |other: &Node| other.name != part.name && held.contains(&unescape(&other.name));
            !is_of_all && !is_nameless && node.children.iter().any(is_sibling)
        };
        match part {
            Some(part) if !has_moved(part) => node = part,
            _ => return (!is_nameless).then_some(prefix),
        }
    }
}
