//! Tests of the cases that the checks of the clients must excuse. A member without faults gives the responses.
use quorate_auth::Identity;
use quorate_core::{DowngradeAction, Request, Submission};
use quorate_proto::LeaseId;
use quorate_proto::etcdserverpb as pb;

use super::admin::is_valid_downgrade_reply;
use super::*;
use crate::Trace;

/// A cluster of one member, and clients that send only what a test tells them.
struct Case {
    world: World,
    clients: MixedWorkload,
}

impl Case {
    fn new() -> Self {
        let plan = Plan::quiet(1, 1);
        let mut case = Self {
            clients: MixedWorkload::new(&plan),
            world: World::new(plan, Trace::Off),
        };
        case.run_ms(1_000).unwrap();
        case
    }

    fn run_ms(&mut self, ms: u64) -> CheckResult {
        let until_ms = self.world.now_ms() + ms;
        while self.world.step(until_ms) {
            assert_eq!(self.world.violation(), None);
            for event in self.world.take_workload_events() {
                self.clients.note(&mut self.world, event)?;
            }
        }
        Ok(())
    }

    /// Sends a request of a client, which the member handles in one batch with those that follow at once.
    fn propose(&mut self, request: Request) {
        let sent = self
            .clients
            .propose(&mut self.world, 1, 0, request, AfterApply::Nothing);
        sent.unwrap();
    }

    fn grant(&mut self, ttl: i64) {
        self.propose(Request::LeaseGrant(pb::LeaseGrantRequest { id: 7, ttl }));
    }
}

#[test]
fn only_applied_physical_compaction_may_outlast_its_client() {
    for physical in [false, true] {
        let mut case = Case::new();
        let revision = 1;
        case.propose(Request::Compaction(pb::CompactionRequest {
            revision,
            physical,
        }));
        let (_, given_up) = case.clients.pending.pop_first().unwrap();
        assert!(case.clients.check_timeout(&case.world, &given_up).is_err());
        case.run_ms(100).unwrap();
        let checked = case.clients.check_timeout(&case.world, &given_up);
        assert_eq!(checked.is_ok(), physical);
    }
}

#[test]
fn checkpoint_for_earlier_lease_does_not_bind_its_leader() {
    let mut case = Case::new();
    case.grant(2);
    case.run_ms(100).unwrap();
    case.propose(Request::LeaseRevoke(pb::LeaseRevokeRequest { id: 7 }));
    case.grant(60);
    let checkpoints = vec![pb::LeaseCheckpoint {
        id: 7,
        remaining_ttl: 2,
    }];
    let checkpoint = Request::LeaseCheckpoint(pb::LeaseCheckpointRequest { checkpoints });
    case.world.propose(1, checkpoint, Identity::NONE);
    case.run_ms(100).unwrap();
    let lease = case.clients.model.leases().current(7).unwrap();
    assert!(matches!(
        (lease.ttl_s, lease.checkpoint),
        (60, Some((_, 2)))
    ));
    let lessor = &case
        .world
        .machine(1)
        .unwrap()
        .member()
        .unwrap()
        .stores()
        .lessor;
    let told = lessor.time_to_live(LeaseId(7), case.world.member_now_ms(1));
    assert!(told.unwrap().remaining_s > 50);
    assert_eq!(case.clients.check_remaining_ttls(&mut case.world), Ok(()));
}

/// A leader that is cut off renews leases until raft notices that, as in etcd. A sole voter stands in for it, since it never asks.
#[test]
fn replaced_leader_may_renew_leases_only_after_a_pause_too_short_to_notice() {
    for (ticks, expected) in [(1, None), (10, Some("who renews leases leads"))] {
        let mut case = Case::new();
        case.grant(60);
        case.run_ms(100).unwrap();
        let term = case.world.member_status(1).unwrap().term();
        let now_ms = case.world.now_ms();
        case.clients.confirm_leader(term + 1, now_ms - 1);
        let machine = case.world.machine_mut(1);
        machine.pause_until(now_ms, now_ms + ticks * machine.limits.tick_ms);
        case.clients.renew(&mut case.world, 1, 0, 7).unwrap();
        assert_eq!(case.run_ms(500).err().map(|v| v.check), expected);
        assert_eq!(case.world.coverage().count("lease renewed"), 1);
    }
}

/// A cancellation that fails is only logged, as in etcd.
#[test]
fn cancellation_of_downgrade_may_succeed_while_the_downgrade_goes_on() {
    let mut case = Case::new();
    case.world.submit(1, |token| Submission::Downgrade {
        token,
        action: DowngradeAction::Enable,
        version: "3.6".to_owned(),
    });
    case.run_ms(100).unwrap();
    let cluster = case.clients.model.cluster_at(case.clients.model.index());
    assert_eq!(cluster.downgrade(), Some("3.6.0"));
    let is_valid = |action| is_valid_downgrade_reply(&cluster, action, "3.6", &SubmitResult::Done);
    assert!(is_valid(DowngradeAction::Cancel));
    assert!(!is_valid(DowngradeAction::Validate));
}
