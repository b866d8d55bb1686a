//! The unary calls that a member without files still serves, while the other members may have gone on without it.
use bytes::Bytes;
use quorate_frontend::{Call, Method};
use quorate_proto::etcdserverpb::TxnRequest;

use super::context::{Context, decode_ref};
use super::kv;

/// Returns true if this member has lost its files, and other members may serve.
fn sends_clients_away(context: &Context) -> bool {
    let view = &context.handles.view;
    // Such a member reports a leader only if it is the only voter.
    view.leader().0 == 0 && view.suspension().is_some()
}

/// Returns true if this member has lost its files, and must send the caller of a unary call to another member.
///
/// This comes before all other checks. They would judge the call by outdated users, limits and alarms, or wait for its token.
pub(super) fn is_sent_away(context: &Context, method: Method, call: &Call, body: &Bytes) -> bool {
    if !sends_clients_away(context) {
        return false;
    }
    call.metadata.has_leader
        || !is_local(method, body)
        || context.try_resolve_identity(call).is_none()
}

/// Makes the client of a refused call connect to another member. `quoratectl` keeps its connection, since it may rescue the data.
pub(super) fn dismiss_client(context: &Context, call: &Call) {
    if sends_clients_away(context) && !call.library().starts_with("quoratectl/") {
        call.dismiss_client();
    }
}

/// Returns true if a call asks for this member's own state.
fn is_local(method: Method, body: &Bytes) -> bool {
    match method {
        Method::KvRange => kv::is_serializable(body),
        Method::KvTxn => {
            decode_ref::<TxnRequest>(body).is_ok_and(|txn| quorate_mvcc::is_serializable(&txn))
        }
        Method::ClusterMemberList
        | Method::MaintenanceStatus
        | Method::MaintenanceHash
        | Method::MaintenanceHashKv
        | Method::MaintenanceDefragment
        | Method::HealthCheck
        | Method::HealthList => true,
        _ => false,
    }
}
