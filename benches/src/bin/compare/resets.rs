//! Counts the elections in a cluster of three while the connections of its live leader are reset, for an hour at scale 1.
//!
//! ```text
//! compare resets --server quorate --quorate PATH [--scale 1.0]
//! ```
use std::thread::sleep;
use std::time::Duration;

use quorate_benches::{Outcome, Settings};
use quorate_integration_tests::cluster::{Cluster, ClusterSetup};

const RESETS: u64 = 3_600;

pub(crate) fn main() -> Outcome<()> {
    let settings = Settings::parse(&["--server"])?;
    for (name, binary) in &settings.servers {
        let cluster = Cluster::start(&ClusterSetup::three_members(vec![binary.clone()], &[]))?;
        let leader = cluster.wait_leader()?;
        let term = cluster.status(leader)?.raft_term;
        let resets = settings.scaled(RESETS);
        for _ in 0..resets {
            for follower in [1, 2].map(|step| (leader + step) % 3) {
                cluster.network().reset(leader, follower);
            }
            sleep(Duration::from_secs(1));
        }
        let elections = cluster.status(leader)?.raft_term - term;
        println!("{name}: {elections} elections in {resets} resets");
    }
    Ok(())
}
