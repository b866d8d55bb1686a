//! The voters' side of a rejoin and of a join, and the promotion of learners.
use quorate_core::{HasStarted as _, MemberChange, Submission, SubmitResult};
use quorate_node::bootstrap::Start;
use quorate_node::data_dir::Note;
use quorate_node::healing::rejoin::{Findings, Request, Verdict, judge};
use quorate_node::start::{Admission, Voter, VoterReply};
use quorate_proto::MemberId;

use super::{CheckResult, Run};
use crate::node::{machine_at, peer_url};

impl Run {
    /// Returns the hosts of the voters that respond to `number`.
    fn responding(&self, number: u64, voters: &[Voter]) -> Vec<u64> {
        let host = |voter: &Voter| {
            let to = machine_at(voter.peer_urls.first()?)?;
            let status = self.hosts.get(&to)?.member()?.status();
            (self.reaches(number, to) && status.cluster_id() == voter.cluster_id).then_some(to)
        };
        voters.iter().filter_map(host).collect()
    }

    /// Asks the voters in turn, until one decides.
    pub(super) fn ask_voters(
        &mut self,
        number: u64,
        voters: &[Voter],
        request: &Request,
    ) -> CheckResult<Option<Admission>> {
        for to in self.responding(number, voters) {
            if !self.read(to)? {
                continue;
            }
            let Some((verdict, old)) = self.verdict(to, request) else {
                continue;
            };
            return Ok(match verdict {
                Verdict::NotListed => Some(Admission::Replied(VoterReply::NotListed)),
                Verdict::Lost => Some(Admission::Lost(Note::new(
                    self.hosts[&to].machine.cluster_id,
                    old,
                    Voter::urls_of(voters),
                ))),
                Verdict::Take(id) => self.join(to, id).map(Admission::Join),
                Verdict::Replace(Some(id), _)
                    if self.change(to, MemberChange::Remove { id })?.is_none() =>
                {
                    None
                }
                Verdict::Replace(..) => self.add_learner(to, number)?.map(Admission::Join),
            });
        }
        Ok(None)
    }

    /// Returns the verdict of a voter that does not refuse, and the old id of the applicant.
    fn verdict(&mut self, to: u64, request: &Request) -> Option<(Verdict, Option<MemberId>)> {
        let host = &self.hosts[&to];
        let status = host.member()?.status();
        let members = status.members();
        let old = request.place(&members).0.map(|old| MemberId(old.id));
        let findings = Findings {
            cluster_id: status.cluster_id(),
            members: &members,
            max_learners: host.machine.limits.max_learners,
            is_allowed: host.flags.rejoins,
            is_at_its_place: true,
            is_absent: old.is_some_and(|old| status.is_absent(old)),
            follows_a_rejoin: false,
            has_removed_it: request
                .noted_id
                .is_some_and(|id| status.is_removed(MemberId(id))),
        };
        let verdict = judge(request, &findings);
        self.note(&format!(
            "m{to} judges {:?}: {verdict:?}",
            request.peer_urls
        ));
        Some((verdict.ok()?, old))
    }

    /// Has a voter add the member at `number`, unless it is listed already and has never run.
    pub(super) fn enrol(&mut self, number: u64, voters: &[Voter]) -> CheckResult<Option<Start>> {
        let Some(to) = self.responding(number, voters).first().copied() else {
            return Ok(None);
        };
        let members = self.hosts[&to]
            .member()
            .map(|m| m.status().members())
            .unwrap_or_default();
        match members.iter().find(|m| m.peer_ur_ls == [peer_url(number)]) {
            Some(own) => Ok(self
                .join(to, MemberId(own.id))
                .filter(|_| !own.has_started())),
            None => self.add_learner(to, number),
        }
    }

    pub(super) fn add_learner(&mut self, to: u64, number: u64) -> CheckResult<Option<Start>> {
        let peer_urls = vec![peer_url(number)];
        let is_learner = true;
        let id = self.change(
            to,
            MemberChange::Add {
                peer_urls,
                is_learner,
            },
        )?;
        Ok(id.and_then(|id| self.join(to, id)))
    }

    pub(super) fn change(
        &mut self,
        to: u64,
        change: MemberChange,
    ) -> CheckResult<Option<MemberId>> {
        Ok(
            match self.call(to, |token| Submission::ChangeMembers { token, change })? {
                Some(SubmitResult::Members { id, .. }) => Some(id),
                _ => None,
            },
        )
    }

    fn join(&self, to: u64, member_id: MemberId) -> Option<Start> {
        let status = self.hosts[&to].member()?.status();
        Some(Start::Join {
            member_id,
            cluster_id: status.cluster_id(),
            members: status.members().to_vec(),
        })
    }

    pub(super) fn promote_when_caught_up(&mut self, number: u64) -> CheckResult {
        let machine = &self.hosts[&number].machine;
        let id = machine.member_id;
        let is_learner =
            machine.running.as_ref().is_some_and(|r| r.is_ready) && !machine.is_voter();
        if let Some(leader) = self.leader_of(number).filter(|_| is_learner)
            && self.read(number)?
        {
            self.change(leader, MemberChange::Promote { id })?;
        }
        Ok(())
    }
}
