//! Nodes and events, and their JSON.
use std::io::Write as _;

use bytes::Bytes;
use quorate_go_std::json::push_string;
use quorate_go_std::time::format_rfc3339;

use crate::KeyPath;
use crate::request::NANOS_PER_SECOND;

/// Action of an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// The node was read.
    Get,
    /// The node was created or replaced.
    Set,
    /// The node was created.
    Create,
    /// The node was changed.
    Update,
    /// The file was changed under a condition.
    CompareAndSwap,
    /// The node was deleted.
    Delete,
    /// The file was deleted under a condition.
    CompareAndDelete,
    /// The node was deleted because its time was over.
    Expire,
}

impl Action {
    const CHANGES: [Self; 7] = [
        Self::Set,
        Self::Create,
        Self::Update,
        Self::CompareAndSwap,
        Self::Delete,
        Self::CompareAndDelete,
        Self::Expire,
    ];

    /// Returns the name in responses.
    pub fn name(self) -> &'static str {
        match self {
            Self::Get => "get",
            Self::Set => "set",
            Self::Create => "create",
            Self::Update => "update",
            Self::CompareAndSwap => "compareAndSwap",
            Self::Delete => "delete",
            Self::CompareAndDelete => "compareAndDelete",
            Self::Expire => "expire",
        }
    }

    /// Returns the action with this name; `None` for `get` and for unknown names.
    pub(crate) fn from_name(name: &[u8]) -> Option<Self> {
        let has_name = |action: &Self| action.name().as_bytes() == name;
        Self::CHANGES.into_iter().find(has_name)
    }

    /// Returns true if the node is gone afterwards.
    pub fn is_removal(self) -> bool {
        matches!(self, Self::Delete | Self::CompareAndDelete | Self::Expire)
    }
}

/// File or directory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Node {
    /// Its path.
    pub path: KeyPath,
    /// Value of a file; `None` for a directory and for a removed node.
    pub value: Option<Bytes>,
    /// True for a directory.
    pub is_dir: bool,
    /// Time at which it expires, in nanoseconds since 1970.
    pub expiration_ns: Option<i64>,
    /// Listed children, ordered by path.
    pub children: Vec<Node>,
    /// Index of its last change.
    pub modified_index: u64,
    /// Index of its creation.
    pub created_index: u64,
}

/// Result of a request, and change that a watch reports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// The action.
    pub action: Action,
    /// Node after the action.
    pub node: Node,
    /// Node before the action, without children.
    pub prev_node: Option<Node>,
    /// Index of the tree after the action.
    pub index: u64,
    /// Time of the action in nanoseconds since 1970, from which the TTLs are counted.
    pub time_ns: i64,
}

impl Node {
    /// Returns this node as the event of its removal at `index` shows it: without value, TTL and children.
    pub(crate) fn removed_at(&self, index: u64) -> Self {
        Self {
            path: self.path.clone(),
            is_dir: self.is_dir,
            modified_index: index,
            created_index: self.created_index,
            ..Self::default()
        }
    }

    /// Appends the node as JSON, with its remaining TTL at `now_ns`. Some clients depend on the order of the fields.
    ///
    /// Source: etcd v3.4.16 etcdserver/api/v2store/node_extern.go `NodeExtern`.
    pub(crate) fn push_json(&self, now_ns: i64, out: &mut Vec<u8>) {
        // The first field opens the object.
        let mut separator = b'{';
        let mut field = |out: &mut Vec<u8>, name: &str| {
            out.extend_from_slice(&[separator, b'"']);
            separator = b',';
            out.extend_from_slice(name.as_bytes());
            out.extend_from_slice(b"\":");
        };
        if !self.path.is_root() {
            field(out, "key");
            push_text(out, self.path.as_bytes());
        }
        if let Some(value) = &self.value {
            field(out, "value");
            push_text(out, value);
        }
        if self.is_dir || self.path.is_root() {
            field(out, "dir");
            out.extend_from_slice(b"true");
        }
        if let Some(expiration_ns) = self.expiration_ns {
            field(out, "expiration");
            push_text(out, format_rfc3339(expiration_ns).as_bytes());
            if expiration_ns > now_ns {
                field(out, "ttl");
                let left_ns = expiration_ns.abs_diff(now_ns);
                push_number(out, left_ns.div_ceil(NANOS_PER_SECOND.unsigned_abs()));
            }
        }
        if !self.children.is_empty() {
            field(out, "nodes");
            for (at, child) in self.children.iter().enumerate() {
                out.push(if at == 0 { b'[' } else { b',' });
                child.push_json(now_ns, out);
            }
            out.push(b']');
        }
        for (name, index) in [
            ("modifiedIndex", self.modified_index),
            ("createdIndex", self.created_index),
        ] {
            if index != 0 {
                field(out, name);
                push_number(out, index);
            }
        }
        out.push(b'}');
    }
}

impl Event {
    /// Returns the HTTP status of the response.
    pub fn status(&self) -> u16 {
        match self.action {
            Action::Create => 201,
            Action::Set if self.prev_node.is_none() => 201,
            _ => 200,
        }
    }

    /// Returns the event as a line of JSON.
    pub fn to_json(&self) -> Vec<u8> {
        let value_bytes = |node: &Node| node.value.as_ref().map_or(0, Bytes::len);
        let values_bytes = value_bytes(&self.node) + self.prev_node.as_ref().map_or(0, value_bytes);
        let mut out = Vec::with_capacity(values_bytes + 256);
        out.extend_from_slice(br#"{"action":""#);
        out.extend_from_slice(self.action.name().as_bytes());
        out.extend_from_slice(br#"","node":"#);
        self.node.push_json(self.time_ns, &mut out);
        if let Some(prev_node) = &self.prev_node {
            out.extend_from_slice(br#","prevNode":"#);
            prev_node.push_json(self.time_ns, &mut out);
        }
        out.extend_from_slice(b"}\n");
        out
    }

    /// Returns the line of JSON for `noValueOnSuccess`.
    pub fn to_json_without_nodes(&self) -> Vec<u8> {
        format!("{{\"action\":\"{}\"}}\n", self.action.name()).into_bytes()
    }
}

/// Appends a JSON string. Most need no escapes, and are copied at once.
fn push_text(out: &mut Vec<u8>, text: &[u8]) {
    let is_plain = |byte: &u8| {
        (b' '..=b'~').contains(byte) && !matches!(byte, b'"' | b'\\' | b'<' | b'>' | b'&')
    };
    // Unlike `all`, this has no early exit, so the compiler can vectorize it.
    let is_all_plain = text.iter().fold(true, |all, byte| all & is_plain(byte));
    if is_all_plain {
        out.push(b'"');
        out.extend_from_slice(text);
        out.push(b'"');
    } else {
        push_string(out, text);
    }
}

fn push_number(out: &mut Vec<u8>, number: u64) {
    // Writing to a vector cannot fail.
    let _ = write!(out, "{number}");
}
