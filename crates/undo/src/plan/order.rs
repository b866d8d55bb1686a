//! The order in which objects are written while the controllers of Kubernetes run. They get time to see each step.
//!
//! 1. Definitions, service accounts, and namespaces that exist.
//! 2. Owners before their dependents, which the garbage collector would delete otherwise.
//! 3. Objects whose owners cannot be read.
//! 4. Missing namespaces. Until then, no controller can create a substitute in them.
use std::collections::BTreeMap;

use super::Object;

/// Longest chain of owners that is followed. It also ends a cycle.
const DEPTH_MAX: usize = 16;

/// The indexes of objects that need not wait for each other.
pub(crate) type Step = Vec<usize>;

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    Precondition,
    /// The length of its longest chain of owners among the objects.
    Generation(usize),
    Opaque,
    MissingNamespace,
}

/// Returns the steps that write each of the `objects` once.
pub(crate) fn order(objects: &[Object]) -> Vec<Step> {
    let depths = depths(objects);
    let mut steps = BTreeMap::<Rank, Step>::new();
    for (index, object) in objects.iter().enumerate() {
        let depth = object
            .identity
            .as_ref()
            .map(|identity| depths[&*identity.uid]);
        let rank = match depth {
            _ if object.is_missing_namespace => Rank::MissingNamespace,
            None | Some(0) if object.is_precondition => Rank::Precondition,
            Some(depth) => Rank::Generation(depth),
            None => Rank::Opaque,
        };
        steps.entry(rank).or_default().push(index);
    }
    steps.into_values().collect()
}

/// Returns the length of the longest chain of owners for each UID.
fn depths(objects: &[Object]) -> BTreeMap<&str, usize> {
    let identities = || objects.iter().filter_map(|object| object.identity.as_ref());
    let mut depths = BTreeMap::from_iter(identities().map(|identity| (&*identity.uid, 0)));
    for depth in 0..DEPTH_MAX {
        let is_at_depth = |owner: &String| depths.get(&**owner) == Some(&depth);
        let deeper = identities().filter(|identity| identity.owners.iter().any(is_at_depth));
        for identity in Vec::from_iter(deeper) {
            depths.insert(&identity.uid, depth + 1);
        }
    }
    depths
}
