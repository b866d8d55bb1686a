//! The fields of a stored object, and the part of them that its users write.

use std::cell::Cell;

use serde_json::{Map, Value};

use crate::node::{Node, NodesLeft};
use crate::object::{PROTOBUF_MAGIC, bytes_field};
use crate::protobuf::{Decoder, UnknownFields};
use crate::{Identity, compressed, schema};

/// An annotation that the controller of a Deployment writes.
pub(crate) const REVISION_ANNOTATION: &str = "deployment.kubernetes.io/revision";
/// The field managers of Kubernetes' own controllers.
const CONTROLLERS: [&str; 3] = ["kube-controller-manager", "kube-scheduler", "kubelet"];

/// The beginning of the names of the objects in which Helm records its releases.
const HELM_RELEASE: &[u8] = b"sh.helm.release.v1.";

/// The labels and annotations of an object, and all fields besides its type, its metadata and its status.
#[derive(Debug, PartialEq, Eq)]
pub struct Content(Map<String, Value>);

impl Content {
    /// Reads the content of a stored object. Returns `None` if it cannot be read.
    pub fn of(value: &[u8]) -> Option<Self> {
        Self::of_fields(fields(value))
    }

    fn of_fields(fields: Value) -> Option<Self> {
        let Value::Object(mut content) = fields else {
            return None;
        };
        let metadata = content.remove("metadata")?;
        for name in ["apiVersion", "kind", "status"] {
            content.remove(name);
        }
        for name in ["labels", "annotations"] {
            let mut map = metadata[name].as_object().cloned().unwrap_or_default();
            map.remove(REVISION_ANNOTATION);
            if !map.is_empty() {
                content.insert(name.to_owned(), map.into());
            }
        }
        Some(Self(content))
    }

    /// Returns true if the object is nothing but its name.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// Returns true if a user has changed a value. For an object, that is a change of its content that is not the work of a controller.
pub fn is_edit(key: &[u8], old: &[u8], new: &[u8]) -> bool {
    // Helm refuses all further upgrades if the record of a release goes back to the state `pending-upgrade`.
    let name = key.rsplit(|byte| *byte == b'/').next();
    if name.is_some_and(|name| name.starts_with(HELM_RELEASE)) {
        return false;
    }
    let Some(identity) = Identity::of(new) else {
        return old != new;
    };
    if identity.has_controller || identity.is_terminating {
        return false;
    }
    let (old, new) = (fields(old), fields(new));
    let entries = |object: &Value| object["metadata"]["managedFields"].as_array().cloned();
    let (known, mut written) = (entries(&old), entries(&new).unwrap_or_default());
    written.retain(|entry| {
        entry["subresource"] != "status" && !known.iter().flatten().any(|old| old == entry)
    });
    let is_of_controller = |entry: &Value| CONTROLLERS.iter().any(|name| entry["manager"] == *name);
    let is_reaction = !written.is_empty() && written.iter().all(is_of_controller);
    !is_reaction && Content::of_fields(old) != Content::of_fields(new)
}

/// Returns true if two versions of an object have the same content, so that they differ at most in their status and bookkeeping.
pub fn is_same_content(old: &[u8], new: &[u8]) -> bool {
    let read = |value| Identity::of(value).zip(Content::of(value));
    read(old).is_some_and(|old| Some(old) == read(new))
}

/// Returns true if a stored object has a label or an annotation that begins with `start`.
pub(crate) fn has_mark(value: &[u8], start: &str) -> bool {
    let metadata = &fields(value)["metadata"];
    let maps = ["labels", "annotations"].map(|name| metadata[name].as_object());
    let mut names = maps.into_iter().flatten().flat_map(Map::keys);
    names.any(|name| name.starts_with(start))
}

/// Returns the fields of a stored object, or null if it cannot be read.
pub(crate) fn fields(value: &[u8]) -> Value {
    let decode = || {
        let plain = compressed::plain(value)?;
        let left = NodesLeft(&Cell::new(usize::MAX));
        let Some(envelope) = plain.strip_prefix(PROTOBUF_MAGIC) else {
            return serde_json::to_value(Node::from_json(&plain, left)?).ok();
        };
        let type_meta = bytes_field(envelope, 1)?;
        let text = |number| str::from_utf8(bytes_field(type_meta, number)?).ok();
        let (api_version, kind) = (text(1)?, text(2)?);
        let message = schema::message(api_version, kind);
        let decoder = Decoder::new(UnknownFields::Opaque, left);
        let Node::Map(mut entries) = decoder.object(message, bytes_field(envelope, 2)?) else {
            return None;
        };
        entries.push(("apiVersion".into(), Node::Text(api_version.into())));
        entries.push(("kind".into(), Node::Text(kind.into())));
        serde_json::to_value(Node::map(entries)).ok()
    };
    decode().unwrap_or_default()
}
