//! Measures the writes through a follower that has not noticed yet that its leader is silent.
use std::thread::sleep;
use std::time::Duration;

use quorate_benches::requests::Requests;
use quorate_benches::{Load, Pace};
use quorate_integration_tests::Binary;
use quorate_integration_tests::cluster::{Cluster, ClusterSetup, LinkMode, LinkRules, Place};

use super::{
    FAULT_TABLE, GAP, OBSERVED_AFTER_FAULT, Outcome, QUIET_BEFORE_FAULT, Results, Settings,
};

type Fault = fn(&mut Cluster, Place) -> Outcome<()>;

const FAULTS: [(&str, Fault); 2] = [
    ("SIGSTOP of the leader, one client", pause),
    ("the leader's links are cut, one client", cut_off),
];
/// Time for which a client waits. The servers give up sooner.
const TIMEOUT: Duration = Duration::from_secs(20);

pub(super) fn measure(settings: &Settings, results: &mut Results) -> Outcome<()> {
    FAULTS.into_iter().try_for_each(|(case, fault)| {
        settings.measure_rounds(results, FAULT_TABLE, case, |binary| {
            measure_once(binary, fault)
        })
    })
}

fn measure_once(binary: &Binary, fault: Fault) -> Outcome<Vec<(&'static str, f64)>> {
    let mut cluster = Cluster::start(&ClusterSetup::three_members(vec![binary.clone()], &[]))?;
    let leader = cluster.wait_leader()?;
    let load = Load {
        timeout: TIMEOUT,
        retries: false,
        ..Load::new(Requests::puts("key", 100, 256), Pace::Clients(1), 1)
    };
    sleep(QUIET_BEFORE_FAULT);
    fault(&mut cluster, leader)?;
    // A write from before the fault may have reached the other members, and would then succeed with any server.
    let load = load.start(&cluster.member((leader + 1) % 3).endpoint());
    sleep(OBSERVED_AFTER_FAULT);
    let report = load.take_report();
    Ok(vec![
        (GAP, report.longest_gap.as_secs_f64() * 1e3),
        ("Failed writes", report.failed() as f64),
    ])
}

fn pause(cluster: &mut Cluster, leader: Place) -> Outcome<()> {
    Ok(cluster.pause(leader, true)?)
}

fn cut_off(cluster: &mut Cluster, leader: Place) -> Outcome<()> {
    let mut cut = LinkRules::OPEN;
    cut.way = LinkMode::Cut;
    for other in cluster.places().into_iter().filter(|p| *p != leader) {
        cluster.network().set(leader, other, cut);
        cluster.network().set(other, leader, cut);
    }
    Ok(())
}
