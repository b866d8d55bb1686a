//! The calls that list the users and roles of the source.
use std::collections::BTreeMap;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use prost::Message;
use quorate_proto::etcdserverpb as pb;
use quorate_shadow::Listing;

use super::source::{Source, TIMEOUT};

/// Most calls at the same time.
const CALLS_MAX: usize = 8;
/// Number of further attempts while the accounts change during a listing.
const RETRIES: usize = 2;

pub(super) async fn list(source: &Source) -> Result<Listing, String> {
    for _ in 0..RETRIES {
        // A user or role that is deleted meanwhile makes its call fail.
        if let Ok(
            listing @ Listing {
                is_consistent: true,
                ..
            },
        ) = list_once(source).await
        {
            return Ok(listing);
        }
    }
    list_once(source).await
}

async fn list_once(source: &Source) -> Result<Listing, String> {
    let state = source.auth_state().await?;
    let pb::AuthUserListResponse { users, .. } = source.unary("Auth/UserList", (), TIMEOUT).await?;
    let users = get_each(
        source,
        "Auth/UserGet",
        users,
        |name| pb::AuthUserGetRequest { name },
        |user: pb::AuthUserGetResponse| user.roles,
    )
    .await?;
    let pb::AuthRoleListResponse { roles, .. } = source.unary("Auth/RoleList", (), TIMEOUT).await?;
    let roles = get_each(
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

async fn get_each<Q: Message + Clone + 'static, A: Message + Default + 'static, T>(
    source: &Source,
    method: &str,
    names: Vec<String>,
    request: fn(String) -> Q,
    content: fn(A) -> T,
) -> Result<BTreeMap<String, T>, String> {
    let get = |name: String| async move {
        Ok((
            name.clone(),
            content(source.unary(method, request(name), TIMEOUT).await?),
        ))
    };
    stream::iter(names)
        .map(get)
        .buffer_unordered(CALLS_MAX)
        .try_collect()
        .await
}
