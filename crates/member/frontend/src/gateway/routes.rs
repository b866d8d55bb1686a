//! Paths of the gateway, and the gRPC methods that they call.
use crate::method::Method;
use crate::status::{Code, Status};

/// Begin of all paths of the gateway.
pub(crate) const PREFIX: &str = "/v3/";

/// Returns the gRPC method for a path.
///
/// # Errors
///
/// `NotFound` for an unknown path, or `Unimplemented` for another HTTP method than `POST`.
pub(super) fn find(http_method: &str, path: &str) -> Result<Method, Status> {
    const NOT_FOUND: Status = Status::fixed(Code::NotFound, "Not Found");
    let route = path.strip_prefix(PREFIX).ok_or(NOT_FOUND)?;
    let Some(&(_, method)) = ROUTES.iter().find(|(known, _)| *known == route) else {
        return Err(NOT_FOUND);
    };
    if http_method != "POST" {
        return Err(Status::fixed(Code::Unimplemented, "Method Not Allowed"));
    }
    Ok(method)
}

/// All paths below `/v3/`, with their gRPC methods.
///
/// Source: etcd v3.7.1 api/etcdserverpb/rpc.proto, server/etcdserver/api/v3lock/v3lockpb/v3lock.proto,
/// server/etcdserver/api/v3election/v3electionpb/v3election.proto, options `google.api.http`.
#[rustfmt::skip]
pub const ROUTES: &[(&str, Method)] = &[
    ("kv/range", Method::KvRange),
    ("kv/put", Method::KvPut),
    ("kv/deleterange", Method::KvDeleteRange),
    ("kv/txn", Method::KvTxn),
    ("kv/compaction", Method::KvCompact),
    ("watch", Method::WatchWatch),
    ("lease/grant", Method::LeaseGrant),
    ("lease/revoke", Method::LeaseRevoke),
    ("kv/lease/revoke", Method::LeaseRevoke),
    ("lease/keepalive", Method::LeaseKeepAlive),
    ("lease/timetolive", Method::LeaseTimeToLive),
    ("kv/lease/timetolive", Method::LeaseTimeToLive),
    ("lease/leases", Method::LeaseLeases),
    ("kv/lease/leases", Method::LeaseLeases),
    ("cluster/member/add", Method::ClusterMemberAdd),
    ("cluster/member/remove", Method::ClusterMemberRemove),
    ("cluster/member/update", Method::ClusterMemberUpdate),
    ("cluster/member/list", Method::ClusterMemberList),
    ("cluster/member/promote", Method::ClusterMemberPromote),
    ("maintenance/alarm", Method::MaintenanceAlarm),
    ("maintenance/status", Method::MaintenanceStatus),
    ("maintenance/defragment", Method::MaintenanceDefragment),
    ("maintenance/hash", Method::MaintenanceHash),
    ("maintenance/hashkv", Method::MaintenanceHashKv),
    ("maintenance/snapshot", Method::MaintenanceSnapshot),
    ("maintenance/transfer-leadership", Method::MaintenanceMoveLeader),
    ("maintenance/downgrade", Method::MaintenanceDowngrade),
    ("auth/enable", Method::AuthEnable),
    ("auth/disable", Method::AuthDisable),
    ("auth/status", Method::AuthStatus),
    ("auth/authenticate", Method::AuthAuthenticate),
    ("auth/user/add", Method::AuthUserAdd),
    ("auth/user/get", Method::AuthUserGet),
    ("auth/user/list", Method::AuthUserList),
    ("auth/user/delete", Method::AuthUserDelete),
    ("auth/user/changepw", Method::AuthUserChangePassword),
    ("auth/user/grant", Method::AuthUserGrantRole),
    ("auth/user/revoke", Method::AuthUserRevokeRole),
    ("auth/role/add", Method::AuthRoleAdd),
    ("auth/role/get", Method::AuthRoleGet),
    ("auth/role/list", Method::AuthRoleList),
    ("auth/role/delete", Method::AuthRoleDelete),
    ("auth/role/grant", Method::AuthRoleGrantPermission),
    ("auth/role/revoke", Method::AuthRoleRevokePermission),
    ("election/campaign", Method::ElectionCampaign),
    ("election/proclaim", Method::ElectionProclaim),
    ("election/leader", Method::ElectionLeader),
    ("election/observe", Method::ElectionObserve),
    ("election/resign", Method::ElectionResign),
    ("lock/lock", Method::LockLock),
    ("lock/unlock", Method::LockUnlock),
];

#[cfg(test)]
mod tests {
    use quorate_proto::MethodDescriptor;

    use super::*;

    #[test]
    fn paths_call_their_methods_with_post_only() {
        assert_eq!(find("POST", "/v3/kv/range"), Ok(Method::KvRange));
        assert_eq!(find("POST", "/v3/kv/lease/revoke"), Ok(Method::LeaseRevoke));
        let error = |method, path| {
            let status = find(method, path).unwrap_err();
            (status.code(), status.message().to_owned())
        };
        let not_allowed = (Code::Unimplemented, "Method Not Allowed".to_owned());
        assert_eq!(error("GET", "/v3/kv/range"), not_allowed);
        for path in ["/v3/", "/v3/kv/range/", "/v3/kv", "/v4/kv/range"] {
            assert_eq!(error("GET", path), (Code::NotFound, "Not Found".to_owned()));
        }
    }

    #[test]
    fn every_method_has_a_descriptor() {
        for method in Method::ALL {
            let descriptor = MethodDescriptor::find(method.path());
            assert!(descriptor.is_some(), "{}", method.path());
        }
    }
}
