//! Input and output of a member: submissions with a token, and results with the same token.
use bytes::Bytes;
use quorate_auth::Identity;
use quorate_mvcc::{DeleteResult, PutResult, TxnResult};
use quorate_proto::etcdserverpb as pb;
use quorate_proto::{LeaseId, MemberId, authpb};

use crate::Error;

/// Token of a waiting caller. The member returns it with the result and never interprets it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Token(pub u64);

/// A replicated request, decoded from the client's bytes.
#[derive(Clone, Debug, PartialEq)]
pub enum Request {
    /// Writes one key.
    Put(pb::PutRequest),
    /// Deletes a range of keys.
    DeleteRange(pb::DeleteRangeRequest),
    /// Compares, then executes. Read-only transactions are answered from the store and never proposed.
    Txn(pb::TxnRequest),
    /// Removes the history before a revision.
    Compaction(pb::CompactionRequest),
    /// Creates a lease. For id 0 the member chooses the id.
    LeaseGrant(pb::LeaseGrantRequest),
    /// Revokes a lease and deletes its keys.
    LeaseRevoke(pb::LeaseRevokeRequest),
    /// Stores the remaining TTL of leases. The leader proposes it.
    LeaseCheckpoint(pb::LeaseCheckpointRequest),
    /// Lists, raises or clears alarms.
    Alarm(pb::AlarmRequest),
    /// Turns authentication on.
    AuthEnable(pb::AuthEnableRequest),
    /// Turns authentication off.
    AuthDisable(pb::AuthDisableRequest),
    /// Returns whether authentication is on.
    AuthStatus(pb::AuthStatusRequest),
    /// Assigns a token to a user. The proposer has checked the password.
    Authenticate(pb::InternalAuthenticateRequest),
    /// Adds a user. The password is replicated only as a hash.
    AuthUserAdd(pb::AuthUserAddRequest),
    /// Deletes a user.
    AuthUserDelete(pb::AuthUserDeleteRequest),
    /// Reads a user's roles.
    AuthUserGet(pb::AuthUserGetRequest),
    /// Sets a user's password hash.
    AuthUserChangePassword(pb::AuthUserChangePasswordRequest),
    /// Grants a role to a user.
    AuthUserGrantRole(pb::AuthUserGrantRoleRequest),
    /// Revokes a role from a user.
    AuthUserRevokeRole(pb::AuthUserRevokeRoleRequest),
    /// Lists users.
    AuthUserList(pb::AuthUserListRequest),
    /// Lists roles.
    AuthRoleList(pb::AuthRoleListRequest),
    /// Adds a role.
    AuthRoleAdd(pb::AuthRoleAddRequest),
    /// Deletes a role.
    AuthRoleDelete(pb::AuthRoleDeleteRequest),
    /// Reads a role's permissions.
    AuthRoleGet(pb::AuthRoleGetRequest),
    /// Grants a permission to a role.
    AuthRoleGrantPermission(pb::AuthRoleGrantPermissionRequest),
    /// Revokes a permission from a role.
    AuthRoleRevokePermission(pb::AuthRoleRevokePermissionRequest),
    /// Publishes a member's name and client URLs. The member proposes it for itself.
    ClusterMemberAttrSet(quorate_proto::membershippb::ClusterMemberAttrSetRequest),
    /// Sets the cluster version. The leader proposes it.
    ClusterVersionSet(quorate_proto::membershippb::ClusterVersionSetRequest),
    /// Starts or ends a downgrade. The leader proposes it.
    DowngradeInfoSet(quorate_proto::membershippb::DowngradeInfoSetRequest),
}

/// A request to replicate.
#[derive(Clone, Debug, PartialEq)]
pub struct Proposal {
    /// Token for the result.
    pub token: Token,
    /// The decoded request.
    pub request: Request,
    /// Encoding of the request that goes into the log unchanged, or `None` to encode `request`. Never pass a client's bytes: etcd
    /// members may read a non-canonical encoding differently, such as a `range_end` that is present and empty.
    pub raw: Option<Bytes>,
    /// Identity of the caller, as established from its auth token.
    pub identity: Identity,
    /// Bytes that the server has added to the caller's request. They do not count against the limit of its size.
    pub added_bytes: usize,
}

/// A request of the API server to the member.
#[derive(Clone, Debug, PartialEq)]
pub enum Submission {
    /// Replicates a request. The result is [`SubmitResult::Applied`] or an error.
    Propose(Proposal),
    /// Confirms leadership and waits until all entries committed before are applied. The result is [`SubmitResult::ReadReady`].
    ReadIndex {
        /// Token for the result.
        token: Token,
    },
    /// Renews a lease. The result is [`SubmitResult::LeaseRenewed`].
    LeaseRenew {
        /// Token for the result.
        token: Token,
        /// The lease.
        id: LeaseId,
    },
    /// Reads the remaining TTL of a lease. The result is [`SubmitResult::LeaseTimeToLive`].
    LeaseTimeToLive {
        /// Token for the result.
        token: Token,
        /// The lease.
        id: LeaseId,
        /// True if the response should contain the attached keys.
        keys: bool,
    },
    /// Lists the ids of all leases, ordered by expiry. The result is [`SubmitResult::LeaseLeases`].
    LeaseLeases {
        /// Token for the result.
        token: Token,
    },
    /// Reads the keys attached to a lease, for permission checks. The result is [`SubmitResult::LeaseKeys`].
    LeaseKeys {
        /// Token for the result.
        token: Token,
        /// The lease; `None` selects the keys of all leases.
        id: Option<LeaseId>,
    },
    /// Adds, removes, updates or promotes a member. The result is [`SubmitResult::Members`] when the change is applied here.
    ///
    /// It has no time limit. Raft drops a change while an earlier one is not applied yet. The member then proposes it
    /// again, except an update, which waits until its caller cancels it. Only the leader accepts a promotion.
    ChangeMembers {
        /// Token for the result.
        token: Token,
        /// The change.
        change: MemberChange,
    },
    /// Validates, starts or cancels a downgrade. The result is [`SubmitResult::Done`].
    Downgrade {
        /// Token for the result.
        token: Token,
        /// The requested action.
        action: DowngradeAction,
        /// Target version, as `X.Y.Z` or `X.Y`; ignored when a downgrade is cancelled.
        version: String,
    },
    /// Reads the running digest at an index, 0 for the newest. The result is [`SubmitResult::Digest`].
    Digest {
        /// Token for the result.
        token: Token,
        /// The index.
        index: u64,
    },
    /// Transfers leadership to another member. The result is [`SubmitResult::LeaderMoved`].
    MoveLeader {
        /// Token for the result.
        token: Token,
        /// Id of the next leader.
        target: MemberId,
    },
    /// Removes the waiter of a caller that disconnected. Its request may still be applied.
    Cancel {
        /// Token of the caller.
        token: Token,
    },
}

/// A change of the cluster's members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MemberChange {
    /// Adds a member. Its id is computed from its URLs and the time.
    Add {
        /// Its peer URLs. The caller has checked that they are URLs.
        peer_urls: Vec<String>,
        /// True if it joins as a learner.
        is_learner: bool,
    },
    /// Removes a member. Its id cannot be used again.
    Remove {
        /// Its id.
        id: MemberId,
    },
    /// Changes the peer URLs of a member.
    Update {
        /// Its id.
        id: MemberId,
        /// Its new peer URLs.
        peer_urls: Vec<String>,
    },
    /// Promotes a learner to a voter.
    Promote {
        /// Its id.
        id: MemberId,
    },
}

/// A step of a downgrade.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DowngradeAction {
    /// Checks whether a downgrade is possible.
    Validate,
    /// Starts the downgrade.
    Enable,
    /// Cancels the downgrade. Succeeds if there is none.
    Cancel,
}

/// Result of a submission.
#[derive(Debug)]
pub enum SubmitResult {
    /// The request was applied.
    Applied(ApplyResult),
    /// The caller may now read the local store linearizably.
    ReadReady,
    /// The lease was renewed. `ttl_s` is 0 if there is no such lease.
    LeaseRenewed {
        /// Granted TTL in seconds.
        ttl_s: i64,
    },
    /// Remaining TTL of a lease. `remaining_s` is -1 if there is no such lease.
    LeaseTimeToLive {
        /// Remaining TTL in seconds, rounded down.
        remaining_s: i64,
        /// Granted TTL in seconds.
        granted_s: i64,
        /// Attached keys, if requested.
        keys: Vec<Bytes>,
    },
    /// Ids of all leases, ordered by expiry.
    LeaseLeases(Vec<LeaseId>),
    /// Keys attached to the requested lease or leases; empty if there are none.
    LeaseKeys(Vec<Bytes>),
    /// The requested member is the leader now.
    LeaderMoved,
    /// The member change was applied.
    Members {
        /// Id of the changed member.
        id: MemberId,
        /// All members after the change, ordered by id.
        members: Vec<pb::Member>,
    },
    /// Running digest after an entry; see [`crate::Member::digest_at`].
    Digest {
        /// Index of the entry.
        index: u64,
        /// The digest; `None` if it is not known.
        digest: Option<u64>,
    },
    /// The request succeeded and returns no data.
    Done,
    /// The request failed. The variants of [`Error`] say whether it may still have been applied.
    Failed(Error),
}

/// Result of an applied request.
#[derive(Debug)]
pub enum ApplyResult {
    /// Result of a put.
    Put(PutResult),
    /// Result of a delete.
    DeleteRange(DeleteResult),
    /// Result of a transaction.
    Txn(TxnResult),
    /// Result of a compaction.
    Compaction {
        /// Current revision after it.
        revision: i64,
    },
    /// Result of a lease grant.
    LeaseGrant {
        /// Id of the lease.
        id: LeaseId,
        /// Granted TTL in seconds.
        ttl_s: i64,
    },
    /// Result of a lease revocation.
    LeaseRevoke {
        /// Current revision after it.
        revision: i64,
    },
    /// Result of an alarm request: the alarms that it selected or changed.
    Alarm(Vec<pb::AlarmMember>),
    /// Result of an authentication request.
    Auth {
        /// Current revision when it was applied.
        revision: i64,
        /// Its response.
        answer: AuthResponse,
    },
    /// Result of a request that returns no data.
    Done,
}

/// Response to an authentication request.
#[derive(Debug, PartialEq)]
pub enum AuthResponse {
    /// Success without data.
    Done,
    /// Status of authentication.
    Status {
        /// True if authentication is on.
        enabled: bool,
        /// Auth revision.
        revision: u64,
    },
    /// The assigned token.
    Token(String),
    /// Names of roles or users, sorted.
    Names(Vec<String>),
    /// A role's permissions.
    Permissions(Vec<authpb::Permission>),
}
