//! Decides when the guard looks at the database, and which looks it compares.
//!
//! It makes a mark, with the sizes of the largest prefixes, each time the size in use reaches a new height. So growth is measured
//! between heights, and not between times: it does not matter how fast a writer is, and history that each compaction frees is in
//! both marks. It acts only on growth that it has seen.
use quorate_insight::space::{Node, Sizes, TreeBuilder};
use quorate_mvcc::{KeyRange, Reader};

use crate::blame::{Culprit, Mark, Scope, blame};

/// Percentage of the quota at which it makes its first mark.
const FIRST_PERCENT: u64 = 25;
/// Percentage below which the marks of greater heights are of a past incident.
const FORGET_PERCENT: u64 = 50;
/// Percentage below which all prefixes are released.
pub(crate) const RELEASE_PERCENT: u64 = 70;
/// Percentage from which it holds a prefix.
const HOLD_PERCENT: u64 = 80;
/// Percentage from which that may be the prefix of many writers, and the one from which it is all keys. Both are better than the alarm.
const COMMON_PERCENT: u64 = 94;
pub(crate) const LAST_PERCENT: u64 = 97;
/// Least distance of two marks, in percent of the quota.
const STEP_PERCENT: u64 = 1;
/// Growth from which it finds a prefix, and the least if it has not seen as much, in percent of the quota.
const WINDOW_PERCENT: (u64, u64) = (5, 2);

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

/// Size in use of a database, and its quota.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Usage {
    pub(crate) bytes: u64,
    pub(crate) quota_bytes: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Guard {
    /// The lowest first.
    marks: Vec<Mark>,
    /// The last compaction, and the greatest size in use since.
    peak: (i64, u64),
    /// True from a release until the next mark. The size in use then need not reach a new height.
    has_released: bool,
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

impl Usage {
    /// Returns a percentage of the quota, in bytes.
    pub(crate) fn share(self, percent: u64) -> u64 {
        self.quota_bytes / 100 * percent
    }

    pub(crate) fn has_reached(self, percent: u64) -> bool {
        self.bytes >= self.share(percent)
    }

    pub(crate) fn plus(self, bytes: i64) -> Self {
        Self {
            bytes: self.bytes.saturating_add_signed(bytes),
            ..self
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

    pub(crate) fn note_release(&mut self) {
        self.has_released = true;
    }

    /// Looks at the database, if that is due.
    pub(crate) fn examine(&mut self, reader: &Reader, usage: Usage, mode: GuardMode) -> Verdict {
        self.forget(reader.finished_compact_revision(), usage);
        if !usage.has_reached(RELEASE_PERCENT) && std::mem::take(&mut self.is_near) {
            self.note_release();
            return Verdict::Release;
        } else if usage.bytes < self.due_bytes(usage) {
            return Verdict::Wait;
        }
        let root = tree(reader);
        let mark = Mark::of(&root, usage.bytes);
        let verdict = self.decide(&root, usage, mode);
        self.marks.push(mark);
        self.has_released = false;
        verdict
    }

    /// Drops the marks of heights that the database has left.
    fn forget(&mut self, compacted: i64, usage: Usage) {
        let step = usage.share(STEP_PERCENT);
        let mut height = match self.has_released {
            _ if !usage.has_reached(FORGET_PERCENT) => usage.bytes,
            true => usage.bytes.max(usage.share(HOLD_PERCENT) - 2 * step),
            false => u64::MAX,
        };
        if self.peak.0 != compacted {
            height = height.min(self.peak.1.max(usage.bytes));
            self.peak = (compacted, 0);
        }
        self.peak.1 = self.peak.1.max(usage.bytes);
        self.marks
            .retain(|mark| mark.used_bytes <= height.saturating_add(step));
    }

    fn decide(&mut self, root: &Node, usage: Usage, mode: GuardMode) -> Verdict {
        let is_below =
            |percent| move |mark: &&Mark| mark.used_bytes + usage.share(percent) <= usage.bytes;
        let base = self.marks.iter().rfind(is_below(WINDOW_PERCENT.0));
        let base = base.or(self.marks.first().filter(is_below(WINDOW_PERCENT.1)));
        let Some((base, last)) = base
            .zip(self.marks.last())
            .filter(|_| usage.has_reached(HOLD_PERCENT))
        else {
            return Verdict::Wait;
        };
        let has_failed =
            mode == GuardMode::Enforce && last.used_bytes >= usage.share(COMMON_PERCENT);
        let scope = if has_failed && usage.has_reached(LAST_PERCENT) {
            Scope::All
        } else if usage.has_reached(COMMON_PERCENT) {
            Scope::Common
        } else {
            Scope::Writer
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
