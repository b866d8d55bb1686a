//! Recognizes a pass in which Kubernetes is emptying a namespace.
//!
//! Nothing stops a pass that has begun. If the namespace became active during it, a controller could replace a deleted object before
//! that comes back, such as a claim by an empty one. So an undo waits for the end of the pass, which is a write of the namespace.
//! It never waits while a pod is terminating: the volumes of that pod can still be saved.
use std::collections::BTreeSet;

use bytes::Bytes;
use quorate_insight::acts::Change;
use quorate_kubernetes::{Container, Identity, ObjectKey};

/// The progress of the deletion of one namespace.
#[derive(Default)]
pub(crate) struct Pass {
    is_terminating: bool,
    /// Revision in which the pass has last deleted an object, if that was after the last write of the namespace.
    last_deletion: Option<i64>,
    ending_pods: BTreeSet<Bytes>,
}

impl Pass {
    /// Takes in the next change of the namespace or of one of its objects.
    pub(crate) fn add(&mut self, object: ObjectKey<'_>, change: &Change) {
        let is_marked = change.is_part_of_deletion() && !change.is_deletion();
        if let Some(Container::Namespace(_)) = object.as_container() {
            self.is_terminating = is_marked;
            self.last_deletion = None;
        } else if object.resource == "pods" && is_marked {
            // A copy of the key lets go of the response that it came in.
            self.ending_pods
                .insert(Bytes::copy_from_slice(&change.kv.key));
        } else if object.resource == "pods" {
            self.ending_pods.remove(&change.kv.key);
        } else if self.is_terminating && change.begins_deletion() && had_no_owner(change) {
            self.last_deletion = Some(change.kv.mod_revision);
        }
    }

    /// Returns the revision of the last deletion, if an undo should wait for the end of the pass.
    pub(crate) fn progress(&self) -> Option<i64> {
        self.last_deletion.filter(|_| self.ending_pods.is_empty())
    }
}

/// The garbage collector deletes the objects with owners between two passes too.
fn had_no_owner(change: &Change) -> bool {
    let previous = change.previous.as_ref();
    let identity = previous.and_then(|kv| Identity::of(&kv.value));
    identity.is_some_and(|identity| identity.owners.is_empty())
}
