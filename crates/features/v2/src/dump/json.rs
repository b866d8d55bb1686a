//! The JSON of a dump. People edit it, so whatever would be lost or guessed is an error with its line.
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use quorate_go_std::time::parse_rfc3339;
use serde::de::value::MapAccessDeserializer;
use serde::de::{DeserializeSeed, Error as _, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};

use crate::account::{Patterns, Permissions};
use crate::{Dump, KeyPath, Node, Role, User};

type Nodes = BTreeMap<KeyPath, Node>;

/// Decodes a whole dump.
pub(super) fn decode_dump(json: &[u8]) -> serde_json::Result<Dump> {
    let json: DumpJson = serde_json::from_slice(json)?;
    let List(nodes) = json.nodes;
    let List((_user_names, users)) = json.users;
    let List((_role_names, roles)) = json.roles;
    Ok(Dump {
        index: json.index,
        nodes,
        is_auth_enabled: json.auth_enabled,
        users,
        roles,
    })
}

/// Returns the nodes in the response to a `GET`.
pub(super) fn decode_response(json: &[u8]) -> serde_json::Result<Nodes> {
    let ResponseJson { mut node } = serde_json::from_slice(json)?;
    // The root has no key.
    node.key.get_or_insert_default();
    let mut nodes = Nodes::new();
    node.add_to(&mut nodes).map_err(serde_json::Error::custom)?;
    Ok(nodes)
}

/// Appends a node as in a response. A key or value that is not UTF-8 also gets a field with its exact bytes in Base64.
pub(super) fn push_node(node: &Node, now_ns: i64, out: &mut Vec<u8>) {
    node.push_json(now_ns, out);
    let value = node.value.as_deref().unwrap_or_default();
    for (name, bytes) in [("key", node.path.as_bytes()), ("value", value)] {
        if str::from_utf8(bytes).is_err() {
            // The field goes before the closing brace.
            out.pop();
            let field = format!(r#","{name}Base64":"{}""#, STANDARD.encode(bytes));
            out.extend_from_slice(field.as_bytes());
            out.push(b'}');
        }
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct DumpJson {
    index: u64,
    #[serde(default)]
    auth_enabled: bool,
    #[serde(default)]
    users: List<UserJson>,
    #[serde(default)]
    roles: List<RoleJson>,
    nodes: List<NodeJson>,
}

#[derive(Deserialize)]
struct ResponseJson {
    node: NodeJson,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
struct NodeJson {
    key: Option<String>,
    key_base64: Option<String>,
    value: String,
    value_base64: Option<String>,
    dir: bool,
    expiration: Option<String>,
    ttl: Option<i64>,
    nodes: List<NodeJson>,
    modified_index: u64,
    created_index: u64,
}

impl Item for NodeJson {
    type All = Nodes;

    /// Checks the node, and adds it and all its descendants to `all`. The root itself is not stored. Fails for a
    /// duplicate key.
    fn add_to(self, all: &mut Nodes) -> Result<(), String> {
        let key = exact_bytes(
            "key",
            self.key.ok_or("missing field `key`")?,
            self.key_base64,
        )?;
        let path = KeyPath::parse(&key).map_err(|error| error.to_string())?;
        let value = exact_bytes("value", self.value, self.value_base64)?;
        if (self.dir || path.is_root()) && !value.is_empty() {
            return Err(format!("the directory {path:?} has a value"));
        }
        if self.ttl.is_some() && self.expiration.is_none() {
            return Err(format!("{path:?} has a `ttl`, but no `expiration`"));
        }
        let parse =
            |text: String| parse_rfc3339(&text).ok_or_else(|| format!("{text:?} is not a time"));
        let node = Node {
            path: path.clone(),
            value: (!self.dir).then(|| value.into()),
            is_dir: self.dir,
            expiration_ns: self.expiration.map(parse).transpose()?,
            children: Vec::new(),
            modified_index: self.modified_index,
            created_index: self.created_index,
        };
        let this_node = (!path.is_root()).then_some((path, node));
        let List(descendants) = self.nodes;
        for (path, node) in this_node.into_iter().chain(descendants) {
            if let Some(earlier) = all.insert(path, node) {
                return Err(format!("duplicate key {:?}", earlier.path));
            }
        }
        Ok(())
    }
}

/// Returns the bytes of the field `name`: the decoded `base64` if there is one, and otherwise `text`. Fails if the two differ in
/// more than the invalid UTF-8, for example because only `text` was edited.
fn exact_bytes(name: &str, text: String, base64: Option<String>) -> Result<Vec<u8>, String> {
    let Some(base64) = base64 else {
        return Ok(text.into_bytes());
    };
    let bytes = STANDARD
        .decode(base64)
        .map_err(|error| format!("invalid `{name}Base64`: {error}"))?;
    let valid_part = |text: &str| text.replace(char::REPLACEMENT_CHARACTER, "");
    if valid_part(&text) != valid_part(&String::from_utf8_lossy(&bytes)) {
        return Err(format!("`{name}` and `{name}Base64` differ"));
    }
    Ok(bytes)
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct UserJson {
    user: String,
    #[serde(default)]
    password: String,
    roles: Option<Vec<String>>,
}

impl Item for UserJson {
    type All = (BTreeSet<String>, Vec<User>);

    fn add_to(self, (names, users): &mut Self::All) -> Result<(), String> {
        if !names.insert(self.user.clone()) {
            return Err(format!("duplicate user {:?}", self.user));
        }
        users.push(User {
            name: self.user,
            password: self.password,
            roles: self.roles,
        });
        Ok(())
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RoleJson {
    role: String,
    #[serde(default)]
    permissions: PermissionsJson,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct PermissionsJson {
    kv: PatternsJson,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct PatternsJson {
    read: Option<Vec<String>>,
    write: Option<Vec<String>>,
}

impl Item for RoleJson {
    type All = (BTreeSet<String>, Vec<Role>);

    fn add_to(self, (names, roles): &mut Self::All) -> Result<(), String> {
        if !names.insert(self.role.clone()) {
            return Err(format!("duplicate role {:?}", self.role));
        }
        let PatternsJson { read, write } = self.permissions.kv;
        let kv = Patterns { read, write };
        roles.push(Role {
            name: self.role,
            permissions: Permissions { kv },
        });
        Ok(())
    }
}

/// Object in a list.
trait Item: for<'de> Deserialize<'de> {
    /// Collection of the objects of a list.
    type All: Default;

    fn add_to(self, all: &mut Self::All) -> Result<(), String>;
}

/// List whose objects are checked while they are read, so that an error gets the position of its object.
struct List<T: Item>(T::All);

impl<T: Item> Default for List<T> {
    fn default() -> Self {
        Self(T::All::default())
    }
}

impl<'de, T: Item> Deserialize<'de> for List<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_seq(Self::default())
    }
}

impl<'de, T: Item> Visitor<'de> for List<T> {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a list")
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut list: A) -> Result<Self, A::Error> {
        while list.next_element_seed(Adder::<T>(&mut self.0))?.is_some() {}
        Ok(self)
    }
}

/// Reads one object, and adds it to a collection.
struct Adder<'a, T: Item>(&'a mut T::All);

impl<'de, T: Item> DeserializeSeed<'de> for Adder<'_, T> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_map(self)
    }
}

impl<'de, T: Item> Visitor<'de> for Adder<'_, T> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, object: A) -> Result<(), A::Error> {
        let item = T::deserialize(MapAccessDeserializer::new(object))?;
        item.add_to(self.0).map_err(A::Error::custom)
    }
}
