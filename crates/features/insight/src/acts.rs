//! Joins changes of keys into the acts that people remember, such as the deletion of a namespace.
//!
//! Each revision belongs to one act. The first of these rules that applies finds it:
//!
//! | a change that | belongs to |
//! |---|---|
//! | is in a terminating namespace or definition | the deletion of that |
//! | ends an object that was marked, or one whose owner was deleted | that deletion |
//! | comes right after another one of the same user in the same area | the act of that |
//!
//! An area is a namespace of Kubernetes, a resource outside the namespaces, or else the first segment of the keys. Revisions that delete
//! several keys join only each other, and so do the deletions by controllers. So no routine becomes part of a person's act.
mod act;
mod change;
mod follower;
mod runs;
mod scope;

use std::collections::BTreeMap;

use quorate_kubernetes::{Container, Registry};

use self::runs::Runs;
use self::scope::{Scope, first_segment, parent_of};
use crate::selection::Selection;
use crate::users::User;

pub use self::act::{Act, Kind, Largest};
pub use self::change::{Before, Change, Step, hash_of};
pub use self::follower::{Follower, Moment};

/// Number of keys from which an act is large. It is also large if it has at least half of the keys.
pub const LARGE_KEYS: usize = 100;
/// Longest pause between the requests of an act.
const PAUSE_MS_MAX: u64 = 5_000;
/// Longest pause before a controller reacts to a deletion. A pod has 30 s to end.
pub const REACTION_MS_MAX: u64 = 60_000;
/// Longest act outside a namespace or a definition. Steady changes are divided by it.
const LENGTH_MS_MAX: u64 = 600_000;
/// Most acts that are followed at once, and most objects whose act is remembered.
const OPEN_MAX: usize = 1_024;
const OBJECTS_MAX: usize = 65_536;

/// The acts of one kind that may still grow. Each is known by its first revision.
#[derive(Debug)]
pub struct Acts {
    kind: Kind,
    registry: Registry,
    /// The keys whose changes are added.
    within: Selection,
    open: BTreeMap<i64, (Act, Scope)>,
    /// The newest act in each area of each actor.
    newest: BTreeMap<(Area, Actor), i64>,
    terminating: BTreeMap<Container, i64>,
    /// The act of each object, by the hash of its UID.
    objects: BTreeMap<u64, i64>,
    runs: Runs,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Area {
    Namespace(Container),
    Prefix(Vec<u8>),
    /// The revisions that delete several keys, of which the first has this prefix.
    Bulk(Vec<u8>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Actor {
    User(User),
    Controllers,
}

impl Acts {
    /// Begins without acts. The keys of `registry` are those of Kubernetes, and all changes of those `within` will be added.
    #[must_use]
    pub fn new(kind: Kind, registry: Registry, within: Selection) -> Self {
        Self {
            kind,
            registry,
            within,
            open: BTreeMap::new(),
            newest: BTreeMap::new(),
            terminating: BTreeMap::new(),
            objects: BTreeMap::new(),
            runs: Runs::default(),
        }
    }

    /// Takes in the next change, in the order of their revisions. Returns the acts that it no longer follows.
    pub fn add(&mut self, change: &Change) -> Vec<Act> {
        if let Some(step) = change.step(self.kind, &self.registry) {
            return self.add_step(&step);
        }
        let object = self.registry.parse(&change.kv.key);
        if let Some(intact) = object.and_then(|object| object.as_container()) {
            self.terminating.remove(&intact);
        }
        Vec::new()
    }

    /// Works like [`Self::add`] for a change whose values are not at hand.
    pub fn add_step(&mut self, step: &Step) -> Vec<Act> {
        let id = self.act_of(step).unwrap_or_else(|| self.begin(step));
        self.runs.add(id, step, &self.registry);
        if self.objects.len() >= OBJECTS_MAX {
            self.objects.clear();
        }
        let is_known = step
            .uid
            .is_some_and(|uid| self.objects.insert(uid, id) == Some(id));
        let container = self.container_of(step);
        if let Some((act, scope)) = self.open.get_mut(&id) {
            act.add(step, is_known);
            scope.add(&step.key, &self.registry);
            if let Some(container) = container.filter(|own| act.container.as_ref() == Some(own))
                && step.is_deletion
            {
                act.end_revision = Some(step.revision);
                self.terminating.remove(&container);
            }
        }
        if self.open.len() < OPEN_MAX {
            return Vec::new();
        }
        let age = |act: &Act| (!act.is_finished(), act.last_revision);
        let mut ages = Vec::from_iter(self.open.values().map(|(act, _)| age(act)));
        ages.sort_unstable();
        self.take_if(|act| act.first_revision != id && age(act) < ages[OPEN_MAX / 2])
    }

    /// Returns false if the version before a deletion is not worth a read, because its act is large already.
    fn needs_previous(&self, step: &Step) -> bool {
        let act = self.act_of(step).and_then(|id| self.open.get(&id));
        act.is_none_or(|(act, _)| act.unowned_keys < LARGE_KEYS as u64)
    }

    /// Returns the acts that have grown since a revision.
    pub fn grown_since(&self, revision: i64) -> impl Iterator<Item = Act> {
        let open = self.open.values();
        open.filter(move |(act, _)| act.last_revision >= revision)
            .map(|(act, scope)| self.complete(act.clone(), scope))
    }

    /// Removes and returns the acts for which `has_ended` is true, the oldest first.
    pub fn take_if(&mut self, has_ended: impl Fn(&Act) -> bool) -> Vec<Act> {
        let ended = Vec::from_iter(self.open.extract_if(.., |_, (act, _)| has_ended(act)));
        if !ended.is_empty() {
            self.newest.retain(|_, id| self.open.contains_key(id));
            self.terminating.retain(|_, id| self.open.contains_key(id));
        }
        if self.open.is_empty() {
            self.objects.clear();
        }
        let complete = |(_, (act, scope))| self.complete(act, &scope);
        ended.into_iter().map(complete).collect()
    }

    /// Adds the keys and the revisions that select exactly an act.
    fn complete(&self, mut act: Act, scope: &Scope) -> Act {
        if let Some(container) = &act.container {
            act.selection = Selection::Container(self.registry.clone(), container.clone());
            return act;
        }
        act.selection = scope.selection(&self.registry, &self.within);
        act.others = self.runs.of_others(&act);
        act
    }

    /// Returns the act that a step goes on with.
    fn act_of(&self, step: &Step) -> Option<i64> {
        if let Some(id) = self.runs.act_of(step.revision) {
            return Some(id);
        }
        if let Some(container) = self.container_of(step) {
            let running = self.terminating.get(&container).copied();
            return running.filter(|_| step.before != Before::Intact);
        }
        if self.kind == Kind::Deletion
            && !step.is_bulk
            && let Some(id) = self.cause_of(step)
        {
            return Some(id);
        }
        let id = *self.newest.get(&self.group_of(step))?;
        let (act, _) = self.open.get(&id)?;
        let now_ms = step.unix_ms?;
        let is_close = now_ms.saturating_sub(act.last_unix_ms?) <= PAUSE_MS_MAX
            && now_ms.saturating_sub(act.unix_ms?) <= LENGTH_MS_MAX;
        is_close.then_some(id)
    }

    /// Returns the deletion to which a step is a reaction of Kubernetes.
    fn cause_of(&self, step: &Step) -> Option<i64> {
        let object = self.registry.parse(&step.key)?;
        let mut containers = object.definition().into_iter().chain(object.namespace());
        if let Some(id) = containers.find_map(|container| self.terminating.get(&container)) {
            return Some(*id);
        }
        let act_of = |uid: &u64| Some(&self.open.get(self.objects.get(uid)?)?.0);
        let is_recent = |act: &&Act| match (act.last_unix_ms, step.unix_ms) {
            (Some(last_ms), Some(now_ms)) => now_ms.saturating_sub(last_ms) <= REACTION_MS_MAX,
            _ => true,
        };
        let marked = step.uid.filter(|_| step.before == Before::Terminating);
        let own = marked.as_ref().and_then(act_of);
        let cause = own.or_else(|| step.owners.iter().filter_map(act_of).find(is_recent))?;
        Some(cause.first_revision)
    }

    /// Returns the namespace or the definition whose deletion by Kubernetes a step marks or ends.
    fn container_of(&self, step: &Step) -> Option<Container> {
        let is_unmarked = step.is_deletion && step.before == Before::Intact;
        if self.kind != Kind::Deletion || step.is_bulk || is_unmarked {
            return None;
        }
        self.registry.parse(&step.key)?.as_container()
    }

    fn group_of(&self, step: &Step) -> (Area, Actor) {
        let key = &step.key[..];
        let area = match (self.kind, self.registry.parse(key)) {
            (Kind::Change, None) => Area::Prefix(parent_of(key).to_vec()),
            (Kind::Deletion, _) if step.is_bulk => Area::Bulk(first_segment(key).to_vec()),
            (_, None) => Area::Prefix(first_segment(key).to_vec()),
            (_, Some(object)) => match object.namespace() {
                Some(namespace) => Area::Namespace(namespace),
                None => Area::Prefix(self.registry.prefix_of(object.resource).into()),
            },
        };
        let is_reaction = !step.owners.is_empty() || step.before == Before::Terminating;
        match is_reaction && !step.is_bulk {
            true => (area, Actor::Controllers),
            false => (area, Actor::User(step.user)),
        }
    }

    /// Opens an empty act for a step.
    fn begin(&mut self, step: &Step) -> i64 {
        let id = step.revision;
        let container = self.container_of(step);
        match &container {
            Some(container) => self.terminating.insert(container.clone(), id),
            None => self.newest.insert(self.group_of(step), id),
        };
        let scope = Scope::new(&step.key, &self.registry);
        self.open
            .insert(id, (Act::new(self.kind, step, container), scope));
        id
    }
}

#[cfg(test)]
mod tests;
