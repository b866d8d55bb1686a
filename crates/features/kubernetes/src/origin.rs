//! Tells the objects that hold data from those that controllers make.

use crate::content::{Content, has_mark};
use crate::{Identity, Registry};

/// The way in which Kubernetes replaces a missing object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// It does not: the object holds data.
    Data,
    /// A controller creates an equal one, but a rollout or a token may need the old one.
    Substitutable,
    /// A controller creates a new one, and the old one describes something that no longer exists.
    Derived,
}

/// Returns true for a pod whose end its Job has yet to count. The Job takes its deletion for a failure.
pub fn is_tracked_by_job(pod: &[u8]) -> bool {
    Identity::of(pod).is_some_and(|identity| identity.has_finalizers)
        && has_mark(pod, "batch.kubernetes.io/job-name")
}

impl Registry {
    /// Returns the origin of the value of a key. Anything that is not a readable object is data.
    pub fn origin(&self, key: &[u8], value: &[u8]) -> Origin {
        let Some(key) = self.parse(key) else {
            return Origin::Data;
        };
        let Some(identity) = Identity::of(value) else {
            return Origin::Data;
        };
        let is_empty = || Content::of(value).is_some_and(|content| content.is_empty());
        match (key.resource, key.name) {
            ("leases", _) | ("configmaps", "kube-root-ca.crt") => Origin::Derived,
            ("pods" | "endpointslices", _) if identity.has_controller => Origin::Derived,
            ("replicasets" | "controllerrevisions", _) if identity.has_controller => {
                Origin::Substitutable
            }
            ("serviceaccounts", "default") if is_empty() => Origin::Substitutable,
            // The Endpoints of a Service without a selector lack the mark.
            ("services/endpoints", _) if has_mark(value, "endpoints.kubernetes.io/") => {
                Origin::Substitutable
            }
            ("apiregistration.k8s.io/apiservices", _)
                if has_mark(value, "kube-aggregator.kubernetes.io/automanaged") =>
            {
                Origin::Substitutable
            }
            ("ipaddresses", _) => Origin::Substitutable,
            _ => Origin::Data,
        }
    }
}
