//! The rules for an object of Kubernetes that depend on other objects. An undo writes only what the API server could have written.
//!
//! | an object is left if | because |
//! |---|---|
//! | no current object of its resource has its encoding | its key may have been retired |
//! | its definition lacks its version | the API server cannot convert it |
//! | another object has its address, or another claim its volume | both would use it |
//! | all its owners are left | the garbage collector would delete it |
//! | it is the pod of a Job that has seen it end | the Job may have failed for good |
use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_insight::selection::Selection;
use quorate_insight::text::{escape, escape_start};
use quorate_kubernetes::{
    Container, Effect, Encoding, Identity, Need, Origin, Registry, Volume, is_tracked_by_job,
    versions_of_definition,
};
use quorate_proto::mvccpb::KeyValue;

use crate::difference::is_back;
use crate::store::{Lookup, look_up, scan};
use crate::{Decision, Difference, Options, Plan, Reason, Store, Warning};

/// Most bytes that a message shows of a name in a value.
const NAME_BYTES_MAX: usize = 256;

/// An object that is written or deleted, unless a rule of this module leaves it.
pub(crate) struct Object {
    pub(crate) key: Bytes,
    /// Position of its change in the plan's file.
    pub(crate) position: u64,
    /// `None` if its metadata cannot be read.
    pub(crate) identity: Option<Identity>,
    pub(crate) decision: Decision,
    pub(crate) origin: Origin,
    /// True for a pod that must be gone before it is written.
    pub(crate) is_ending: bool,
    pub(super) role: Role,
    pub(super) namespace: Option<Container>,
    pub(super) is_rewound: bool,
}

/// The part that an object plays in the order of the writes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Role {
    /// The token controller deletes the Secrets of a missing account.
    Account,
    /// A definition, or a namespace that exists.
    Container,
    MissingNamespace(Container),
    /// A StatefulSet replaces a missing claim by an empty one.
    Claim,
    Pod,
    Other,
}

impl Object {
    pub(super) fn new(
        registry: &Registry,
        difference: &Difference,
        decision: Decision,
        origin: Origin,
        position: u64,
    ) -> Self {
        let key = registry.parse(&difference.key);
        let role = match (
            key.and_then(|key| key.as_container()),
            key.map(|key| key.resource),
        ) {
            (Some(namespace @ Container::Namespace(_)), _) if decision == Decision::Create => {
                Role::MissingNamespace(namespace)
            }
            (Some(_), _) => Role::Container,
            (None, Some("serviceaccounts")) => Role::Account,
            (None, Some("persistentvolumeclaims")) => Role::Claim,
            (None, Some("pods")) => Role::Pod,
            (None, _) => Role::Other,
        };
        Self {
            // A copy of the key lets go of the response that it came in.
            key: Bytes::copy_from_slice(&difference.key),
            position,
            identity: Identity::of(&difference.either().value),
            origin,
            is_ending: role == Role::Pod && difference.is_ending,
            role,
            namespace: key.and_then(|key| key.namespace()),
            is_rewound: difference.is_rewound,
            decision,
        }
    }

    fn leave(&mut self, reason: Reason) {
        self.decision = Decision::leave(self.origin, reason);
    }
}

/// Returns the UID of the old object, unless that exists now.
pub(super) fn missing_uid(difference: &Difference) -> Option<String> {
    let old = difference.old.as_ref()?;
    let identity = Identity::of(&old.value)?;
    (!is_back(Some(old), difference.now.as_ref())).then_some(identity.uid)
}

/// Checks the objects of a plan against each other and against the store.
pub(super) struct Checker<'a, S> {
    store: &'a S,
    options: &'a Options,
    plan: &'a mut Plan,
    /// For the prefix of a resource and an encoding, true if the API server is known to read that.
    readable: BTreeMap<(String, Encoding), bool>,
    /// For the prefix of a resource, the addresses of its current objects with their keys.
    addresses: BTreeMap<String, BTreeMap<String, Bytes>>,
    /// The results of [`Self::versions_of`].
    versions: BTreeMap<String, Option<Vec<String>>>,
    containers: BTreeSet<Container>,
}

impl<'a, S: Store> Checker<'a, S> {
    pub(super) fn new(store: &'a S, options: &'a Options, plan: &'a mut Plan) -> Self {
        Self {
            store,
            options,
            plan,
            readable: BTreeMap::new(),
            addresses: BTreeMap::new(),
            versions: BTreeMap::new(),
            containers: BTreeSet::new(),
        }
    }

    /// Leaves the objects that must not be written, and warns about the others. `left_uids` are those that were left before.
    pub(super) async fn check_all(
        mut self,
        mut left_uids: BTreeSet<String>,
    ) -> Result<(), S::Error> {
        for index in 0..self.plan.objects.len() {
            if let Some(old) = self.old_version(index)?
                && let Some(reason) = self.obstacle(&old).await?
            {
                self.plan.objects[index].leave(reason);
            }
        }
        leave_orphans(&mut self.plan.objects, &mut left_uids);
        skip_pods_of_created_owners(&mut self.plan.objects);
        self.leave_pods_of_jobs()?;
        for index in 0..self.plan.objects.len() {
            if let Some(old) = self.old_version(index)? {
                let is_created = self.plan.objects[index].decision == Decision::Create;
                self.warn(&old, is_created).await?;
            }
        }
        Ok(())
    }

    fn leave_pods_of_jobs(&mut self) -> Result<(), S::Error> {
        for index in 0..self.plan.objects.len() {
            if self.plan.objects[index].role == Role::Pod
                && let Some(old) = self.old_version(index)?
                && is_tracked_by_job(&old.value)
            {
                let reason = Reason::JobHasFailed(self.options.target);
                self.plan.objects[index].decision = Decision::Leave(reason);
            }
        }
        Ok(())
    }

    /// Returns the version that is written for an object, if any is.
    fn old_version(&mut self, index: usize) -> Result<Option<KeyValue>, S::Error> {
        let object = &self.plan.objects[index];
        if !object.decision.is_write() {
            return Ok(None);
        }
        Ok(self.plan.file.read_at(object.position)?.old)
    }

    /// Returns the index of the object with a key, if the plan writes it. The objects are in the order of their keys.
    fn find(&self, key: &[u8]) -> Option<usize> {
        let objects = &self.plan.objects;
        let index = objects
            .binary_search_by(|object| object.key[..].cmp(key))
            .ok()?;
        objects[index].decision.is_write().then_some(index)
    }

    /// Returns a key as it will be after the undo. Warns if the user may not read it.
    async fn future(&mut self, key: &str) -> Result<Lookup, S::Error> {
        if let Some(index) = self.find(key.as_bytes()) {
            return Ok(self
                .old_version(index)?
                .map_or(Lookup::Missing, Lookup::Found));
        }
        let found = look_up(self.store, key.as_bytes()).await?;
        if matches!(found, Lookup::Hidden) {
            self.plan.warnings.insert(Warning::Hidden(name(key)));
        }
        Ok(found)
    }

    /// Returns the reason why an old version must not be written.
    async fn obstacle(&mut self, old: &KeyValue) -> Result<Option<Reason>, S::Error> {
        let registry = &self.options.registry;
        let Some(key) = registry.parse(&old.key) else {
            return Ok(None);
        };
        let resource = registry.prefix_of(key.resource);
        let encoding = Encoding::of(&old.value).unwrap_or(Encoding::Plain);
        if !self.options.with_unreadable && !self.is_readable(&resource, &encoding).await? {
            return Ok(Some(Reason::UnknownEncoding(encoding)));
        }
        for need in registry.needs(&old.key, &old.value) {
            match need {
                Need::Version {
                    name: version,
                    definition,
                } => {
                    let versions = self.versions_of(definition).await?;
                    if versions.is_some_and(|versions| !versions.contains(&version)) {
                        return Ok(Some(Reason::UnknownVersion(name(&version))));
                    }
                }
                Need::Volume { name: volume, key } => {
                    if let Lookup::Found(found) = self.future(&key).await?
                        && !Volume::of(&found.value).is_available_to(&old.value)
                    {
                        return Ok(Some(Reason::VolumeIsTaken(name(&volume))));
                    }
                }
                Need::Address(address) => {
                    let holder = self.holder_of(&resource, &address).await?;
                    if let Some(holder) = holder.filter(|holder| *holder != old.key) {
                        return Ok(Some(Reason::AddressIsTaken {
                            address: name(&address),
                            holder: escape(&holder),
                        }));
                    }
                }
                Need::Container(_) => {}
            }
        }
        Ok(None)
    }

    /// Returns the versions that the definition with a key will have, if it can be read.
    async fn versions_of(&mut self, key: String) -> Result<Option<&Vec<String>>, S::Error> {
        if !self.versions.contains_key(&key) {
            let versions = match self.future(&key).await? {
                Lookup::Found(kv) => {
                    Identity::of(&kv.value).map(|_| versions_of_definition(&kv.value))
                }
                Lookup::Missing | Lookup::Hidden => None,
            };
            self.versions.insert(key.clone(), versions);
        }
        Ok(self.versions[&key].as_ref())
    }

    /// Returns true if a current object of a resource has an encoding. A resource without objects is taken to be unencrypted.
    async fn is_readable(&mut self, resource: &str, encoding: &Encoding) -> Result<bool, S::Error> {
        let question = (resource.to_owned(), encoding.clone());
        if let Some(is_readable) = self.readable.get(&question) {
            return Ok(*is_readable);
        }
        let mut is_readable = *encoding == Encoding::Plain;
        let visit = |kv: &KeyValue| {
            is_readable = Encoding::of(&kv.value).unwrap_or(Encoding::Plain) == *encoding;
            !is_readable
        };
        scan(self.store, resource, visit).await?;
        self.readable.insert(question, is_readable);
        Ok(is_readable)
    }

    /// Returns the key of the object of a resource that has an address now, and that the plan does not write.
    async fn holder_of(
        &mut self,
        resource: &str,
        address: &str,
    ) -> Result<Option<Bytes>, S::Error> {
        if !self.addresses.contains_key(resource) {
            let mut addresses = BTreeMap::new();
            let visit = |kv: &KeyValue| {
                for need in self.options.registry.needs(&kv.key, &kv.value) {
                    if let (Need::Address(address), None) = (need, self.find(&kv.key)) {
                        addresses.insert(address, Bytes::copy_from_slice(&kv.key));
                    }
                }
                true
            };
            if !scan(self.store, resource, visit).await? {
                self.plan.warnings.insert(Warning::Hidden(name(resource)));
            }
            self.addresses.insert(resource.to_owned(), addresses);
        }
        Ok(self.addresses[resource].get(address).cloned())
    }

    /// Adds the warnings about an old version that is written.
    async fn warn(&mut self, old: &KeyValue, is_created: bool) -> Result<(), S::Error> {
        let registry = &self.options.registry;
        let key = escape(&old.key);
        let mut warnings = Vec::new();
        let mut follows_container = false;
        for need in registry.needs(&old.key, &old.value) {
            match need {
                Need::Container(container) => {
                    follows_container |=
                        self.find(registry.key_of(&container).as_bytes()).is_some();
                    warnings.extend(self.check_container(container).await?);
                }
                Need::Volume {
                    name: volume,
                    key: volume_key,
                } => match self.future(&volume_key).await? {
                    Lookup::Missing => {
                        warnings.push(Warning::MissingVolume(key.clone(), name(&volume)))
                    }
                    Lookup::Found(found) if Volume::of(&found.value).may_be_erased() => {
                        warnings.push(Warning::ReleasedVolume(key.clone(), name(&volume)));
                    }
                    Lookup::Found(_) | Lookup::Hidden => {}
                },
                Need::Version { .. } | Need::Address(_) => {}
            }
        }
        match Identity::of(&old.value) {
            Some(identity) if identity.is_terminating && identity.owners.is_empty() => {
                warnings.push(Warning::Terminating(key.clone()));
            }
            // The deletion of a container begins before that of its objects. A first version has no mark.
            None if is_created && !follows_container && old.version > 1 => {
                warnings.push(Warning::MayBeTerminating(key.clone(), old.mod_revision - 1));
            }
            _ => {}
        }
        for effect in registry.effects(&old.key, &old.value, is_created) {
            warnings.push(match effect {
                Effect::LoadBalancer => Warning::LoadBalancer(key.clone()),
                Effect::NodePort(port) => Warning::NodePort(key.clone(), port),
                Effect::JobRuns => Warning::JobRuns(key.clone()),
                Effect::CronJobRuns => Warning::CronJobRuns(key.clone()),
            });
        }
        self.plan.warnings.extend(warnings);
        Ok(())
    }

    /// Returns a warning if a container will be missing, at the first call for it.
    async fn check_container(&mut self, container: Container) -> Result<Option<Warning>, S::Error> {
        let registry = &self.options.registry;
        let key = registry.key_of(&container);
        let is_missing = self.containers.insert(container.clone())
            && self.find(key.as_bytes()).is_none()
            && matches!(look_up(self.store, key.as_bytes()).await?, Lookup::Missing);
        if !is_missing {
            return Ok(None);
        }
        let arguments = Selection::Container(registry.clone(), container.clone()).arguments();
        Ok(Some(Warning::MissingContainer(
            container.kind(),
            name(container.name()),
            arguments,
        )))
    }
}

/// Skips the pods whose controller comes back too, and then creates new ones.
fn skip_pods_of_created_owners(objects: &mut [Object]) {
    let created = objects
        .iter()
        .filter(|object| object.decision == Decision::Create);
    let uids = BTreeSet::from_iter(
        created.filter_map(|object| Some(object.identity.as_ref()?.uid.clone())),
    );
    for pod in objects
        .iter_mut()
        .filter(|object| object.role == Role::Pod && object.origin == Origin::Substitutable)
    {
        let mut owners = pod.identity.iter().flat_map(|identity| &identity.owners);
        if owners.any(|owner| uids.contains(owner)) {
            pod.decision = Decision::SkipDerived;
        }
    }
}

/// Leaves each object whose owners are all left, and so on for its own dependents.
fn leave_orphans(objects: &mut [Object], left_uids: &mut BTreeSet<String>) {
    let uid = |object: &Object| {
        object
            .identity
            .as_ref()
            .map(|identity| identity.uid.clone())
    };
    left_uids.extend(
        objects
            .iter()
            .filter(|object| !object.decision.is_write())
            .filter_map(uid),
    );
    let mut has_grown = !left_uids.is_empty();
    while std::mem::take(&mut has_grown) {
        for object in objects
            .iter_mut()
            .filter(|object| object.decision == Decision::Create)
        {
            let owners = object
                .identity
                .as_ref()
                .map_or(&[][..], |identity| &identity.owners);
            if !owners.is_empty() && owners.iter().all(|owner| left_uids.contains(owner)) {
                object.leave(Reason::OwnerIsLeft);
                left_uids.extend(uid(object));
                has_grown = true;
            }
        }
    }
}

/// Escapes a name that comes from a value.
fn name(text: &str) -> String {
    escape_start(text.as_bytes(), NAME_BYTES_MAX)
}
