//! Signals that must not end a member.
use quorate_integration_tests::cluster::{Cluster, ClusterSetup};
use rustix::process::{Pid, Signal, kill_process};

use crate::launch::quorate;

#[test]
fn signals_that_go_ignores_are_ignored() {
    let setup = ClusterSetup::one_member(&quorate(), &[]);
    let cluster = Cluster::start(&setup).unwrap();
    let pid = Pid::from_raw(cluster.member(0).pid().cast_signed()).unwrap();
    for signal in [Signal::USR1, Signal::USR2, Signal::ALARM] {
        kill_process(pid, signal).unwrap();
        cluster.status(0).unwrap();
    }
}
