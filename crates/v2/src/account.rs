//! Users and roles of the v2 API, in the JSON of requests, responses and the store.
//!
//! Source: etcd v3.4.16 etcdserver/api/v2auth/auth.go `User`, `Role`. A list that was never given is `null`.
use std::fmt;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// Name of the user and of the role that may do everything.
pub(crate) const ROOT: &str = "root";
/// Name of the role of callers without credentials.
pub(crate) const GUEST: &str = "guest";

/// User of the v2 API.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct User {
    /// Its name.
    #[serde(rename = "user")]
    pub name: String,
    /// Bcrypt hash of its password; in a request the password itself.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub password: String,
    /// Names of its roles.
    pub roles: Option<Vec<String>>,
}

/// Role of the v2 API.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Role {
    /// Its name.
    #[serde(rename = "role")]
    pub name: String,
    /// Its permissions.
    pub permissions: Permissions,
}

/// Patterns of the paths that may be read and written. A pattern that ends in `*` matches by prefix.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Permissions {
    pub(crate) kv: Patterns,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Patterns {
    pub(crate) read: Option<Vec<String>>,
    pub(crate) write: Option<Vec<String>>,
}

impl User {
    /// Returns true if the user has the role `root`.
    pub fn is_root(&self) -> bool {
        self.roles.iter().flatten().any(|role| role == ROOT)
    }
}

impl fmt::Debug for User {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut user = f.debug_struct("User");
        user.field("name", &self.name).field("roles", &self.roles);
        user.finish_non_exhaustive()
    }
}

impl Role {
    /// Creates a role that may read and write all nodes.
    pub(crate) fn with_all_permissions(name: &str) -> Self {
        let all = Some(vec!["/*".to_owned()]);
        let kv = Patterns {
            read: all.clone(),
            write: all,
        };
        Self {
            name: name.to_owned(),
            permissions: Permissions { kv },
        }
    }

    /// Returns true if the role may access a path, as the client has sent it. A recursive access needs a pattern that ends in
    /// `*`. The role `root` may access everything.
    pub(crate) fn allows(&self, path: &[u8], is_write: bool, is_recursive: bool) -> bool {
        let kv = &self.permissions.kv;
        let patterns = if is_write { &kv.write } else { &kv.read };
        let matches = |pattern: &String| match pattern.strip_suffix('*') {
            Some(prefix) => path.starts_with(prefix.as_bytes()),
            None => !is_recursive && path == pattern.as_bytes(),
        };
        self.name == ROOT || patterns.iter().flatten().any(matches)
    }
}

impl Permissions {
    pub(crate) fn is_empty(&self) -> bool {
        self.kv.read.iter().chain(&self.kv.write).all(Vec::is_empty)
    }
}

/// Decodes the first JSON value as Go does: names of fields in any case, and `null` like a missing field. Returns `None` unless
/// it is `null` or an object that fits `T`.
pub(crate) fn from_go_json<T: DeserializeOwned>(json: &[u8]) -> Option<T> {
    /// Lowercases the field names of nested objects, and drops fields that are `null`.
    fn normalize(value: Value) -> Value {
        let Value::Object(fields) = value else {
            return value;
        };
        let fields = fields.into_iter().filter(|(_, value)| !value.is_null());
        fields
            .map(|(name, value)| (name.to_lowercase(), normalize(value)))
            .collect()
    }
    match serde_json::Deserializer::from_slice(json)
        .into_iter()
        .next()?
        .ok()?
    {
        Value::Null => serde_json::from_str("{}").ok(),
        object @ Value::Object(_) => serde_json::from_value(normalize(object)).ok(),
        _ => None,
    }
}

/// Encodes a value as Go does.
pub(crate) fn to_go_json(value: &impl Serialize) -> String {
    let json = serde_json::to_string(value).expect("structs with strings and lists can be encoded");
    quorate_go_std::json::escape_html(json)
}
