//! Calls about leases, users and roles.
use std::collections::BTreeSet;

use quorate_insight::query::Failure;
use quorate_insight::text::{escape_start, range_text};
use quorate_proto::authpb::permission::Type as PermissionType;
use quorate_proto::etcdserverpb as pb;
use serde_json::{Value as Json, json};

use super::{Cluster, LIST_BYTES_MAX};

/// Number of leases in a page, and of the keys that are named of each.
const LEASES_MAX: usize = 50;
const LEASE_KEYS_MAX: usize = 5;
/// Number of users and of roles that are shown.
const NAMES_MAX: usize = 500;
/// Most bytes of a key or a name that are shown.
const KEY_BYTES_MAX: usize = 512;
/// Approximate memory of an item of a list without its text, in bytes.
const ITEM_BYTES: usize = 64;

fn name_text(name: impl AsRef<[u8]>) -> String {
    escape_start(name.as_ref(), KEY_BYTES_MAX)
}

/// Returns the first texts, as long as they fit into `left_bytes`, and subtracts their size from it.
fn first_texts(texts: impl Iterator<Item = String>, left_bytes: &mut usize) -> Vec<String> {
    let mut fitting = Vec::new();
    for text in texts {
        *left_bytes = left_bytes.saturating_sub(ITEM_BYTES + text.len());
        if *left_bytes == 0 {
            break;
        }
        fitting.push(text);
    }
    fitting
}

/// Returns the page of leases that begins at `offset`, each with its TTL and its first keys.
pub(super) async fn leases(cluster: &impl Cluster, offset: usize) -> Result<Json, Failure> {
    let all: pb::LeaseLeasesResponse = cluster
        .call("/etcdserverpb.Lease/LeaseLeases", pb::LeaseLeasesRequest {})
        .await?;
    let mut leases = Vec::new();
    for lease in all.leases.iter().skip(offset).take(LEASES_MAX) {
        let request = pb::LeaseTimeToLiveRequest {
            id: lease.id,
            keys: false,
        };
        let status: pb::LeaseTimeToLiveResponse = cluster
            .call("/etcdserverpb.Lease/LeaseTimeToLive", request)
            .await?;
        let keys = cluster.lease_keys(lease.id).await?;
        // The lease has ended since it was listed.
        if status.ttl < 0 {
            continue;
        }
        let first_keys = Vec::from_iter(keys.iter().take(LEASE_KEYS_MAX).map(name_text));
        leases.push(json!({
            "id": format!("{:016x}", lease.id),
            "remaining_s": status.ttl,
            "granted_s": status.granted_ttl,
            "keys": keys.len(),
            "first_keys": first_keys,
        }));
    }
    Ok(json!({"count": all.leases.len(), "page_size": LEASES_MAX, "leases": leases}))
}

/// Returns the ranges that a user may read. Each user may ask that about itself.
pub(super) async fn access(cluster: &impl Cluster, name: String) -> Result<Json, Failure> {
    let request = pb::AuthUserGetRequest { name };
    let user: pb::AuthUserGetResponse = cluster.call("/etcdserverpb.Auth/UserGet", request).await?;
    let is_root = user.roles.iter().any(|role| role == "root");
    let mut ranges = BTreeSet::new();
    let mut may_write = is_root;
    // Root may read everything, so its roles need not be looked up.
    let roles = if is_root { Vec::new() } else { user.roles };
    for role in roles.into_iter().take(NAMES_MAX) {
        let request = pb::AuthRoleGetRequest { role };
        let role: pb::AuthRoleGetResponse =
            cluster.call("/etcdserverpb.Auth/RoleGet", request).await?;
        let mut types = role.perm.iter().map(|permission| permission.perm_type());
        may_write |= types.any(|granted| granted != PermissionType::Read);
        let readable = role
            .perm
            .iter()
            .filter(|permission| permission.perm_type() != PermissionType::Write);
        let texts = readable
            .map(|permission| range_text(&permission.key, &permission.range_end, KEY_BYTES_MAX));
        ranges.extend(texts.take(NAMES_MAX.saturating_sub(ranges.len())));
    }
    Ok(json!({"is_root": is_root, "may_write": may_write, "ranges": ranges}))
}

/// Returns whether authentication is enabled, and the first users and roles.
pub(super) async fn users(cluster: &impl Cluster) -> Result<Json, Failure> {
    let status: pb::AuthStatusResponse = cluster
        .call("/etcdserverpb.Auth/AuthStatus", pb::AuthStatusRequest {})
        .await?;
    let user_list: pb::AuthUserListResponse = cluster
        .call("/etcdserverpb.Auth/UserList", pb::AuthUserListRequest {})
        .await?;
    let role_list: pb::AuthRoleListResponse = cluster
        .call("/etcdserverpb.Auth/RoleList", pb::AuthRoleListRequest {})
        .await?;
    let users = describe_users(cluster, &user_list.users).await?;
    let roles = describe_roles(cluster, &role_list.roles).await?;
    Ok(json!({
        "is_enabled": status.enabled,
        "users": users,
        "roles": roles,
        "user_count": user_list.users.len(),
        "role_count": role_list.roles.len(),
    }))
}

/// Returns the first users with their roles, up to [`LIST_BYTES_MAX`].
async fn describe_users(cluster: &impl Cluster, names: &[String]) -> Result<Vec<Json>, Failure> {
    let mut users = Vec::new();
    let mut left_bytes = LIST_BYTES_MAX;
    for name in names.iter().take(NAMES_MAX) {
        if left_bytes == 0 {
            break;
        }
        let request = pb::AuthUserGetRequest { name: name.clone() };
        let user: pb::AuthUserGetResponse =
            cluster.call("/etcdserverpb.Auth/UserGet", request).await?;
        let roles = first_texts(user.roles.iter().map(name_text), &mut left_bytes);
        users.push(json!({
            "name": name_text(name),
            "roles": roles,
            "role_count": user.roles.len(),
        }));
    }
    Ok(users)
}

/// Returns the first roles with their permissions, up to [`LIST_BYTES_MAX`].
async fn describe_roles(cluster: &impl Cluster, names: &[String]) -> Result<Vec<Json>, Failure> {
    let mut roles = Vec::new();
    let mut left_bytes = LIST_BYTES_MAX;
    for name in names.iter().take(NAMES_MAX) {
        if left_bytes == 0 {
            break;
        }
        let request = pb::AuthRoleGetRequest { role: name.clone() };
        let role: pb::AuthRoleGetResponse =
            cluster.call("/etcdserverpb.Auth/RoleGet", request).await?;
        let ranges = role
            .perm
            .iter()
            .map(|permission| range_text(&permission.key, &permission.range_end, KEY_BYTES_MAX));
        let ranges = first_texts(ranges, &mut left_bytes);
        let mut permissions = Vec::new();
        for (permission, keys) in role.perm.iter().zip(ranges) {
            let kind = permission.perm_type().as_str_name().to_lowercase();
            permissions.push(json!({"type": kind, "keys": keys}));
        }
        roles.push(json!({
            "name": name_text(name),
            "permissions": permissions,
            "permission_count": role.perm.len(),
        }));
    }
    Ok(roles)
}
