//! Requests to `/v2/auth`.
//!
//! Source: etcd v3.4.16 etcdserver/api/v2http/client_auth.go.
use std::fmt;

use serde::Serialize;
use serde::de::MapAccess;

use crate::go_json::{FieldResult, GoStruct, from_go_json, read_struct, read_value};
use crate::{Error, Permissions, Role, User};

/// Resource below `/v2/auth`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AuthTarget {
    /// The switch that turns authentication on.
    Enable,
    /// The list of users.
    Users,
    /// The user with this name.
    User(String),
    /// The list of roles.
    Roles,
    /// The role with this name.
    Role(String),
}

/// Method of a request to `/v2/auth`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AuthCall {
    /// Reads the resource.
    Get,
    /// Creates or changes it.
    Put,
    /// Deletes it.
    Delete,
}

/// Request to `/v2/auth`.
pub struct AuthRequest {
    pub(crate) call: AuthCall,
    pub(crate) target: AuthTarget,
    pub(crate) user: UserBody,
    pub(crate) role: RoleBody,
}

#[derive(Default)]
pub(crate) struct UserBody {
    pub(crate) user: User,
    pub(crate) grant: Vec<String>,
    pub(crate) revoke: Vec<String>,
}

#[derive(Default, Serialize)]
pub(crate) struct RoleBody {
    #[serde(flatten)]
    pub(crate) role: Role,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) grant: Option<Permissions>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) revoke: Option<Permissions>,
}

impl GoStruct for UserBody {
    fn read_field<'de, A: MapAccess<'de>>(
        &mut self,
        name: &str,
        object: &mut A,
    ) -> FieldResult<'de, A> {
        match name {
            "grant" => read_value(&mut self.grant, object),
            "revoke" => read_value(&mut self.revoke, object),
            _ => self.user.read_field(name, object),
        }
    }
}

impl GoStruct for RoleBody {
    fn read_field<'de, A: MapAccess<'de>>(
        &mut self,
        name: &str,
        object: &mut A,
    ) -> FieldResult<'de, A> {
        match name {
            "grant" => self.grant = read_struct(object)?,
            "revoke" => self.revoke = read_struct(object)?,
            _ => self.role.read_field(name, object)?,
        }
        Ok(())
    }
}

impl AuthTarget {
    /// Parses the clean path after `/v2/auth`. Returns `None` if there is no such endpoint.
    ///
    /// # Errors
    /// The path continues after a name.
    pub fn parse(path: &[u8]) -> Result<Option<Self>, Error> {
        let path = String::from_utf8_lossy(path);
        if path == "/enable" {
            return Ok(Some(Self::Enable));
        }
        let names: Vec<&str> = path.trim_end_matches('/').splitn(4, '/').collect();
        Ok(Some(match names[..] {
            ["", "users"] => Self::Users,
            ["", "roles"] => Self::Roles,
            ["", "users", name] => Self::User(name.to_owned()),
            ["", "roles", name] => Self::Role(name.to_owned()),
            ["", "users" | "roles", ..] => return Err(Error::message(400, "Invalid path")),
            _ => return Ok(None),
        }))
    }
}

impl AuthRequest {
    /// Parses a request. Only a `PUT` of a user or a role has a body, whose name must match that in `target`.
    ///
    /// # Errors
    /// The body of a `PUT` is invalid.
    pub fn parse(call: AuthCall, target: AuthTarget, body: &[u8]) -> Result<Self, Error> {
        let invalid = || Error::message(400, "Invalid JSON in request body.");
        let mut user = UserBody::default();
        let mut role = RoleBody::default();
        let name_mismatch = |kind: &str| {
            let text = format!("{kind} JSON name does not match the name in the URL");
            Error::message(400, text)
        };
        match (call, &target) {
            (AuthCall::Put, AuthTarget::User(name)) => {
                user = from_go_json(body).ok_or_else(invalid)?;
                if user.user.name != *name {
                    return Err(name_mismatch("User"));
                }
            }
            (AuthCall::Put, AuthTarget::Role(name)) => {
                role = from_go_json(body).ok_or_else(invalid)?;
                if role.role.name != *name {
                    return Err(name_mismatch("Role"));
                }
            }
            _ => {}
        }
        Ok(Self {
            call,
            target,
            user,
            role,
        })
    }

    /// Returns the password in the request, if it has one. The caller must replace it by its bcrypt hash.
    pub fn password_mut(&mut self) -> Option<&mut String> {
        Some(&mut self.user.user.password).filter(|password| !password.is_empty())
    }
}

impl fmt::Debug for AuthRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut request = f.debug_struct("AuthRequest");
        request
            .field("call", &self.call)
            .field("target", &self.target);
        request.finish_non_exhaustive()
    }
}
