//! Runs the program with the fuzz targets; see `src/bin/fuzz`.

use crate::Outcome;
use crate::ci::FEATURES;
use crate::workspace::{cargo, run_command};

/// Runs the program with the given arguments.
pub(crate) fn run(args: &[String]) -> Outcome {
    let mut command = cargo();
    command.args([
        "run",
        "--quiet",
        "--package",
        "xtask",
        "--features",
        "fuzz",
        "--bin",
        "fuzz",
        "--",
    ]);
    run_command(command.args(args))
}

/// Runs every target for a short time, and the canary, which must fail. Uses the build of the tests.
pub(crate) fn smoke() -> Outcome {
    let mut command = cargo();
    command.args([
        "test",
        "--quiet",
        "--workspace",
        "--features",
        FEATURES,
        "--bin",
        "fuzz",
    ]);
    run_command(command.args([
        "--",
        "--ignored",
        "--exact",
        "--nocapture",
        "tests::short_run_of_all_targets",
    ]))
}
