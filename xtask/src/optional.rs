//! Steps of continuous integration that need other programs. Each is left out unless a variable has the path of its program.

use std::ffi::OsString;
use std::path::Path;
use std::process::Command;
use std::{env, fmt};

use crate::Outcome;
use crate::workspace::{cargo, root, run_command};

/// Variable with the path of an S3 server.
pub(crate) const S3_VARIABLE: &str = "QUORATE_MINIO";
/// Tests that need an S3 server.
pub(crate) const S3_TESTS: &str = "archive::s3::";
/// The test of the contract of a store that needs an S3 server.
pub(crate) const S3_CONTRACT_TEST: &str = "minio_keeps_the_contract";
/// Tests that need Chromium and Node.
pub(crate) const BROWSER_TESTS: &str = "pages_work_in_a_browser";
/// Tests that need HAProxy and nginx.
pub(crate) const REVERSE_PROXY_TESTS: &str = "intermediaries::reverse_proxy_";

/// Error of a check that this machine cannot run, with the reason. Continuous integration reports it, and goes on.
#[derive(Debug)]
pub(crate) struct LeftOut(pub(crate) String);

impl fmt::Display for LeftOut {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for LeftOut {}

/// Checks that a command of cargo is installed.
pub(crate) fn require_cargo_command(name: &str) -> Outcome {
    match cargo().args([name, "--version"]).output()?.status.success() {
        true => Ok(()),
        false => Err(LeftOut(format!("cargo-{name} is not installed")).into()),
    }
}

/// Lints the console's scripts, and checks their types.
pub(crate) fn scripts() -> Outcome {
    with("QUORATE_LINTERS", |mut path| {
        path.push(":");
        path.push(env::var_os("PATH").unwrap_or_default());
        let script = root().join("crates/features/console/browser-tests/check.sh");
        run_command(Command::new(script).env("PATH", path))
    })
}

/// Checks the alert rules and the dashboard.
pub(crate) fn monitoring(server: &Path) -> Outcome {
    with("QUORATE_PROMETHEUS", |dir| {
        let mut command = Command::new("python3");
        command.arg(root().join("packaging/check-monitoring.py"));
        run_command(command.arg(server).arg(dir))
    })
}

/// Runs a step with the value of a variable, or leaves it out if that is not set.
pub(crate) fn with(variable: &str, step: impl FnOnce(OsString) -> Outcome) -> Outcome {
    step(env::var_os(variable).ok_or_else(|| LeftOut(format!("{variable} is not set")))?)
}
