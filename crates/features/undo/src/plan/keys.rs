//! The rules that need only the versions of one key. The first one that applies decides.
//!
//! | the key | is |
//! |---|---|
//! | is derived by a controller of Kubernetes | skipped |
//! | would get or lose a lease | skipped, or left if its old version is data |
//! | belongs to another object of Kubernetes now | left |
//! | is a pod that the mistake has begun to delete | created once it is gone, because its end cannot be stopped |
//! | was changed after the mistake | left |
//! | would be deleted past its finalizers | left |
use quorate_kubernetes::{Container, Identity, Origin, Registry};
use quorate_proto::mvccpb::KeyValue;

use crate::difference::{Later, is_displaced, is_opaque};
use crate::{Decision, Difference, Options, Reason};

/// Returns the origin of an object. `stopped` has the namespaces whose running deletion the undo stops.
pub(super) fn origin_of(
    registry: &Registry,
    difference: &Difference,
    stopped: &[Container],
) -> Origin {
    let kv = difference.either();
    let pod = registry.parse(&kv.key).filter(|key| key.resource == "pods");
    let namespace = pod.and_then(|pod| pod.namespace());
    let is_stopped = namespace.is_some_and(|own| stopped.contains(&own));
    match registry.origin(&kv.key, &kv.value) {
        // The controller has tried to replace the pod while that was forbidden, and now waits to see one.
        Origin::Derived if is_stopped || difference.is_missed => Origin::Substitutable,
        origin => origin,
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
    let object = options.registry.parse(&difference.key);
    let is_claim = object.is_some_and(|object| object.resource == "persistentvolumeclaims");
    let is_pod = object.is_some_and(|object| object.resource == "pods");
    // Other programs store JSON with a UID too.
    let may_be_object = object.is_some() || !difference.either().value.starts_with(b"{");
    let reason = match (old, now) {
        (Some(old), Some(now)) if is_opaque(old) && is_displaced(old, now) => {
            Reason::MayBeDisplaced
        }
        (Some(old), Some(now)) if is_claim && is_displaced(old, now) => Reason::ClaimIsDisplaced,
        (Some(old), Some(now)) if may_be_object && is_displaced(old, now) => Reason::Displaced,
        _ if is_pod && difference.is_ending => return Decision::Create,
        _ if difference.later == Later::Changed => Reason::ChangedLater,
        _ if difference.later == Later::DeletedAgain => Reason::DeletedAgain,
        (None, Some(now)) if may_be_object && may_have_finalizers(&options.registry, now) => {
            Reason::HasFinalizers
        }
        (None, _) => return Decision::Delete,
        (Some(_), Some(_)) => return Decision::Change,
        (Some(_), None) => return Decision::Create,
    };
    Decision::leave(origin, reason)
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
