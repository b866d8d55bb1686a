//! Requests that only the leader can answer: renewals and TTLs of leases, and promotions of learners.
use std::time::Duration;

use quorate_core::{Error, Submission, SubmitResult, Token};
use quorate_frontend::Status;
use quorate_proto::MemberId;

use super::context::Context;
use crate::leader_client::{LeaderClient, LeaderError, LeaderFuture};
use crate::raft_client::unexpected_result_status;

/// Pause before a request is sent again to a leader that does not respond.
///
/// Source: etcd v3.7.1 v3_server.go LeaseRenew.
const FORWARD_RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// Runs a request on this member, or on the leader if that is another one, until it succeeds or its time is over. The
/// inner error is the leader's rejection of a forwarded request.
///
/// `submission` creates the submission for the raft loop, and `extract` takes the response from the result, or returns
/// a result without one. If another member leads, `forward` sends the request to it. `may_repeat` is for idempotent
/// requests: they go to a new leader at once, although the old one may still be handling them.
///
/// Source: etcd v3.7.1 server/etcdserver/v3_server.go LeaseRenew, leaseTimeToLive.
pub(super) async fn run_on_leader<T>(
    context: &Context,
    submission: impl Fn(Token) -> Submission,
    extract: impl Fn(SubmitResult) -> Result<T, SubmitResult>,
    forward: impl Fn(&dyn LeaderClient, MemberId, Duration) -> LeaderFuture<T>,
    may_repeat: bool,
) -> Result<Result<T, LeaderError>, Status> {
    let deadline_ms = context.now_ms() + context.request_timeout_ms();
    let time_left = || Duration::from_millis(deadline_ms.saturating_sub(context.now_ms()));
    loop {
        let submitted = context.raft_client.submit(&submission);
        let outcome = if may_repeat {
            // A new leader may have to wait for other members, so the remaining time limits this too.
            tokio::time::timeout(time_left(), submitted)
                .await
                .map_err(|_| timeout_status(context.handles.view.leader()))?
        } else {
            submitted.await
        };
        let leader = match extract(outcome) {
            Ok(answer) => return Ok(Ok(answer)),
            Err(SubmitResult::Failed(Error::NotLeader { leader })) => leader,
            Err(other) => return Err(unexpected_result_status(other)),
        };
        if time_left().is_zero() {
            return Err(timeout_status(leader));
        }
        let send = |client: &dyn LeaderClient| forward(client, leader, time_left());
        // The box keeps the future small for the requests that this member answers.
        if let Some(answer) = Box::pin(try_forward(context, leader, send, may_repeat)).await {
            return Ok(answer);
        }
    }
}

/// Returns the status for a request whose time is over: "no leader" if `leader` is 0, and a timeout otherwise.
fn timeout_status(leader: MemberId) -> Status {
    match leader.0 {
        0 => Status::NO_LEADER,
        _ => Status::TIMEOUT,
    }
}

/// Sends a request to `leader`, and returns its response or rejection. Returns `None` after a pause if the leader is
/// unknown, unavailable or this member, and, with `may_repeat`, as soon as another member leads.
async fn try_forward<T>(
    context: &Context,
    leader: MemberId,
    send: impl FnOnce(&dyn LeaderClient) -> LeaderFuture<T>,
    may_repeat: bool,
) -> Option<Result<T, LeaderError>> {
    if let Some(client) = &context.options.leader.0
        && leader.0 != 0
        && leader != context.handles.view.member_id()
    {
        tokio::select! {
            answer = send(client.as_ref()) => match answer {
                Err(LeaderError::Unavailable(_)) => {}
                answer => return Some(answer),
            },
            // A leader that crashed may not respond before the time is over.
            () = wait_for_new_leader(context, leader), if may_repeat => return None,
        }
    }
    tokio::time::sleep(FORWARD_RETRY_INTERVAL).await;
    None
}

/// Waits until a leader other than `leader` is known.
async fn wait_for_new_leader(context: &Context, leader: MemberId) {
    loop {
        tokio::time::sleep(FORWARD_RETRY_INTERVAL).await;
        let current = context.handles.view.leader();
        if current.0 != 0 && current != leader {
            return;
        }
    }
}
