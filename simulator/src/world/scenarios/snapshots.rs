//! Tests of snapshots between members, also with a crash at each step.
use quorate_core::{MemberChange, Request, SubmitResult, is_received_file};
use quorate_mvcc::{WatchCreate, WatchHub, WatchOptions};
use quorate_proto::MemberId;
use quorate_proto::etcdserverpb as pb;

use super::faults::uncached_limits;
use super::members::start_added_members;
use super::{Scenario, Step, draw_faults};
use crate::Random;
use crate::plan::Limits;

/// Steps of a follower that receives a snapshot.
const STEPS: [Step; 4] = [Step::Snapshot, Step::Save, Step::Log, Step::Install];

/// Creates a cluster of three, in which one member needs entries that the others have already compacted.
fn cluster_with_lagging_member(seed: u64) -> (Scenario, u64) {
    let mut world = Scenario::new(seed, 3);
    let leader = world.wait_for_leader();
    let behind = (1..=3).find(|id| *id != leader).unwrap();
    for i in 0..5 {
        world.put_until_acknowledged("before", &i.to_string());
    }
    world.isolate(behind, true, true);
    for i in 0..300 {
        let leader = world.wait_for_leader();
        world.put(leader, &format!("k{}", i % 9), &i.to_string());
        world.run_ms(4);
    }
    (world, behind)
}

#[test]
fn faults_n6_follower_behind_compacted_log_catches_up_by_snapshot() {
    let (mut world, behind) = cluster_with_lagging_member(1);
    let live = world.member(behind).current_stores();
    let generation = live.generation();
    let reader = live.reader();
    world.heal();
    world.run_until("an install", 5_000, |w| w.installs() > 0);
    assert_eq!(live.generation(), generation + 1, "readers are told");
    assert!(live.reader().current_revision() > reader.current_revision());
    world.heal_and_check();
    assert_eq!(world.running(behind).peers.len(), 2, "links to all others");
    let follower = world.member(behind);
    let digest = follower.digest_at(follower.status().applied());
    assert!(digest.is_some(), "the image says what the digest is");
    // A restart finds the installed snapshot.
    world.kill(behind, true, 10);
    world.heal_and_check();
}

/// The entries written during the transfer are more than the log usually keeps, but the follower needs all of them next.
#[test]
fn faults_n6_log_after_snapshot_is_kept_during_transfer() {
    for seed in 50..54 {
        let (mut world, behind) = cluster_with_lagging_member(seed);
        world.faults.snapshot_ms = 1_000;
        world.heal();
        for i in 0..300 {
            let leader = world.wait_for_leader();
            world.put(leader, "meanwhile", &i.to_string());
            world.run_ms(4);
        }
        world.heal_and_check();
        assert_eq!(world.installs(), 1, "{behind} needs no second snapshot");
    }
}

/// The entries written during the transfer may be lost on their way, and more are written before they are sent again.
#[test]
fn faults_n6_log_after_snapshot_is_kept_until_follower_catches_up() {
    for seed in 60..64 {
        let (mut world, behind) = cluster_with_lagging_member(seed);
        world.faults.snapshot_ms = 500;
        world.heal();
        let mut i = 0;
        let mut write = |world: &mut Scenario| {
            let leader = world.wait_for_leader();
            world.put(leader, "meanwhile", &i.to_string());
            world.run_ms(1);
            i += 1;
        };
        while world.running(behind).install.is_none() {
            write(&mut world);
        }
        // The leader learns that the snapshot arrived, but its next messages are lost.
        world.isolate(behind, false, true);
        for _ in 0..250 {
            write(&mut world);
        }
        world.heal();
        world.heal_and_check();
        assert_eq!(world.installs(), 1, "{behind} needs no second snapshot");
    }
}

#[test]
fn faults_19_20_21_watchers_get_each_event_once_across_snapshot_install() {
    let (mut world, behind) = cluster_with_lagging_member(2);
    let live = world.member(behind).current_stores();
    let mut hub = WatchHub::new(live.reader(), WatchOptions::default());
    let stream = hub.open_stream(0);
    let all = WatchCreate {
        key: vec![0].into(),
        range_end: vec![0].into(),
        ..WatchCreate::default()
    };
    let future = live.reader().current_revision() + 50;
    hub.create(stream, all.clone());
    hub.create(
        stream,
        WatchCreate {
            start_revision: future,
            ..all
        },
    );
    let first = live.reader().current_revision() + 1;
    world.heal();
    world.run_until("an install", 5_000, |w| w.installs() > 0);
    hub.replace_source(live.reader());
    world.heal_and_check();
    let current = live.reader().current_revision();
    let mut seen = [Vec::new(), Vec::new()];
    loop {
        let more = hub.advance().unwrap();
        let responses = hub.take(stream, 1 << 20);
        if responses.is_empty() && !more {
            break;
        }
        for response in responses {
            let watch = usize::try_from(response.watch_id).unwrap();
            if !response.events.is_empty() {
                assert!(response.revision <= current);
            }
            for event in response.events.iter() {
                let event =
                    <quorate_proto::mvccpb::Event as prost::Message>::decode(event).unwrap();
                seen[watch].push(event.kv.unwrap().mod_revision);
            }
        }
    }
    assert_eq!(seen[0], (first..=current).collect::<Vec<_>>());
    assert_eq!(seen[1], (future..=current).collect::<Vec<_>>());
}

#[test]
fn faults_c7_crash_at_any_snapshot_install_step_leaves_old_or_new_state() {
    for kind in STEPS {
        for seed in 10..16 {
            let (mut world, behind) = cluster_with_lagging_member(seed);
            world.set_sync_ms(10);
            world.faults.kill_at = Some((behind, kind));
            world.heal();
            for i in 0..60 {
                if let Some(leader) = world.leader() {
                    world.put(leader, "during", &i.to_string());
                }
                world.run_ms(10);
            }
            assert!(world.faults.kill_at.is_none(), "it was killed at {kind:?}");
            world.heal_and_check();
            let (names, _) = world.machine(behind).files();
            let received = names.iter().filter(|name| is_received_file(name));
            assert_eq!(received.count(), 0, "nothing is left over");
        }
    }
}

/// The member has restarted with room for fewer digests, and applies more entries than that right after a snapshot.
#[test]
fn digests_are_checked_by_the_limits_of_their_member() {
    let (mut world, behind) = cluster_with_lagging_member(1);
    world.kill(behind, false, 1);
    let limits = &mut world.world.machines.get_mut(&behind).unwrap().limits;
    limits.thresholds.recent_digests = 2;
    limits.sync_ms = 20;
    world.heal();
    for i in 0..300 {
        if let Some(leader) = world.leader() {
            world.put(leader, "during", &i.to_string());
        }
        world.run_ms(2);
    }
    assert!(world.hits("digest displaced under smaller limits") > 0);
    world.heal_and_check();
}

#[test]
fn faults_18_consecutive_snapshots_during_compactions_lose_no_write() {
    for seed in 30..36 {
        let (mut world, behind) = cluster_with_lagging_member(seed);
        world.set_sync_ms(30);
        for round in 0..3 {
            world.heal();
            world.run_ms(40 + 20 * seed);
            world.isolate(behind, true, true);
            for i in 0..150 {
                let leader = world.wait_for_leader();
                world.put(leader, &format!("r{round}"), &i.to_string());
                world.run_ms(3);
            }
            let revision = world.oracle.newest_revision() - 50;
            let leader = world.wait_for_leader();
            let physical = true;
            let compact = pb::CompactionRequest { revision, physical };
            world.propose(leader, Request::Compaction(compact));
        }
        world.heal_and_check();
        assert!(world.installs() > 0);
    }
}

/// Makes a random membership change, often while a member installs a snapshot that does not contain it.
fn change_members(world: &mut Scenario, random: &mut Random, added: &mut Vec<MemberId>) {
    let Some(leader) = world.leader() else {
        return;
    };
    let gone = added
        .iter()
        .position(|id| *id != world.machine(leader).member_id);
    let change = match (random.below(4), gone) {
        (0, Some(at)) => MemberChange::Remove {
            id: added.swap_remove(at),
        },
        (1, Some(at)) => MemberChange::Promote { id: added[at] },
        // Only learners are added, since the test does not start a member if the response to its addition was lost.
        (2, _) if added.len() < 2 => world.addition(true),
        _ => {
            let number = 1 + random.below(3);
            MemberChange::Update {
                id: MemberId(number),
                peer_urls: vec![format!("http://m{number}:{}", world.now_ms())],
            }
        }
    };
    let is_add = matches!(change, MemberChange::Add { .. });
    let token = world.submit_member_change(leader, change);
    world.run_ms(random.below(60));
    if let Some(SubmitResult::Members { id, members }) = world.answers.remove(&token)
        && is_add
    {
        world.start_added_members(&members);
        added.push(id);
    }
}

/// The oracle checks after each step that every member has links to all others. In the end all members must be ready.
#[test]
fn faults_18_links_survive_installs_membership_changes_and_restarts() {
    let mut installs = 0;
    let mut changes = 0;
    for seed in 0..test_size::pick(4, 60) {
        let mut random = Random::new(seed);
        let (faults, sync_ms) = draw_faults(&mut random);
        let limits = Limits {
            sync_ms,
            snapshot_count: 5 + random.below(20),
            catchup_entries: 1 + random.below(5),
            max_learners: 100,
            ..Limits::default()
        };
        let mut world = Scenario::with(random.number(), 3, faults, limits);
        let mut added = Vec::new();
        for round in 0..6 {
            let behind = 1 + random.below(3);
            world.isolate(behind, true, true);
            for i in 0..40 {
                if let Some(leader) = world.leader() {
                    world.put(leader, &format!("r{round}"), &i.to_string());
                }
                world.run_ms(5);
            }
            let step = STEPS.get(usize::try_from(random.below(5)).unwrap());
            world.faults.kill_at = step.map(|step| (behind, *step));
            world.heal();
            for _ in 0..4 {
                world.run_ms(random.below(80));
                change_members(&mut world, &mut random, &mut added);
                changes += 1;
            }
            world.faults.kill_at = None;
        }
        world.end_faults();
        world.put_until_acknowledged("before-the-end", "1");
        // Pending changes must finish first.
        world.run_ms(2_000);
        start_added_members(&mut world);
        world.heal_and_check();
        installs += world.installs();
    }
    println!("{installs} installs, {changes} changes");
    assert!(
        installs > test_size::pick(0, 50),
        "snapshots are installed all the time"
    );
}

#[test]
fn late_learner_catches_up_by_snapshot() {
    let mut world = Scenario::new(5, 1);
    world.wait_for_leader();
    for i in 0..200 {
        world.put(1, &format!("k{}", i % 7), &i.to_string());
        world.run_ms(5);
    }
    let id = super::members::add_member(&mut world, 1, true);
    world.run_until("an install", 5_000, |w| w.installs() > 0);
    let token = super::members::promote(&mut world, 1, id);
    assert!(matches!(
        world.wait(token, 2_000),
        SubmitResult::Members { .. }
    ));
    world.heal_and_check();
}

/// Nothing is written meanwhile, so no flush would find the failure.
#[test]
fn leader_stops_if_only_the_state_of_a_snapshot_cannot_be_read() {
    let (mut world, leader) = Scenario::serving(3, uncached_limits());
    world.isolate(1 + leader % 3, true, true);
    for i in 0..300 {
        world.put(leader, "k", &i.to_string());
        world.run_ms(4);
    }
    world.run_ms(3_000);
    world.fail_reads(leader);
    world.heal();
    world.run_until("its stop", 1_000, |w| !w.world.is_up(leader));
    assert!(world.hits("member stopped at the state of a snapshot") > 0);
    world.heal_and_check();
}
