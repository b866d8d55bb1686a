//! Hides the data of a Secret. Only fields that are known to be harmless stay.

use crate::node::Node;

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

/// Hides all that may be secret in an object. Returns true if there was any.
pub(crate) fn hide(object: &mut Node) -> bool {
    for_entries(object, |key, node| match key {
        "apiVersion" | "kind" | "type" | "immutable"
            if !matches!(node, Node::Map(_) | Node::List(_)) => {}
        "data" => for_entries(node, |_, value| match value {
            // JSON has the data in base64.
            Node::Text(text) => *value = Node::Hidden(text.trim_end_matches('=').len() * 3 / 4),
            _ => replace(value),
        }),
        "stringData" => for_entries(node, |_, value| replace(value)),
        "metadata" => for_entries(node, hide_in_metadata),
        _ => replace(node),
    });
    hide_damage(object)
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

fn hide_in_metadata(key: &str, node: &mut Node) {
    if key == "annotations" {
        for_entries(node, |name, value| {
            if !HARMLESS_ANNOTATIONS
                .iter()
                .any(|start| name.starts_with(start))
            {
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

/// Hides bytes, and text with control characters: a damaged length makes a harmless field swallow the next ones, with their
/// tags. Returns true if the node has hidden parts.
fn hide_damage(node: &mut Node) -> bool {
    let is_damaged = |text: &str| text.contains(char::is_control);
    match node {
        Node::Text(text) if !is_damaged(text) => false,
        Node::Null | Node::Bool(_) | Node::Int(_) | Node::Float(_) => false,
        Node::List(items) => items
            .iter_mut()
            .fold(false, |any, item| any | hide_damage(item)),
        Node::Map(entries) if !entries.iter().any(|(key, _)| is_damaged(key)) => entries
            .iter_mut()
            .fold(false, |any, (_, value)| any | hide_damage(value)),
        _ => {
            replace(node);
            true
        }
    }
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
