//! Builds earlier releases from the history, and runs the tests of rolling upgrades with each.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use crate::workspace::{cargo, root, run_command, target_dir};
use crate::{Outcome, build_server, ci};

/// Commit of the last release, 0.1.6.
pub(crate) const LAST_RELEASE: &str = "ec47bd0c";
/// Commits of the releases from 0.1.0 on, each with the tests that do not apply to it.
const RELEASES: [(&str, &[&str]); 7] = [
    ("a8118e6a", &["archive::"]),
    ("01413906", &["upgrade_ends_a_false_alarm_for_good"]),
    ("4b9d03c5", &["upgrade_ends_a_false_alarm_for_good"]),
    ("2ef10c65", &["upgrade_ends_a_false_alarm_for_good"]),
    ("effa9176", &["upgrade_ends_a_false_alarm_for_good"]),
    ("759a0c3a", &["upgrade_ends_a_false_alarm_for_good"]),
    (LAST_RELEASE, &["upgrade_ends_a_false_alarm_for_good"]),
];
/// Filter for the tests that need a release.
pub(crate) const TESTS: &str = "upgrade::";

/// Runs the tests.
pub(crate) fn run(_: &[String]) -> Outcome {
    build_server(ci::PROFILE)?;
    for (commit, skipped) in RELEASES {
        let mut test = cargo();
        test.args(["test", "--package=quorate-integration-tests", "--test=it"]);
        test.args(["--profile", ci::PROFILE]);
        test.args(["--", "--ignored", TESTS]);
        test.args(skipped.iter().flat_map(|name| ["--skip", name]));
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
