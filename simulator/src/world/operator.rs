//! Operator of the cluster: replaces lost members, and makes random membership changes.
//!
//! It derives the next change from the state of the members, so a lost response does no harm.
use std::collections::{BTreeMap, BTreeSet};

use quorate_core::{
    MemberChange, Proposal, ReplacementStep, Request, Submission, SubmitResult, Token,
    replacement_steps,
};
use quorate_proto::MemberId;
use quorate_proto::etcdserverpb as pb;

use super::{Event, WorkloadEvent, World};
use crate::Random;
use crate::node::{Machine, Status, peer_url};
use crate::plan::Plan;

mod machines;

/// Interval between two checks, in milliseconds.
const CHECK_INTERVAL_MS: u64 = 300;
/// Time limit for the response to a change, in milliseconds.
const CHANGE_TIMEOUT_MS: u64 = 8_000;

/// Kind of a random change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RandomChange {
    AddLearner,
    Promote,
    Remove,
    Update,
}

/// Ports in the peer URLs of members. An update changes only the port.
pub(super) const PORTS: [u64; 3] = [2380, 2381, 2382];

/// Id that no member has.
const UNKNOWN_MEMBER: MemberId = MemberId(7);

/// Pending membership change.
struct PendingChange {
    machine: u64,
    change: MemberChange,
    /// Number of committed entries at the time of the request.
    since: u64,
}

/// State of the operator, and its pending requests.
pub(super) struct Operator {
    /// Target number of members.
    target: usize,
    next_number: u64,
    /// Random choices for the reuse of addresses.
    addresses: Random,
    /// Ids of all members that ever got a machine.
    started_members: BTreeSet<u64>,
    /// True if the operator is active.
    is_on: bool,
    /// Pending membership changes of clients.
    client_tokens: BTreeSet<Token>,
    random_change: Option<(RandomChange, u64)>,
    pending: Option<(Token, u64)>,
    own_tokens: BTreeSet<Token>,
    changes: BTreeMap<Token, PendingChange>,
    answers: BTreeMap<Token, SubmitResult>,
    /// Last known members.
    members: Vec<pb::Member>,
    is_finishing: bool,
}

impl Operator {
    pub(super) fn new(plan: &Plan) -> Self {
        Self {
            target: usize::try_from(plan.members + plan.joiners).unwrap_or(usize::MAX),
            next_number: plan.members + 1,
            addresses: Random::for_purpose(plan.seed, "addresses"),
            started_members: (1..=plan.members).collect(),
            is_on: false,
            client_tokens: BTreeSet::new(),
            random_change: None,
            pending: None,
            own_tokens: BTreeSet::new(),
            changes: BTreeMap::new(),
            answers: BTreeMap::new(),
            members: Vec::new(),
            is_finishing: false,
        }
    }

    /// Returns true if no membership change is pending.
    pub(super) fn has_no_pending_change(&self) -> bool {
        self.pending.is_none() && self.random_change.is_none() && self.client_tokens.is_empty()
    }

    pub(super) fn owns(&self, token: Token) -> bool {
        self.own_tokens.contains(&token)
    }

    /// Handles a token that will not be answered. Returns true if it was one of the operator's.
    pub(super) fn drop_token(&mut self, token: Token) -> bool {
        if self.pending.is_some_and(|(t, _)| t == token) {
            self.pending = None;
        }
        self.changes.remove(&token);
        self.client_tokens.remove(&token);
        self.own_tokens.remove(&token)
    }

    /// Notes that a member has a machine already.
    pub(super) fn count_as_started(&mut self, id: MemberId) {
        self.started_members.insert(id.0);
    }

    /// Stops counting `token` as a pending membership change of a client.
    pub(super) fn forget(&mut self, token: Token) {
        self.client_tokens.remove(&token);
    }

    /// Draws a membership change that the operator will try at one of its next checks.
    pub(super) fn draw_random_change(&mut self, random: &mut Random) {
        let kinds = [
            RandomChange::AddLearner,
            RandomChange::Promote,
            RandomChange::Remove,
            RandomChange::Update,
        ];
        self.random_change = random.pick(&kinds).map(|kind| (kind, random.number()));
    }

    /// Makes the addition of a member the next random change.
    pub(super) fn plan_addition(&mut self) {
        self.random_change = Some((RandomChange::AddLearner, 0));
    }

    /// Stops random changes.
    pub(super) fn stop_random_changes(&mut self) {
        self.is_finishing = true;
        self.random_change = None;
    }
}

impl World {
    /// Returns the members of the cluster, as the running member with the highest applied index knows them.
    pub fn members(&self) -> Vec<pb::Member> {
        let running = self.machines.values().filter_map(Machine::counted_member);
        let newest = running.max_by_key(|member| member.status().applied());
        newest.map_or_else(
            || self.operator.members.clone(),
            |m| m.status().members().to_vec(),
        )
    }

    /// Returns the ids of the voters.
    pub(super) fn voters(&self) -> Vec<u64> {
        let members = self.members();
        members
            .iter()
            .filter(|m| !m.is_learner)
            .map(|m| m.id)
            .collect()
    }

    pub(super) fn handle_operator_reply(&mut self, token: Token, outcome: SubmitResult) {
        self.operator.own_tokens.remove(&token);
        if self.operator.pending.is_some_and(|(t, _)| t == token) {
            self.operator.pending = None;
        }
        if let Some(asked) = self.operator.changes.remove(&token) {
            return self.workload_events.push_back(WorkloadEvent::Changed {
                machine: asked.machine,
                change: asked.change,
                since: asked.since,
                outcome,
            });
        }
        self.operator.answers.insert(token, outcome);
    }

    /// Submits a request of the operator. [`Self::take_operator_reply`] returns the response.
    pub(crate) fn submit_as_operator(
        &mut self,
        machine: u64,
        make: impl FnOnce(Token) -> Submission,
    ) -> Option<Token> {
        let token = self.submit_as(machine, "by the operator", make)?;
        self.operator.own_tokens.insert(token);
        Some(token)
    }

    /// Takes the response to a request of the operator.
    pub(crate) fn take_operator_reply(&mut self, token: Token) -> Option<SubmitResult> {
        self.operator.answers.remove(&token)
    }

    /// Gives up a request of the operator.
    pub(super) fn withdraw_as_operator(&mut self, token: Token) {
        self.operator.drop_token(token);
        self.cancel(token);
    }

    /// Puts a key as the operator.
    pub(crate) fn put_as_operator(&mut self, machine: u64) -> Option<Token> {
        let auth = self.auth(machine)?;
        let identity = if auth.is_enabled() {
            auth.root_identity()
        } else {
            quorate_auth::Identity::NONE
        };
        let request = Request::Put(pb::PutRequest {
            key: "operator".into(),
            value: self.now_ms.to_string().into(),
            ..pb::PutRequest::default()
        });
        self.submit_as_operator(machine, |token| {
            Submission::Propose(Proposal {
                token,
                request,
                raw: None,
                identity,
                added_bytes: 0,
            })
        })
    }

    pub(super) fn move_leader(&mut self, machine: u64, target: MemberId) {
        self.submit_as_operator(machine, |token| Submission::MoveLeader { token, target });
    }

    /// Schedules the operator's first check of the cluster in `ms` milliseconds, unless it is already active.
    pub(super) fn start_operator(&mut self, ms: u64) {
        if !std::mem::replace(&mut self.operator.is_on, true) {
            self.after(ms, 0, Event::Operator);
        }
    }

    /// Draws a membership change that a client may request in parallel with the operator. It concerns learners and addresses, or
    /// must be rejected. It never removes a voter.
    pub(crate) fn draw_change(&mut self, random: &mut Random) -> Option<MemberChange> {
        let members = self.members();
        let at = random.below(members.len() as u64);
        let any = members.get(usize::try_from(at).ok()?)?;
        let learner = members.iter().find(|m| m.is_learner);
        let has_room = members.len() < self.operator.target + 2;
        Some(match (random.below(10), learner) {
            (0..3, None) if has_room => self.new_member(true),
            (0..4, Some(learner)) if !self.is_lost(learner.id) => MemberChange::Promote {
                id: MemberId(learner.id),
            },
            (4..6, Some(learner)) => MemberChange::Remove {
                id: MemberId(learner.id),
            },
            (6, _) => MemberChange::Remove { id: UNKNOWN_MEMBER },
            (7, _) => MemberChange::Promote { id: UNKNOWN_MEMBER },
            (8, _) => MemberChange::Add {
                peer_urls: any.peer_ur_ls.clone(),
                is_learner: true,
            },
            _ => self.address_change(any, random.choose(&PORTS))?,
        })
    }

    /// Creates a change of a member's address.
    fn address_change(&self, member: &pb::Member, port: u64) -> Option<MemberChange> {
        let id = MemberId(member.id);
        let machine = self.machine_of(id)?;
        Some(MemberChange::Update {
            id,
            peer_urls: vec![format!("http://m{machine}:{port}")],
        })
    }

    /// Submits a membership change of a client.
    pub(crate) fn submit_change(&mut self, machine: u64, change: MemberChange) -> Option<Token> {
        self.start_operator(1);
        let token = self.submit(machine, |token| Submission::ChangeMembers { token, change })?;
        self.operator.client_tokens.insert(token);
        Some(token)
    }

    /// Checks the cluster, makes the next change if needed, and schedules the next check.
    pub(super) fn run_operator(&mut self) {
        self.after(CHECK_INTERVAL_MS, 0, Event::Operator);
        let members = self.members();
        self.operator.members.clone_from(&members);
        self.start_new_members(&members);
        if let Some((token, since_ms)) = self.operator.pending {
            if self.now_ms < since_ms + CHANGE_TIMEOUT_MS {
                return;
            }
            self.withdraw_as_operator(token);
        }
        let Some(change) = self.next_change(&members) else {
            return;
        };
        let is_promotion = matches!(change, MemberChange::Promote { .. });
        let at = match self.leader() {
            Some(leader) if is_promotion || self.random.one_in(2) => Some(leader),
            _ if is_promotion => None,
            _ => {
                let mut up = self.up();
                up.retain(|number| !self.has_empty_disk(*number));
                self.random.pick(&up)
            }
        };
        let Some(at) = at else {
            return;
        };
        let asked = change.clone();
        let token =
            self.submit_as_operator(at, |token| Submission::ChangeMembers { token, change });
        self.operator.pending = token.map(|token| (token, self.now_ms));
        self.elect_removed(&asked);
        if let Some(token) = token {
            let asked = PendingChange {
                machine: at,
                change: asked,
                since: self.committed.len() as u64,
            };
            self.operator.changes.insert(token, asked);
        }
    }

    /// Returns the next membership change, if one is needed.
    fn next_change(&mut self, members: &[pb::Member]) -> Option<MemberChange> {
        if members.is_empty() || self.plan.is_beyond {
            return None;
        }
        let lost = members.iter().find(|member| {
            let machine = self.machines.values().find(|m| m.member_id.0 == member.id);
            match machine {
                Some(machine) => matches!(machine.status, Status::Failed(_)),
                None => self.has_stale_address(member),
            }
        });
        if let Some(lost) = lost {
            let successor = members.iter().find(|m| m.is_learner && m.id != lost.id);
            return Some(
                match replacement_steps(Some(lost), false, successor).first()? {
                    ReplacementStep::Remove => MemberChange::Remove {
                        id: MemberId(lost.id),
                    },
                    ReplacementStep::Add => self.add_learner(),
                    ReplacementStep::Promote => MemberChange::Promote {
                        id: MemberId(successor?.id),
                    },
                },
            );
        }
        if members.len() < self.operator.target {
            let as_voter = self.operator.is_finishing || self.plan.joiners > 0;
            return Some(self.add_member(as_voter));
        }
        let (kind, number) = self.operator.random_change.take()?;
        let learner = members.iter().find(|m| m.is_learner);
        let voters = members.iter().filter(|m| !m.is_learner).count();
        let at = usize::try_from(number).unwrap_or(0) % members.len();
        match kind {
            RandomChange::AddLearner if members.len() < self.operator.target + 2 => {
                Some(self.add_member(false))
            }
            RandomChange::Promote | RandomChange::AddLearner => {
                let Some(id) = learner.map(|m| m.id) else {
                    // The next change of this kind promotes it.
                    return (members.len() < self.operator.target + 2).then(|| self.add_learner());
                };
                if self.is_lost(id) {
                    return None;
                }
                Some(MemberChange::Promote { id: MemberId(id) })
            }
            RandomChange::Remove if voters > 2 => {
                // The leader is chosen often, since it must first transfer its leadership.
                let leader = self.leader().and_then(|n| self.machine(n));
                let leads = |m: &&pb::Member| leader.is_some_and(|l| l.member_id.0 == m.id);
                let led = members.iter().find(leads).filter(|_| number % 3 == 0);
                let member = led.or_else(|| members.get(at))?;
                let voter = (!member.is_learner && !self.is_lost(member.id)).then_some(member.id);
                let may_go = voter.is_none() || self.is_settled() && self.can_spare(0, voter);
                let id = MemberId(member.id);
                may_go.then_some(MemberChange::Remove { id })
            }
            RandomChange::Remove => None,
            RandomChange::Update => {
                let member = learner.or_else(|| members.get(at))?;
                let port = PORTS[usize::try_from(number % 3).unwrap_or(0)];
                let change = self.address_change(member, port)?;
                Some(change)
            }
        }
    }

    /// Creates a change that adds a member: a voter if `as_voter`, otherwise a voter or a learner at random.
    fn add_member(&mut self, as_voter: bool) -> MemberChange {
        let is_learner = !as_voter && self.random.one_in(2);
        self.new_member(is_learner)
    }

    /// Creates a change that adds a member, often with the address of a removed one.
    fn new_member(&mut self, is_learner: bool) -> MemberChange {
        let free = self.machines.values().filter(|m| m.is_removed());
        let free: Vec<u64> = free.map(|m| m.number).collect();
        let reused = self.operator.addresses.pick(&free);
        let reused = reused.filter(|_| self.operator.addresses.one_in(2));
        let number = reused.unwrap_or_else(|| {
            let number = self.operator.next_number;
            self.operator.next_number += 1;
            number
        });
        MemberChange::Add {
            peer_urls: vec![peer_url(number)],
            is_learner,
        }
    }

    fn add_learner(&mut self) -> MemberChange {
        let number = self.operator.next_number;
        self.operator.next_number += 1;
        MemberChange::Add {
            peer_urls: vec![peer_url(number)],
            is_learner: true,
        }
    }

    /// Returns true if every member runs and no change is pending.
    pub(crate) fn is_fully_running(&self) -> bool {
        let members = self.members();
        let runs = |member: &pb::Member| {
            let machine = self.machines.values().find(|m| m.member_id.0 == member.id);
            machine.is_some_and(|m| m.running.is_some())
        };
        let is_enough = members.len() >= self.operator.target || self.plan.is_beyond;
        let strays = self.machines.values().filter(|m| m.running.is_some());
        let mut strays = strays.filter(|m| members.iter().all(|other| other.id != m.member_id.0));
        self.operator.has_no_pending_change()
            && self.have_all_rejoined()
            && is_enough
            && members.iter().all(runs)
            && strays.next().is_none()
    }
}
