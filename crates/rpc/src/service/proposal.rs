//! Requests that go through the log.
use std::time::Instant;

use bytes::Bytes;
use quorate_auth::Identity;
use quorate_core::{ApplyResult, Error, Proposal, Request, SubmitResult, Token};

use super::context::{Context, unexpected_result_status};
use crate::raft_client::SubmitFuture;
use crate::status::Status;

/// Request that was submitted to the log.
pub(crate) struct PendingProposal {
    /// Index of the request's kind.
    op: usize,
    started: Instant,
    wait: SubmitFuture,
}

impl PendingProposal {
    /// Returns true if the request was refused at once, with "too many requests".
    pub(crate) fn is_refused(&self) -> bool {
        self.wait.is_refused()
    }
}

impl Context {
    /// Submits a request to be proposed to raft. `raw` has its bytes as the client sent them, if they can be reused.
    pub(crate) fn propose(
        &self,
        request: Request,
        raw: Option<Bytes>,
        identity: Identity,
    ) -> PendingProposal {
        let (op, started) = (request.op(), Instant::now());
        let proposal = Proposal {
            token: Token(0),
            request,
            raw,
            identity,
        };
        let wait = self.raft_client.propose(started, proposal);
        PendingProposal { op, started, wait }
    }

    /// Waits for the result of a proposed request, and records its duration unless it was refused with "too many requests".
    pub(crate) async fn wait_for_proposal(
        &self,
        proposal: PendingProposal,
    ) -> Result<ApplyResult, Status> {
        let outcome = proposal.wait.await;
        let was_accepted = match &outcome {
            SubmitResult::Failed(Error::TooManyRequests) => None,
            SubmitResult::Failed(Error::ProposalDropped | Error::DeadlineExceeded) => Some(false),
            _ => Some(true),
        };
        if let Some(was_taken) = was_accepted {
            self.metrics
                .replicated(proposal.op, was_taken, proposal.started.elapsed());
        }
        match outcome {
            SubmitResult::Applied(applied) => Ok(applied),
            other => Err(unexpected_result_status(other)),
        }
    }
}
