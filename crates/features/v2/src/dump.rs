//! A whole tree with its users and roles.
mod json;

use std::collections::BTreeMap;

use quorate_proto::mvccpb::KeyValue;
use serde::Deserialize;

use crate::account::ROOT;
use crate::go_json::{from_go_json, to_go_json};
use crate::layout::Indexes;
use crate::tree::assemble;
use crate::{Error, KeyPath, Layout, MemoryTree, Node, Role, User};

/// A whole tree with its users and roles.
///
/// **Shape** as JSON: an object with `index`, `authEnabled`, `users`, `roles` and `nodes`. A node has the fields that it has in
/// a response. The list is flat, with one node on each line. A key or a value that is not UTF-8 also has its bytes in
/// `keyBase64` or `valueBase64`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Dump {
    /// Index of the tree.
    pub index: u64,
    /// All nodes but the root, without children.
    pub nodes: BTreeMap<KeyPath, Node>,
    /// True if authentication is on.
    pub is_auth_enabled: bool,
    /// Users with the hashes of their passwords.
    pub users: Vec<User>,
    /// Roles, without `root`.
    pub roles: Vec<Role>,
}

fn invalid(reason: impl std::fmt::Display) -> Error {
    Error::message(400, format!("invalid v2 data: {reason}"))
}

impl Dump {
    /// Creates a dump from all keys in [`Layout::ranges`] at a revision.
    ///
    /// # Errors
    /// An import has not finished, or a user or role cannot be decoded.
    pub fn from_records(
        layout: &Layout,
        revision: i64,
        records: &[KeyValue],
    ) -> Result<Self, Error> {
        let by_key: BTreeMap<_, _> = records.iter().map(|record| (&record.key, record)).collect();
        let indexes = Indexes::new(by_key.get(&layout.import).copied())?;
        // `assemble` takes the records of nodes, of `created` keys and of `ttl` keys, and ignores other keys in each
        // list.
        let nodes = assemble(layout, indexes, [records; 3]).into_iter();
        let mut dump = Self {
            index: indexes.index(revision),
            nodes: nodes.map(|node| (node.path.clone(), node)).collect(),
            is_auth_enabled: by_key
                .get(&layout.auth_enabled)
                .is_some_and(|switch| switch.value != "false"),
            ..Self::default()
        };
        let user_prefix = layout.user("");
        let role_prefix = layout.role("");
        for record in records {
            let undecodable = || {
                let key = quorate_go_std::quote(&record.key);
                invalid(format!("cannot decode {key}"))
            };
            if record.key.starts_with(&user_prefix) {
                let user = from_go_json(&record.value).ok_or_else(undecodable)?;
                dump.users.push(user);
            } else if record.key.starts_with(&role_prefix) {
                let role = from_go_json(&record.value).ok_or_else(undecodable)?;
                dump.roles.push(role);
            }
        }
        for user in &mut dump.users {
            if let Some(hash) = by_key.get(&layout.password(&user.name)) {
                user.password = String::from_utf8_lossy(&hash.value).into_owned();
            }
        }
        Ok(dump)
    }

    /// Creates a dump from etcd's v2 store, which has the nodes below `/1`, and users and roles below `/2`.
    ///
    /// # Errors
    /// A user or role cannot be decoded.
    pub fn from_store(store: &MemoryTree) -> Result<Self, Error> {
        let mut dump = Self {
            index: store.index,
            ..Self::default()
        };
        for node in store.nodes() {
            let path = node.path.as_bytes();
            let value = node.value.clone().unwrap_or_default();
            let undecodable = || invalid(format!("cannot decode {:?}", node.path));
            if path.starts_with(b"/1/") {
                let path = KeyPath::parse(&path[b"/1".len()..])?;
                dump.nodes.insert(
                    path.clone(),
                    Node {
                        path,
                        ..node.clone()
                    },
                );
            } else if path.starts_with(b"/2/users/") {
                dump.users
                    .push(from_go_json(&value).ok_or_else(undecodable)?);
            } else if path.starts_with(b"/2/roles/") {
                dump.roles
                    .push(from_go_json(&value).ok_or_else(undecodable)?);
            } else if path == b"/2/enabled" {
                dump.is_auth_enabled = value == "true";
            }
        }
        Ok(dump)
    }

    /// Adds the nodes in the response to a `GET`.
    ///
    /// # Errors
    /// The response is invalid, or has a key twice.
    pub fn add_response(&mut self, json: &[u8]) -> Result<(), Error> {
        self.nodes
            .extend(json::decode_response(json).map_err(invalid)?);
        Ok(())
    }

    /// Turns authentication on, with `root` as the only user, and with the roles in a response to `GET /v2/auth/roles`.
    ///
    /// # Errors
    /// The response is invalid.
    pub fn protect(&mut self, root_hash: String, roles_json: &[u8]) -> Result<(), Error> {
        #[derive(Deserialize)]
        struct Listing {
            roles: Vec<Role>,
        }
        let Listing { mut roles } = serde_json::from_slice(roles_json).map_err(invalid)?;
        roles.retain(|role| role.name != ROOT);
        self.is_auth_enabled = true;
        self.roles = roles;
        self.users = vec![User {
            name: ROOT.to_owned(),
            password: root_hash,
            roles: Some(vec![ROOT.to_owned()]),
        }];
        Ok(())
    }

    /// Decodes a dump.
    ///
    /// # Errors
    /// The JSON is invalid, has an unknown field, or has a node, a user or a role twice.
    pub fn from_json(json: &[u8]) -> Result<Self, Error> {
        json::decode_dump(json).map_err(invalid)
    }

    /// Encodes the dump as JSON, with the remaining TTLs at `now_ns`.
    pub fn to_json(&self, now_ns: i64) -> Vec<u8> {
        let users = to_go_json(&self.users);
        let roles = to_go_json(&self.roles);
        let index = self.index;
        let is_enabled = self.is_auth_enabled;
        let head = format!(
            r#"{{"index":{index},"authEnabled":{is_enabled},"users":{users},"roles":{roles},"nodes":["#
        );
        let mut out = head.into_bytes();
        for (at, node) in self.nodes.values().enumerate() {
            out.extend_from_slice(if at == 0 { b"\n" } else { b",\n" });
            json::push_node(node, now_ns, &mut out);
        }
        out.extend_from_slice(b"\n]}\n");
        out
    }

    /// Checks that each node has a directory as its parent and no index above that of the tree, and that the index of the tree
    /// is far from an overflow.
    pub(crate) fn check(&self) -> Result<(), Error> {
        if self.index > u64::MAX / 4 {
            return Err(invalid("the index of the tree is too large"));
        }
        for (path, node) in &self.nodes {
            let parent = path.parent();
            let has_directory_parent =
                parent.is_root() || self.nodes.get(&parent).is_some_and(|parent| parent.is_dir);
            if !has_directory_parent {
                return Err(invalid(format!(
                    "the parent of {path:?} is not a directory"
                )));
            }
            if node.created_index.max(node.modified_index) > self.index {
                return Err(invalid(format!(
                    "{path:?} has an index above that of the tree"
                )));
            }
        }
        Ok(())
    }
}
