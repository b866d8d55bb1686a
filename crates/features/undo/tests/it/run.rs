//! Runs an undo of all keys, as `quoratectl` does.
use std::collections::{BTreeMap, BTreeSet};
use std::io::Cursor;
use std::pin::pin;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use quorate_insight::revisions::Revisions;
use quorate_insight::selection::Selection;
use quorate_undo::{
    Decision, DeletedKeys, Difference, Mistake, Observer, Options, Planner, TemporaryFile, Warning,
    apply, replace_pods,
};

use crate::memory::{Ended, Memory};

/// The arguments of an undo.
#[derive(Clone, Debug, Default)]
pub(crate) struct Undo {
    pub(crate) options: Options,
    pub(crate) until: Option<i64>,
    pub(crate) only_deleted: bool,
    pub(crate) only_changed: bool,
    pub(crate) except: Revisions,
    /// The keys whose deletions are undone, unless all are.
    pub(crate) selection: Option<Selection>,
}

/// All that an undo has told its user.
#[derive(Debug, Default)]
pub(crate) struct Told {
    pub(crate) preview: BTreeMap<Bytes, Decision>,
    pub(crate) warnings: BTreeSet<Warning>,
    pub(crate) revised: BTreeMap<Bytes, Decision>,
    /// False if it has ended with an error.
    pub(crate) has_finished: bool,
}

impl Told {
    pub(crate) fn is_left(&self, key: &Bytes) -> bool {
        let decision = self.revised.get(key).or(self.preview.get(key));
        matches!(decision, Some(Decision::Leave(_)))
    }
}

impl Observer for Told {
    fn written(&mut self, _: usize, _: i64) {}

    fn revised(&mut self, key: &[u8], decision: &Decision) {
        self.revised
            .insert(Bytes::copy_from_slice(key), decision.clone());
    }
}

fn file() -> Box<dyn TemporaryFile> {
    Box::new(Cursor::new(Vec::new()))
}

impl Undo {
    pub(crate) fn run(&self, memory: &Memory) -> Told {
        let mut told = Told::default();
        let context = &mut Context::from_waker(Waker::noop());
        let Poll::Ready(result) = pin!(self.plan_and_apply(memory, &mut told)).poll(context) else {
            panic!("the store never waits");
        };
        told.has_finished = result.is_ok();
        told
    }

    async fn plan_and_apply(&self, memory: &Memory, told: &mut Told) -> Result<(), Ended> {
        let mut list = |key: &[u8], decision: &Decision| {
            told.preview
                .insert(Bytes::copy_from_slice(key), decision.clone());
        };
        let mut planner = Planner::new(memory, &self.options, file());
        for difference in self.differences(memory) {
            planner.add(difference, &mut list).await?;
        }
        let mut plan = planner.finish(&mut list).await?;
        told.warnings.clone_from(&plan.warnings);
        apply(memory, &mut plan, told).await?;
        replace_pods(memory, plan, told).await
    }

    fn selection(&self) -> Selection {
        self.selection
            .clone()
            .unwrap_or(Selection::Prefix(Vec::new()))
    }

    pub(crate) fn deleted_keys(&self, memory: &Memory) -> DeletedKeys {
        let target = self.options.target;
        let mistake = Mistake {
            target,
            until: self.until,
            except: self.except.clone(),
        };
        let mut deleted = DeletedKeys::new(self.options.registry.clone(), mistake, file());
        let selection = self.selection();
        for change in &memory.data.borrow().history {
            if change.kv.mod_revision > target {
                deleted.add(&selection, change.clone()).unwrap();
            }
        }
        deleted
    }

    fn differences(&self, memory: &Memory) -> Vec<Difference> {
        let data = memory.data.borrow();
        let target = self.options.target;
        let mut deleted = self.deleted_keys(memory);
        let selection = self.selection();
        let old = data.at(target);
        let mistaken = data.at(self.until.unwrap_or(data.revision));
        let keys = BTreeSet::from_iter(data.history.iter().map(|change| change.kv.key.clone()));
        let compare = |key: Bytes| {
            let old = old.get(&key).filter(|_| selection.contains(&key)).cloned();
            let now = data.keys.get(&key).cloned();
            match self.only_deleted {
                false if self.only_changed => {
                    Difference::of_edit(key.clone(), old, mistaken.get(&key), now)
                }
                true => deleted.compare(key, old, now).unwrap(),
                false => Difference::of_changes(key.clone(), old, mistaken.get(&key), now),
            }
        };
        keys.into_iter().filter_map(compare).collect()
    }
}
