//! Reads who a stored object is, without decoding the rest of it.

use serde::Deserialize;
use serde::de::IgnoredAny;

use crate::compressed;
use crate::object::{PROTOBUF_MAGIC, bytes_field};
use crate::wire::{Fields, Value};

/// The part of an object's metadata that controllers go by.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Identity {
    /// Its UID. An object that is created again under the same name has another one.
    pub uid: String,
    /// UIDs of its owners. The garbage collector deletes it if none of them exists.
    pub owners: Vec<String>,
    /// True if one of its owners is the controller that has created it.
    pub has_controller: bool,
    /// True if a controller must clean up before it is deleted.
    pub has_finalizers: bool,
    /// True if its deletion has begun.
    pub is_terminating: bool,
}

#[derive(Deserialize)]
struct JsonObject {
    metadata: JsonMetadata,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct JsonMetadata {
    uid: String,
    owner_references: Option<Vec<JsonOwner>>,
    finalizers: Option<Vec<IgnoredAny>>,
    deletion_timestamp: Option<IgnoredAny>,
}

#[derive(Deserialize)]
struct JsonOwner {
    uid: String,
    controller: Option<bool>,
}

impl Identity {
    /// Reads the identity in a stored value. Returns `None` if that is no object, or is encrypted.
    pub fn of(value: &[u8]) -> Option<Self> {
        let plain = compressed::plain(value)?;
        let identity = match plain.strip_prefix(PROTOBUF_MAGIC) {
            Some(envelope) => Self::from_protobuf(envelope)?,
            None => Self::from_json(&plain)?,
        };
        (!identity.uid.is_empty()).then_some(identity)
    }

    /// Source: k8s.io/apimachinery pkg/apis/meta/v1/generated.proto `ObjectMeta` and `OwnerReference`.
    fn from_protobuf(envelope: &[u8]) -> Option<Self> {
        let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).ok();
        let object = bytes_field(envelope, 2)?;
        let metadata = bytes_field(object, 1)?;
        let mut identity = Self::default();
        for field in Fields::new(metadata) {
            let field = field.ok()?;
            match (field.number, field.value) {
                (5, Value::Bytes(uid)) => identity.uid = text(uid)?,
                (9, _) => identity.is_terminating = true,
                (13, Value::Bytes(owner)) => {
                    identity.owners.push(text(bytes_field(owner, 4)?)?);
                    let mut fields = Fields::new(owner).map_while(Result::ok);
                    identity.has_controller |= fields
                        .any(|field| matches!((field.number, field.value), (6, Value::Varint(1))));
                }
                (14, _) => identity.has_finalizers = true,
                _ => {}
            }
        }
        Some(identity)
    }

    fn from_json(value: &[u8]) -> Option<Self> {
        let JsonObject { metadata } = serde_json::from_slice(value).ok()?;
        let owners = metadata.owner_references.unwrap_or_default();
        Some(Self {
            uid: metadata.uid,
            has_controller: owners.iter().any(|owner| owner.controller == Some(true)),
            owners: owners.into_iter().map(|owner| owner.uid).collect(),
            has_finalizers: metadata.finalizers.is_some_and(|all| !all.is_empty()),
            is_terminating: metadata.deletion_timestamp.is_some(),
        })
    }
}

/// Returns true if a stored value is an object whose deletion has begun.
pub fn is_terminating(value: &[u8]) -> bool {
    // A member asks this of most values that it stores, and parsing JSON takes far longer than a search.
    let is_candidate = match value {
        [b'{', ..] => memchr::memmem::find(value, b"deletionTimestamp").is_some(),
        _ => value.starts_with(PROTOBUF_MAGIC) || value.starts_with(compressed::MAGIC),
    };
    is_candidate && Identity::of(value).is_some_and(|identity| identity.is_terminating)
}
