//! Tests of the atlas: damage and removals together must leave a quorum under every configuration that may be in force.
use quorate_core::{MemberChange, SubmitResult};
use quorate_proto::MemberId;

use super::Scenario;
use crate::plan::Limits;

/// Returns a cluster in which a member may be damaged, with its leader and its followers.
fn settled(count: u64) -> (Scenario, u64, Vec<u64>) {
    let (mut world, leader) = Scenario::serving(count, Limits::default());
    world.run_until("the atlas allows damage", 5_000, |w| {
        w.world.may_be_damaged(leader)
    });
    let followers = (1..=count).filter(|number| *number != leader);
    (world, leader, followers.collect())
}

fn removal(number: u64) -> MemberChange {
    MemberChange::Remove {
        id: MemberId(number),
    }
}

/// Of four voters, the three that remain could spare the damaged one. But a member that does not know of the removal needs three votes.
#[test]
fn no_sound_voter_may_be_removed_while_another_is_damaged() {
    for count in [3, 4] {
        let (mut world, leader, followers) = settled(count);
        assert!(world.world.can_spare(0, Some(leader)));
        world.world.machine_mut(followers[0]).damage = Some("said to be damaged");
        assert!(world.world.can_spare(0, None));
        assert!(!world.world.can_spare(0, Some(leader)), "{count} voters");
    }
}

#[test]
fn nobody_is_damaged_while_a_voter_does_not_know_of_a_removal() {
    let (mut world, leader, followers) = settled(5);
    world.isolate(followers[0], true, true);
    let token = world.submit_member_change(leader, removal(followers[1]));
    assert!(matches!(
        world.wait(token, 1_000),
        SubmitResult::Members { .. }
    ));
    world.run_ms(3_000);
    assert!(world.world.can_spare(1, None));
    assert!(!world.world.may_be_damaged(leader));
    world.heal();
    world.run_until("the atlas allows damage", 5_000, |w| {
        w.world.may_be_damaged(leader)
    });
}

#[test]
fn nobody_is_damaged_while_a_change_is_in_a_log_or_on_its_way() {
    for is_forwarded in [false, true] {
        let (mut world, leader, followers) = settled(5);
        let asked = if is_forwarded { followers[0] } else { leader };
        let committed = world.world.committed().len();
        world.submit_member_change(asked, removal(followers[1]));
        assert_eq!(world.machine(asked).log.is_empty(), is_forwarded);
        assert_eq!(world.world.committed().len(), committed);
        assert!(!world.world.may_be_damaged(leader));
    }
}
