//! Runs the simulator with its own build profile: it is fast, builds quickly, and a panic counts as a failure.

use std::path::Path;
use std::process::Command;

use crate::workspace::{cargo, run_command};
use crate::{Outcome, mutants};

const PROGRAM: [&str; 8] = [
    "run",
    "--quiet",
    "--profile",
    "sim",
    "--package",
    "quorate-simulator",
    "--bin",
    "simulator",
];

/// Runs the simulator with the given arguments.
pub(crate) fn run(args: &[String]) -> Outcome {
    if args.first().is_some_and(|first| first == "mutants") {
        return mutants::run(&args[1..]);
    }
    run_command(cargo().args(PROGRAM).arg("--").args(args))
}

/// Runs a few seeds of both kinds of clients and of the archive, and the canary: wrong answers that the checks must find. Uses the build
/// of the tests, which exists already and is nearly as fast.
pub(crate) fn smoke(program: &Path) -> Outcome {
    let runs = [
        "canary",
        "--quiet --jobs 2 --seeds 300",
        "--quiet --jobs 2 --first 2000000000000 --seeds 100",
    ];
    for args in runs {
        run_command(Command::new(program).args(args.split(' ')))?;
    }
    Ok(())
}
