//! Tests of followers that get their entries from the leader's WAL.
use quorate_core::{Request, Submission, Thresholds};
use quorate_proto::etcdserverpb::CompactionRequest;

use super::Scenario;
use crate::node::Machine;
use crate::plan::Limits;

const READ: &str = "follower got entries from the WAL";

/// Size of the values. A segment takes about 30.
const VALUE_BYTES: usize = 1_000;

/// A cluster of three with a database of 300 values. One follower has been stopped for 100 writes.
struct Absence {
    world: Scenario,
    leader: u64,
    absent: u64,
}

impl Absence {
    fn new() -> Self {
        let thresholds = Thresholds {
            small_database_bytes: 0,
            feed_entries: 7,
            ..Thresholds::default()
        };
        let limits = Limits {
            thresholds,
            ..Limits::default()
        };
        let (world, leader) = Scenario::serving(3, limits);
        let mut absence = Self {
            world,
            leader,
            absent: 1 + leader % 3,
        };
        absence.write(300);
        absence.world.isolate(absence.absent, true, true);
        absence.world.kill(absence.absent, false, 5_000);
        absence.world.run_ms(100);
        absence.write(100);
        absence
    }

    fn write(&mut self, count: usize) {
        for i in 0..count {
            let key = format!("k{i}");
            self.world.put(self.leader, &key, &"v".repeat(VALUE_BYTES));
            self.world.run_ms(4);
        }
        self.world.run_ms(1_500);
    }

    /// Writes twice as much as the database has after a compaction, and compacts it.
    fn outgrow_the_database(&mut self) {
        self.write(300);
        self.write(300);
        let compaction = Request::Compaction(CompactionRequest {
            revision: self.world.oracle.newest_revision(),
            physical: true,
        });
        self.world.propose(self.leader, compaction);
        self.world.run_ms(3_000);
    }

    fn segment_count(&self) -> usize {
        self.world.running(self.leader).wal.segment_count()
    }

    /// Lets the follower return, and returns the number of snapshots that it has needed.
    fn end(&mut self) -> u64 {
        self.world.heal();
        self.world.run_ms(20_000);
        self.world.heal_and_check();
        self.world.installs()
    }
}

#[test]
fn absent_follower_needs_no_snapshot_and_the_segments_go_afterwards() {
    let mut absence = Absence::new();
    let kept = absence.segment_count();
    assert_eq!(absence.end(), 0);
    assert!(absence.world.hits(READ) > 5);
    assert!(absence.segment_count() < kept);
}

#[test]
fn next_leader_has_kept_the_entries_too() {
    let mut absence = Absence::new();
    let next = 1 + absence.absent % 3;
    let target = absence.world.machine(next).member_id;
    let request = |token| Submission::MoveLeader { token, target };
    absence.world.submit_request(absence.leader, request);
    absence
        .world
        .run_until("the transfer", 1_000, |w| w.leader() == Some(next));
    assert_eq!(absence.end(), 0);
    assert!(absence.world.hits(READ) > 5);
}

/// The member is connected and stores no entries, like one behind a slow link.
#[test]
fn next_leader_has_kept_the_entries_of_a_long_catch_up() {
    let mut absence = Absence::new();
    let next = 1 + absence.absent % 3;
    absence.world.run_ms(5_000);
    absence.world.stall_log(absence.absent, 60_000);
    absence.world.heal();
    absence.world.run_ms(40_000);
    absence.world.kill(absence.absent, true, 5_000);
    let target = absence.world.machine(next).member_id;
    let request = |token| Submission::MoveLeader { token, target };
    absence.world.submit_request(absence.leader, request);
    absence
        .world
        .run_until("the transfer", 1_000, |w| w.leader() == Some(next));
    assert_eq!(absence.end(), 0);
}

#[test]
fn next_leader_has_kept_the_entries_after_a_snapshot() {
    let mut absence = Absence::new();
    let next = 1 + absence.absent % 3;
    absence.outgrow_the_database();
    // The member gets its snapshot, and stores no entries until the writes since then exceed the database.
    absence.world.stall_log(absence.absent, 15_000);
    absence.world.heal();
    absence.world.run_ms(3_000);
    absence.outgrow_the_database();
    absence
        .world
        .run_until("the snapshot", 20_000, |w| w.installs() == 1);
    absence.world.isolate(absence.absent, true, true);
    let target = absence.world.machine(next).member_id;
    let request = |token| Submission::MoveLeader { token, target };
    absence.world.submit_request(absence.leader, request);
    absence
        .world
        .run_until("the transfer", 1_000, |w| w.leader() == Some(next));
    assert_eq!(absence.end(), 1);
}

#[test]
fn follower_that_returns_for_a_quorum_needs_no_snapshot() {
    let mut absence = Absence::new();
    absence.world.kill(absence.leader, false, 9_000);
    assert_eq!(absence.end(), 0);
}

#[test]
fn nothing_is_kept_for_a_follower_that_lacks_more_than_the_database() {
    let mut absence = Absence::new();
    let kept = absence.segment_count();
    absence.outgrow_the_database();
    assert!(absence.segment_count() < kept);
    assert_eq!(absence.end(), 1);
}

#[test]
fn kept_segments_go_before_the_disk_is_full() {
    let mut absence = Absence::new();
    let kept = absence.segment_count();
    let status = absence.world.member(absence.leader).status();
    status.driver().set_free_space(100 * VALUE_BYTES as u64);
    absence.world.run_ms(100);
    assert!(absence.segment_count() < kept);
    assert_eq!(absence.end(), 1);
}

#[test]
fn damaged_segment_costs_a_snapshot() {
    let mut absence = Absence::new();
    let machine = absence
        .world
        .world
        .machines
        .get_mut(&absence.leader)
        .unwrap();
    machine.is_faulty = true;
    let mut names = machine.disk.list(&Machine::wal_dir()).unwrap();
    names.retain(|name| name.to_string_lossy().ends_with(".wal"));
    names.sort();
    let path = Machine::wal_dir().join(&names[names.len() - 3]);
    let mut bytes = machine.disk.peek(&path).unwrap();
    bytes[10_000] ^= 1;
    machine.disk.poke(&path, bytes).unwrap();
    assert_eq!(absence.end(), 1);
    assert_eq!(absence.world.hits("log for a follower was damaged"), 1);
}
