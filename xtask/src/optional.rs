//! Steps of continuous integration that need other programs. Each is skipped unless a variable has the path of its program.

use std::env;
use std::ffi::OsString;
use std::process::Command;

use crate::Outcome;
use crate::ci::FEATURES;
use crate::workspace::{cargo, root, run_command};

/// Tests that need an S3 server.
pub(crate) const S3_TESTS: &str = "archive::s3::";
/// The test of the contract of a store that needs an S3 server.
pub(crate) const S3_CONTRACT_TEST: &str = "minio_keeps_the_contract";
/// Tests that need Chromium and Node.
pub(crate) const BROWSER_TESTS: &str = "pages_work_in_a_browser";
/// Tests that need HAProxy and nginx.
pub(crate) const REVERSE_PROXY_TESTS: &str = "intermediaries::reverse_proxy_";

pub(crate) fn s3() -> Outcome {
    with("QUORATE_MINIO", |_| {
        ignored_tests(&[S3_TESTS, S3_CONTRACT_TEST])
    })
}

pub(crate) fn browser() -> Outcome {
    with("QUORATE_CHROMIUM", |_| ignored_tests(&[BROWSER_TESTS]))
}

pub(crate) fn reverse_proxies() -> Outcome {
    with("QUORATE_REVERSE_PROXIES", |_| {
        ignored_tests(&[REVERSE_PROXY_TESTS])
    })
}

/// Lints the console's scripts, and checks their types.
pub(crate) fn scripts() -> Outcome {
    with("QUORATE_LINTERS", |mut path| {
        path.push(":");
        path.push(env::var_os("PATH").unwrap_or_default());
        let script = root().join("crates/console/browser-tests/check.sh");
        run_command(Command::new(script).env("PATH", path))
    })
}

/// Checks the alert rules and the dashboard.
pub(crate) fn monitoring() -> Outcome {
    with("QUORATE_PROMETHEUS", |dir| {
        let mut command = Command::new("python3");
        command.arg(root().join("packaging/check-monitoring.py"));
        run_command(command.arg(root().join("target/debug/quorate")).arg(dir))
    })
}

fn with(variable: &str, step: impl FnOnce(OsString) -> Outcome) -> Outcome {
    let Some(value) = env::var_os(variable) else {
        println!("ci: SKIPPED: {variable} is not set");
        return Ok(());
    };
    step(value)
}

fn ignored_tests(filters: &[&str]) -> Outcome {
    let targets = ["--workspace", "--features", FEATURES, "--tests"];
    run_command(
        cargo()
            .arg("test")
            .args(targets)
            .args(["--", "--ignored"])
            .args(filters),
    )
}
