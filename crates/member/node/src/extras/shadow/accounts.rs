//! The calls that list the users and roles of the source.
use std::collections::BTreeMap;
use std::future::ready;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use prost::Message;
use quorate_proto::etcdserverpb as pb;
use quorate_shadow::Listing;

use super::source::{Source, TIMEOUT};

/// Most calls at the same time.
const CALLS_MAX: usize = 8;
/// Number of further attempts while the accounts change during a listing.
const RETRIES: usize = 2;
/// etcd's errors for a name that was deleted after the list call.
const DELETED: [&str; 2] = [
    "etcdserver: user name not found",
    "etcdserver: role name not found",
];

/// Lists the source's users and roles. Retries up to `RETRIES` times if they change during the listing.
pub(super) async fn list(source: &Source) -> Result<Listing, String> {
    for _ in 0..RETRIES {
        let listing = list_once(source).await?;
        if listing.is_consistent {
            return Ok(listing);
        }
    }
    list_once(source).await
}

/// Lists the users and roles. The listing is consistent if the auth state is the same before and after it.
async fn list_once(source: &Source) -> Result<Listing, String> {
    let state = source.auth_state().await?;
    let pb::AuthUserListResponse { users, .. } = source.unary("Auth/UserList", (), TIMEOUT).await?;
    let users = fetch_each(
        source,
        "Auth/UserGet",
        users,
        |name| pb::AuthUserGetRequest { name },
        |user: pb::AuthUserGetResponse| user.roles,
    )
    .await?;
    let pb::AuthRoleListResponse { roles, .. } = source.unary("Auth/RoleList", (), TIMEOUT).await?;
    let roles = fetch_each(
        source,
        "Auth/RoleGet",
        roles,
        |role| pb::AuthRoleGetRequest { role },
        |role: pb::AuthRoleGetResponse| role.perm,
    )
    .await?;
    Ok(Listing {
        state,
        is_consistent: source.auth_state().await? == state,
        users,
        roles,
    })
}

/// Calls `method` for each name, several at a time, and returns the `content` of each response by name. Omits names
/// that have been deleted meanwhile.
async fn fetch_each<Q: Message + Clone + 'static, A: Message + Default + 'static, T>(
    source: &Source,
    method: &str,
    names: Vec<String>,
    request: fn(String) -> Q,
    content: fn(A) -> T,
) -> Result<BTreeMap<String, T>, String> {
    let fetch = |name: String| async move {
        let response = source
            .unary_unless(method, request(name.clone()), TIMEOUT, &DELETED)
            .await?;
        Ok(response.map(|response| (name, content(response))))
    };
    let results = stream::iter(names).map(fetch).buffer_unordered(CALLS_MAX);
    results
        .filter_map(|result: Result<_, String>| ready(result.transpose()))
        .try_collect()
        .await
}
