//! The calls that a member refuses or ends while it does not keep up with its leader, so that their clients use another one.
//!
//! It still serves what needs only its own state: serializable reads, its status, and its maintenance. It also passes on
//! renewals of leases, which need no entry.
//!
//! Differs from etcd, where such a member exits if its disk is full, and otherwise lets calls time out and watches fall silent.
use bytes::Bytes;
use quorate_frontend::Method;
use quorate_mvcc::is_serializable;
use quorate_proto::etcdserverpb::{MemberListRequest, TxnRequest};

use super::context::decode_ref;
use super::kv;

/// Reason in health checks and in the status.
pub(super) const BEHIND: &str =
    "the member does not keep up with its leader, and sends its clients to the others";

/// Returns true if a call would wait for entries of the cluster. `body` is empty for a stream.
pub(super) fn needs_cluster(method: Method, body: &Bytes) -> bool {
    match method {
        Method::KvRange => !kv::is_serializable(body),
        Method::KvTxn => !decode_ref::<TxnRequest>(body).is_ok_and(|txn| is_serializable(&txn)),
        Method::ClusterMemberList => {
            decode_ref::<MemberListRequest>(body).is_ok_and(|list| list.linearizable)
        }
        Method::MaintenanceStatus
        | Method::MaintenanceHash
        | Method::MaintenanceHashKv
        | Method::MaintenanceDefragment
        | Method::MaintenanceMoveLeader
        | Method::MaintenanceSnapshot
        | Method::LeaseKeepAlive
        | Method::HealthCheck
        | Method::HealthList
        | Method::HealthWatch
        | Method::ReflectionV1
        | Method::ReflectionV1Alpha => false,
        _ => true,
    }
}

/// Returns true if an open stream would fall silent.
pub(super) fn follows_cluster(method: Method) -> bool {
    matches!(method, Method::WatchWatch | Method::ElectionObserve)
}
