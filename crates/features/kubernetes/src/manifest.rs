//! Turns a stored object into a manifest: what its user has written, without what the cluster has assigned to it.

use std::cell::Cell;

use serde_json::Value;

use crate::content::{REVISION_ANNOTATION, fields};
use crate::node::{Node, NodesLeft};
use crate::yaml;

/// The fields of the metadata that stay. Owners would be missing, and their UIDs would make the garbage collector delete the object.
const METADATA: [&str; 4] = ["annotations", "labels", "name", "namespace"];

/// Beginnings of the labels and annotations that describe the stored object.
const ASSIGNED_NAMES: [&str; 8] = [
    "batch.kubernetes.io/controller-uid",
    "controller-uid",
    REVISION_ANNOTATION,
    "deprecated.daemonset.template.generation",
    "kubectl.kubernetes.io/last-applied-configuration",
    "kubernetes.io/metadata.name",
    "kubernetes.io/service-account.uid",
    "pv.kubernetes.io/b",
];

/// For a kind, the places of assigned fields, and their names.
const ASSIGNED_FIELDS: [(&str, &str, &[&str]); 6] = [
    ("Namespace", "/spec", &["finalizers"]),
    ("Node", "/spec", &["podCIDR", "podCIDRs"]),
    (
        "PersistentVolume",
        "/spec/claimRef",
        &["resourceVersion", "uid"],
    ),
    ("Pod", "/spec", &["ephemeralContainers", "nodeName"]),
    ("Service", "/spec", &["clusterIPs", "healthCheckNodePort"]),
    ("ServiceAccount", "", &["secrets"]),
];

/// An object that `kubectl apply` can create.
#[derive(Debug)]
pub struct Manifest(Value);

impl Manifest {
    /// Reads a stored object. Returns `None` if it is encrypted, or cannot be read.
    pub fn of(value: &[u8]) -> Option<Self> {
        let mut object = fields(value);
        let kind = object["kind"].as_str()?.to_owned();
        let metadata = object.get_mut("metadata")?.as_object_mut()?;
        metadata.retain(|name, _| METADATA.contains(&name.as_str()));
        remove(&mut object, "", &["status"]);
        for place in [
            "/metadata/annotations",
            "/metadata/labels",
            "/spec/template/metadata/labels",
        ] {
            let is_manual = object["spec"]["manualSelector"] == true;
            if let Some(Value::Object(map)) = object.pointer_mut(place).filter(|_| !is_manual) {
                map.retain(|name, _| !ASSIGNED_NAMES.iter().any(|start| name.starts_with(start)));
            }
        }
        for (_, place, names) in ASSIGNED_FIELDS.iter().filter(|(own, ..)| *own == kind) {
            remove(&mut object, place, names);
        }
        match &*kind {
            "Job" if object["spec"]["manualSelector"] != true => {
                remove(&mut object, "/spec", &["selector"]);
            }
            "Secret" if object["type"] == "kubernetes.io/service-account-token" => {
                remove(&mut object, "", &["data"]);
            }
            "Service" if object["spec"]["clusterIP"] != "None" => {
                remove(&mut object, "/spec", &["clusterIP"]);
                for port in items(&mut object, "/spec/ports") {
                    remove(port, "", &["nodePort"]);
                }
            }
            _ => {}
        }
        Some(Self(object))
    }

    /// Returns its kind, such as `Deployment`.
    pub fn kind(&self) -> &str {
        self.0["kind"].as_str().unwrap_or_default()
    }

    /// Moves it from the namespace `old` into another one. A claim leaves its volume behind, and a binding follows its accounts.
    pub fn move_to(&mut self, old: &str, new: &str) {
        let rename = |name: Option<&mut Value>| {
            if let Some(name) = name.filter(|name| **name == old) {
                *name = new.into();
            }
        };
        rename(self.0.pointer_mut("/metadata/namespace"));
        match self.kind() {
            "Namespace" => rename(self.0.pointer_mut("/metadata/name")),
            "PersistentVolumeClaim" => remove(&mut self.0, "/spec", &["volumeName"]),
            "RoleBinding" => {
                items(&mut self.0, "/subjects").for_each(|it| rename(it.get_mut("namespace")));
            }
            _ => {}
        }
    }

    /// Returns it as a YAML document that begins with `---`.
    pub fn yaml(&self) -> Option<String> {
        let json = self.0.to_string();
        let node = Node::from_json(json.as_bytes(), NodesLeft(&Cell::new(usize::MAX)))?;
        Some(format!("---\n{}", yaml::document(&node)))
    }
}

/// Removes fields from the map at a JSON pointer.
fn remove(object: &mut Value, place: &str, names: &[&str]) {
    if let Some(Value::Object(map)) = object.pointer_mut(place) {
        map.retain(|name, _| !names.contains(&name.as_str()));
    }
}

/// Returns the items of the list at a JSON pointer.
fn items<'a>(object: &'a mut Value, place: &str) -> impl Iterator<Item = &'a mut Value> {
    let list = object.pointer_mut(place).and_then(Value::as_array_mut);
    list.into_iter().flatten()
}
