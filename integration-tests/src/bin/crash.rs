//! Runs the crash loop: `crash [--loops N] [--seed N]`.

use std::process::ExitCode;

use quorate_integration_tests::program::{exit_code, print_line, seed_from_clock};
use quorate_integration_tests::{Binary, CrashOptions, CrashReport, Failure, Outcome, crash_loop};

/// Default number of loops.
const LOOPS: u32 = 1_000;

fn main() -> ExitCode {
    exit_code(run().map_err(|failure| failure.during("failed")))
}

fn run() -> Outcome {
    let options = options()?;
    let report = crash_loop(&options)?;
    print_line(&summary(options.seed, &report));
    Ok(())
}

fn options() -> Outcome<CrashOptions> {
    let mut loops = LOOPS;
    let mut seed = seed_from_clock();
    let mut args = std::env::args().skip(1);
    while let Some(arg) = args.next() {
        let value = args.next().unwrap_or_default();
        let bad = |_| Failure::new(format!("bad value {value:?} of {arg}"));
        match arg.as_str() {
            "--loops" => loops = value.parse().map_err(bad)?,
            "--seed" => seed = value.parse().map_err(bad)?,
            _ => return Err(Failure::new("usage: crash [--loops N] [--seed N]")),
        }
    }
    Ok(CrashOptions::new(Binary::quorate()?, loops, seed))
}

fn summary(seed: u64, report: &CrashReport) -> String {
    format!(
        "{} loops of seed {seed}: {} acknowledged writes, all found; of those without an answer {} had happened and {} had not; \
         {} kills during a start",
        report.loops,
        report.acknowledged,
        report.unanswered_kept,
        report.unanswered_lost,
        report.killed_in_start
    )
}
