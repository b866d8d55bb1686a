//! Builds the last release from the history, and runs the tests of rolling upgrades with it.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use crate::Outcome;
use crate::workspace::{cargo, root, run_command};

/// Commit of the last release.
const RELEASED_COMMIT: &str = "a8118e6a";
/// Filter for the tests that need that release.
pub(crate) const TESTS: &str = "upgrade::";

/// Runs the tests.
pub(crate) fn run(_: &[String]) -> Outcome {
    let released = build_released()?;
    run_command(cargo().arg("build"))?;
    let mut test = cargo();
    test.args(["test", "--package=quorate-integration-tests", "--test=it"]);
    test.args(["--", "--ignored", TESTS]);
    run_command(test.env("QUORATE_RELEASED_BIN", released))
}

/// Builds the server of the last release below `target`, and returns its path.
fn build_released() -> Result<PathBuf, Box<dyn std::error::Error>> {
    let dir = root().join("target/released").join(RELEASED_COMMIT);
    fs::create_dir_all(&dir)?;
    // The files get the time of the commit, so a second run builds nothing.
    let archive = dir.with_extension("tar");
    let mut git = Command::new("git");
    git.current_dir(root())
        .args(["archive", RELEASED_COMMIT, "--output"]);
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
