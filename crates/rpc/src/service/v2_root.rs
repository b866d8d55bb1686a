//! The login of the v2 user `root` as a v3 client, while only v2 authentication is on.
//!
//! Whoever enables v3 authentication can read the v2 keys afterwards. So only that user may change the v3 users and roles until then.
//! Its token is good for nothing else. Differs from etcd, whose v3 users cannot reach the v2 store.
use quorate_auth::{RootKey, password};
use quorate_frontend::{Call, Code, Method, Status};
use quorate_proto::etcdserverpb::AuthenticateRequest;

use super::context::Context;

pub(super) const ROOT: &str = "root";

/// The subject of the proof that serves as the token.
const TOPIC: &str = "v3 accounts";

const REFUSAL: &str = "only v2 authentication is enabled; log in with the password of its user root (--user root) to change v3 \
    users and roles, or to enable v3 authentication";

/// Returns a token if a login has the password of the v2 user `root`.
pub(super) async fn log_in(
    context: &Context,
    call: &Call,
    request: &AuthenticateRequest,
) -> Result<Option<String>, Status> {
    let hash = context.withheld.v2_root_hash();
    let Some(hash) = hash.filter(|_| request.name == ROOT) else {
        return Ok(None);
    };
    let key = RootKey::of_hash(hash.as_bytes());
    let password = request.password.clone();
    let verify = move || password::verify(&password, hash.as_bytes());
    let is_right = context.pool(call).hash_password(verify).await?;
    Ok(key.filter(|_| is_right).map(|key| key.prove(TOPIC, &[])))
}

/// Fails if a call of the service `Auth` changes something, and needs the token but lacks it.
pub(super) fn check(context: &Context, call: &Call, method: Method) -> Result<(), Status> {
    let is_read = matches!(
        method,
        Method::AuthStatus
            | Method::AuthUserGet
            | Method::AuthUserList
            | Method::AuthRoleGet
            | Method::AuthRoleList
    );
    if is_read || !context.withheld.protects_v2() {
        return Ok(());
    }
    let hash = context.withheld.v2_root_hash();
    let key = hash.and_then(|hash| RootKey::of_hash(hash.as_bytes()));
    match (key, &call.metadata.token) {
        (Some(key), Some(token)) if key.verify(TOPIC, &[], token) => Ok(()),
        _ => Err(Status::new(Code::PermissionDenied, REFUSAL)),
    }
}
