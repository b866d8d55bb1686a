//! Recognizes the format of a stored value.

use std::cell::Cell;

use serde::de::IgnoredAny;

use crate::node::{Node, NodesLeft};
use crate::protobuf::{Decoder, UnknownFields};
use crate::wire::{Fields, Value};
use crate::{compressed, metadata, schema, secret, yaml};

/// Beginnings of a value that is encoded with protobuf, and of one that is encrypted at rest.
pub(crate) const PROTOBUF_MAGIC: &[u8] = b"k8s\0";
pub(crate) const ENCRYPTED_MAGIC: &[u8] = b"k8s:enc:";

/// Choice whether the data of Secrets is shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Secrets {
    /// Replaces the data, and all that may repeat it, by `<hidden: N bytes>`.
    Hide,
    /// Shows the data in base64, as kubectl does.
    Show,
}

/// Way in which an object is shown.
#[derive(Clone, Copy, Debug)]
pub struct View {
    /// Treatment of Secrets.
    pub secrets: Secrets,
    /// Most fields and items that are decoded. Further parts of a message stay bytes, and larger JSON is no object.
    pub nodes_max: usize,
    /// Revision of the value. The API server shows it as `resourceVersion`, and does not store that.
    pub revision: Option<i64>,
    /// False if `managedFields` are left out, as kubectl does.
    pub shows_managed_fields: bool,
}

/// An object of Kubernetes in readable form.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decoded {
    /// Kind of the object in printable ASCII, or `encrypted`, or `malformed` if it cannot be read. It is empty for other JSON
    /// with a hidden Secret in it, whose document is one line of JSON.
    pub kind: String,
    /// One YAML document. It ends with a line feed, and has no other control characters.
    pub yaml: String,
    /// True if [`Secrets::Show`] shows more.
    pub has_hidden_data: bool,
    /// Manager of the newest entry of `managedFields`, in printable ASCII.
    pub manager: Option<String>,
}

/// Returns a stored value as YAML, or `None` if it is no Kubernetes object.
///
/// A malformed value that may be a Secret is never `None`, so that the caller does not print its bytes.
pub fn decode(value: &[u8], secrets: Secrets) -> Option<Decoded> {
    decode_within(value, secrets, usize::MAX)
}

/// Works like `decode`, but decodes at most `nodes_max` fields and items.
pub fn decode_within(value: &[u8], secrets: Secrets, nodes_max: usize) -> Option<Decoded> {
    let view = View {
        secrets,
        nodes_max,
        revision: None,
        shows_managed_fields: true,
    };
    decode_as(value, view)
}

/// Works like `decode`, with all options of `view`. A compressed value is decompressed first.
pub fn decode_as(value: &[u8], view: View) -> Option<Decoded> {
    let Some(frame) = value.strip_prefix(compressed::MAGIC) else {
        return decode_plain(value, view);
    };
    let decoded = compressed::unwrap(frame).and_then(|plain| decode_plain(&plain, view));
    Some(decoded.unwrap_or_else(|| malformed(value, view)))
}

/// Works like `decode_as` for the value of `key`. If the key is that of a Secret, a value of an unknown format is
/// hidden too.
pub fn decode_at(key: &[u8], value: &[u8], view: View) -> Option<Decoded> {
    // The API server's prefix is configurable, so any key that ends with `secrets/NAMESPACE/NAME` counts too.
    let is_secret_key = || {
        key.starts_with(b"/registry/secrets/")
            || key.rsplit(|byte| *byte == b'/').nth(2) == Some(b"secrets")
    };
    let is_hidden = view.secrets == Secrets::Hide && !value.is_empty() && is_secret_key();
    decode_as(value, view).or_else(|| is_hidden.then(|| malformed(value, view)))
}

/// Decodes an uncompressed value, which may be Protobuf, encrypted or JSON.
fn decode_plain(value: &[u8], view: View) -> Option<Decoded> {
    let left = NodesLeft(&Cell::new(view.nodes_max));
    if let Some(envelope) = value.strip_prefix(PROTOBUF_MAGIC) {
        Some(from_protobuf(envelope, view, left).unwrap_or_else(|| malformed(value, view)))
    } else if let Some(rest) = value.strip_prefix(ENCRYPTED_MAGIC) {
        Some(encrypted(rest))
    } else if matches!(value.trim_ascii_start(), [b'{' | b'[', ..]) {
        from_json(value, view, left)
    } else {
        None
    }
}

/// Decodes the Protobuf envelope of an object. Returns `None` if its API version, kind or body is missing or invalid.
///
/// Source: k8s.io/apimachinery pkg/runtime/generated.proto `Unknown` and `TypeMeta`.
fn from_protobuf(envelope: &[u8], view: View, left: NodesLeft) -> Option<Decoded> {
    let type_meta = bytes_field(envelope, 1)?;
    let api_version = name(bytes_field(type_meta, 1)?)?;
    let kind = name(bytes_field(type_meta, 2)?)?;
    let body = bytes_field(envelope, 2)?;

    let known = schema::message(api_version, kind);
    // The schema table has all kinds of the core group `v1`, so an unknown kind there may be a Secret whose kind is
    // corrupted.
    let may_be_secret = kind == "Secret" || (api_version == "v1" && known.is_none());
    // If the data is to be hidden, unknown fields stay bytes, which are hidden later, instead of being guessed as
    // readable text.
    let unknown = match may_be_secret && view.secrets == Secrets::Hide {
        true => UnknownFields::Opaque,
        false => UnknownFields::Guessed,
    };
    let decoder = Decoder::new(unknown, left);
    let mut entries = match decoder.object(known, body) {
        Node::Map(entries) => entries,
        _ => vec![("malformed".into(), Node::Bytes(body))],
    };
    entries.push(("apiVersion".into(), Node::Text(api_version.into())));
    entries.push(("kind".into(), Node::Text(kind.into())));
    Some(render(kind, Node::map(entries), may_be_secret, view))
}

pub(crate) fn bytes_field(message: &[u8], number: u64) -> Option<&[u8]> {
    let mut fields = Fields::new(message).map_while(Result::ok);
    match fields.find(|field| field.number == number)?.value {
        Value::Bytes(bytes) => Some(bytes),
        _ => None,
    }
}

/// Decodes JSON that is a Kubernetes object, or that contains a Secret to hide. Returns `None` for any other value.
fn from_json(value: &[u8], view: View, left: NodesLeft) -> Option<Decoded> {
    let Some(mut object) = Node::from_json(value, left) else {
        return from_unparsed_json(value, view);
    };
    let field = |key| name(object.text_at(key)?.as_bytes());
    if field("apiVersion").is_some()
        && let Some(kind) = field("kind").map(str::to_owned)
    {
        return Some(render(&kind, object, kind == "Secret", view));
    }
    // Other JSON is only handled here if a Secret within it must be hidden.
    if view.secrets == Secrets::Show {
        return None;
    }
    let has_hidden_data = secret::hide_nested(&mut object);
    if has_hidden_data {
        other_json(&object)
    } else {
        None
    }
}

/// Handles a value that begins like JSON, but cannot be parsed into a tree. Returns `None` unless it may be a Secret.
fn from_unparsed_json(value: &[u8], view: View) -> Option<Decoded> {
    if serde_json::from_slice::<IgnoredAny>(value).is_ok() {
        // The JSON is valid, but too deep or too large for a tree.
        if view.secrets == Secrets::Hide && secret::is_in_text(value) {
            return other_json(&Node::Hidden(value.len()));
        }
        return None;
    }
    // Other text, such as an INI file, may begin with `[` too.
    if value.trim_ascii_start().starts_with(b"[") && !secret::is_in_text(value) {
        return None;
    }
    secret::is_named_in_json(value).then(|| malformed(value, view))
}

/// Returns JSON that is no object of Kubernetes, but has hidden parts.
fn other_json(root: &Node) -> Option<Decoded> {
    Some(Decoded {
        kind: String::new(),
        yaml: serde_json::to_string(root).ok()? + "\n",
        has_hidden_data: true,
        manager: None,
    })
}

/// Longest kind, API version, or name of a provider or key.
const NAME_BYTES_MAX: usize = 320;

/// Returns a name if it is safe to print.
fn name(bytes: &[u8]) -> Option<&str> {
    let is_printable = |byte: &u8| (b' '..=b'~').contains(byte);
    let is_name = (1..=NAME_BYTES_MAX).contains(&bytes.len()) && bytes.iter().all(is_printable);
    str::from_utf8(bytes).ok().filter(|_| is_name)
}

/// Describes a value that Kubernetes has encrypted at rest, as a YAML comment. `rest` is the part after `k8s:enc:`,
/// which has the form `PROVIDER:VERSION:KEY:CIPHERTEXT`.
fn encrypted(rest: &[u8]) -> Decoded {
    let parts: Vec<_> = rest.splitn(4, |byte| *byte == b':').map(name).collect();
    let yaml = match parts[..] {
        [Some(provider), Some(version), Some(key), _] => {
            format!("# encrypted by Kubernetes: provider {provider} {version}, key {key}\n")
        }
        _ => "# encrypted by Kubernetes: unknown provider and key\n".to_owned(),
    };
    Decoded {
        kind: "encrypted".to_owned(),
        yaml,
        has_hidden_data: false,
        manager: None,
    }
}

fn malformed(value: &[u8], view: View) -> Decoded {
    let object = Node::Map(vec![("malformed".into(), Node::Bytes(value))]);
    render("malformed", object, true, view)
}

/// Applies `view` to a decoded object, and writes it as YAML. If the view hides Secrets, the object is treated as one if
/// `is_secret`, and is otherwise searched for nested ones.
fn render(kind: &str, mut object: Node, is_secret: bool, view: View) -> Decoded {
    let manager = metadata::complete(&mut object, view);
    let manager = manager.filter(|text| name(text.as_bytes()).is_some());
    let has_hidden_data = match view.secrets {
        Secrets::Hide if is_secret => secret::hide(&mut object),
        Secrets::Hide => secret::hide_nested(&mut object),
        Secrets::Show => false,
    };
    if let Node::Map(entries) = &mut object {
        // `false` sorts first, so these three keys come first, in this order.
        entries.sort_by_key(|(key, _)| (key != "apiVersion", key != "kind", key != "metadata"));
    }
    Decoded {
        kind: kind.to_owned(),
        yaml: yaml::document(&object),
        has_hidden_data,
        manager,
    }
}
