//! The needs of an old object besides its own key.

use std::cell::Cell;

use serde_json::Value;

use crate::keys::SERVICES;
use crate::node::{Node, NodesLeft};
use crate::object::bytes_field;
use crate::protobuf::{Decoder, UnknownFields};
use crate::{Container, Registry, compressed, schema};

/// Something that may be gone when an object comes back.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Need {
    /// Its namespace or its definition.
    Container(Container),
    /// The volume of a claim, with its key.
    Volume {
        /// Name of the volume.
        name: String,
        /// Its key.
        key: String,
    },
    /// An address or a port of a Service, which no other Service may have.
    Address(String),
    /// The load balancer of a Service, which is deleted with it.
    LoadBalancer,
}

impl Registry {
    /// Returns the needs of the object with this key and stored value.
    pub fn needs(&self, key: &[u8], value: &[u8]) -> Vec<Need> {
        let Some(object) = self.parse(key) else {
            return Vec::new();
        };
        let containers = object.namespace().into_iter().chain(object.definition());
        let mut needs = Vec::from_iter(containers.map(Need::Container));
        match object.resource {
            "persistentvolumeclaims" => needs.extend(self.volume_of(value)),
            SERVICES => needs.extend(needs_of_service(value)),
            _ => {}
        }
        needs
    }

    /// Returns the prefix of the keys whose objects have a [`Need::Address`].
    pub fn services_prefix(&self) -> String {
        self.prefix_of(SERVICES)
    }

    fn volume_of(&self, claim: &[u8]) -> Option<Need> {
        let spec = spec_of("PersistentVolumeClaim", claim)?;
        let name = spec["volumeName"].as_str()?.to_owned();
        let key = self.prefix_of("persistentvolumes") + &name;
        Some(Need::Volume { name, key })
    }
}

fn needs_of_service(service: &[u8]) -> Vec<Need> {
    let spec = spec_of("Service", service).unwrap_or_default();
    let items = |field: &str| spec[field].as_array().into_iter().flatten();
    let mut addresses = Vec::new();
    for address in items("clusterIPs").chain([&spec["clusterIP"]]) {
        let address = address.as_str().filter(|address| *address != "None");
        addresses.extend(address.map(|address| format!("address {address}")));
    }
    let ports = items("ports").filter_map(|port| port["nodePort"].as_u64());
    addresses.extend(ports.map(|port| format!("node port {port}")));
    addresses.sort();
    addresses.dedup();
    let mut needs = Vec::from_iter(addresses.into_iter().map(Need::Address));
    if spec["type"] == "LoadBalancer" {
        needs.push(Need::LoadBalancer);
    }
    needs
}

/// Returns the `spec` of an object of the core group.
fn spec_of(kind: &str, value: &[u8]) -> Option<Value> {
    let plain = compressed::plain(value)?;
    let left = NodesLeft(&Cell::new(usize::MAX));
    let object = match plain.strip_prefix(b"k8s\0") {
        Some(envelope) => {
            let decoder = Decoder::new(UnknownFields::Opaque, left);
            decoder.object(schema::message("v1", kind), bytes_field(envelope, 2)?)
        }
        None => Node::from_json(&plain, left)?,
    };
    let mut object = serde_json::to_value(object).ok()?;
    object.get_mut("spec").map(Value::take)
}
