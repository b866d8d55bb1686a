//! Tests of removed members that raft does not tell of their removal, and of the operator's part in removals.
use quorate_core::{MemberChange, SubmitResult};
use quorate_proto::MemberId;
use quorate_proto::etcdserverpb as pb;
use quorate_proto::raftpb::MessageType;

use super::Scenario;
use super::members::{add_member, start_added_members};
use crate::node::Status;
use crate::plan::Limits;
use crate::world::Event;

const NEVER_MS: u64 = 1_000_000;

/// Makes a change, and returns the id of its member and the new list.
fn change(world: &mut Scenario, at: u64, change: MemberChange) -> (MemberId, Vec<pb::Member>) {
    let token = world.submit_member_change(at, change);
    match world.wait(token, 3_000) {
        SubmitResult::Members { id, members } => (id, members),
        other => panic!("{other:?}"),
    }
}

/// Returns a cluster with a fourth machine, whose member has just started although it was removed.
fn with_removed_joiner() -> Scenario {
    let (mut world, leader) = Scenario::serving(3, Limits::default());
    let addition = world.addition(true);
    let (id, members) = change(&mut world, leader, addition);
    change(&mut world, leader, MemberChange::Remove { id });
    world.start_added_members(&members);
    assert!(world.running(4).peers.is_empty());
    world
}

#[test]
fn member_removed_before_its_first_message_is_told_when_it_dials() {
    let mut world = with_removed_joiner();
    world.run_ms(50);
    assert!(world.machine(4).is_removed());
    assert_eq!(world.hits("member was told that it is removed"), 1);
}

#[test]
fn operator_stops_member_that_was_removed_before_it_joined_and_reaches_nobody() {
    let mut world = with_removed_joiner();
    world.isolate(4, true, true);
    world.run_ms(1_000);
    assert!(!world.knows_its_removal(4));
    start_added_members(&mut world);
    assert!(world.machine(4).is_removed());
}

/// A learner never campaigns, so no message of raft would get it an answer.
#[test]
fn member_removed_while_it_was_down_is_told_when_it_dials() {
    let (mut world, leader) = Scenario::serving(3, Limits::default());
    let learner = add_member(&mut world, leader, true);
    world.run_ms(3_000);
    world.kill(learner, false, 1_000);
    let id = world.machine(learner).member_id;
    change(&mut world, leader, MemberChange::Remove { id });
    assert!(!world.machine(learner).is_removed());
    world.run_ms(1_100);
    assert!(world.machine(learner).is_removed());
    assert_eq!(world.hits("member was told that it is removed"), 1);
}

#[test]
fn member_that_forwards_a_proposal_of_a_removed_one_keeps_running() {
    let (mut world, leader) = Scenario::serving(3, Limits::default());
    let author = 1 + leader % 3;
    let forwarder = 1 + (leader + 1) % 3;
    world.put(author, "k", "late");
    let mut queued = std::mem::take(&mut world.world.queue).into_vec();
    let is_proposal = |event: &Event| matches!(event, Event::Deliver(d) if d.message.r#type() == MessageType::MsgProp);
    let at = queued.iter().position(|item| is_proposal(&item.event));
    let Event::Deliver(mut delivery) = queued.swap_remove(at.unwrap()).event else {
        unreachable!("it is a proposal");
    };
    world.world.queue = queued.into();
    let id = MemberId(author);
    change(&mut world, leader, MemberChange::Remove { id });
    assert!(world.member(leader).status().is_removed(id));
    // Raft forwards a proposal under the id of its author.
    delivery.from = forwarder;
    delivery.epoch = world.machine(forwarder).epoch;
    world.world.after(1, leader, Event::Deliver(delivery));
    world.run_ms(100);
    assert!(!world.knows_its_removal(forwarder));
    world.heal_and_check();
}

/// Such an addition passes if the owner of the machine has moved to another port.
#[test]
fn operator_removes_member_whose_machine_is_taken() {
    let (mut world, leader) = Scenario::serving(3, Limits::default());
    let addition = MemberChange::Add {
        peer_urls: vec!["http://m1:2381".to_owned()],
        is_learner: true,
    };
    let (id, _) = change(&mut world, leader, addition);
    world.world.start_operator(1);
    world.run_until("its removal", 5_000, |w| {
        w.member(leader).status().is_removed(id)
    });
    assert_eq!(world.hits("member joined"), 0);
}

#[test]
fn operator_does_not_take_a_member_for_removed_that_a_lagging_one_does_not_know() {
    let (mut world, leader) = Scenario::serving(3, Limits::default());
    let behind = 1 + leader % 3;
    let other = 1 + (leader + 1) % 3;
    world.isolate(behind, true, true);
    let new = add_member(&mut world, leader, true);
    for number in [leader, other, new] {
        world.kill(number, false, NEVER_MS);
    }
    let failed = Status::Failed("damaged".to_owned());
    world.world.set_status(new, failed.clone());
    assert_eq!(world.world.members().len(), 3);
    start_added_members(&mut world);
    assert_eq!(world.machine(new).status, failed);
}
