//! Kinds of requests that have a histogram of their durations.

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

/// Kind of a read that the store answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadKind {
    Range,
    Txn,
}

impl ReadKind {
    /// Returns the index of the request kind. The kinds of replicated requests come first.
    pub(super) fn kind(self) -> usize {
        match self {
            Self::Range => REQUEST_KINDS.len() - 2,
            Self::Txn => REQUEST_KINDS.len() - 1,
        }
    }
}
