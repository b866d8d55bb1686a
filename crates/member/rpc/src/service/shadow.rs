//! The calls that a shadow refuses, and those about the shadow itself.
use std::pin::Pin;

use bytes::Bytes;
use quorate_frontend::{Call, Code, InsightMethod, Message, Method, Status};
use quorate_insight::operator::{
    ShadowPromoteRequest, ShadowPromoteResponse, ShadowStatusResponse,
};
use quorate_mvcc::is_read_only;
use quorate_proto::etcdserverpb::alarm_request::AlarmAction;
use quorate_proto::etcdserverpb::{AlarmRequest, TxnRequest};

use super::context::{Context, decode_ref};

/// The follower of a member that is a shadow.
pub trait ShadowLink: Send + Sync {
    /// Waits until the member has all writes that its source had at this call. The error says why that is not proven.
    fn catch_up(&self) -> Pin<Box<dyn Future<Output = Result<(), &'static str>>>>;

    /// Returns true if it does not follow its source now.
    fn is_cut_off(&self) -> bool;

    /// Returns the reason why it serves no data, while it may be more open than its source.
    fn refusal(&self) -> Option<&'static str>;

    /// Returns its status.
    fn status(&self) -> ShadowStatusResponse;

    /// Decides its promotion. The error is the reason of a refusal.
    fn promote(
        &self,
        is_forced: bool,
    ) -> Pin<Box<dyn Future<Output = Result<ShadowPromoteResponse, String>>>>;
}

/// Returns true if a shadow serves a call, because it changes neither keys nor leases, users, alarms or members. `body` is empty
/// for a stream.
pub(super) fn is_served(method: Method, body: &Bytes) -> bool {
    use Method as M;
    match method {
        M::KvTxn => match decode_ref::<TxnRequest>(body) {
            Ok(txn) => is_read_only(&txn),
            // The handler reports the malformed request.
            Err(_) => true,
        },
        M::MaintenanceAlarm => decode_ref::<AlarmRequest>(body)
            .is_ok_and(|alarm| alarm.action == i32::from(AlarmAction::Get)),
        M::KvRange | M::KvRangeStream | M::WatchWatch | M::ElectionLeader | M::ElectionObserve => {
            true
        }
        M::LeaseTimeToLive | M::LeaseLeases | M::ClusterMemberList => true,
        M::AuthAuthenticate
        | M::AuthStatus
        | M::AuthUserGet
        | M::AuthUserList
        | M::AuthRoleGet
        | M::AuthRoleList => true,
        M::MaintenanceStatus
        | M::MaintenanceHash
        | M::MaintenanceHashKv
        | M::MaintenanceSnapshot
        | M::MaintenanceDefragment => true,
        M::HealthCheck
        | M::HealthList
        | M::HealthWatch
        | M::ReflectionV1
        | M::ReflectionV1Alpha => true,
        _ => false,
    }
}

/// Returns true if a shadow that withholds its data still takes a call. It decides about a promotion itself.
pub(super) fn reveals_no_data(method: Method, call: &Call) -> bool {
    use Method as M;
    match call.insight {
        Some(method) => matches!(
            method,
            InsightMethod::ShadowStatus | InsightMethod::ShadowPromote
        ),
        None => matches!(
            method,
            M::MaintenanceStatus
                | M::MaintenanceAlarm
                | M::ClusterMemberList
                | M::AuthAuthenticate
                | M::AuthStatus
                | M::HealthCheck
                | M::HealthList
                | M::HealthWatch
        ),
    }
}

fn link(context: &Context) -> Result<&dyn ShadowLink, Status> {
    let link = context.shadow.as_deref();
    link.ok_or_else(|| {
        Status::new(
            Code::FailedPrecondition,
            quorate_insight::service::NO_SHADOW,
        )
    })
}

pub(super) fn status(context: &Context) -> Result<Message, Status> {
    Ok(Message::encode(&link(context)?.status()))
}

pub(super) async fn promote(
    context: &Context,
    request: ShadowPromoteRequest,
) -> Result<Message, Status> {
    match link(context)?.promote(request.force).await {
        Ok(response) => Ok(Message::encode(&response)),
        Err(reason) => Err(Status::new(Code::FailedPrecondition, reason)),
    }
}
