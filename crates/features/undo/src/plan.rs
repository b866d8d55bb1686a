//! Decides about each difference, and collects the writes.

mod keys;
mod objects;
mod order;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_insight::text::escape;
use quorate_kubernetes::{Container, Encoding, Origin, Registry, is_terminating};

use self::objects::Checker;
pub(crate) use self::objects::Object;
pub(crate) use self::order::order;
use crate::change_file::{Change, ChangeFile};
use crate::{Decision, Difference, Store, TemporaryFile, Warning};

/// The choices of the operator.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// The keys of Kubernetes.
    pub registry: Registry,
    /// The revision to go back to.
    pub target: i64,
    /// True if keys with leases are created and deleted too.
    pub with_leases: bool,
    /// True if objects are written although the API server may be unable to read them.
    pub with_unreadable: bool,
}

/// The writes of an undo.
pub struct Plan {
    /// Things that the operator must know before the writes.
    pub warnings: BTreeSet<Warning>,
    /// The namespaces and definitions whose running deletion the writes stop.
    pub stopped: Vec<Container>,
    pub(crate) file: ChangeFile,
    /// Positions in the file of the keys that are no objects of Kubernetes.
    pub(crate) keys: Vec<u64>,
    pub(crate) objects: Vec<Object>,
    /// The pods that are written once they are gone.
    pub(crate) ending_pods: Vec<Object>,
}

impl Plan {
    /// Returns true if it creates a namespace or a definition, or stops its deletion.
    #[must_use]
    pub fn revives(&self, registry: &Registry, container: &Container) -> bool {
        let key = registry.key_of(container);
        let creates = |object: &Object| object.key == key && object.decision == Decision::Create;
        self.stopped.contains(container) || self.objects.iter().any(creates)
    }

    /// Returns the keys that [`replace_pods`](crate::replace_pods) writes.
    pub fn ending_pods(&self) -> impl Iterator<Item = &Bytes> {
        self.ending_pods.iter().map(|pod| &pod.key)
    }
}

/// A plan that still takes differences.
pub struct Planner<'a, S> {
    store: &'a S,
    options: &'a Options,
    plan: Plan,
    /// For each lease, true if it exists.
    leases: BTreeMap<i64, bool>,
    /// UIDs of the objects that do not come back.
    left_uids: BTreeSet<String>,
    young_keys: u64,
}

impl<'a, S: Store> Planner<'a, S> {
    /// Begins an empty plan.
    pub fn new(store: &'a S, options: &'a Options, file: Box<dyn TemporaryFile>) -> Self {
        Self {
            store,
            options,
            plan: Plan {
                warnings: BTreeSet::new(),
                stopped: Vec::new(),
                file: ChangeFile::new(file),
                keys: Vec::new(),
                objects: Vec::new(),
                ending_pods: Vec::new(),
            },
            leases: BTreeMap::from([(0, true)]),
            left_uids: BTreeSet::new(),
            young_keys: 0,
        }
    }

    /// Takes in the difference of the next key, and passes the decision about it to `list`. The decision to write an object of
    /// Kubernetes depends on the other objects, and comes at the [end](Self::finish). Events of Kubernetes get no decision.
    ///
    /// # Errors
    /// The store or the temporary file fails.
    pub async fn add(
        &mut self,
        difference: Difference,
        list: &mut impl FnMut(&[u8], &Decision),
    ) -> Result<(), S::Error> {
        let registry = &self.options.registry;
        if registry
            .parse(&difference.key)
            .is_some_and(|key| key.is_event())
        {
            return Ok(());
        }
        // The key of a namespace comes before those of its pods.
        let origin = keys::origin_of(registry, &difference, &self.plan.stopped);
        let mut decision = keys::decide(self.options, &difference, origin);
        let lease = difference.old.as_ref().map_or(0, |old| old.lease);
        if matches!(decision, Decision::Create | Decision::Change) && !self.has_lease(lease).await?
        {
            decision = Decision::SkipExpired;
        }
        if !decision.is_write() {
            if matches!(decision, Decision::Leave(_)) {
                self.left_uids.extend(objects::missing_uid(&difference));
            }
            list(&difference.key, &decision);
            return Ok(());
        }
        self.young_keys += u64::from(difference.is_young);
        let position = self.plan.file.append(&Change {
            key: difference.key.clone(),
            old: difference.old.clone(),
            seen_revision: difference.now.as_ref().map_or(0, |now| now.mod_revision),
        })?;
        if Encoding::of(&difference.either().value).is_none() {
            self.plan.keys.push(position);
            list(&difference.key, &decision);
            return Ok(());
        }
        if difference
            .now
            .as_ref()
            .is_some_and(|now| is_terminating(&now.value))
        {
            let key = registry.parse(&difference.key);
            self.plan
                .stopped
                .extend(key.and_then(|key| key.as_container()));
        }
        let object = Object::new(registry, &difference, decision, origin, position);
        self.plan.objects.push(object);
        Ok(())
    }

    /// Checks the objects of Kubernetes, passes the decisions about them to `list`, and returns the plan.
    ///
    /// # Errors
    /// The store or the temporary file fails.
    pub async fn finish(
        mut self,
        list: &mut impl FnMut(&[u8], &Decision),
    ) -> Result<Plan, S::Error> {
        let checker = Checker::new(self.store, self.options, &mut self.plan);
        checker.check_all(self.left_uids).await?;
        let plan = &mut self.plan;
        for object in &plan.objects {
            list(&object.key, &object.decision);
        }
        plan.objects.retain(|object| object.decision.is_write());
        for object in plan
            .objects
            .iter()
            .filter(|object| object.is_rewound && object.origin == Origin::Data)
        {
            plan.warnings.insert(Warning::Rewound(escape(&object.key)));
        }
        plan.ending_pods = plan
            .objects
            .extract_if(.., |object| object.is_ending)
            .collect();
        if self.young_keys > 0 {
            let warning = Warning::YoungKeys(self.young_keys, self.options.target);
            plan.warnings.insert(warning);
        }
        Ok(self.plan)
    }

    async fn has_lease(&mut self, id: i64) -> Result<bool, S::Error> {
        if let Some(exists) = self.leases.get(&id) {
            return Ok(*exists);
        }
        let exists = self.store.has_lease(id).await?;
        self.leases.insert(id, exists);
        Ok(exists)
    }
}
