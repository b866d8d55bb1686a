//! Comparison of the members' running digests and states, like in the server's monitor, and members whose state was corrupted on
//! purpose.
use std::collections::BTreeMap;

use quorate_core::{
    CapturedStates, DIVERGED_MESSAGE, DigestResponse, Proposal, Request, StateCapture,
    StateSummary, Submission, Verdict, has_unattributed_alarm,
};
use quorate_proto::MemberId;
use quorate_proto::etcdserverpb::{self as pb, alarm_request::AlarmAction};

use super::{Event, World};
use crate::check::Violation;
use crate::node::STATE_DIVERGED;
use crate::{Canary, Machine, Random};

/// Interval of the comparisons on a member's own clock, in milliseconds, as in the server.
const COMPARE_INTERVAL_MS: u64 = 1_000;
/// Maximum time until the others respond, in milliseconds.
const ANSWER_MS_MAX: u64 = 4;
/// Time between two looks whether the members have captured their states, in milliseconds, and the number of looks.
const POLL_MS: u64 = 20;
const POLLS_MAX: u64 = 20;

/// Reason for stopping a member before it sends its wrong state to others.
pub(super) const STOPPED_BY_OPERATOR: &str = "taken away by its operator";

/// Step of a comparison.
#[derive(Debug)]
pub(super) enum ComparisonStep {
    /// A comparison is due: the leader requests the index and digest of the others.
    Start,
    /// The others have responded with an index and the digest at that index.
    Compare(Vec<(MemberId, u64, u64)>),
    /// The leader waits until the members have captured their states after the entry `after`, for this number of further looks.
    Capture { after: u64, polls: u64 },
}

impl ComparisonStep {
    /// Returns a number for the digest of the run.
    pub(super) fn digest(&self) -> u64 {
        match self {
            Self::Start => 0,
            Self::Capture { after, polls } => after ^ polls,
            Self::Compare(points) => {
                let folded = points.iter().map(|(_, index, digest)| index ^ digest);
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

    /// Runs a step of a leader's corruption check.
    pub(super) fn continue_comparison(&mut self, number: u64, step: ComparisonStep) {
        match step {
            ComparisonStep::Start => {
                self.schedule_comparison(number);
                let others = self.peers_of_leader(number).unwrap_or_default();
                let points = others.iter().filter_map(|id| self.peer_digest(number, *id));
                let next_step = ComparisonStep::Compare(points.collect());
                if !others.is_empty() {
                    let ms = 1 + self.comparison_random.below(ANSWER_MS_MAX);
                    self.after(ms, number, Event::Compare(next_step));
                }
            }
            ComparisonStep::Compare(points) => self.compare_digests(number, &points),
            ComparisonStep::Capture { after, polls } => {
                match self.summaries(number, after, polls > 0) {
                    Some((index, summaries)) => self.compare_states(number, index, &summaries),
                    None if polls > 0 => {
                        let polls = polls - 1;
                        self.after(
                            POLL_MS,
                            number,
                            Event::Compare(ComparisonStep::Capture { after, polls }),
                        );
                    }
                    None => {}
                }
            }
        }
    }

    /// Returns the ids of the other members that have started, if the member on machine `number` leads.
    fn peers_of_leader(&self, number: u64) -> Option<Vec<MemberId>> {
        let member = self.machines.get(&number)?.member()?;
        let own = member.status().member_id();
        let members = member.status().members();
        let others = members.iter().filter(|m| !m.client_ur_ls.is_empty());
        let others = others
            .map(|m| MemberId(m.id))
            .filter(|id| *id != own)
            .collect();
        member.leads().then_some(others)
    }

    /// Returns the applied index and the digest of member `id`, as machine `number` would fetch them. Returns `None` if `id`
    /// does not respond or does not know that digest.
    fn peer_digest(&self, number: u64, id: MemberId) -> Option<(MemberId, u64, u64)> {
        let to = self.reachable_machine(number, id)?;
        let member = self.machines.get(&to)?.member()?;
        let index = member.status().applied();
        Some((id, index, member.digest_at(index)?))
    }

    /// Compares a leader's digests with the responses in `points`, and lets the members capture their states if that is due.
    fn compare_digests(&mut self, number: u64, points: &[(MemberId, u64, u64)]) {
        let now_ms = self.now_ms;
        let Some(running) = self.running(number) else {
            return;
        };
        let member = &running.member;
        let response = |&(id, index, theirs): &(MemberId, u64, u64)| DigestResponse {
            id,
            differs_at: member
                .digest_at(index)
                .and_then(|own| (own != theirs).then_some(index)),
        };
        let responses: Vec<_> = points.iter().map(response).collect();
        let status = member.status();
        if running
            .state_check
            .handle_digests(now_ms, &responses, &status.alarms())
        {
            self.propose_as_root(number, StateCapture::request());
            let (after, polls) = (status.applied(), POLLS_MAX);
            self.after(
                POLL_MS,
                number,
                Event::Compare(ComparisonStep::Capture { after, polls }),
            );
        }
    }

    /// Returns the index of a leader's capture after the entry `after`, and the summaries of the members that have it.
    /// Returns `None` if there is no such capture, or if the leader `may_wait` for a member that is behind.
    fn summaries(
        &self,
        number: u64,
        after: u64,
        may_wait: bool,
    ) -> Option<(u64, BTreeMap<MemberId, StateSummary>)> {
        let capture = self
            .machines
            .get(&number)?
            .member()?
            .status()
            .state_capture()?;
        let index = Some(capture.index()).filter(|index| *index > after)?;
        let others = self.peers_of_leader(number)?.into_iter();
        let others = others.filter_map(|id| self.reachable_machine(number, id));
        let mut summaries = BTreeMap::new();
        for machine in others.chain([number]).map(|to| &self.machines[&to]) {
            if may_wait && machine.member()?.status().applied() < index {
                return None;
            }
            summaries
                .extend(summary_of(machine, index).map(|summary| (machine.member_id, summary)));
        }
        Some((index, summaries))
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

    /// Compares the states of the members, and acts on the result.
    fn compare_states(
        &mut self,
        number: u64,
        index: u64,
        summaries: &BTreeMap<MemberId, StateSummary>,
    ) {
        let now_ms = self.now_ms;
        let Some(running) = self.running(number) else {
            return;
        };
        let status = running.member.status();
        let states = CapturedStates {
            index,
            leader: status.member_id(),
            members: &status.members(),
            summaries,
        };
        let conclusion = running.state_check.handle_states(now_ms, states);
        self.write_trace(|| {
            format!(
                "m{number} compares {} states at entry {index}",
                summaries.len()
            )
        });
        if conclusion.ends_alarm {
            self.hit("states were equal although digests differed");
            if has_unattributed_alarm(&status.alarms()) {
                self.change_corrupt_alarm(number, AlarmAction::Deactivate);
            }
        }
        if conclusion.verdict != Verdict::Agreed {
            self.act_on_verdict(number, conclusion.verdict);
        }
    }

    fn act_on_verdict(&mut self, number: u64, verdict: Verdict) {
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
                self.change_corrupt_alarm(number, AlarmAction::Activate);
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

    /// Raises or ends the CORRUPT alarm that names no member.
    fn change_corrupt_alarm(&mut self, number: u64, action: AlarmAction) {
        let request = Request::Alarm(pb::AlarmRequest {
            action: action.into(),
            member_id: 0,
            alarm: pb::AlarmType::Corrupt.into(),
        });
        self.propose_as_root(number, request);
    }

    fn propose_as_root(&mut self, number: u64, request: Request) {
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

    /// Corrupts the state of a member, like a bug in applying entries would. Its digest and its summaries are wrong from its next
    /// start on. In one run of three only the digest is, like one that an earlier release has stored.
    pub(super) fn corrupt_state(&mut self, victim: u64) {
        if !self.may_be_damaged(victim) || self.plan.is_beyond {
            return;
        }
        if self.canary.is_none() && Random::for_purpose(self.plan.seed, "digest only").one_in(3) {
            self.write_trace(|| format!("m{victim}'s digest goes another way"));
            self.kill(victim);
            self.invariants.allow_different_digests();
            if let Some(machine) = self.machines.get_mut(&victim) {
                machine.gets_wrong_digest = true;
            }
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

/// Returns a member's summary of its capture at `index`, if it has one and can read its keys.
fn summary_of(machine: &Machine, index: u64) -> Option<StateSummary> {
    let member = machine.member()?;
    let capture = member
        .status()
        .state_capture()
        .filter(|c| c.index() == index)?;
    let summary = capture
        .summarize(&member.stores().kv.reader(), || {})
        .ok()?;
    if machine.damage != Some(STATE_DIVERGED) {
        return Some(summary);
    }
    // The data itself stays right, so that the responses to clients can still be checked.
    let mut bytes = summary.encode().to_vec();
    bytes[..8].copy_from_slice(&(!machine.number).to_be_bytes());
    StateSummary::decode(&bytes)
}
