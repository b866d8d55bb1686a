//! The v2 user `root` as a v3 client, while only v2 authentication is on.
//!
//! Only that user may then write the v2 keys, as an import does. It alone may also change the v3 users and roles, because whoever
//! enables v3 authentication can read these keys. Differs from etcd, whose v3 clients cannot reach the v2 store.
//!
//! A write is applied with the state of its entry, so the member catches up before it decides.
use quorate_auth::{Operation, RootKey};
use quorate_core::ApplyResult;
use quorate_frontend::{Call, Code, Method, Status};
use quorate_proto::etcdserverpb::AuthenticateRequest;

use super::context::Context;

const REFUSAL: &str = "only v2 authentication is enabled; log in with the password of its user root (--user root) to change v3 \
    users and roles, or to enable v3 authentication";
const OVERTAKEN: &str = "the write was applied, but its result is withheld, because v2 authentication was enabled meanwhile";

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

/// Fails unless a call may write the v2 keys that its operation names. Returns true if it is of the v2 user `root`.
pub(super) async fn check_write(
    context: &Context,
    call: &Call,
    operation: &Operation<'_>,
) -> Result<bool, Status> {
    context.own_read_index().await?;
    if has_token(context, call) {
        return Ok(true);
    }
    context.withheld.check(operation).map(|()| false)
}

/// Fails if v2 authentication was turned on while a write of another client was under way. Its result may have protected values.
pub(super) fn check_result(context: &Context, applied: &ApplyResult) -> Result<(), Status> {
    let revision = match applied {
        ApplyResult::Put(result) => result.revision,
        ApplyResult::DeleteRange(result) => result.revision,
        ApplyResult::Txn(result) => result.revision,
        _ => return Ok(()),
    };
    match context.withheld.protected_v2_before(revision) {
        true => Err(Status::new(Code::Unknown, OVERTAKEN)),
        false => Ok(()),
    }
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

fn has_token(context: &Context, call: &Call) -> bool {
    let is_valid = |token| {
        context
            .withheld
            .v2_root_key()
            .is_some_and(|key| key.is_v2_token(token))
    };
    call.metadata.token.as_deref().is_some_and(is_valid)
}
