//! Tells the values that an API server has written from others, and names the settings that it needs to read them.

use std::fmt;

use crate::object::{ENCRYPTED_MAGIC, PROTOBUF_MAGIC, bytes_field};
use crate::{Identity, compressed};

/// The tag "self-described CBOR".
const CBOR_MAGIC: &[u8] = b"\xd9\xd9\xf7";

/// The form in which an object is stored.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Encoding {
    /// Protobuf or JSON, without encryption.
    Plain,
    /// CBOR, which needs a feature gate.
    Cbor,
    /// It needs the key with this provider and name, such as `aescbc:v1:key1`.
    Encrypted(String),
}

impl Encoding {
    /// Returns the encoding of a stored value, or `None` if that is no object of Kubernetes.
    pub fn of(value: &[u8]) -> Option<Self> {
        if let Some(encrypted) = value.strip_prefix(ENCRYPTED_MAGIC) {
            return Some(Self::Encrypted(key_name(encrypted)));
        }
        if value.starts_with(CBOR_MAGIC) {
            return Some(Self::Cbor);
        }
        // Parsing JSON takes far longer than a search.
        let is_plain = value.starts_with(PROTOBUF_MAGIC)
            || value.starts_with(compressed::MAGIC)
            || (memchr::memmem::find(value, b"\"uid\"").is_some() && Identity::of(value).is_some());
        is_plain.then_some(Self::Plain)
    }
}

impl fmt::Display for Encoding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Plain => f.write_str("stored without encryption"),
            Self::Cbor => f.write_str("stored as CBOR"),
            Self::Encrypted(key) => write!(f, "encrypted with the key {key}"),
        }
    }
}

/// Returns `PROVIDER:VERSION:NAME` from the beginning of an encrypted value. For KMS v2, the ID of the key follows.
///
/// Source: k8s.io/apiserver v0.34 pkg/storage/value/encrypt/envelope/kmsv2/v2/api.proto `EncryptedObject`.
fn key_name(encrypted: &[u8]) -> String {
    let parts = Vec::from_iter(encrypted.splitn(4, |byte| *byte == b':'));
    let name = match parts[..] {
        [b"kms", b"v2", name, object] => {
            let key_id = bytes_field(object, 2).unwrap_or_default();
            [b"kms:v2", name, key_id].join(&b':')
        }
        [provider, version, name, _] => [provider, version, name].join(&b':'),
        _ => Vec::new(),
    };
    name.escape_ascii().to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn objects_are_told_from_other_values() {
        let encrypted = |key: &str| Some(Encoding::Encrypted(key.to_owned()));
        for (value, expected) in [
            (&b"k8s\0"[..], Some(Encoding::Plain)),
            (br#"{"metadata":{"uid":"u"}}"#, Some(Encoding::Plain)),
            (b"\xd9\xd9\xf7\xa0", Some(Encoding::Cbor)),
            (b"k8s:enc:aescbc:v1:a:x:y", encrypted("aescbc:v1:a")),
            (
                b"k8s:enc:kms:v2:a:\x0a\x01x\x12\x02id",
                encrypted("kms:v2:a:id"),
            ),
            (b"k8s:enc:cut", encrypted("")),
            (br#"{"uid":"u"}"#, None),
            (b"text", None),
        ] {
            assert_eq!(Encoding::of(value), expected);
        }
    }
}
