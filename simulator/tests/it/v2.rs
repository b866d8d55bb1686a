//! Clients of the v2 API under faults.
use quorate_simulator::client::V2Workload;
use quorate_simulator::plan::{Plan, ShrinkOptions};
use quorate_simulator::{RunResult, Trace, V2_SEEDS_FROM, run};

#[test]
fn v2_clients_get_the_responses_of_the_model() {
    let options = ShrinkOptions {
        length_ms: Some(4_000),
        ..ShrinkOptions::default()
    };
    let mut sums = [0; 5];
    for seed in V2_SEEDS_FROM..V2_SEEDS_FROM + 10 {
        let plan = Plan::draw(seed, &options);
        let mut workload = V2Workload::new(&plan);
        let ended = run(plan, &mut workload, Trace::Off).ended;
        assert_eq!(
            ended,
            RunResult::Clean,
            "cargo xtask sim --seed {seed} --length-ms 4000"
        );
        let counts = workload.counts();
        let counts = [
            counts.writes,
            counts.conflicts,
            counts.reads,
            counts.events,
            counts.expiries,
        ];
        sums.iter_mut()
            .zip(counts)
            .for_each(|(sum, count)| *sum += count);
    }
    assert!(sums.iter().all(|sum| *sum > 0), "{sums:?}");
}
