//! Runs one benchmark with real processes: `compare NAME FLAGS`. Each module describes its flags.
#![expect(
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "a tool for a terminal"
)]
mod aged;
mod archive;
mod backups;
mod chart;
mod cluster;
mod container;
mod endurance;
mod healing;
mod insight;
mod kubernetes;
mod limits;
mod member;
mod report;
mod resets;
mod scale;
mod shadow;
mod size;
mod tool;
mod twin;
mod v2;

use quorate_benches::Outcome;

type Benchmark = fn() -> Outcome<()>;

const BENCHMARKS: [(&str, Benchmark); 18] = [
    ("aged", aged::main),
    ("archive", archive::main),
    ("backups", backups::main),
    ("cluster", cluster::main),
    ("container", container::main),
    ("endurance", endurance::main),
    ("healing", healing::main),
    ("insight", insight::main),
    ("kubernetes", kubernetes::main),
    ("limits", limits::main),
    ("member", member::main),
    ("report", report::main),
    ("resets", resets::main),
    ("scale", scale::main),
    ("shadow", shadow::main),
    ("size", size::main),
    ("twin", twin::main),
    ("v2", v2::main),
];

fn main() -> Outcome<()> {
    let wanted = std::env::args().nth(1).unwrap_or_default();
    let Some((_, run)) = BENCHMARKS.iter().find(|(name, _)| *name == wanted) else {
        let names = BENCHMARKS.map(|(name, _)| name).join("|");
        return Err(format!("usage: compare {names} FLAGS").into());
    };
    run()
}
