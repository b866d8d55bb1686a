//! Comparison of the members' running digests, like in the server's monitor, and members whose state was corrupted on purpose.
use quorate_core::{DIVERGED_MESSAGE, DigestComparison, Proposal, Request, Submission, Verdict};
use quorate_proto::MemberId;
use quorate_proto::etcdserverpb as pb;

use super::{Event, World};
use crate::check::Violation;
use crate::node::STATE_DIVERGED;
use crate::{Canary, Machine};

/// Interval of the comparisons on a member's own clock, in milliseconds, as in the server.
const COMPARE_INTERVAL_MS: u64 = 1_000;
/// Maximum time until the others respond, in milliseconds.
const ANSWER_MS_MAX: u64 = 4;

/// Reason for stopping a member before it sends its wrong state to others.
pub(super) const STOPPED_BY_OPERATOR: &str = "taken away by its operator";

/// Step of a comparison.
#[derive(Debug)]
pub(super) enum ComparisonStep {
    /// A comparison is due: the leader requests the index and digest of the others.
    Start,
    /// The others have responded with an index and the digest at that index.
    Compare(Vec<MemberId>, Vec<(u64, u64)>),
}

impl ComparisonStep {
    /// Returns a number for the digest of the run.
    pub(super) fn digest(&self) -> u64 {
        match self {
            Self::Start => 0,
            Self::Compare(_, points) => {
                let folded = points.iter().map(|(index, digest)| index ^ digest);
                folded.fold(1, |all, one| all.rotate_left(7) ^ one)
            }
        }
    }
}

impl World {
    /// Schedules the next comparison of a member.
    pub(super) fn schedule_comparison(&mut self, number: u64) {
        let machine = self.machines.get(&number);
        let ms = machine.map_or(COMPARE_INTERVAL_MS, |m| {
            m.clock.true_ms(COMPARE_INTERVAL_MS)
        });
        self.after(ms, number, Event::Compare(ComparisonStep::Start));
    }

    /// Runs a step of a leader's corruption check: requests the digests of the other members, or compares their
    /// responses with its own.
    pub(super) fn continue_comparison(&mut self, number: u64, step: ComparisonStep) {
        match step {
            ComparisonStep::Start => {
                self.schedule_comparison(number);
                let Some(others) = self.peers_of_leader(number) else {
                    return self.act_on_verdict(number, Verdict::Agreed);
                };
                let asked = others.iter();
                let points = asked.filter_map(|id| self.peer_digest(number, *id, None));
                let points = points.collect();
                let ms = 1 + self.comparison_random.below(ANSWER_MS_MAX);
                let next_step = ComparisonStep::Compare(others, points);
                self.after(ms, number, Event::Compare(next_step));
            }
            ComparisonStep::Compare(others, points) => {
                let verdict = self.compare_digests(number, &others, &points);
                self.act_on_verdict(number, verdict.unwrap_or_default());
            }
        }
    }

    /// Returns the ids of all other members if the member on machine `number` leads, otherwise `None`.
    fn peers_of_leader(&self, number: u64) -> Option<Vec<MemberId>> {
        let member = self.machines.get(&number)?.member()?;
        let own = member.status().member_id();
        let members = member.status().members();
        let others = members.iter().map(|m| MemberId(m.id));
        let others = others.filter(|id| *id != own).collect();
        member.leads().then_some(others)
    }

    /// Compares a member's digests with the responses in `points` (index and digest). If one differs, fetches the
    /// digests of all `others` at one index and returns the verdict. Returns `None` if there is nothing to decide.
    fn compare_digests(
        &self,
        number: u64,
        others: &[MemberId],
        points: &[(u64, u64)],
    ) -> Option<Verdict> {
        let machine = self.machines.get(&number)?;
        let member = machine.member()?;
        let mut comparison = DigestComparison::new(machine.member_id, others.len() + 1);
        for (index, theirs) in points {
            if let Some(own) = member.digest_at(*index) {
                comparison.add_digest(*index, own, *theirs);
            }
        }
        let place = comparison.compare_index()?;
        let own = member.digest_at(place)?;
        let theirs = others.iter().filter_map(|id| {
            let (_, digest) = self.peer_digest(number, *id, Some(place))?;
            Some((*id, digest))
        });
        Some(comparison.verdict(own, theirs))
    }

    /// Returns an index and the digest of member `id` there, as machine `number` would fetch them: at `at`, or else at
    /// the applied index. Returns `None` if `id` does not respond or does not know that digest.
    fn peer_digest(&self, number: u64, id: MemberId, at: Option<u64>) -> Option<(u64, u64)> {
        let to = self.reachable_machine(number, id)?;
        let member = self.machines.get(&to)?.member()?;
        let index = at.unwrap_or_else(|| member.status().applied());
        Some((index, member.digest_at(index)?))
    }

    /// Returns the machine of member `id` if it would respond now to a request from machine `number`.
    fn reachable_machine(&self, number: u64, id: MemberId) -> Option<u64> {
        let running = self.machines.get(&number)?.running.as_ref()?;
        let to = running.machine_of(id)?;
        let other = self.machines.get(&to)?;
        let answers = other.member_id == id
            && other.counted_member().is_some()
            && !other.is_paused(self.now_ms)
            && !self.network.is_cut(number, to, self.now_ms)
            && !self.network.is_cut(to, number, self.now_ms);
        answers.then_some(to)
    }

    /// Acts on the result of a comparison once enough comparisons have confirmed it.
    fn act_on_verdict(&mut self, number: u64, verdict: Verdict) {
        let Some(running) = self.running(number) else {
            return;
        };
        let Some(verdict) = running.corruption_check.confirm(verdict) else {
            return;
        };
        self.write_trace(|| format!("m{number} finds members that differ: {verdict:?}"));
        self.add_to_digest(&verdict);
        let mut running = self.machines.values().filter(|m| m.running.is_some());
        if running.all(|m| !self.may_diverge(m)) {
            let text = format!("m{number} finds members that differ, and none does: {verdict:?}");
            return self.fail(Violation::new("who is sound is not suspected", text));
        }
        match verdict {
            Verdict::Agreed => {}
            Verdict::Own => {
                self.hit("leader found that its state differs");
                self.stop_diverged(number);
            }
            Verdict::Others(ids) => {
                for id in ids {
                    if let Some(to) = self.reachable_machine(number, id) {
                        self.hit("member whose state differs was told to stop");
                        self.stop_diverged(to);
                    }
                }
            }
            Verdict::Unknown(_) => {
                self.hit("nobody could say whose state differs");
                self.raise_corrupt_alarm(number);
            }
        }
    }

    /// Returns true if a member's state may differ from that of the others: it was corrupted on purpose, or its disk is
    /// damaged in a run that may damage a majority.
    pub(super) fn may_diverge(&self, machine: &Machine) -> bool {
        machine.damage == Some(STATE_DIVERGED) || self.plan.is_beyond && machine.damage.is_some()
    }

    fn stop_diverged(&mut self, number: u64) {
        if self.canary == Some(Canary::Divergence) {
            return;
        }
        self.after(1, number, Event::Fatal(DIVERGED_MESSAGE.to_owned()));
    }

    /// Raises the CORRUPT alarm, since nobody knows which state is right.
    fn raise_corrupt_alarm(&mut self, number: u64) {
        let request = Request::Alarm(pb::AlarmRequest {
            action: pb::alarm_request::AlarmAction::Activate.into(),
            member_id: 0,
            alarm: pb::AlarmType::Corrupt.into(),
        });
        let auth = self.auth(number).filter(|auth| auth.is_enabled());
        let identity = auth.map_or(quorate_auth::Identity::NONE, |auth| auth.root_identity());
        self.submit_as_operator(number, |token| {
            Submission::Propose(Proposal {
                token,
                request,
                raw: None,
                identity,
            })
        });
    }

    /// Corrupts the state of a member, like a bug in applying entries would. Its digest is wrong from its next start on.
    pub(super) fn corrupt_state(&mut self, victim: u64) {
        if !self.may_be_damaged(victim) || self.plan.is_beyond {
            return;
        }
        self.write_trace(|| format!("m{victim}'s state goes another way"));
        self.kill(victim);
        if let Some(machine) = self.machines.get_mut(&victim) {
            machine.damage = Some(STATE_DIVERGED);
        }
    }

    /// Stops a member with a different state before it sends a snapshot, and returns true if it did. Otherwise the members with
    /// this state could soon be the majority. In reality an operator must do this, not the member.
    pub(super) fn stop_diverged_sender(&mut self, number: u64) -> bool {
        let machine = self.machines.get(&number);
        let differs = machine.is_some_and(|m| m.damage == Some(STATE_DIVERGED));
        if differs {
            let why = "is taken away, since it holds another state and was about to pass it on";
            self.write_trace(|| format!("m{number} {why}"));
            self.after(1, number, Event::Fatal(STOPPED_BY_OPERATOR.to_owned()));
        }
        differs
    }

    /// Returns true if no running member has a corrupted state.
    pub(crate) fn has_no_diverged_member(&self) -> bool {
        let mut running = self.machines.values().filter(|m| m.running.is_some());
        running.all(|m| m.damage != Some(STATE_DIVERGED))
    }
}
