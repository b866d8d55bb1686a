//! The order in which old objects are written while the controllers run.
//!
//! | a controller that sees | reacts by | so |
//! |---|---|---|
//! | an object without its owner | deleting it | owners come first |
//! | an owner without its dependents | creating new ones | both are in one transaction, as far as they fit |
//!
//! The API server creates nothing in a missing namespace. So a namespace that must be created comes last, and there is time to let the
//! controllers see each owner before its dependents.
//!
//! Elsewhere, the garbage collector may see a dependent first, and remember that its owner was deleted. Such objects are written again.

use std::collections::{BTreeMap, BTreeSet};

use crate::{Container, Identity, Registry};

/// Longest chain of owners that is followed. It also ends a cycle.
const DEPTH_MAX: usize = 16;

/// The ConfigMap that a controller creates in each namespace as soon as that is active.
const ROOT_CA: &str = "kube-root-ca.crt";

/// An object that is written or deleted.
#[derive(Clone, Debug)]
pub struct Written {
    role: Role,
    namespace: Option<Container>,
    identity: Identity,
    is_pod: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Role {
    /// Other objects need it, although it does not own them.
    Precondition,
    /// A namespace that does not exist now.
    MissingNamespace(Container),
    Ordinary,
}

/// A step of the writing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Write the objects at these positions, in one transaction if they fit.
    Objects(Vec<usize>),
    /// Write the keys that have no [`Written`]. They may be encrypted objects with owners.
    OtherKeys,
    /// Give the controllers time to see what has been written.
    Pause,
}

impl Written {
    /// Describes the write of a key. `value` is its old value, or else the one that is deleted. Returns `None` if it shows no order.
    pub fn of(registry: &Registry, key: &[u8], value: &[u8], is_created: bool) -> Option<Self> {
        let object = registry.parse(key);
        let is_account = object.is_some_and(|object| object.resource == "serviceaccounts");
        let is_root_ca =
            object.is_some_and(|object| (object.resource, object.name) == ("configmaps", ROOT_CA));
        let role = match object.and_then(|object| object.as_container()) {
            Some(namespace @ Container::Namespace(_)) if is_created => {
                Role::MissingNamespace(namespace)
            }
            Some(_) => Role::Precondition,
            // The token controller deletes the Secrets of a missing account.
            None if is_account || is_root_ca => Role::Precondition,
            None => Role::Ordinary,
        };
        let identity = Identity::of(value);
        if identity.is_none() && role == Role::Ordinary {
            return None;
        }
        Some(Self {
            role,
            namespace: object.and_then(|object| object.namespace()),
            identity: identity.unwrap_or_default(),
            is_pod: object.is_some_and(|object| object.resource == "pods"),
        })
    }

    /// Returns true if the garbage collector may delete it, and no equal object would take its place.
    pub fn may_be_collected(&self) -> bool {
        !self.identity.owners.is_empty() && !self.is_pod
    }
}

/// Returns the steps that write each of the `objects` once.
pub fn order(objects: &[Written]) -> Vec<Step> {
    let missing = BTreeSet::from_iter(objects.iter().filter_map(|object| match &object.role {
        Role::MissingNamespace(namespace) => Some(namespace),
        _ => None,
    }));
    let uids = objects.iter().map(|object| &*object.identity.uid);
    let positions = BTreeMap::from_iter(uids.zip(0..));
    let mut preconditions = Vec::new();
    let mut families = BTreeMap::<usize, Vec<(usize, usize)>>::new();
    let mut generations = BTreeMap::<usize, Vec<usize>>::new();
    let mut namespaces = Vec::new();
    for (position, object) in objects.iter().enumerate() {
        let (root, depth) = find_root(objects, &positions, position);
        let namespace = object.namespace.as_ref();
        let is_protected = namespace.is_some_and(|namespace| missing.contains(namespace));
        match object.role {
            Role::MissingNamespace(_) => namespaces.push(position),
            Role::Precondition if depth == 0 => preconditions.push(position),
            _ if is_protected => generations.entry(depth).or_default().push(position),
            _ => families.entry(root).or_default().push((depth, position)),
        }
    }
    let mut steps = Vec::new();
    if !preconditions.is_empty() {
        steps.extend([Step::Objects(preconditions), Step::Pause]);
    }
    for mut family in families.into_values() {
        family.sort_unstable();
        let members = family.into_iter().map(|(_, position)| position);
        steps.push(Step::Objects(members.collect()));
    }
    for generation in generations.into_values() {
        steps.extend([Step::Objects(generation), Step::Pause]);
    }
    steps.push(Step::OtherKeys);
    if !namespaces.is_empty() {
        steps.extend([Step::Pause, Step::Objects(namespaces)]);
    }
    steps
}

/// Follows the owners of an object among the `objects`. Returns the position of the last one, and their number.
fn find_root(
    objects: &[Written],
    positions: &BTreeMap<&str, usize>,
    mut position: usize,
) -> (usize, usize) {
    for depth in 0..DEPTH_MAX {
        let mut owners = objects[position].identity.owners.iter();
        match owners.find_map(|uid| positions.get(&**uid)) {
            Some(owner) => position = *owner,
            None => return (position, depth),
        }
    }
    (position, DEPTH_MAX)
}

#[cfg(test)]
mod tests {
    use super::Step::{Objects, OtherKeys, Pause};
    use super::*;

    /// Returns the steps that create objects, each with its path and that of its owner. The path is also the UID.
    fn steps(objects: &[(&str, &str)]) -> Vec<Step> {
        let written = |(path, owner): &(&str, &str)| {
            let value = format!(
                r#"{{"metadata":{{"uid":"{path}","ownerReferences":[{{"uid":"{owner}"}}]}}}}"#
            );
            let key = format!("/registry/{path}");
            Written::of(&Registry::default(), key.as_bytes(), value.as_bytes(), true).unwrap()
        };
        order(&Vec::from_iter(objects.iter().map(written)))
    }

    const WORKLOAD: [(&str, &str); 4] = [
        ("deployments/n/d", ""),
        ("pods/n/p", "replicasets/n/r"),
        ("replicasets/n/r", "deployments/n/d"),
        ("secrets/n/s", ""),
    ];

    #[test]
    fn owner_shares_a_transaction_with_its_dependents() {
        let expected = [Objects(vec![0, 2, 1]), Objects(vec![3]), OtherKeys];
        assert_eq!(steps(&WORKLOAD), expected);
    }

    #[test]
    fn missing_namespace_comes_after_all_generations() {
        let mut objects = WORKLOAD.to_vec();
        objects.extend([("namespaces/n", ""), ("serviceaccounts/n/default", "")]);
        let mut steps = steps(&objects);
        assert_eq!(steps.iter().filter(|step| **step == Pause).count(), 5);
        steps.retain(|step| *step != Pause);
        let [account, owners, sets, pods, namespace] =
            [&[5][..], &[0, 3], &[2], &[1], &[4]].map(|positions| Objects(positions.to_vec()));
        assert_eq!(steps, [account, owners, sets, pods, OtherKeys, namespace]);
    }

    #[test]
    fn cycle_of_owners_ends() {
        let steps = steps(&[("pods/n/a", "pods/n/b"), ("pods/n/b", "pods/n/a")]);
        assert_eq!(steps, [Objects(vec![0]), Objects(vec![1]), OtherKeys]);
    }
}
