//! Learners that ask for their own promotion, as in `node/src/healing/learners.rs`.
use quorate_core::{MemberChange, Submission, SubmitResult, Token};
use quorate_node::CatchUp;

use super::{RejoinStep, World};

/// Longest time for a read of a learner that has caught up, and the interval in which it looks for the result, in milliseconds.
const LAG_MS_MAX: u64 = 1_000;
const POLL_MS: u64 = 20;

/// A member that may be a learner.
#[derive(Debug)]
pub(in crate::world) struct Promotion {
    number: u64,
    epoch: u64,
    catch_up: CatchUp,
    /// Its pending read, and the time at which that is too late.
    read: Option<(Token, u64)>,
}

impl World {
    /// Lets a member that has started ask for its promotion whenever it is a learner that has caught up.
    pub(in crate::world) fn promote_when_caught_up(&mut self, number: u64) {
        if self.plan.has_rejoins {
            let epoch = self.machines[&number].epoch;
            let catch_up = CatchUp::default();
            let promotion = Promotion {
                number,
                epoch,
                catch_up,
                read: None,
            };
            self.schedule_rejoin_step(POLL_MS, RejoinStep::CatchUp(promotion));
        }
    }

    pub(super) fn continue_catch_up(&mut self, mut promotion: Promotion) {
        let number = promotion.number;
        let machine = self.machine(number).filter(|m| m.epoch == promotion.epoch);
        let Some(id) = machine
            .filter(|m| m.running.is_some() && !m.is_voter())
            .map(|m| m.member_id)
        else {
            return;
        };
        if let Some((token, late_ms)) = promotion.read {
            let result = self.take_operator_reply(token);
            if result.is_some() || self.now_ms >= late_ms {
                promotion.read = None;
                self.withdraw_as_operator(token);
                let has_caught_up = promotion
                    .catch_up
                    .record_read(matches!(result, Some(SubmitResult::ReadReady)));
                // One more voter that is damaged would exceed the atlas.
                let may_ask = |leader: &u64| {
                    has_caught_up && !self.is_lost(id.0) && self.responds(number, *leader)
                };
                if let Some(leader) = self.leader().filter(may_ask) {
                    self.hit("learner asked for its promotion");
                    let change = MemberChange::Promote { id };
                    self.submit_as_operator(leader, |token| Submission::ChangeMembers {
                        token,
                        change,
                    });
                    return self
                        .schedule_rejoin_step(LAG_MS_MAX / 4, RejoinStep::CatchUp(promotion));
                }
            }
        }
        if promotion.read.is_none() && !self.is_lost(id.0) {
            let token = self.submit_as_operator(number, |token| Submission::ReadIndex { token });
            promotion.read = token.map(|token| (token, self.now_ms + LAG_MS_MAX));
        }
        self.schedule_rejoin_step(POLL_MS, RejoinStep::CatchUp(promotion));
    }
}
