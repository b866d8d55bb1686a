//! The fields of a stored object, and the part of them that its users write.

use std::cell::Cell;

use serde_json::{Map, Value};

use crate::node::{Node, NodesLeft};
use crate::object::{PROTOBUF_MAGIC, bytes_field};
use crate::protobuf::{Decoder, UnknownFields};
use crate::{compressed, schema};

/// The labels and annotations of an object, and all fields besides its type, its metadata and its status.
#[derive(Debug, PartialEq, Eq)]
pub struct Content(Map<String, Value>);

impl Content {
    /// Reads the content of a stored object. Returns `None` if it cannot be read.
    pub fn of(value: &[u8]) -> Option<Self> {
        let Value::Object(mut content) = fields(value) else {
            return None;
        };
        let metadata = content.remove("metadata")?;
        for name in ["apiVersion", "kind", "status"] {
            content.remove(name);
        }
        for name in ["labels", "annotations"] {
            content.extend(metadata.get(name).map(|map| (name.to_owned(), map.clone())));
        }
        Some(Self(content))
    }

    /// Returns true if the object is nothing but its name.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// Returns true if stored Endpoints have a label or an annotation of their controller. Those of a Service without a selector lack them.
pub fn is_of_endpoints_controller(value: &[u8]) -> bool {
    let metadata = &fields(value)["metadata"];
    let maps = ["labels", "annotations"].map(|name| metadata[name].as_object());
    let mut names = maps.into_iter().flatten().flat_map(Map::keys);
    names.any(|name| name.starts_with("endpoints.kubernetes.io/"))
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
        let message = schema::message(text(1)?, text(2)?);
        let decoder = Decoder::new(UnknownFields::Opaque, left);
        serde_json::to_value(decoder.object(message, bytes_field(envelope, 2)?)).ok()
    };
    decode().unwrap_or_default()
}
