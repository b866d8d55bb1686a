//! Tests that script the requests and faults of a [`World`] themselves. All checks of the world apply to them.
use std::collections::BTreeMap;

use quorate_core::{
    ApplyResult, Error, Member, MemberChange, Proposal, Request, Submission, SubmitResult, Token,
};
use quorate_proto::MemberId;
use quorate_proto::etcdserverpb as pb;

use super::{Event, WorkloadEvent, World};
use crate::Trace;
use crate::node::{Machine, RunningMember};
use crate::plan::{Faults, Limits, Plan};

mod atlas;
mod bound_writes;
mod catch_up;
mod clocks;
mod crashes;
mod failover;
mod faults;
mod final_checks;
mod firewalls;
mod leaders;
mod leases;
mod lost_data;
mod members;
mod oracle;
mod random_faults;
mod removals;
mod replays;
mod restarts;
mod snapshots;

use faults::{ScriptedFaults, Step, draw_faults};
use oracle::{Expected, Oracle};

/// Interval between two checks of a condition, in milliseconds.
const CHECK_INTERVAL_MS: u64 = 10;

/// A world without a workload and without an operator. Members are named by the numbers of their machines.
struct Scenario {
    world: World,
    faults: ScriptedFaults,
    oracle: Oracle,
    /// Results of requests, by token.
    answers: BTreeMap<u64, SubmitResult>,
    /// Number of the last machine whose address was given away.
    last_machine: u64,
}

impl Scenario {
    /// Starts a cluster with the members 1 to `count`, without random faults.
    fn new(seed: u64, count: u64) -> Self {
        Self::with(seed, count, Faults::none(), Limits::default())
    }

    /// Starts a cluster without random faults, and waits until it has served a write. Also returns its leader.
    fn serving(count: u64, limits: Limits) -> (Self, u64) {
        let mut scenario = Self::with(1, count, Faults::none(), limits);
        scenario.run_until("a leader", 60_000, |w| w.leader().is_some());
        scenario.run_until("readiness", 60_000, |w| w.world.ready() == w.alive());
        let leader = scenario.wait_for_leader();
        let put = scenario.put(leader, "k", "v");
        assert!(matches!(
            scenario.wait(put, 5_000),
            SubmitResult::Applied(_)
        ));
        (scenario, leader)
    }

    fn with(seed: u64, count: u64, faults: Faults, limits: Limits) -> Self {
        let plan = Plan {
            faults,
            limits,
            ..Plan::quiet(seed, count)
        };
        let mut world = World::new(plan, Trace::Off);
        world.admission_limits = None;
        world.limits = None;
        let mut scenario = Self {
            world,
            faults: ScriptedFaults::default(),
            oracle: Oracle::default(),
            answers: BTreeMap::new(),
            last_machine: count,
        };
        scenario.run_ms(1);
        scenario
    }

    fn now_ms(&self) -> u64 {
        self.world.now_ms
    }

    fn installs(&self) -> u64 {
        self.world.installs()
    }

    fn leader(&self) -> Option<u64> {
        self.world.leader()
    }

    fn alive(&self) -> Vec<u64> {
        self.world.up()
    }

    fn machine(&self, number: u64) -> &Machine {
        &self.world.machines[&number]
    }

    /// Returns how often a coverage name was hit.
    fn hits(&self, name: &str) -> u64 {
        self.world.coverage().count(name)
    }

    fn running(&self, number: u64) -> &RunningMember {
        self.machine(number).running.as_ref().unwrap()
    }

    fn member(&self, number: u64) -> &Member {
        &self.running(number).member
    }

    /// Lists the running members.
    fn members(&self) -> impl Iterator<Item = &Member> {
        self.world.machines().filter_map(Machine::member)
    }

    /// Returns true if a member has learned of its removal.
    fn knows_its_removal(&self, number: u64) -> bool {
        self.machine(number).is_removed() || self.running(number).removed_ms.is_some()
    }

    /// Advances the time.
    fn run_ms(&mut self, ms: u64) {
        let until_ms = self.now_ms() + ms;
        let next = |world: &World| world.queue.peek().map(|item| (item.at_ms, item.machine));
        while let Some((_, number)) = next(&self.world).filter(|(at_ms, _)| *at_ms <= until_ms) {
            if !self.disturb_next_event() {
                self.world.step(until_ms);
            }
            self.observe(number);
        }
        self.world.step(until_ms);
    }

    /// Advances the time until a condition is true. Panics if this takes too long.
    #[track_caller]
    fn run_until(&mut self, what: &str, limit_ms: u64, holds: impl Fn(&Self) -> bool) {
        let end_ms = self.now_ms() + limit_ms;
        while !holds(self) {
            let is_in_time = self.now_ms() < end_ms;
            assert!(
                is_in_time,
                "{what}: not within {limit_ms} ms; {}",
                self.world.describe()
            );
            self.run_ms(CHECK_INTERVAL_MS);
        }
    }

    /// Takes the new answers, and checks the world after a step of the member on machine `number`.
    fn observe(&mut self, number: u64) {
        assert_eq!(
            self.world.violation(),
            None,
            "seed {}",
            self.world.plan.seed
        );
        oracle::check_links(&self.world, number);
        for event in self.world.take_workload_events() {
            if let WorkloadEvent::Answered {
                machine,
                token,
                outcome,
            } = event
            {
                self.oracle
                    .check_answer(&self.world, machine, token, &outcome);
                self.answers.insert(token.0, outcome);
            }
        }
    }

    /// Calls a member directly, and executes its actions.
    fn call<T>(&mut self, number: u64, call: impl FnOnce(&mut Member) -> T) -> T {
        let own_ms = self.world.member_now_ms(number);
        let member = &mut self.world.running(number).unwrap().member;
        member.handle_time(own_ms);
        let result = call(member);
        self.world.finish_event(number, Ok(()));
        self.observe(number);
        result
    }

    /// Submits a request, which the member handles at once, and returns its token. A member that is down never answers.
    fn submit(
        &mut self,
        number: u64,
        expected: Option<Expected>,
        make: impl FnOnce(Token) -> Submission,
    ) -> u64 {
        let Some(token) = self.world.submit_as(number, "by a test", make) else {
            return 0;
        };
        self.oracle.expect(token, expected);
        let inbox = std::mem::take(&mut self.world.running(number).unwrap().inbox);
        self.call(number, |member| member.handle_submissions(inbox));
        token.0
    }

    fn submit_request(&mut self, number: u64, make: impl FnOnce(Token) -> Submission) -> u64 {
        self.submit(number, None, make)
    }

    fn propose(&mut self, number: u64, request: Request) -> u64 {
        self.submit_request(number, |token| proposal(token, request))
    }

    fn put(&mut self, number: u64, key: &str, value: &str) -> u64 {
        let put = pb::PutRequest {
            key: key.to_owned().into(),
            value: value.to_owned().into(),
            ..Default::default()
        };
        let expected = Some(Expected::Stored(put.clone()));
        self.submit(number, expected, |token| proposal(token, Request::Put(put)))
    }

    fn read(&mut self, number: u64) -> u64 {
        let expected = Some(Expected::Revision(self.oracle.newest_revision()));
        self.submit(number, expected, |token| Submission::ReadIndex { token })
    }

    fn submit_member_change(&mut self, number: u64, change: MemberChange) -> u64 {
        self.submit_request(number, |token| Submission::ChangeMembers { token, change })
    }

    /// Returns the change that adds a member on a new machine.
    fn addition(&mut self, is_learner: bool) -> MemberChange {
        self.last_machine += 1;
        let peer_urls = vec![crate::node::peer_url(self.last_machine)];
        MemberChange::Add {
            peer_urls,
            is_learner,
        }
    }

    /// Starts those of these members that have no machine yet, as an operator does.
    fn start_added_members(&mut self, members: &[pb::Member]) {
        self.world.start_new_members(members);
        self.run_ms(1);
    }

    /// Returns the machine of a member.
    fn machine_of(&self, id: MemberId) -> u64 {
        self.world.machine_of(id).unwrap()
    }

    /// Waits for a response and returns it.
    #[track_caller]
    fn wait(&mut self, token: u64, limit_ms: u64) -> SubmitResult {
        self.run_until("an answer", limit_ms, |w| w.answers.contains_key(&token));
        self.answers.remove(&token).unwrap()
    }

    fn answered_error(&self, token: u64) -> Option<&Error> {
        match self.answers.get(&token) {
            Some(SubmitResult::Failed(error)) => Some(error),
            _ => None,
        }
    }

    #[track_caller]
    fn wait_for_leader(&mut self) -> u64 {
        self.run_until("a leader", 5_000, |w| w.leader().is_some());
        self.leader().unwrap()
    }

    /// Repeats a put on the current leader until it succeeds.
    fn put_until_acknowledged(&mut self, key: &str, value: &str) {
        for _ in 0..200 {
            let Some(leader) = self.leader() else {
                self.run_ms(CHECK_INTERVAL_MS);
                continue;
            };
            let token = self.put(leader, key, value);
            self.run_ms(100);
            if let Some(SubmitResult::Applied(ApplyResult::Put(_))) = self.answers.remove(&token) {
                return;
            }
        }
        panic!("no put succeeds; {}", self.world.describe());
    }

    /// Ends all faults, and starts the members that are down. No operator replaces removed or failed ones.
    fn end_faults(&mut self) {
        self.world.end_faults();
        self.world
            .queue
            .retain(|item| !matches!(item.event, Event::Operator));
        self.set_sync_ms(Limits::default().sync_ms);
    }

    /// Ends all faults, waits until all members have caught up, and runs the final checks.
    fn heal_and_check(&mut self) {
        self.end_faults();
        self.run_ms(500);
        self.put_until_acknowledged("the-end", "1");
        self.run_until("everybody catches up", 20_000, |w| {
            w.world.has_equal_applied()
        });
        self.run_until("everybody is ready", 20_000, |w| {
            w.world.ready() == w.alive()
        });
        self.run_until("all work ends", 20_000, |w| {
            w.world.has_equal_applied() && w.members().all(|m| !m.status().is_compacting())
        });
        self.oracle.check_end(&self.world);
    }
}

fn proposal(token: Token, request: Request) -> Submission {
    Submission::Propose(Proposal {
        token,
        request,
        raw: None,
        identity: quorate_auth::Identity::NONE,
        added_bytes: 0,
    })
}
