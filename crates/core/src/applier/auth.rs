//! Applying of committed requests about authentication, users and roles.
use quorate_backend::ApplyTxn;

use super::request::ApplyContext;
use crate::{AuthResponse, Error, Request, Stores};

impl Stores {
    /// Executes a request about authentication, users or roles. Panics for any other request.
    pub(super) fn apply_auth(
        &mut self,
        txn: &mut ApplyTxn,
        ctx: ApplyContext<'_>,
        request: &Request,
    ) -> Result<AuthResponse, Error> {
        let auth = &mut self.auth;
        match request {
            Request::AuthEnable(_) => auth.enable(txn)?,
            Request::AuthDisable(_) => auth.disable(txn),
            Request::AuthStatus(_) => {
                return Ok(AuthResponse::Status {
                    enabled: auth.is_enabled(),
                    revision: auth.revision(),
                });
            }
            Request::Authenticate(r) => {
                // The token must have the same name on members of etcd. They use the consistent index, which is that of
                // the previous entry. Source: etcd v3.7.1 server/etcdserver/apply/backend.go Authenticate.
                let index = ctx.index - 1;
                let token = auth.authenticate(&r.name, &r.simple_token, index, ctx.now_ms)?;
                return Ok(AuthResponse::Token(token));
            }
            Request::AuthUserAdd(r) => auth.user_add(txn, r)?,
            Request::AuthUserDelete(r) => auth.user_delete(txn, r)?,
            Request::AuthUserGet(r) => return Ok(AuthResponse::Names(auth.user_get(&r.name)?)),
            Request::AuthUserChangePassword(r) => auth.user_change_password(txn, r)?,
            Request::AuthUserGrantRole(r) => auth.user_grant_role(txn, r)?,
            Request::AuthUserRevokeRole(r) => auth.user_revoke_role(txn, r)?,
            // No client of this member waits for the list, so it is not built.
            Request::AuthUserList(_) | Request::AuthRoleList(_) if ctx.response_limit.is_none() => {
            }
            Request::AuthUserList(_) => return Ok(AuthResponse::Names(auth.user_list())),
            Request::AuthRoleList(_) => return Ok(AuthResponse::Names(auth.role_list())),
            Request::AuthRoleAdd(r) => auth.role_add(txn, r)?,
            Request::AuthRoleDelete(r) => auth.role_delete(txn, r)?,
            Request::AuthRoleGet(r) => {
                return Ok(AuthResponse::Permissions(auth.role_get(&r.role)?));
            }
            Request::AuthRoleGrantPermission(r) => auth.role_grant_permission(txn, r)?,
            Request::AuthRoleRevokePermission(r) => auth.role_revoke_permission(txn, r)?,
            _ => unreachable!("every other request is handled before"),
        }
        Ok(AuthResponse::Done)
    }
}
