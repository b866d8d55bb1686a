//! Finds the deletions outside a namespace or a definition that were made at the same time as those in it.
//!
//! One mistake often has both: `helm uninstall` also deletes the roles and the webhooks of a release.

use quorate_insight::acts::{Act, Acts, Change, Kind, Largest};
use quorate_insight::selection::Selection;
use quorate_kubernetes::{Origin, Registry};

/// Most deletions that are kept, and most that are named.
const KEPT_MAX: usize = 1_000;
const NAMED_MAX: usize = 10;
/// Longest time between two deletions that may be one mistake, in milliseconds.
pub(crate) const DISTANCE_MS_MAX: u64 = 5_000;

pub(crate) struct Neighbours {
    registry: Registry,
    inside: Selection,
    open: Acts,
    kept: Largest,
}

/// Returns the keys whose changes are needed for a selection. For a namespace or a definition, that is all of Kubernetes.
pub(crate) fn surroundings(selection: &Selection) -> Selection {
    match selection {
        Selection::Container(registry, _) => Selection::Prefix(registry.prefix().into()),
        _ => selection.clone(),
    }
}

impl Neighbours {
    /// Begins without any. Returns `None` unless `inside` is a namespace or a definition.
    pub(crate) fn of(inside: &Selection) -> Option<Self> {
        let Selection::Container(registry, _) = inside else {
            return None;
        };
        Some(Self {
            registry: registry.clone(),
            inside: inside.clone(),
            open: Acts::new(Kind::Deletion, registry.clone(), surroundings(inside)),
            kept: Largest::new(KEPT_MAX),
        })
    }

    /// Takes in the next change of the [`surroundings`]. Objects that controllers make are not worth a sentence.
    pub(crate) fn add(&mut self, change: &Change) {
        let previous = change.previous.as_ref();
        if previous.is_none_or(|kv| self.registry.origin(&kv.key, &kv.value) == Origin::Data) {
            let ended = self.open.add(change);
            self.keep(ended);
        }
    }

    fn keep(&mut self, mut acts: Vec<Act>) {
        acts.retain(|act| act.has_unowned_keys() && !self.inside.contains(&act.first_key));
        self.kept.extend(acts);
    }

    /// Returns a sentence for each of the largest deletions that `is_near`. `flags` complete its command.
    pub(crate) fn describe(mut self, is_near: impl Fn(&Act) -> bool, flags: &str) -> Vec<String> {
        let open = self.open.take_if(|_| true);
        self.keep(open);
        let mut named = Largest::new(NAMED_MAX);
        named.extend(self.kept.into_acts().into_iter().filter(is_near));
        let omitted = named.omitted;
        let mut sentences = Vec::new();
        for act in named.into_acts() {
            let what = format!("{} in {}", act.describe(), act.revisions());
            if let Some(command) = act.undo_command() {
                sentences.push(format!(
                    "At the same time, somebody {what}. If that is part of the mistake, also run: {command}{flags}"
                ));
            }
        }
        if omitted > 0 {
            let prefix = surroundings(&self.inside).arguments();
            sentences.push(format!(
                "There were {omitted} more such deletions; `quoratectl history --prefix {prefix}` lists them."
            ));
        }
        sentences
    }
}

/// Returns true if two acts overlap, or follow each other within seconds.
pub(crate) fn are_near(a: &Act, b: &Act) -> bool {
    let (first, second) = match a.first_revision < b.first_revision {
        true => (a, b),
        false => (b, a),
    };
    follows_closely(second, first.last_revision, first.last_unix_ms)
}

/// Returns true if an act begins before a revision with its time, or right after it.
pub(crate) fn follows_closely(act: &Act, revision: i64, unix_ms: Option<u64>) -> bool {
    let times = unix_ms.zip(act.unix_ms);
    act.first_revision - 1 <= revision
        || times.is_some_and(|(end_ms, start_ms)| start_ms <= end_ms + DISTANCE_MS_MAX)
}
