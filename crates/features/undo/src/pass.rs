//! Follows the passes in which Kubernetes empties namespaces.
//!
//! Nothing stops a pass that has begun. If the namespace became active during it, a controller could replace a deleted object before
//! that comes back, such as a claim by an empty one. So an undo waits for the end of the pass, which is a write of the namespace.
//! It never waits while a pod of such a namespace is terminating: the volumes of that pod can still be saved.
use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_insight::acts::Change;
use quorate_kubernetes::{Container, Identity, ObjectKey};

/// The progress of the passes that an undo should wait for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PassProgress {
    /// Revision in which any pass has last deleted an object.
    pub last_deletion: Option<i64>,
    /// True if a pass has not ended.
    pub is_running: bool,
}

/// The deletions of the selected namespaces.
#[derive(Default)]
pub(crate) struct Passes(BTreeMap<Container, Namespace>);

#[derive(Default)]
struct Namespace {
    is_terminating: bool,
    progress: PassProgress,
    ending_pods: BTreeSet<Bytes>,
    /// The pods whose deletion began while it was terminating, and that are not back.
    lost_pods: BTreeSet<Bytes>,
}

impl Passes {
    /// Takes in the next change of a selected object.
    pub(crate) fn add(&mut self, object: ObjectKey<'_>, change: &Change) {
        if let Some(own @ Container::Namespace(_)) = object.as_container() {
            self.0.entry(own).or_default().add_own(change);
        } else if let Some(namespace) = object.namespace() {
            let namespace = self.0.entry(namespace).or_default();
            match object.resource {
                "pods" => namespace.add_pod(change),
                _ => namespace.add_other(change),
            }
        }
    }

    /// Returns the progress of all passes, or none while a pod of a terminating namespace is terminating.
    pub(crate) fn progress(&self) -> PassProgress {
        let has_ending_pod = |one: &Namespace| one.is_terminating && !one.ending_pods.is_empty();
        if self.0.values().any(has_ending_pod) {
            return PassProgress::default();
        }
        let all = || self.0.values().map(|namespace| namespace.progress);
        PassProgress {
            last_deletion: all().filter_map(|one| one.last_deletion).max(),
            is_running: all().any(|one| one.is_running),
        }
    }

    /// Returns true if a pod was deleted with its namespace, whose deletion was then stopped.
    pub(crate) fn is_of_stopped_namespace(&self, pod: ObjectKey<'_>, key: &[u8]) -> bool {
        let namespace = pod.namespace().and_then(|namespace| self.0.get(&namespace));
        namespace.is_some_and(|one| !one.is_terminating && one.lost_pods.contains(key))
    }
}

impl Namespace {
    fn add_own(&mut self, change: &Change) {
        self.is_terminating = is_marked(change);
        self.progress.is_running = false;
        if change.is_deletion() {
            self.lost_pods.clear();
        }
    }

    fn add_pod(&mut self, change: &Change) {
        // A copy of the key lets go of the response that it came in.
        let key = Bytes::copy_from_slice(&change.kv.key);
        if !change.is_part_of_deletion() {
            self.lost_pods.remove(&key);
        } else if self.is_terminating && change.begins_deletion() {
            self.lost_pods.insert(key.clone());
        }
        if is_marked(change) {
            self.ending_pods.insert(key);
        } else {
            self.ending_pods.remove(&key);
        }
    }

    fn add_other(&mut self, change: &Change) {
        let is_of_pass = || self.progress.is_running || had_no_owner(change);
        if self.is_terminating && change.begins_deletion() && is_of_pass() {
            self.progress = PassProgress {
                last_deletion: Some(change.kv.mod_revision),
                is_running: true,
            };
        }
    }
}

fn is_marked(change: &Change) -> bool {
    change.is_part_of_deletion() && !change.is_deletion()
}

/// The garbage collector deletes the objects with owners between two passes too.
fn had_no_owner(change: &Change) -> bool {
    let previous = change.previous.as_ref();
    let identity = previous.and_then(|kv| Identity::of(&kv.value));
    identity.is_some_and(|identity| identity.owners.is_empty())
}
