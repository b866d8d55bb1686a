//! Decides when the guard looks at the database, and which looks it compares.
//!
//! It makes a mark, with the sizes of the largest prefixes, each time the size in use reaches a new height. So growth is measured
//! between heights, and not between times: it does not matter how fast a writer is, and history that each compaction frees is in
//! both marks. It acts only on growth that it has seen.
use quorate_insight::space::{Node, Sizes, TreeBuilder};
use quorate_mvcc::{KeyRange, Reader};

use crate::blame::{Culprit, Mark, Scope, blame};
use crate::usage::{
    COMMON_PERCENT, FIRST_PERCENT, FORGET_PERCENT, HOLD_PERCENT, RELEASE_PERCENT, Usage,
};

/// Least distance of two marks, in percent of the quota.
const STEP_PERCENT: u64 = 1;
/// Growth from which it finds a prefix, and the least if it has not seen as much, in percent of the quota.
const WINDOW_PERCENT: u64 = 5;
const WINDOW_PERCENT_MIN: u64 = 2;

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
    /// The lowest first.
    marks: Vec<Mark>,
    /// The last compaction, and the greatest size in use since.
    peak: (i64, u64),
    /// True from a decision until the database has room again.
    is_near: bool,
}

pub(crate) enum Verdict {
    Wait,
    Hold(Culprit),
    /// The database has come near its quota, and no prefix is to blame so far.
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

impl Guard {
    /// Returns the size in use of the next mark. Each walks the index, so they are few while there is much room.
    pub(crate) fn due_bytes(&self, usage: Usage) -> u64 {
        self.marks
            .last()
            .map_or(usage.share(FIRST_PERCENT), |last| {
                let room = usage.share(HOLD_PERCENT).saturating_sub(last.used_bytes);
                last.used_bytes + (room / 3).max(usage.share(STEP_PERCENT)).max(1)
            })
    }

    /// Drops all marks, because they have live data that is gone.
    pub(crate) fn clear(&mut self) {
        self.marks.clear();
    }

    /// Looks at the database, if that is due.
    pub(crate) fn examine(&mut self, reader: &Reader, usage: Usage) -> Verdict {
        self.forget(reader.finished_compact_revision(), usage);
        if !usage.has_reached(RELEASE_PERCENT) && std::mem::take(&mut self.is_near) {
            return Verdict::Release;
        } else if usage.bytes < self.due_bytes(usage) {
            return Verdict::Wait;
        }
        let root = tree(reader);
        let mark = Mark::of(&root, usage.bytes);
        let verdict = self.decide(&root, usage);
        self.marks.push(mark);
        verdict
    }

    /// Drops the marks of heights that the database has left. Those below the first hold stay while each wave of history reaches them.
    fn forget(&mut self, compacted: i64, usage: Usage) {
        let step = usage.share(STEP_PERCENT);
        let mut height = match usage.has_reached(FORGET_PERCENT) {
            true => usage.bytes.max(usage.share(HOLD_PERCENT) - 2 * step),
            false => usage.bytes,
        };
        if self.peak.0 != compacted {
            height = height.min(self.peak.1.max(usage.bytes));
            self.peak = (compacted, 0);
        }
        self.peak.1 = self.peak.1.max(usage.bytes);
        self.marks.retain(|mark| mark.used_bytes <= height + step);
    }

    fn decide(&mut self, root: &Node, usage: Usage) -> Verdict {
        let is_below =
            |percent| move |mark: &&Mark| mark.used_bytes + usage.share(percent) <= usage.bytes;
        let base = self.marks.iter().rfind(is_below(WINDOW_PERCENT));
        let base = base.or(self.marks.first().filter(is_below(WINDOW_PERCENT_MIN)));
        let Some((base, last)) = base
            .zip(self.marks.last())
            .filter(|_| usage.has_reached(HOLD_PERCENT))
        else {
            return Verdict::Wait;
        };
        let scope = match usage.has_reached(COMMON_PERCENT) {
            true => Scope::Common,
            false => Scope::Writer,
        };
        let was_near = std::mem::replace(&mut self.is_near, true);
        match blame(root, usage.bytes, (base, last), scope) {
            Some(culprit) => Verdict::Hold(culprit),
            None if was_near => Verdict::Wait,
            None => Verdict::NoCulprit,
        }
    }
}

/// Returns the largest prefixes.
fn tree(reader: &Reader) -> Node {
    let (mut tree, first) = (TreeBuilder::new(&[]), "\0".into());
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
    tree.finish()
}
