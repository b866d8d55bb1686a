//! Kinds of requests, and the permissions that each needs before it is proposed and when it is applied.

use quorate_proto::LeaseId;
use quorate_proto::etcdserverpb as pb;
use quorate_proto::etcdserverpb::alarm_request::AlarmAction;
use quorate_proto::etcdserverpb::request_op::Request;

use crate::KeyRange;

/// A permission that the caller of a request needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access<'a> {
    /// Read the keys of a key range.
    Read(KeyRange<'a>),
    /// Write the keys of a key range.
    Write(KeyRange<'a>),
    /// Read every key attached to the lease.
    ReadLeaseKeys(LeaseId),
    /// Write every key attached to the lease.
    WriteLeaseKeys(LeaseId),
    /// The role root.
    Admin,
    /// The role root, or being this user.
    AdminOrUser(&'a str),
    /// The role root, or this role.
    AdminOrRole(&'a str),
    /// Being authenticated as any user.
    AnyUser,
}

/// Point at which a request is checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// On the member that the client talks to, before a replicated request is proposed, or before any other request is
    /// executed.
    Door,
    /// On every member, when the log entry is applied, with the identity in the entry. All members must come to the same
    /// result.
    Apply,
}

/// A request, with the fields that its permission check needs. Every kind of request has a variant.
#[derive(Clone, Copy, Debug)]
pub enum Operation<'a> {
    /// `Range`, or `RangeStream`.
    Range(&'a pb::RangeRequest),
    /// `Put`.
    Put(&'a pb::PutRequest),
    /// `DeleteRange`.
    DeleteRange(&'a pb::DeleteRangeRequest),
    /// `Txn` that is replicated.
    Txn(&'a pb::TxnRequest),
    /// `Txn` that only reads, and is executed by the member that the client talks to.
    ReadOnlyTxn(&'a pb::TxnRequest),
    /// `Compact`.
    Compact,
    /// Creation of a watcher.
    Watch(&'a pb::WatchCreateRequest),
    /// `LeaseGrant`.
    LeaseGrant,
    /// `LeaseRevoke`.
    LeaseRevoke(LeaseId),
    /// Checkpoint of leases, which only the leader proposes.
    LeaseCheckpoint,
    /// `LeaseKeepAlive`.
    LeaseKeepAlive(LeaseId),
    /// `LeaseTimeToLive`.
    LeaseTimeToLive {
        /// The lease.
        id: LeaseId,
        /// True if the request asks for the keys attached to the lease.
        keys: bool,
    },
    /// `LeaseLeases`, with the ids of all existing leases.
    LeaseLeases(&'a [LeaseId]),
    /// `Alarm`.
    Alarm(&'a pb::AlarmRequest),
    /// `Status` of a member.
    Status,
    /// `Hash`, `HashKV`, `Snapshot`, `Defragment`, `MoveLeader`, `Downgrade`.
    Maintenance,
    /// `MemberAdd`, `MemberRemove`, `MemberUpdate`, `MemberPromote`.
    MemberChange,
    /// `MemberList`.
    MemberList,
    /// `AuthStatus`.
    AuthStatus,
    /// `Authenticate`.
    Authenticate,
    /// `UserGet` of this user.
    UserGet(&'a str),
    /// `RoleGet` of this role.
    RoleGet(&'a str),
    /// Every other request of the `Auth` service.
    AuthManagement,
    /// Member attributes, cluster version and downgrade, which only members propose.
    ClusterInternal,
}

impl<'a> Operation<'a> {
    /// Returns the accesses that the caller needs at this stage, in the order in which etcd checks them.
    ///
    /// `Stage::Door` is the check on the member that receives the request, and `Stage::Apply` the check on every member
    /// when its log entry is applied. An empty list means that nothing is checked at this stage.
    ///
    /// Source: etcd v3.7.1 `server/etcdserver/apply/auth.go`, `server/etcdserver/v3_server.go`,
    /// `server/etcdserver/api/v3rpc/{auth,key,maintenance,watch}.go`.
    pub fn accesses(&self, stage: Stage) -> Vec<Access<'a>> {
        let mut list = Vec::new();
        match (stage, *self) {
            // These are checked when the entry is applied, since the state is known only then.
            (Stage::Door, Self::Put(_) | Self::DeleteRange(_) | Self::Txn(_)) => {}
            (Stage::Door, Self::AuthManagement | Self::UserGet(_) | Self::RoleGet(_)) => {}
            (_, Self::Range(r)) => list.push(Access::Read(key_range(&r.key, &r.range_end))),
            (Stage::Apply, Self::Put(r)) => put_accesses(r, &mut list),
            (Stage::Apply, Self::DeleteRange(r)) => delete_range_accesses(r, &mut list),
            (Stage::Apply, Self::Txn(r)) | (_, Self::ReadOnlyTxn(r)) => txn_accesses(r, &mut list),
            (_, Self::Watch(r)) => {
                let key: &[u8] = if r.key.is_empty() {
                    SMALLEST_KEY
                } else {
                    &r.key
                };
                list.push(Access::Read(key_range(key, &r.range_end)));
            }
            (Stage::Door, Self::LeaseRevoke(_)) => list.push(Access::AnyUser),
            (Stage::Apply, Self::LeaseRevoke(id)) => list.push(Access::WriteLeaseKeys(id)),
            (_, Self::LeaseKeepAlive(id)) => {
                list.extend([Access::AnyUser, Access::WriteLeaseKeys(id)])
            }
            (_, Self::LeaseTimeToLive { keys: false, .. }) => list.push(Access::AnyUser),
            (_, Self::LeaseTimeToLive { id, .. }) => {
                list.extend([Access::AnyUser, Access::ReadLeaseKeys(id)])
            }
            (_, Self::LeaseLeases(ids)) => {
                list.push(Access::AnyUser);
                list.extend(ids.iter().map(|&id| Access::ReadLeaseKeys(id)));
            }
            (Stage::Apply, Self::AuthManagement) => list.push(Access::Admin),
            (Stage::Apply, Self::UserGet(name)) => list.push(Access::AdminOrUser(name)),
            (Stage::Apply, Self::RoleGet(name)) => list.push(Access::AdminOrRole(name)),
            (Stage::Door, Self::Alarm(r)) if r.action == AlarmAction::Get as i32 => {
                list.push(Access::AnyUser)
            }
            (Stage::Door, Self::LeaseGrant | Self::Status | Self::MemberList) => {
                list.push(Access::AnyUser)
            }
            (
                Stage::Door,
                Self::Compact | Self::Alarm(_) | Self::Maintenance | Self::MemberChange,
            ) => {
                list.push(Access::Admin);
            }
            // The first two need no permission. Members propose the others themselves, without an identity.
            (
                _,
                Self::AuthStatus
                | Self::Authenticate
                | Self::LeaseCheckpoint
                | Self::ClusterInternal,
            ) => {}
            // These were already checked before they were proposed or executed.
            (Stage::Apply, Self::LeaseGrant | Self::Status | Self::MemberList) => {}
            (
                Stage::Apply,
                Self::Compact | Self::Alarm(_) | Self::Maintenance | Self::MemberChange,
            ) => {}
        }
        list
    }
}

/// First key of a watch without a key.
const SMALLEST_KEY: &[u8] = &[0];

fn key_range<'a>(key: &'a [u8], range_end: &'a [u8]) -> KeyRange<'a> {
    KeyRange { key, range_end }
}

/// Adds the accesses of a put: WRITE on its key, WRITE on all keys of its lease, and READ on its key if it requests the
/// previous value.
///
/// A user who may not write all keys of a lease cannot revoke it, and so must not attach other keys to it either.
fn put_accesses<'a>(request: &'a pb::PutRequest, list: &mut Vec<Access<'a>>) {
    list.push(Access::Write(KeyRange::single(&request.key)));
    if request.lease != 0 {
        list.push(Access::WriteLeaseKeys(LeaseId(request.lease)));
    }
    if request.prev_kv {
        list.push(Access::Read(KeyRange::single(&request.key)));
    }
}

fn delete_range_accesses<'a>(request: &'a pb::DeleteRangeRequest, list: &mut Vec<Access<'a>>) {
    let range = key_range(&request.key, &request.range_end);
    list.push(Access::Write(range));
    if request.prev_kv {
        list.push(Access::Read(range));
    }
}

/// Adds the accesses of all compares and of all operations in both branches, at any depth.
///
/// The decoder of requests limits the depth.
fn txn_accesses<'a>(request: &'a pb::TxnRequest, list: &mut Vec<Access<'a>>) {
    list.extend(
        request
            .compare
            .iter()
            .map(|c| Access::Read(key_range(&c.key, &c.range_end))),
    );
    for op in request.success.iter().chain(&request.failure) {
        match &op.request {
            Some(Request::RequestRange(r)) => {
                list.push(Access::Read(key_range(&r.key, &r.range_end)))
            }
            Some(Request::RequestPut(r)) => put_accesses(r, list),
            Some(Request::RequestDeleteRange(r)) => delete_range_accesses(r, list),
            Some(Request::RequestTxn(r)) => txn_accesses(r, list),
            None => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn op(request: Request) -> pb::RequestOp {
        pb::RequestOp {
            request: Some(request),
        }
    }

    fn read(key: &str) -> Access<'_> {
        Access::Read(KeyRange::single(key.as_bytes()))
    }

    fn write(key: &str) -> Access<'_> {
        Access::Write(KeyRange::single(key.as_bytes()))
    }

    #[test]
    fn txn_accesses_include_nested_txns_and_both_branches() {
        let put = pb::PutRequest {
            key: "p".into(),
            lease: -3,
            prev_kv: true,
            ..Default::default()
        };
        let delete = pb::DeleteRangeRequest {
            key: "d".into(),
            prev_kv: true,
            ..Default::default()
        };
        let range = pb::RangeRequest {
            key: "r".into(),
            ..Default::default()
        };
        let inner = pb::TxnRequest {
            compare: vec![pb::Compare {
                key: "c2".into(),
                ..Default::default()
            }],
            success: vec![op(Request::RequestPut(put))],
            failure: vec![op(Request::RequestDeleteRange(delete))],
        };
        let outer = pb::TxnRequest {
            compare: vec![pb::Compare {
                key: "c1".into(),
                ..Default::default()
            }],
            success: vec![pb::RequestOp { request: None }],
            failure: vec![
                op(Request::RequestTxn(inner)),
                op(Request::RequestRange(range)),
            ],
        };
        let want = [
            read("c1"),
            read("c2"),
            write("p"),
            Access::WriteLeaseKeys(LeaseId(-3)),
            read("p"),
            write("d"),
            read("d"),
            read("r"),
        ];
        assert_eq!(Operation::Txn(&outer).accesses(Stage::Apply), want);
        assert_eq!(Operation::ReadOnlyTxn(&outer).accesses(Stage::Door), want);
        assert_eq!(Operation::Txn(&outer).accesses(Stage::Door), []);
    }

    #[test]
    fn watch_without_key_needs_read_access_from_smallest_key() {
        let request = pb::WatchCreateRequest {
            range_end: vec![0].into(),
            ..Default::default()
        };
        let want = KeyRange {
            key: &[0],
            range_end: &[0],
        };
        assert_eq!(
            Operation::Watch(&request).accesses(Stage::Door),
            [Access::Read(want)]
        );
    }

    /// Compares the accesses at both stages with those of etcd 3.7.1, for requests without keys.
    #[test]
    fn requests_without_keys_need_the_same_access_as_in_etcd() {
        let get = pb::AlarmRequest::default();
        let disarm = pb::AlarmRequest {
            action: AlarmAction::Deactivate as i32,
            ..get
        };
        let id = LeaseId(1);
        let rows: Vec<(Operation<'_>, Vec<Access<'_>>, Vec<Access<'_>>)> = vec![
            (Operation::Compact, vec![Access::Admin], vec![]),
            (Operation::LeaseGrant, vec![Access::AnyUser], vec![]),
            (
                Operation::LeaseRevoke(id),
                vec![Access::AnyUser],
                vec![Access::WriteLeaseKeys(id)],
            ),
            (Operation::LeaseCheckpoint, vec![], vec![]),
            (Operation::Alarm(&get), vec![Access::AnyUser], vec![]),
            (Operation::Alarm(&disarm), vec![Access::Admin], vec![]),
            (Operation::Status, vec![Access::AnyUser], vec![]),
            (Operation::Maintenance, vec![Access::Admin], vec![]),
            (Operation::MemberChange, vec![Access::Admin], vec![]),
            (Operation::MemberList, vec![Access::AnyUser], vec![]),
            (Operation::AuthStatus, vec![], vec![]),
            (Operation::Authenticate, vec![], vec![]),
            (Operation::AuthManagement, vec![], vec![Access::Admin]),
            (
                Operation::UserGet("u"),
                vec![],
                vec![Access::AdminOrUser("u")],
            ),
            (
                Operation::RoleGet("r"),
                vec![],
                vec![Access::AdminOrRole("r")],
            ),
            (Operation::ClusterInternal, vec![], vec![]),
        ];
        for (operation, before_propose, apply) in rows {
            assert_eq!(
                operation.accesses(Stage::Door),
                before_propose,
                "{operation:?} at the door"
            );
            assert_eq!(
                operation.accesses(Stage::Apply),
                apply,
                "{operation:?} when applied"
            );
        }
        assert_eq!(
            Operation::LeaseKeepAlive(id).accesses(Stage::Door),
            [Access::AnyUser, Access::WriteLeaseKeys(id)]
        );
        assert_eq!(
            Operation::LeaseTimeToLive { id, keys: false }.accesses(Stage::Door),
            [Access::AnyUser]
        );
        assert_eq!(
            Operation::LeaseTimeToLive { id, keys: true }.accesses(Stage::Door),
            [Access::AnyUser, Access::ReadLeaseKeys(id)]
        );
        assert_eq!(
            Operation::LeaseLeases(&[id, LeaseId(-1)]).accesses(Stage::Door),
            [
                Access::AnyUser,
                Access::ReadLeaseKeys(id),
                Access::ReadLeaseKeys(LeaseId(-1))
            ]
        );
    }
}
