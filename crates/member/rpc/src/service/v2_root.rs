//! The v2 user `root` as a v3 client, while only v2 authentication is on.
//!
//! Only that user may then write the v2 keys, as an import does. It alone may also change the v3 users and roles, because whoever
//! enables v3 authentication can read these keys. Differs from etcd, whose v3 clients cannot reach the v2 store.
use quorate_auth::RootKey;
use quorate_frontend::{Call, Code, Method, Status};
use quorate_proto::etcdserverpb::AuthenticateRequest;

use super::context::Context;

const REFUSAL: &str = "only v2 authentication is enabled; log in with the password of its user root (--user root) to change v3 \
    users and roles, or to enable v3 authentication";

/// Returns a token if only v2 authentication is on, and a login has the password of its user `root`.
pub(super) async fn log_in(
    context: &Context,
    call: &Call,
    request: &AuthenticateRequest,
) -> Result<Option<String>, Status> {
    if request.name != "root" || !context.withheld.protects_v2() {
        return Ok(None);
    }
    let Some(stored) = context.withheld.v2_root_key() else {
        return Ok(None);
    };
    let password = request.password.clone();
    let derive = move || {
        let token = RootKey::of_password(&password, stored.settings())?.v2_token();
        stored.is_v2_token(&token).then_some(token)
    };
    context.pool(call).hash_password(derive).await
}

/// Fails unless a call may use its method of the service `Auth`.
pub(super) async fn check_auth_call(
    context: &Context,
    call: &Call,
    method: Method,
) -> Result<(), Status> {
    let is_read = matches!(
        method,
        Method::AuthStatus
            | Method::AuthUserGet
            | Method::AuthUserList
            | Method::AuthRoleGet
            | Method::AuthRoleList
    );
    if is_read {
        return Ok(());
    }
    context.own_read_index().await?;
    if context.withheld.protects_v2() && !has_token(context, call) {
        return Err(Status::new(Code::PermissionDenied, REFUSAL));
    }
    Ok(())
}

/// Returns true if a call has the token of the v2 user `root`.
pub(super) fn has_token(context: &Context, call: &Call) -> bool {
    let is_valid = |token| {
        context
            .withheld
            .v2_root_key()
            .is_some_and(|key| key.is_v2_token(token))
    };
    call.metadata.token.as_deref().is_some_and(is_valid)
}
