//! Runs the program with the fuzz targets; see `src/bin/fuzz`.

use crate::workspace::{cargo, run_command};
use crate::{Outcome, libfuzzer};

/// Runs the program with the given arguments.
pub(crate) fn run(args: &[String]) -> Outcome {
    if args.first().is_some_and(|first| first == "bytes") {
        return libfuzzer::run(&args[1..]);
    }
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
