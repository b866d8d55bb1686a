//! Builds earlier releases from the history, and runs the tests of upgrades with each.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use crate::workspace::{cargo, root, run_command, target_dir};
use crate::{Outcome, build_server, ci};

/// Commit of the last release, 0.1.6.
pub(crate) const LAST_RELEASE: &str = "ec47bd0c";
/// Tests that the stored data of a release opens.
const STORED: &[&str] = &["upgrade::stored_"];
/// Commits of the releases from 0.1.0 on, each with the filters of its tests. Only the last one shares a cluster with this one.
const RELEASES: [(&str, &[&str]); 7] = [
    (
        "a8118e6a",
        &["upgrade::stored_data", "upgrade_ends_a_false_alarm"],
    ),
    ("01413906", STORED),
    ("4b9d03c5", STORED),
    ("2ef10c65", STORED),
    ("effa9176", STORED),
    ("759a0c3a", STORED),
    (LAST_RELEASE, &[TESTS, "--skip=upgrade_ends_a_false_alarm"]),
];
/// Filter for the tests that need a release.
pub(crate) const TESTS: &str = "upgrade::";

/// Runs the tests.
pub(crate) fn run(_: &[String]) -> Outcome {
    build_server(ci::PROFILE)?;
    for (commit, filters) in RELEASES {
        let mut test = cargo();
        test.args(["test", "--package=quorate-integration-tests", "--test=it"]);
        test.args(["--profile", ci::PROFILE]);
        test.args(["--", "--ignored"]).args(filters);
        run_command(test.env("QUORATE_RELEASED_BIN", build_released(commit)?))?;
    }
    Ok(())
}

/// Builds the server of a release below `target`, and returns its path.
fn build_released(commit: &str) -> Result<PathBuf, Box<dyn std::error::Error>> {
    let dir = target_dir()?.join("released").join(commit);
    fs::create_dir_all(&dir)?;
    // The files get the time of the commit, so a second run builds nothing.
    let archive = dir.with_extension("tar");
    let mut git = Command::new("git");
    git.current_dir(root())
        .args(["archive", commit, "--output"]);
    run_command(git.arg(&archive))?;
    run_command(
        Command::new("tar")
            .current_dir(&dir)
            .arg("-xf")
            .arg(&archive),
    )?;
    let build = ["build", "--locked", "--bin=quorate", "--target-dir=target"];
    run_command(cargo().current_dir(&dir).args(build))?;
    Ok(dir.join("target/debug/quorate"))
}
