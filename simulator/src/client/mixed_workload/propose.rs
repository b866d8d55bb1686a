//! Requests that go through the log.
use quorate_auth::{Identity, Operation};
use quorate_core::{ApplyResult, Error, Proposal, Request, Submission, SubmitResult};
use quorate_mvcc::validate;
use quorate_proto::etcdserverpb as pb;

use super::{CheckResult, MixedWorkload, PendingOp};
use crate::World;
use crate::check::{ReplyMeaning, Violation, interpret_reply};
use crate::model::{Answer, AppliedEntry, AuthReply, tagged};

/// Action of a client after its proposal was applied.
#[derive(Debug)]
pub(super) enum AfterApply {
    Nothing,
    /// Stores the returned token, unless the auth revision has changed since the password was checked.
    KeepToken {
        client: u64,
        name: String,
        checked: u64,
    },
}

impl MixedWorkload {
    /// Proposes a request of a client, after the same validation and permission check as in the service layer.
    pub(super) fn propose(
        &mut self,
        world: &mut World,
        machine: u64,
        client: u64,
        request: Request,
        then: AfterApply,
    ) -> CheckResult {
        if is_invalid(&request) {
            return Ok(());
        }
        let identity = match request {
            Request::Authenticate(_) => Identity::NONE,
            _ => match self.identity(world, machine, client)? {
                Some(identity) => identity,
                None => return Ok(()),
            },
        };
        if !self.authorize(world, machine, &identity, &request.operation(), &[])? {
            return Ok(());
        }
        let tag = self.proposals.begin_proposal(&self.model, request.clone());
        let raw = encode_with_tag(&request, tag);
        let token = world.submit(machine, |token| {
            Submission::Propose(Proposal {
                token,
                request,
                raw,
                identity,
                added_bytes: 0,
            })
        });
        self.add_pending(world, machine, token, PendingOp::Proposal { tag, then });
        Ok(())
    }

    /// Grants a lease whose id the member chooses.
    pub(super) fn grant_with_auto_id(
        &mut self,
        world: &mut World,
        machine: u64,
        client: u64,
        ttl: i64,
    ) -> CheckResult {
        let Some(identity) = self.identity(world, machine, client)? else {
            return Ok(());
        };
        if !self.authorize(world, machine, &identity, &Operation::LeaseGrant, &[])? {
            return Ok(());
        }
        let request = Request::LeaseGrant(pb::LeaseGrantRequest { ttl, id: 0 });
        let token = world.propose(machine, request, identity);
        let after = self.model.index();
        self.add_pending(world, machine, token, PendingOp::Grant { after });
        Ok(())
    }

    /// Checks that the lease in the response to `grant_with_auto_id` was granted by an entry after index `after`.
    /// `is_heard` is false if the response is lost on its way to the client.
    pub(super) fn check_grant_reply(
        &mut self,
        after: u64,
        outcome: &SubmitResult,
        is_heard: bool,
    ) -> CheckResult {
        let SubmitResult::Applied(ApplyResult::LeaseGrant { id, ttl_s }) = outcome else {
            return Ok(());
        };
        let answer = Answer::Grant {
            id: id.0,
            ttl_s: *ttl_s,
        };
        if self.claim_entry(after, is_heard, |step| step.outcome.as_ref() == Ok(&answer)) {
            return Ok(());
        }
        let text = format!(
            "lease {} of {ttl_s} s is granted, and no entry says so that was not told of",
            id.0
        );
        Err(Violation::new("answers rest on committed entries", text))
    }

    /// Returns true if an entry after index `after` satisfies `fits` and belongs to no other response. If `is_heard`
    /// (the client gets the response), reserves the first such entry, which leaves the most for later responses. It
    /// serves requests that have no tag by which to find their entry.
    pub(super) fn claim_entry(
        &mut self,
        after: u64,
        is_heard: bool,
        fits: impl Fn(&AppliedEntry) -> bool,
    ) -> bool {
        let mut steps =
            (after + 1..=self.model.index()).filter_map(|i| self.model.applied_entry(i));
        let is_free =
            |step: &&AppliedEntry| !self.answered_entries.contains(&step.index) && fits(step);
        let found = steps.find(is_free).map(|step| step.index);
        if is_heard {
            self.answered_entries.extend(found);
        }
        found.is_some()
    }

    /// Compares the response to a proposal with the log, even if the client does not receive it. Returns the index of
    /// its entry and the meaning of the response, or `None` if the response does not say that it was applied.
    pub(super) fn check_proposal_reply(
        &mut self,
        world: &World,
        tag: u64,
        outcome: &SubmitResult,
    ) -> CheckResult<Option<(u64, ReplyMeaning)>> {
        // Each member decides alone whether it has enough space, so the model cannot predict this error.
        let is_short = world.plan().limits.quota_bytes > 0;
        if is_short && matches!(outcome, SubmitResult::Failed(Error::NoSpace)) {
            return Ok(None);
        }
        let meaning = interpret_reply(outcome)?;
        let place = self.proposals.check_reply(&self.model, tag, &meaning)?;
        Ok(place.map(|place| (place, meaning)))
    }

    pub(super) fn handle_proposal_reply(
        &mut self,
        world: &mut World,
        machine: u64,
        tag: u64,
        then: AfterApply,
        outcome: &SubmitResult,
    ) -> CheckResult {
        let Some((place, said)) = self.check_proposal_reply(world, tag, outcome)? else {
            self.check_timeout_after_pause(world, machine, tag, outcome)?;
            world.hit(match outcome {
                SubmitResult::Failed(Error::NoSpace) => "request refused before the log",
                SubmitResult::Failed(Error::TooManyRequests) => {
                    "request refused: too many requests"
                }
                SubmitResult::Failed(Error::RequestTooLarge | Error::ProposalDropped) => {
                    "request refused for good"
                }
                _ => "outcome of a request unknown",
            });
            return Ok(());
        };
        self.linearizability.record_answer(place);
        world.hit(match said {
            ReplyMeaning::Applied(Ok(_)) => "request applied",
            _ => "request refused by the log",
        });
        if let (
            AfterApply::KeepToken {
                client,
                name,
                checked,
            },
            ReplyMeaning::Applied(Ok(Answer::Auth {
                reply: AuthReply::Token(token),
                ..
            })),
        ) = (then, said)
        {
            let now = world.auth(machine).map(|auth| auth.revision());
            if now == Some(checked)
                && let Some(account) = self.account_mut(client)
            {
                world.hit("logged in");
                account.name = name;
                account.token = Some(token);
            }
        }
        Ok(())
    }
}

impl MixedWorkload {
    /// Checks that a member does not time out a request after a pause while it has an unread message that commits the request's
    /// entry.
    fn check_timeout_after_pause(
        &self,
        world: &World,
        machine: u64,
        tag: u64,
        outcome: &SubmitResult,
    ) -> CheckResult {
        let is_late = matches!(
            outcome,
            SubmitResult::Failed(
                Error::Timeout | Error::TimeoutLeaderFail | Error::TimeoutConnectionLost
            )
        );
        let places = self.model.indexes_of_tag(tag);
        let missed = places
            .iter()
            .find(|place| is_late && world.has_unread_commit(machine, **place));
        match missed {
            None => Ok(()),
            Some(place) => {
                let text = format!(
                    "m{machine} says that a request took too long, and has not read that its entry {place} is committed"
                );
                Err(Violation::new("pauses cost no answer", text))
            }
        }
    }
}

/// Returns true if the service layer rejects a request as invalid.
fn is_invalid(request: &Request) -> bool {
    let checked = match request {
        Request::Put(r) => validate::put(r),
        Request::DeleteRange(r) => validate::delete_range(r),
        Request::Txn(r) => validate::txn(r, &validate::Limits::default()),
        _ => Ok(()),
    };
    checked.is_err()
}

/// Encodes a request with `tag` in an extra field, by which its entry is found in the log. Returns `None` for requests
/// that clients do not propose.
fn encode_with_tag(request: &Request, tag: u64) -> Option<bytes::Bytes> {
    Some(match request {
        Request::Put(r) => tagged(r, tag),
        Request::DeleteRange(r) => tagged(r, tag),
        Request::Txn(r) => tagged(r, tag),
        Request::Compaction(r) => tagged(r, tag),
        Request::LeaseGrant(r) => tagged(r, tag),
        Request::LeaseRevoke(r) => tagged(r, tag),
        Request::Alarm(r) => tagged(r, tag),
        Request::AuthEnable(r) => tagged(r, tag),
        Request::AuthDisable(r) => tagged(r, tag),
        Request::AuthStatus(r) => tagged(r, tag),
        Request::Authenticate(r) => tagged(r, tag),
        Request::AuthUserAdd(r) => tagged(r, tag),
        Request::AuthUserDelete(r) => tagged(r, tag),
        Request::AuthUserGet(r) => tagged(r, tag),
        Request::AuthUserChangePassword(r) => tagged(r, tag),
        Request::AuthUserGrantRole(r) => tagged(r, tag),
        Request::AuthUserRevokeRole(r) => tagged(r, tag),
        Request::AuthUserList(r) => tagged(r, tag),
        Request::AuthRoleList(r) => tagged(r, tag),
        Request::AuthRoleAdd(r) => tagged(r, tag),
        Request::AuthRoleDelete(r) => tagged(r, tag),
        Request::AuthRoleGet(r) => tagged(r, tag),
        Request::AuthRoleGrantPermission(r) => tagged(r, tag),
        Request::AuthRoleRevokePermission(r) => tagged(r, tag),
        _ => return None,
    })
}
