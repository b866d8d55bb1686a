//! Remembers which act the newest revisions belong to, so that a command can leave out those of the others.
use std::collections::VecDeque;

use quorate_kubernetes::Registry;

use super::scope::Scope;
use super::{Act, Step};
use crate::revisions::Revisions;

const RUNS_MAX: usize = 8_192;

/// Steps of one act, between which no other act has any.
#[derive(Debug)]
struct Run {
    act: i64,
    first: i64,
    last: i64,
    scope: Scope,
}

/// The newest runs, the oldest first.
#[derive(Debug, Default)]
pub(super) struct Runs(VecDeque<Run>);

impl Runs {
    /// Takes in a step of the act with the first revision `act`.
    pub(super) fn add(&mut self, act: i64, step: &Step, registry: &Registry) {
        if let Some(run) = self.0.back_mut().filter(|run| run.act == act) {
            run.last = step.revision;
            return run.scope.add(&step.key, registry);
        }
        if self.0.len() >= RUNS_MAX {
            self.0.pop_front();
        }
        self.0.push_back(Run {
            act,
            first: step.revision,
            last: step.revision,
            scope: Scope::new(&step.key, registry),
        });
    }

    /// Returns the act of the last step, if that is in this revision.
    pub(super) fn act_of(&self, revision: i64) -> Option<i64> {
        let run = self.0.back().filter(|run| run.last == revision)?;
        Some(run.act)
    }

    /// Returns the revisions during an act in which others may have changed keys of its selection. `None` if they are forgotten.
    pub(super) fn of_others(&self, act: &Act) -> Option<Revisions> {
        let mut others = Revisions::default();
        if act.first_revision == act.last_revision {
            return Some(others);
        }
        let own = |run: &Run| run.first.cmp(&act.first_revision);
        let start = self.0.binary_search_by(own).ok()?;
        let during = self.0.range(start..);
        for run in during.take_while(|run| run.first < act.last_revision) {
            if run.act != act.first_revision && run.scope.may_overlap(&act.selection) {
                others.push(run.first..=run.last);
            }
        }
        Some(others)
    }
}
