//! Calls about leases, users and roles.
use quorate_insight::query::Failure;
use quorate_insight::text::{escape, range_text};
use quorate_proto::etcdserverpb as pb;
use serde_json::{Value as Json, json};

use super::Cluster;

/// Number of leases in a page, and of the keys that are named of each.
const LEASES_MAX: usize = 50;
const LEASE_KEYS_MAX: usize = 5;
/// Number of users and of roles that are shown.
const NAMES_MAX: usize = 500;
const KEY_BYTES_MAX: usize = 512;

pub(super) async fn leases(cluster: &impl Cluster, offset: usize) -> Result<Json, Failure> {
    let all: pb::LeaseLeasesResponse = cluster
        .call("/etcdserverpb.Lease/LeaseLeases", pb::LeaseLeasesRequest {})
        .await?;
    let mut leases = Vec::new();
    for lease in all.leases.iter().skip(offset).take(LEASES_MAX) {
        let request = pb::LeaseTimeToLiveRequest {
            id: lease.id,
            keys: true,
        };
        let found: pb::LeaseTimeToLiveResponse = cluster
            .call("/etcdserverpb.Lease/LeaseTimeToLive", request)
            .await?;
        let first_keys = Vec::from_iter(
            found
                .keys
                .iter()
                .take(LEASE_KEYS_MAX)
                .map(|key| escape(key)),
        );
        leases.extend((found.ttl >= 0).then(|| {
            json!({
                "id": format!("{:x}", lease.id),
                "remaining_s": found.ttl,
                "granted_s": found.granted_ttl,
                "keys": found.keys.len(),
                "first_keys": first_keys,
            })
        }));
    }
    Ok(json!({"count": all.leases.len(), "page_size": LEASES_MAX, "leases": leases}))
}

pub(super) async fn users(cluster: &impl Cluster) -> Result<Json, Failure> {
    let status: pb::AuthStatusResponse = cluster
        .call("/etcdserverpb.Auth/AuthStatus", pb::AuthStatusRequest {})
        .await?;
    let all_users: pb::AuthUserListResponse = cluster
        .call("/etcdserverpb.Auth/UserList", pb::AuthUserListRequest {})
        .await?;
    let all_roles: pb::AuthRoleListResponse = cluster
        .call("/etcdserverpb.Auth/RoleList", pb::AuthRoleListRequest {})
        .await?;
    let (mut users, mut roles) = (Vec::new(), Vec::new());
    for name in all_users.users.iter().take(NAMES_MAX) {
        let request = pb::AuthUserGetRequest { name: name.clone() };
        let user: pb::AuthUserGetResponse =
            cluster.call("/etcdserverpb.Auth/UserGet", request).await?;
        users.push(json!({"name": name, "roles": user.roles}));
    }
    for name in all_roles.roles.iter().take(NAMES_MAX) {
        let request = pb::AuthRoleGetRequest { role: name.clone() };
        let role: pb::AuthRoleGetResponse =
            cluster.call("/etcdserverpb.Auth/RoleGet", request).await?;
        let permissions = role.perm.iter().map(|permission| {
            let keys = range_text(&permission.key, &permission.range_end, KEY_BYTES_MAX);
            json!({"type": permission.perm_type().as_str_name().to_lowercase(), "keys": keys})
        });
        roles.push(json!({"name": name, "permissions": Vec::from_iter(permissions)}));
    }
    Ok(json!({
        "is_enabled": status.enabled,
        "users": users,
        "roles": roles,
        "user_count": all_users.users.len(),
        "role_count": all_roles.roles.len(),
    }))
}
