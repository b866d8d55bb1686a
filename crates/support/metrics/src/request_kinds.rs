//! Label values of the metrics about requests.

/// etcd's names of the kinds: those of replicated requests, in the order of `quorate_core::Request::op`, and then those of reads.
///
/// Source: etcd v3.7.1 server/etcdserver/v3_server.go `Range`, `Txn`, `getRequestType`.
pub const REQUEST_KINDS: &[&str] = &[
    "Put",
    "DeleteRange",
    "Txn",
    "Compaction",
    "LeaseGrant",
    "LeaseRevoke",
    "LeaseCheckpoint",
    "Alarm",
    "AuthEnable",
    "AuthDisable",
    "Authenticate",
    "AuthUserAdd",
    "AuthUserDelete",
    "AuthUserGet",
    "AuthUserChangePassword",
    "AuthUserGrantRole",
    "AuthUserRevokeRole",
    "AuthUserList",
    "AuthRoleList",
    "AuthRoleAdd",
    "AuthRoleDelete",
    "AuthRoleGet",
    "AuthRoleGrantPermission",
    "AuthRoleRevokePermission",
    "ClusterMemberAttrSet",
    "ClusterVersionSet",
    "DowngradeInfoSet",
    "AuthStatus",
    "Range",
    "ReadonlyTxn",
];
