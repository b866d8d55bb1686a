//! The needs of an old object besides its own key, and the effects of its return.

use serde_json::Value;

use crate::content::fields;
use crate::keys::SERVICES;
use crate::{Container, Registry};

/// Something that may be gone or taken when an object comes back.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Need {
    /// Its namespace or its definition.
    Container(Container),
    /// The version in which a custom object is stored. Its definition must still have it.
    Version {
        /// Name of the version.
        name: String,
        /// Key of the definition.
        definition: String,
    },
    /// The volume of a claim.
    Volume {
        /// Name of the volume.
        name: String,
        /// Its key.
        key: String,
    },
    /// An address, a port or a range of addresses, which no other object of its resource may have.
    Address(String),
}

/// Something that happens outside the store when an old version of an object is written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// A Service that is created gets a new load balancer.
    LoadBalancer,
    /// The API server does not know that a Service that is created has this node port, until its next repair.
    NodePort(u64),
    /// A Job that has not finished starts its pods again.
    JobRuns,
    /// A CronJob starts a Job if a schedule lies between its last recorded run and now.
    CronJobRuns,
}

impl Registry {
    /// Returns the needs of the object with this key and stored value.
    pub fn needs(&self, key: &[u8], value: &[u8]) -> Vec<Need> {
        let Some(object) = self.parse(key) else {
            return Vec::new();
        };
        let containers = object.namespace().into_iter().chain(object.definition());
        let mut needs = Vec::from_iter(containers.map(Need::Container));
        if let Some(definition) = object.definition() {
            needs.extend(self.version_of(&definition, &fields(value)));
        }
        match object.resource {
            "persistentvolumeclaims" => needs.extend(self.volume_of(&fields(value)["spec"])),
            SERVICES => needs.extend(addresses_of_service(&fields(value)["spec"])),
            "minions" => needs.extend(ranges_of_node(&fields(value)["spec"])),
            _ => {}
        }
        needs
    }

    /// Returns the effects of writing the object with this key and stored value. `is_created` is true if the key is missing now.
    pub fn effects(&self, key: &[u8], value: &[u8], is_created: bool) -> Vec<Effect> {
        match self.parse(key).map(|object| object.resource) {
            Some(SERVICES) if is_created => {
                let spec = &fields(value)["spec"];
                let balancer = (spec["type"] == "LoadBalancer").then_some(Effect::LoadBalancer);
                node_ports(spec)
                    .map(Effect::NodePort)
                    .chain(balancer)
                    .collect()
            }
            Some("jobs") if is_due(&fields(value)) => vec![Effect::JobRuns],
            Some("cronjobs") if is_due(&fields(value)) => vec![Effect::CronJobRuns],
            _ => Vec::new(),
        }
    }

    fn version_of(&self, definition: &Container, object: &Value) -> Option<Need> {
        let (_, name) = object["apiVersion"].as_str()?.split_once('/')?;
        Some(Need::Version {
            name: name.to_owned(),
            definition: self.key_of(definition),
        })
    }

    fn volume_of(&self, spec: &Value) -> Option<Need> {
        let name = spec["volumeName"].as_str()?.to_owned();
        let key = self.prefix_of("persistentvolumes") + &name;
        Some(Need::Volume { name, key })
    }
}

/// A stored PersistentVolume.
#[derive(Debug)]
pub struct Volume(Value);

impl Volume {
    /// Reads a stored volume.
    pub fn of(value: &[u8]) -> Self {
        Self(fields(value))
    }

    /// Returns true if it is not being deleted, and is neither bound to nor reserved for another claim than this stored one.
    pub fn is_available_to(&self, claim: &[u8]) -> bool {
        let own = &fields(claim)["metadata"];
        let holder = &self.0["spec"]["claimRef"];
        let fits = |name: &str| {
            holder[name]
                .as_str()
                .is_none_or(|text| text.is_empty() || own[name] == text)
        };
        self.0["metadata"]["deletionTimestamp"].is_null()
            && ["uid", "namespace", "name"].into_iter().all(fits)
    }

    /// Returns true if its provisioner may be erasing it.
    pub fn may_be_erased(&self) -> bool {
        self.0["spec"]["persistentVolumeReclaimPolicy"] == "Delete"
            && self.0["status"]["phase"] == "Released"
    }
}

/// Returns the names of the versions of a stored definition.
pub fn versions_of_definition(value: &[u8]) -> Vec<String> {
    let definition = fields(value);
    let names =
        items(&definition["spec"]["versions"]).filter_map(|version| version["name"].as_str());
    names.map(str::to_owned).collect()
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn addresses_of_service(spec: &Value) -> Vec<Need> {
    let mut addresses = Vec::new();
    for address in items(&spec["clusterIPs"]).chain([&spec["clusterIP"]]) {
        let address = address.as_str().filter(|address| *address != "None");
        addresses.extend(address.map(|address| format!("address {address}")));
    }
    addresses.extend(node_ports(spec).map(|port| format!("node port {port}")));
    addresses.sort();
    addresses.dedup();
    addresses.into_iter().map(Need::Address).collect()
}

fn node_ports(spec: &Value) -> impl Iterator<Item = u64> {
    let ports = items(&spec["ports"]).map(|port| &port["nodePort"]);
    let ports = ports.chain([&spec["healthCheckNodePort"]]);
    ports.filter_map(Value::as_u64).filter(|port| *port != 0)
}

fn ranges_of_node(spec: &Value) -> impl Iterator<Item = Need> {
    let ranges = items(&spec["podCIDRs"]).filter_map(Value::as_str);
    ranges.map(|range| Need::Address(format!("pod range {range}")))
}

/// Returns true for a Job or a CronJob that is neither suspended nor finished.
fn is_due(object: &Value) -> bool {
    let is_end = |condition: &Value| {
        (condition["type"] == "Complete" || condition["type"] == "Failed")
            && condition["status"] == "True"
    };
    object["spec"]["suspend"] != true && !items(&object["status"]["conditions"]).any(is_end)
}
