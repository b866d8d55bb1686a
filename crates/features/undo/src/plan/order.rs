//! The order in which objects are written while the controllers of Kubernetes run. They get time to see each step.
//!
//! | a controller that sees | reacts by | so |
//! |---|---|---|
//! | an object without its owner | deleting it | owners come first |
//! | an owner without its dependents | creating new ones | these follow it at once |
//!
//! The API server creates nothing in a missing namespace. So that comes last, and each generation in it gets a step of its own. A
//! terminating one cannot wait, because its controller would delete the objects again. Only accounts and claims precede it.
use std::collections::{BTreeMap, BTreeSet};

use quorate_kubernetes::Container;

use super::Object;
use super::objects::Role;

/// Longest chain of owners that is followed. It also ends a cycle.
const DEPTH_MAX: usize = 16;

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Step {
    Preconditions,
    /// The objects outside the missing namespaces.
    Families,
    /// The objects in these that have so many owners above them.
    Generation(usize),
    MissingNamespaces,
}

/// Returns the steps that write each of the `objects` once, each as the indexes of its objects in their order. `stopped` has the
/// namespaces whose running deletion they stop.
pub(crate) fn order(objects: &[Object], stopped: &[Container]) -> Vec<Vec<usize>> {
    let mut missing = BTreeSet::new();
    let mut indexes = BTreeMap::new();
    for (index, object) in objects.iter().enumerate() {
        if let Role::MissingNamespace(namespace) = &object.role {
            missing.insert(namespace);
        }
        if let Some(identity) = &object.identity {
            indexes.insert(&*identity.uid, index);
        }
    }
    let mut steps = BTreeMap::<Step, Vec<_>>::new();
    for (index, object) in objects.iter().enumerate() {
        // An object whose owners cannot be read comes after all that may be among them.
        let (root, depth) = match object.identity {
            Some(_) => find_root(objects, &indexes, index),
            None => (usize::MAX, DEPTH_MAX),
        };
        let is_unowned = depth == 0 || object.identity.is_none();
        let namespace = object.namespace.as_ref();
        let is_protected = namespace.is_some_and(|own| missing.contains(own));
        let is_stopped = namespace.is_some_and(|own| stopped.contains(own));
        let (step, place) = match object.role {
            Role::MissingNamespace(_) => (Step::MissingNamespaces, (0, 0)),
            // A controller creates the default account as soon as its namespace is active.
            Role::Account if is_unowned => (Step::Preconditions, (0, 0)),
            Role::Claim if is_unowned && is_stopped => (Step::Preconditions, (0, 0)),
            Role::Container if is_unowned => (Step::Preconditions, (1, 0)),
            _ if is_protected => (Step::Generation(depth), (0, 0)),
            _ => (Step::Families, (root, depth)),
        };
        steps.entry(step).or_default().push((place, index));
    }
    let sorted = |mut step: Vec<((usize, usize), usize)>| {
        step.sort_unstable();
        step.into_iter().map(|(_, index)| index).collect()
    };
    steps.into_values().map(sorted).collect()
}

/// Follows the owners of an object among the `objects`. Returns the index of the last one, and their number.
fn find_root(
    objects: &[Object],
    indexes: &BTreeMap<&str, usize>,
    mut index: usize,
) -> (usize, usize) {
    for depth in 0..DEPTH_MAX {
        let mut owners = objects[index]
            .identity
            .iter()
            .flat_map(|identity| &identity.owners);
        match owners.find_map(|uid| indexes.get(&**uid)) {
            Some(owner) => index = *owner,
            None => return (index, depth),
        }
    }
    (index, DEPTH_MAX)
}
