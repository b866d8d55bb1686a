//! Work that one part returns, and that the member passes to another.
use bytes::Bytes;
use quorate_proto::{LeaseId, MemberId};

use crate::read_index::AfterRead;
use crate::waiters::Waiter;
use crate::{Error, Request, SubmitResult};

/// A request that needs the state of all entries committed so far.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WaitingRequest {
    Renew(LeaseId),
    TimeToLive { id: LeaseId, keys: bool },
    Promote(MemberId),
}

/// The next step in the request of a caller.
pub(crate) enum NextStep {
    /// The caller gets this result.
    Reply(SubmitResult),
    /// The part has kept the caller, and replies later.
    Wait,
    /// A linearizable read, after which the request continues.
    Read(AfterRead),
    /// The applying of all entries that are committed now.
    AwaitApplied(WaitingRequest),
    /// A proposal, whose waiter has the caller.
    Propose(Box<OwnRequest>),
}

/// A request that the member proposes itself, with the work to do when it is applied.
pub(crate) struct OwnRequest {
    pub(crate) request: Request,
    pub(crate) waiter: Waiter,
}

/// A member change that has passed its checks.
pub(crate) struct PreparedChange {
    pub(crate) request_id: u64,
    /// Id of the changed member.
    pub(crate) member: MemberId,
    /// Data of its entry.
    pub(crate) data: Bytes,
    /// True if it is proposed again when it may have been lost.
    pub(crate) may_repeat: bool,
}

impl NextStep {
    pub(crate) fn fail(error: Error) -> Self {
        Self::Reply(SubmitResult::Failed(error))
    }

    pub(crate) fn propose(request: Request, waiter: Waiter) -> Self {
        Self::Propose(Box::new(OwnRequest { request, waiter }))
    }
}

impl OwnRequest {
    /// Returns a request for whose result nothing waits.
    pub(crate) fn internal(request: Request) -> Self {
        let waiter = Waiter::Internal;
        Self { request, waiter }
    }
}
