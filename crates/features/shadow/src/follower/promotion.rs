//! The end of a shadow, at the request of an operator.
//!
//! A planned promotion proves that nothing is lost: the source has one revision from its first poll to its last, and between
//! the two the copy is found to have the same hash, leases and accounts.
use quorate_mvcc::Reader;

use super::{Follower, Local, Phase};
use crate::{Action, End, Promotion};

/// Least time for which the source must be at rest, in milliseconds.
const REST_MS: u64 = 1_000;

#[derive(Clone, Copy, Debug)]
pub(super) enum Promoting {
    Forced,
    Planned(Planned),
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Planned {
    first_poll: u64,
    /// Revision of the source at that poll.
    revision: Option<i64>,
    step: Step,
}

#[derive(Clone, Copy, Debug)]
enum Step {
    /// The copy has yet to reach the first poll.
    Reaching,
    /// It has at this time. Nothing more is asked of a source that does not stay at rest.
    Resting(u64),
    /// Hashes, leases and accounts are compared from this time on.
    Comparing(u64),
    /// They were equal, and the copy has yet to reach this poll.
    Confirming(u64),
}

impl Follower {
    /// Starts a forced or a planned promotion. A planned one is refused at once if the source cannot be reached.
    pub(super) fn begin_promotion(&mut self, is_forced: bool) {
        if is_forced {
            self.promotion = Some(Promoting::Forced);
            return self.fail("a forced promotion has begun".to_owned());
        }
        let first_poll = self.polls.sent + 1;
        self.polls.hurry();
        self.promotion = Some(Promoting::Planned(Planned {
            first_poll,
            revision: None,
            step: Step::Reaching,
        }));
        if self.progress().is_cut_off {
            let reason = self.reason().to_owned();
            self.refuse_planned(|| format!("the shadow is not following its source: {reason}"));
        }
    }

    /// Returns true while a forced promotion writes the revisions that have arrived. There is no connection meanwhile.
    pub(super) fn is_forced(&self) -> bool {
        matches!(self.promotion, Some(Promoting::Forced))
    }

    /// Refuses a planned promotion if a poll shows that the source's revision has changed since the promotion's first poll.
    pub(super) fn check_at_rest(&mut self, poll: u64, revision: i64) {
        let Some(Promoting::Planned(planned)) = &mut self.promotion else {
            return;
        };
        if poll < planned.first_poll {
            return;
        }
        let first = *planned.revision.get_or_insert(revision);
        if first != revision {
            self.refuse_planned(|| {
                format!("the source advanced from revision {first} to {revision}; stop its clients and wait for their short leases to expire")
            });
        }
    }

    /// Cancels a planned promotion, if there is one, and reports the reason.
    pub(super) fn refuse_planned(&mut self, reason: impl FnOnce() -> String) {
        if matches!(self.promotion, Some(Promoting::Planned(_))) {
            self.promotion = None;
            self.actions.push(Action::Refuse(reason()));
        }
    }

    /// Ends the shadow once a planned promotion is proven, or once a forced one has nothing more to write. Only a forced one needs
    /// a bump of the revision, because the source may have had later revisions than the copy.
    pub(super) fn advance_promotion(&mut self, copy: &Reader) {
        if self.link.phase == Phase::Ended {
            return;
        }
        let needs_bump = match self.promotion {
            // An earlier write with an unknown result need not be awaited. It fails after the bump, which compacts the
            // revision that it reads.
            Some(Promoting::Forced)
                if !matches!(self.local, Local::Writing { .. } | Local::Inspecting) =>
            {
                true
            }
            Some(Promoting::Planned(mut planned)) => {
                let is_proven = self.prove(&mut planned);
                self.promotion = Some(Promoting::Planned(planned));
                if !is_proven {
                    return;
                }
                false
            }
            _ => return,
        };
        self.end(End::Promote(Promotion {
            revision: copy.current_revision(),
            needs_bump,
        }));
    }

    /// Advances the proof that a planned promotion loses nothing, by one step if it can. Returns true when the proof is complete.
    fn prove(&mut self, planned: &mut Planned) -> bool {
        let now_ms = self.now.ms;
        let reached = self.polls.reached.number;
        let is_settled = self.leases.is_reconciled() && self.local == Local::Idle;
        planned.step = match planned.step {
            Step::Reaching if reached >= planned.first_poll => Step::Resting(now_ms),
            Step::Resting(since_ms) if now_ms >= since_ms + REST_MS => {
                // The TTL of every lease is compared with the source again.
                self.leases.doubt_all();
                Step::Comparing(now_ms)
            }
            Step::Comparing(since_ms) => {
                // Both calls also make their rounds due, so neither may be skipped.
                let are_accounts_equal = self.auth.demand_since(since_ms);
                let is_data_equal = self.maintenance.demand_since(since_ms);
                if !(are_accounts_equal && is_data_equal && is_settled) {
                    return false;
                }
                self.polls.hurry();
                Step::Confirming(self.polls.sent + 1)
            }
            Step::Confirming(poll) => return is_settled && reached >= poll,
            step => step,
        };
        false
    }
}
