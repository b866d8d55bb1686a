//! Members that run with an older copy of their data.
use quorate_disk::CrashPolicy;

use super::Scenario;
use crate::Random;
use crate::node::{OLD_COPY, Status};

#[test]
fn member_with_older_copy_of_its_data_stops() {
    for seed in 0..10 {
        let mut world = Scenario::new(seed, 3);
        world.put_until_acknowledged("k", "v");
        let leader = world.wait_for_leader();
        let follower = 1 + leader % 3;
        let copy = world.machine(follower).disk.crash(&CrashPolicy::KeepAll);
        let more = Random::new(seed).below(20) + 1;
        for number in 0..more {
            world.put(leader, "k", &number.to_string());
            world.run_ms(20);
        }
        world.world.replace_disk(follower, copy, OLD_COPY);
        world.world.start(follower, world.machine(follower).epoch);
        world.put(leader, "k", "meanwhile");
        let failure = |w: &Scenario| match &w.machine(follower).status {
            Status::Failed(why) => Some(why.clone()),
            _ => None,
        };
        world.run_until("it ends", 1_000, |w| failure(w).is_some());
        let why = failure(&world).unwrap();
        assert!(why.contains("data was lost"), "{why}");
        world.heal_and_check();
    }
}
