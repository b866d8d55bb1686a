//! Hides the data of a Secret. Only fields that are known to be harmless stay.

use crate::node::{Entry, Node};

#[rustfmt::skip]
const HARMLESS_METADATA: &[&str] = &[
    "creationTimestamp", "deletionGracePeriodSeconds", "deletionTimestamp", "finalizers", "generateName", "generation", "labels",
    "managedFields", "name", "namespace", "ownerReferences", "resourceVersion", "selfLink", "uid",
];

/// Beginnings of the annotations that stay. Many tools keep a copy of the object in an annotation of their own.
const HARMLESS_ANNOTATIONS: &[&str] = &[
    "cert-manager.io/",
    "kubernetes.io/service-account.",
    "meta.helm.sh/",
];

/// Hides everything in a Secret except the fields known to be harmless. The keys of its data stay visible. Returns true
/// if anything is hidden.
pub(crate) fn hide(object: &mut Node) -> bool {
    for_entries(object, |key, node| match key {
        "apiVersion" | "kind" | "type" | "immutable"
            if !matches!(node, Node::Map(_) | Node::List(_)) => {}
        "data" => for_entries(node, |_, value| match value {
            // In JSON the data is in base64, so its decoded size is shown.
            Node::Text(text) => *value = Node::Hidden(text.trim_end_matches('=').len() * 3 / 4),
            _ => replace(value),
        }),
        "stringData" => for_entries(node, |_, value| replace(value)),
        "metadata" => for_entries(node, hide_in_metadata),
        _ => replace(node),
    });
    // This also checks the fields that were kept, and finds out whether anything is hidden.
    hide_damage(object)
}

/// Hides the Secrets that are nested anywhere in another object, including manifests embedded as text. Returns true if
/// it found any.
pub(crate) fn hide_nested(node: &mut Node) -> bool {
    let is_manifest = match node {
        Node::Text(text) => is_in_text(text.as_bytes()),
        Node::Bytes(bytes) => is_in_text(bytes),
        _ => false,
    };
    if is_manifest {
        replace(node);
        return true;
    }
    if has_secret_data(node) {
        return hide(node);
    }
    let is_secret_list = node.text_at("kind") == Some("SecretList");
    let mut has_hidden = false;
    match node {
        Node::List(items) => {
            for item in items {
                has_hidden |= hide_nested(item);
            }
        }
        Node::Map(entries) => {
            for (key, value) in entries {
                match value {
                    // The items of a list have no kind of their own.
                    Node::List(items) if is_secret_list && key == "items" => {
                        for item in items {
                            has_hidden |= hide(item);
                        }
                    }
                    _ => has_hidden |= hide_nested(value),
                }
            }
        }
        _ => {}
    }
    has_hidden
}

/// Returns true for a Secret with data. A reference to one has the kind too.
fn has_secret_data(node: &Node) -> bool {
    let is_data = |(key, _): &Entry| key == "data" || key == "stringData";
    node.text_at("kind") == Some("Secret")
        && matches!(node, Node::Map(entries) if entries.iter().any(is_data))
}

/// Returns true if a text of JSON or YAML has the kind and the data of a Secret.
pub(crate) fn is_in_text(text: &[u8]) -> bool {
    let has = |part: &str| {
        text.windows(part.len())
            .any(|window| window == part.as_bytes())
    };
    let has_line = |wanted: &[&str]| {
        let mut lines = text.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii);
        lines.any(|line| wanted.iter().any(|wanted| line == wanted.as_bytes()))
    };
    let is_json = || {
        (is_named_in_json(text) || has("\"SecretList\""))
            && (has("\"data\"") || has("\"stringData\""))
    };
    let is_yaml =
        || has_line(&["kind: Secret", "- kind: Secret"]) && has_line(&["data:", "stringData:"]);
    // The first search is a shortcut: most texts lack the word.
    has("Secret") && (is_json() || is_yaml())
}

/// Returns true if JSON, which may be malformed, has `"kind": "Secret"`.
pub(crate) fn is_named_in_json(json: &[u8]) -> bool {
    (0..json.len()).any(|at| {
        json[at..]
            .strip_prefix(b"\"kind\"")
            .and_then(|rest| rest.trim_ascii_start().strip_prefix(b":"))
            .is_some_and(|rest| rest.trim_ascii_start().starts_with(b"\"Secret\""))
    })
}

/// Hides a field of a Secret's metadata, unless it is known to be harmless.
fn hide_in_metadata(key: &str, node: &mut Node) {
    if key == "annotations" {
        for_entries(node, |name, value| {
            let is_harmless = HARMLESS_ANNOTATIONS
                .iter()
                .any(|start| name.starts_with(start));
            if !is_harmless {
                replace(value);
            }
        });
    } else if !HARMLESS_METADATA.contains(&key) {
        replace(node);
    }
}

/// Visits the entries of a map. Hides any other node.
fn for_entries(node: &mut Node, visit: impl Fn(&str, &mut Node)) {
    match node {
        Node::Map(entries) => entries
            .iter_mut()
            .for_each(|(key, value)| visit(key, value)),
        _ => replace(node),
    }
}

/// Hides raw bytes, and any text or map whose text or keys have control characters. Returns true if the node then has
/// hidden parts, including those that were hidden before.
///
/// Control characters indicate corruption: a wrong Protobuf length makes a harmless field include the following fields
/// with their tags, and those may be the secret data.
fn hide_damage(node: &mut Node) -> bool {
    let is_damaged = |text: &str| text.contains(char::is_control);
    let mut has_hidden = false;
    match node {
        Node::Text(text) if !is_damaged(text) => {}
        Node::Null | Node::Bool(_) | Node::Int(_) | Node::Float(_) => {}
        Node::List(items) => {
            for item in items {
                has_hidden |= hide_damage(item);
            }
        }
        Node::Map(entries) if !entries.iter().any(|(key, _)| is_damaged(key)) => {
            for (_, value) in entries {
                has_hidden |= hide_damage(value);
            }
        }
        _ => {
            replace(node);
            has_hidden = true;
        }
    }
    has_hidden
}

fn replace(node: &mut Node) {
    *node = Node::Hidden(size_bytes(node));
}

fn size_bytes(node: &Node) -> usize {
    match node {
        Node::Null => 0,
        Node::Bool(_) => 1,
        Node::Int(_) | Node::Float(_) => 8,
        Node::Text(text) => text.len(),
        Node::Bytes(bytes) => bytes.len(),
        Node::Hidden(size) => *size,
        Node::List(items) => items.iter().map(size_bytes).sum(),
        Node::Map(entries) => entries
            .iter()
            .map(|(key, value)| key.len() + size_bytes(value))
            .sum(),
    }
}
