//! The voter's side of a rejoin, as in `node/src/healing/rejoin/voter.rs`: a read, the verdict, a removal and an addition.
use quorate_core::{MemberChange, Submission, SubmitResult, Token, request_timeout_ms};
use quorate_node::data_dir::Note;
use quorate_node::healing::rejoin::{Findings, Refusal, Verdict, judge};
use quorate_node::start::{Admission, Voter, VoterReply};
use quorate_proto::{MemberId, etcdserverpb as pb};
use quorate_server::bootstrap::Start;

use super::{Application, RejoinStep, World};
use crate::check::Violation;
use crate::node::{Status, machine_at};

/// Interval in which a turn looks for the result of its submission, in milliseconds.
const POLL_MS: u64 = 7;

/// A voter that serves an applicant.
#[derive(Debug)]
pub(in crate::world) struct Turn {
    application: Application,
    /// The voter, followed by those that are asked if it refuses.
    voters: Vec<Voter>,
    machine: u64,
    stage: Stage,
    token: Token,
    deadline_ms: u64,
}

#[derive(Debug)]
enum Stage {
    Read,
    /// A learner with these URLs is added next.
    Remove(Vec<String>),
    Add,
}

impl World {
    /// Sends the request to the first of `voters` that responds.
    pub(super) fn ask_next_voter(&mut self, application: Application, mut voters: Vec<Voter>) {
        while let Some(voter) = voters.first() {
            let machine = voter.peer_urls.iter().find_map(|url| machine_at(url));
            let serves =
                |to: &u64| self.is_up(*to) && self.responds(application.starting.number, *to);
            match machine.filter(serves) {
                Some(machine) if self.rejoins.busy_voters.contains(&machine) => break,
                Some(machine) => {
                    return self.begin_stage(application, voters, machine, Stage::Read, None);
                }
                None => drop(voters.remove(0)),
            }
        }
        self.wait_and_ask_again(application.starting);
    }

    /// Submits the change, or a read if there is none.
    fn begin_stage(
        &mut self,
        application: Application,
        voters: Vec<Voter>,
        machine: u64,
        stage: Stage,
        change: Option<MemberChange>,
    ) {
        let submitted = self.submit_as_operator(machine, |token| match change {
            Some(change) => Submission::ChangeMembers { token, change },
            None => Submission::ReadIndex { token },
        });
        let Some(token) = submitted else {
            return self.wait_and_ask_again(application.starting);
        };
        self.rejoins.busy_voters.insert(machine);
        let deadline_ms = self.now_ms + request_timeout_ms(application.starting.flags.election_ms);
        let turn = Turn {
            application,
            voters,
            machine,
            stage,
            token,
            deadline_ms,
        };
        self.schedule_rejoin_step(POLL_MS, RejoinStep::Turn(Box::new(turn)));
    }

    pub(super) fn continue_turn(&mut self, turn: Turn) {
        let result = self.take_operator_reply(turn.token);
        if result.is_none() && self.is_pending(turn.token) && self.now_ms < turn.deadline_ms {
            return self.schedule_rejoin_step(POLL_MS, RejoinStep::Turn(Box::new(turn)));
        }
        let Turn {
            application,
            mut voters,
            machine,
            stage,
            token,
            ..
        } = turn;
        self.withdraw_as_operator(token);
        self.rejoins.busy_voters.remove(&machine);
        let is_heard = self.is_up(machine) && self.responds(application.starting.number, machine);
        let addition = |peer_urls| {
            Some(MemberChange::Add {
                peer_urls,
                is_learner: true,
            })
        };
        let response = match (stage, result) {
            (Stage::Read, Some(SubmitResult::ReadReady)) if is_heard => match self
                .verdict(&application, machine)
            {
                None => None,
                Some(Verdict::Lost) => Some(Admission::Lost(self.note_of(&application, machine))),
                Some(Verdict::NotListed) => Some(Admission::Replied(VoterReply::NotListed)),
                Some(Verdict::Take(id)) => Some(self.join(machine, id, self.members_of(machine))),
                Some(Verdict::Replace(Some(id), urls)) => {
                    let removal = Some(MemberChange::Remove { id });
                    return self.begin_stage(
                        application,
                        voters,
                        machine,
                        Stage::Remove(urls),
                        removal,
                    );
                }
                Some(Verdict::Replace(None, urls)) => {
                    self.hit("rejoin resumed after its removal");
                    return self.begin_stage(
                        application,
                        voters,
                        machine,
                        Stage::Add,
                        addition(urls),
                    );
                }
            },
            (Stage::Remove(urls), Some(SubmitResult::Members { .. })) => {
                return self.begin_stage(application, voters, machine, Stage::Add, addition(urls));
            }
            (Stage::Add, Some(SubmitResult::Members { id, members })) if is_heard => {
                Some(self.join(machine, id, members))
            }
            _ => None,
        };
        match response {
            Some(response) => self.handle_admission(application, response),
            None if self.goes_on(&application.starting) => {
                self.ask_next_voter(application, voters.split_off(1))
            }
            None => {}
        }
    }

    fn join(&self, machine: u64, member_id: MemberId, members: Vec<pb::Member>) -> Admission {
        let cluster_id = self.machines[&machine].cluster_id;
        Admission::Join(Start::Join {
            member_id,
            cluster_id,
            members,
        })
    }

    fn note_of(&self, application: &Application, machine: u64) -> Note {
        Note::new(
            self.machines[&application.starting.number].cluster_id,
            self.old_id(application, machine),
            Voter::urls_of(&application.decision.voters),
        )
    }

    fn members_of(&self, machine: u64) -> Vec<pb::Member> {
        let status = self.member_status(machine);
        status.map_or_else(Vec::new, |status| status.members().to_vec())
    }

    /// Returns the id at the applicant's place, according to the member on `machine`.
    fn old_id(&self, application: &Application, machine: u64) -> Option<MemberId> {
        let members = self.members_of(machine);
        application
            .request
            .place(&members)
            .0
            .map(|old| MemberId(old.id))
    }

    /// Returns the verdict of the member on `machine`, or `None` if it refuses.
    fn verdict(&mut self, application: &Application, machine: u64) -> Option<Verdict> {
        let number = application.starting.number;
        let members = self.members_of(machine);
        let request = &application.request;
        let old = self.old_id(application, machine);
        let voter = self.machine(machine)?;
        let others = members
            .iter()
            .filter(|m| !m.is_learner && Some(MemberId(m.id)) != old);
        let others = others.filter_map(|m| self.reachable_member(machine, MemberId(m.id)));
        let mut asked = others.chain(voter.member());
        let findings = Findings {
            cluster_id: voter.cluster_id,
            members: &members,
            max_learners: voter.limits.max_learners,
            is_allowed: true,
            follows_a_rejoin: false,
            is_at_its_place: match &application.starting.twin {
                Some(twin) => twin.has_address,
                None => self
                    .machine_to_start(number, application.starting.epoch)
                    .is_some(),
            },
            is_absent: old.is_some_and(|old| asked.all(|member| member.status().is_absent(old))),
            has_removed_it: request
                .noted_id
                .zip(voter.member())
                .is_some_and(|(id, member)| member.status().is_removed(MemberId(id))),
        };
        let verdict = judge(request, &findings);
        self.write_trace(|| format!("m{machine} judges m{number}: {verdict:?}"));
        if let Some(twin) = &application.starting.twin {
            self.check_twin(twin, number, machine, &verdict);
            return None;
        }
        match verdict {
            Ok(Verdict::Take(id))
                if self.has_empty_disk(number) && self.machine_of(id) == Some(number) =>
            {
                let text = format!("m{number} has lost its data, and gets its id again");
                self.fail(Violation::new("ids are not reused", text));
            }
            // The learner that has the room may be lost too.
            Err(Refusal::NoRoom) if self.rejoins.random.one_in(30) => {
                self.end_process(number, None);
                self.set_status(number, Status::Failed(Refusal::NoRoom.to_string()));
            }
            _ => {}
        }
        verdict.ok()
    }
}
