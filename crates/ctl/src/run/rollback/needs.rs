//! Finds what the old objects of Kubernetes need, and cannot get back from keys alone.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_insight::selection::Selection;
use quorate_insight::text::{escape, escape_start};
use quorate_kubernetes::{Container, Identity, Need, Registry, is_encrypted};
use quorate_proto::etcdserverpb::RangeRequest;
use quorate_proto::mvccpb::KeyValue;

use super::pages::{self, Origin, Pages};
use crate::failure::Outcome;
use crate::run::invocation::Connected;

/// Most bytes that a warning shows of a name in a value.
const NAME_BYTES_MAX: usize = 256;

/// The needs of the objects that a rollback writes.
pub(super) struct Needs<'a> {
    ctx: &'a Connected,
    registry: Registry,
    /// The addresses of the current Services, with their keys. They are read when the first Service comes back.
    addresses: Option<BTreeMap<String, Bytes>>,
    /// The namespaces and definitions that are needed, and those that are written.
    needed: BTreeSet<Container>,
    written: BTreeSet<Container>,
    warnings: Vec<String>,
}

impl<'a> Needs<'a> {
    pub(super) fn new(ctx: &'a Connected, registry: Registry) -> Self {
        Self {
            ctx,
            registry,
            addresses: None,
            needed: BTreeSet::new(),
            written: BTreeSet::new(),
            warnings: Vec::new(),
        }
    }

    /// Takes in a version that is to be written. Returns false if it must not, because another Service has its address.
    pub(super) async fn admit(&mut self, old: &KeyValue, is_created: bool) -> Outcome<bool> {
        let Some(object) = self.registry.parse(&old.key) else {
            return Ok(true);
        };
        let key = escape(&old.key);
        let Some(identity) = Identity::of(&old.value) else {
            if is_encrypted(&old.value) {
                self.written.extend(object.as_container());
            }
            return Ok(true);
        };
        self.written.extend(object.as_container());
        if identity.is_terminating && identity.owners.is_empty() {
            self.warnings.push(format!(
                "{key} was already being deleted at that revision, so Kubernetes deletes it again; choose an earlier revision"
            ));
        }
        for need in self.registry.needs(&old.key, &old.value) {
            match need {
                Need::Container(container) => _ = self.needed.insert(container),
                Need::Volume { name, key: volume } if self.is_missing(volume.as_bytes()).await => {
                    let name = escape_start(name.as_bytes(), NAME_BYTES_MAX);
                    self.warnings.push(format!(
                        "the volume {name} of {key} was deleted, and its data cannot come back from keys"
                    ));
                }
                Need::LoadBalancer if is_created => self.warnings.push(format!(
                    "{key} gets a new load balancer, which may have another address"
                )),
                Need::Address(address) => {
                    if let Some(holder) = self
                        .holder_of(&address)
                        .await
                        .filter(|holder| *holder != old.key)
                    {
                        let address = escape_start(address.as_bytes(), NAME_BYTES_MAX);
                        let holder = escape(&holder);
                        self.warnings.push(format!(
                            "{key} is skipped, because its {address} now belongs to {holder}; create that Service again without it"
                        ));
                        return Ok(false);
                    }
                }
                Need::Volume { .. } | Need::LoadBalancer => {}
            }
        }
        Ok(true)
    }

    /// Returns the warnings for the preview.
    pub(super) async fn into_warnings(mut self) -> Vec<String> {
        for container in &self.needed - &self.written {
            if self
                .is_missing(self.registry.key_of(&container).as_bytes())
                .await
            {
                let name = escape(container.name().as_bytes());
                let kind = container.kind();
                let arguments = Selection::Container(self.registry.clone(), container).arguments();
                self.warnings.push(format!(
                    "the {kind} {name} does not exist; `quoratectl undo {arguments}` brings it back with its objects"
                ));
            }
        }
        self.warnings
    }

    /// Returns true if the cluster says that it lacks a key. The user need not be allowed to read it.
    async fn is_missing(&self, key: &[u8]) -> bool {
        let request = RangeRequest {
            key: Bytes::copy_from_slice(key),
            count_only: true,
            ..RangeRequest::default()
        };
        let response = pages::range(self.ctx, &request).await;
        response.is_ok_and(|response| response.count == 0)
    }

    /// Returns the key of the Service that has an address now.
    async fn holder_of(&mut self, address: &str) -> Option<Bytes> {
        if self.addresses.is_none() {
            let read = self.read_addresses().await;
            if read.is_err() {
                let warning = "the other Services cannot be read, so addresses may be in use twice";
                self.warnings.push(warning.to_owned());
            }
            self.addresses = Some(read.unwrap_or_default());
        }
        self.addresses.as_ref()?.get(address).cloned()
    }

    async fn read_addresses(&self) -> Outcome<BTreeMap<String, Bytes>> {
        let selection = Selection::Prefix(self.registry.services_prefix().into());
        let mut services = Pages::new(self.ctx, Origin::Current, &selection, 0);
        let mut addresses = BTreeMap::new();
        while let Some(key) = services.peek().await? {
            let value = services.take(&key).unwrap_or_default().value;
            for need in self.registry.needs(&key, &value) {
                if let Need::Address(address) = need {
                    addresses.insert(address, Bytes::copy_from_slice(&key));
                }
            }
        }
        Ok(addresses)
    }
}
