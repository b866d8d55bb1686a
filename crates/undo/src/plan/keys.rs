//! The rules that need only the versions of one key. The first one that applies decides.
//!
//! | the key | is |
//! |---|---|
//! | is derived by a controller of Kubernetes | skipped |
//! | would get or lose a lease | skipped, or left if its old version is data |
//! | belongs to another object of Kubernetes now | left |
//! | was changed after the mistake | left |
//! | would be deleted past its finalizers | left |
use quorate_kubernetes::{Container, Content, Identity, Registry, is_of_endpoints_controller};
use quorate_proto::mvccpb::KeyValue;

use crate::difference::{Later, is_displaced, is_opaque};
use crate::{Decision, Difference, Options, Reason};

/// The way in which Kubernetes replaces a missing object.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    /// It does not: the object holds data.
    Data,
    /// A controller creates an equal one, but a rollout or a token may need the old one. The old one comes back unless it has a substitute.
    Substitutable,
    /// A controller creates a new one, and the old one describes something that no longer exists.
    Derived,
}

impl Origin {
    /// Returns the origin of an object. `stopped` has the namespaces whose running deletion the undo stops.
    pub(super) fn of(registry: &Registry, kv: &KeyValue, stopped: &[Container]) -> Self {
        let Some(key) = registry.parse(&kv.key) else {
            return Self::Data;
        };
        let Some(identity) = Identity::of(&kv.value) else {
            return Self::Data;
        };
        let is_empty = || Content::of(&kv.value).is_some_and(|content| content.is_empty());
        let is_stopped = key
            .namespace()
            .is_some_and(|namespace| stopped.contains(&namespace));
        match (key.resource, key.name) {
            // The controller has tried to replace the pod while that was forbidden, and now waits to see one.
            ("pods", _) if identity.has_controller && is_stopped => Self::Substitutable,
            ("leases", _) | ("configmaps", "kube-root-ca.crt") => Self::Derived,
            ("pods" | "endpointslices", _) if identity.has_controller => Self::Derived,
            ("replicasets" | "controllerrevisions", _) if identity.has_controller => {
                Self::Substitutable
            }
            ("serviceaccounts", "default") if is_empty() => Self::Substitutable,
            ("services/endpoints", _) if is_of_endpoints_controller(&kv.value) => {
                Self::Substitutable
            }
            _ => Self::Data,
        }
    }
}

pub(super) fn decide(options: &Options, difference: &Difference, origin: Origin) -> Decision {
    let old = difference.old.as_ref();
    let now = difference.now.as_ref();
    if origin == Origin::Derived {
        return Decision::SkipDerived;
    }
    let lease = |kv: Option<&KeyValue>| kv.map_or(0, |kv| kv.lease);
    let is_untouched = difference.later == Later::Untouched;
    let has_lease = lease(old) != 0 || lease(now) != 0;
    let keeps_lease = lease(old) == lease(now) && is_untouched;
    if has_lease && !keeps_lease && !options.with_leases {
        return match old {
            Some(old) if old.lease == 0 => Decision::Leave(Reason::HasLease),
            _ => Decision::SkipLeased,
        };
    }
    // Other programs store JSON with a UID too.
    let may_be_object = options.registry.parse(&difference.key).is_some()
        || !difference.either().value.starts_with(b"{");
    let reason = match (old, now) {
        (Some(old), Some(now)) if is_opaque(old) && is_displaced(old, now) => {
            Reason::MayBeDisplaced
        }
        (Some(old), Some(now)) if may_be_object && is_displaced(old, now) => Reason::Displaced,
        _ if difference.later == Later::Changed => Reason::ChangedLater,
        _ if difference.later == Later::DeletedAgain => Reason::DeletedAgain,
        (None, Some(now)) if may_be_object && may_have_finalizers(&options.registry, now) => {
            Reason::HasFinalizers
        }
        (None, _) => return Decision::Delete,
        (Some(_), Some(_)) => return Decision::Change,
        (Some(_), None) => return Decision::Create,
    };
    match origin {
        Origin::Substitutable => Decision::SkipDerived,
        _ => Decision::Leave(reason),
    }
}

/// Returns true if Kubernetes may do more for the deletion of an object than to delete its key.
fn may_have_finalizers(registry: &Registry, kv: &KeyValue) -> bool {
    let Some(identity) = Identity::of(&kv.value) else {
        return is_opaque(kv);
    };
    let is_container = registry
        .parse(&kv.key)
        .is_some_and(|key| key.as_container().is_some());
    identity.has_finalizers || is_container
}
