//! Users and roles of the v2 API, in the JSON of requests, responses and the store.
//!
//! Source: etcd v3.4.16 etcdserver/api/v2auth/auth.go `User`, `Role`. A list that was never given is `null`.
use std::fmt;

use serde::de::MapAccess;
use serde::{Deserialize, Serialize};

use crate::go_json::{FieldResult, GoStruct, read_struct, read_value, skip_value};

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

impl GoStruct for User {
    fn read_field<'de, A: MapAccess<'de>>(
        &mut self,
        name: &str,
        object: &mut A,
    ) -> FieldResult<'de, A> {
        match name {
            "user" => read_value(&mut self.name, object),
            "password" => read_value(&mut self.password, object),
            "roles" => read_value(&mut self.roles, object),
            _ => skip_value(object),
        }
    }
}

impl GoStruct for Role {
    fn read_field<'de, A: MapAccess<'de>>(
        &mut self,
        name: &str,
        object: &mut A,
    ) -> FieldResult<'de, A> {
        match name {
            "role" => read_value(&mut self.name, object),
            "permissions" => {
                self.permissions = read_struct(object)?.unwrap_or_default();
                Ok(())
            }
            _ => skip_value(object),
        }
    }
}

impl GoStruct for Permissions {
    fn read_field<'de, A: MapAccess<'de>>(
        &mut self,
        name: &str,
        object: &mut A,
    ) -> FieldResult<'de, A> {
        match name {
            "kv" => {
                self.kv = read_struct(object)?.unwrap_or_default();
                Ok(())
            }
            _ => skip_value(object),
        }
    }
}

impl GoStruct for Patterns {
    fn read_field<'de, A: MapAccess<'de>>(
        &mut self,
        name: &str,
        object: &mut A,
    ) -> FieldResult<'de, A> {
        match name {
            "read" => read_value(&mut self.read, object),
            "write" => read_value(&mut self.write, object),
            _ => skip_value(object),
        }
    }
}
