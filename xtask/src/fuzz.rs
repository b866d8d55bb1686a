//! Runs the program with the fuzz targets; see `src/bin/fuzz`.

use crate::workspace::{cargo, run_command};
use crate::{Outcome};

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
