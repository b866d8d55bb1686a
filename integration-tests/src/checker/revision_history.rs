//! Changes of each revision, as the watches of all keys show them.

use std::collections::BTreeMap;

use super::linearizability::{Rule, Violations};
use super::record::{Event, KeyRange, Kv, Recording, Watch};
use super::state::{Change, State};

/// Change of a key, with its previous pair.
#[derive(Debug, Clone)]
pub(super) struct RevisionChange {
    pub(super) change: Change,
    pub(super) previous: Option<Kv>,
}

/// Changes of all revisions from 2 on, in order.
#[derive(Debug, Default)]
pub(super) struct RevisionHistory {
    revisions: Vec<Vec<RevisionChange>>,
}

/// Revision of an empty store. The first write gets the next one.
const EMPTY_STORE_REVISION: i64 = 1;

impl RevisionHistory {
    /// Combines the events of all watches of all keys.
    pub(super) fn new(watches: &[Watch], violations: &mut Violations) -> RevisionHistory {
        let mut seen: BTreeMap<i64, (usize, Vec<Change>)> = BTreeMap::new();
        for (number, watch) in watches.iter().enumerate() {
            if watch.range != KeyRange::all() {
                continue;
            }
            for (revision, changes) in by_revision(watch) {
                match seen.get(&revision) {
                    None => {
                        seen.insert(revision, (number, changes));
                    }
                    Some((other, first)) if *first != changes => violations.add(
                        Rule::Members,
                        format!(
                            "revision {revision} on member {} is {changes:?}, on member {} it is {first:?}",
                            watch.member, watches[*other].member
                        ),
                    ),
                    Some(_) => {}
                }
            }
        }
        RevisionHistory::until_first_gap(seen, violations)
    }

    fn until_first_gap(
        seen: BTreeMap<i64, (usize, Vec<Change>)>,
        violations: &mut Violations,
    ) -> RevisionHistory {
        let mut history = RevisionHistory::default();
        let mut state = State::default();
        for (revision, (_, changes)) in seen {
            let expected = history.last() + 1;
            if revision != expected {
                let text = format!("nobody saw revision {expected}, the next seen is {revision}");
                violations.add(Rule::Dense, text);
                // The revisions after a gap cannot be checked.
                break;
            }
            let steps = changes.into_iter().map(|change| {
                let previous = state.get(change.key()).cloned();
                state.apply(&change);
                RevisionChange { change, previous }
            });
            history.revisions.push(steps.collect());
        }
        history
    }

    /// Returns the last revision.
    pub(super) fn last(&self) -> i64 {
        EMPTY_STORE_REVISION
            + i64::try_from(self.revisions.len()).unwrap_or(i64::MAX - EMPTY_STORE_REVISION)
    }

    /// Returns the changes of a revision with the previous pairs. Empty if it does not exist.
    pub(super) fn at(&self, revision: i64) -> &[RevisionChange] {
        let place = usize::try_from(revision - EMPTY_STORE_REVISION - 1).ok();
        place
            .and_then(|place| self.revisions.get(place))
            .map_or(&[], Vec::as_slice)
    }

    /// Returns the changes of a revision.
    pub(super) fn changes(&self, revision: i64) -> impl Iterator<Item = &Change> {
        self.at(revision).iter().map(|step| &step.change)
    }

    /// Returns all revisions.
    pub(super) fn revisions(&self) -> impl Iterator<Item = i64> + use<> {
        EMPTY_STORE_REVISION + 1..=self.last()
    }
}

/// Returns all pairs at a revision in the order of their keys, or `None` if the watches have not reached it.
#[must_use]
pub fn state_at(recording: &Recording, revision: i64) -> Option<Vec<Kv>> {
    let history = RevisionHistory::new(&recording.watches, &mut Violations::default());
    let mut state = State::default();
    for earlier in history.revisions().take_while(|at| *at <= revision) {
        history
            .changes(earlier)
            .for_each(|change| state.apply(change));
    }
    (revision <= history.last()).then(|| state.range(&KeyRange::all()).cloned().collect())
}

/// Returns the change of an event, without the previous pair.
pub(super) fn change_of(event: &Event) -> Change {
    if event.is_put {
        Change::Put(event.kv.clone())
    } else {
        Change::Delete(event.kv.key.clone())
    }
}

fn by_revision(watch: &Watch) -> BTreeMap<i64, Vec<Change>> {
    let mut revisions: BTreeMap<i64, Vec<Change>> = BTreeMap::new();
    for event in watch.messages.iter().flat_map(|message| &message.events) {
        let changes = revisions.entry(event.kv.modified).or_default();
        changes.push(change_of(event));
    }
    revisions
}
