//! Runs all steps of continuous integration in order, until one fails.

use std::time::{Duration, Instant};
use std::{env, thread};

use crate::reference::Reference;
use crate::workspace::{cargo, root, run_command};
use crate::{Outcome, dependencies, fuzz, layers, sim, tidy, upgrade};

/// Crates that can be used outside of this repository, and the crates that they depend on.
const PACKAGES: &[&str] = &[
    "quorate-random",
    "quorate-proto",
    "quorate-go-std",
    "quorate-disk",
    "quorate-wal",
    "quorate-snap",
    "quorate-backend",
    "quorate-mvcc",
    "quorate-lease",
    "quorate-auth",
];

/// Feature that builds the fuzz program, which other builds leave out.
const FUZZ: &str = "xtask/fuzz";

/// Manifest of the code generator. It is outside of the workspace.
const PROTOGEN: &str = "tools/protogen/Cargo.toml";

/// Tests with third-party clients. They are outside of the workspace too.
const CLIENTS: &str = "integration-tests/third-party";

/// Variable with the number of tests that run at once.
const TEST_THREADS: &str = "RUST_TEST_THREADS";

/// Smallest number of tests that run at once. Those with processes mostly wait for timers.
const TEST_THREADS_MIN: usize = 4;

/// Ignored tests that do not need etcd. Other commands run them.
const TESTS_OF_OTHER_COMMANDS: [&str; 3] = [
    upgrade::TESTS,
    "all_bit_flips_in_fixed_log_are_detected_or_harmless",
    "short_run_of_all_targets",
];

/// A step with its name.
struct Step {
    name: &'static str,
    run: fn(Option<&Reference>) -> Outcome,
}

/// All steps, the fast ones first.
const STEPS: &[Step] = &[
    Step {
        name: "tidy",
        run: |_| tidy::run(&[]),
    },
    Step {
        name: "layers",
        run: |_| layers::run(&[]),
    },
    Step {
        name: "fmt",
        run: |_| fmt(),
    },
    Step {
        name: "clippy",
        run: |_| clippy(),
    },
    Step {
        name: "package",
        run: |_| package(),
    },
    Step {
        name: "doc",
        run: |_| doc(),
    },
    Step {
        name: "build",
        run: |_| build(),
    },
    Step {
        name: "test",
        run: test,
    },
    Step {
        name: "protogen",
        run: |_| protogen(),
    },
    Step {
        name: "clients",
        run: clients,
    },
    Step {
        name: "dependencies",
        run: |_| dependencies::run(&[]),
    },
    Step {
        name: "fuzz smoke",
        run: |_| fuzz::smoke(),
    },
    Step {
        name: "sim",
        run: |_| sim::smoke(),
    },
];

/// Runs all steps. With `--reference DIR`, these include the tests that need etcd.
pub(crate) fn run(args: &[String]) -> Outcome {
    match args {
        [] => run_steps(STEPS, None),
        [flag, dir] if flag == "--reference" => {
            run_steps(STEPS, Some(&Reference::in_dir(dir.as_ref())?))
        }
        _ => Err("usage: cargo xtask ci [--reference DIR]".into()),
    }
}

fn run_steps(steps: &[Step], reference: Option<&Reference>) -> Outcome {
    let begun = Instant::now();
    let mut times: Vec<(&str, Duration)> = Vec::new();
    for (i, step) in steps.iter().enumerate() {
        println!("ci: {}/{} {}", i + 1, steps.len(), step.name);
        let step_begun = Instant::now();
        let outcome = (step.run)(reference);
        let time = step_begun.elapsed();
        if let Err(error) = outcome {
            return Err(format!(
                "FAILED in {} after {:.1} s: {error}",
                step.name,
                time.as_secs_f64()
            )
            .into());
        }
        println!("ci: {} passed in {:.1} s", step.name, time.as_secs_f64());
        times.push((step.name, time));
    }
    let parts: Vec<String> = times
        .iter()
        .map(|(name, time)| format!("{name} {:.1}", time.as_secs_f64()))
        .collect();
    println!(
        "ci: passed, {} steps in {:.1} s ({})",
        steps.len(),
        begun.elapsed().as_secs_f64(),
        parts.join(", ")
    );
    Ok(())
}

fn fmt() -> Outcome {
    run_command(cargo().args(["fmt", "--all", "--check"]))?;
    run_command(cargo().args(["fmt", "--manifest-path", PROTOGEN, "--check"]))?;
    let clients = format!("{CLIENTS}/Cargo.toml");
    run_command(cargo().args(["fmt", "--manifest-path", &clients, "--check"]))
}

fn clippy() -> Outcome {
    run_command(cargo().args([
        "clippy",
        "--workspace",
        "--features",
        FUZZ,
        "--all-targets",
        "--",
        "-D",
        "warnings",
    ]))
}

/// Builds all programs and tests with one command. Another selection of targets would enable other features of the
/// dependencies, and so compile the workspace once more.
pub(crate) fn build() -> Outcome {
    let targets = ["--bins", "--tests"];
    run_command(
        cargo()
            .args(["build", "--workspace", "--features", FUZZ])
            .args(targets),
    )
}

/// Runs unit tests, integration tests and the examples in the documentation.
fn test(reference: Option<&Reference>) -> Outcome {
    let mut command = cargo();
    if env::var_os(TEST_THREADS).is_none() {
        let processors = thread::available_parallelism().map_or(1, usize::from);
        command.env(TEST_THREADS, processors.max(TEST_THREADS_MIN).to_string());
    }
    command.args(["test", "--workspace", "--features", FUZZ]);
    if let Some(reference) = reference {
        reference.pass_to(&mut command);
        command.args(["--", "--include-ignored"]);
        command.args(
            TESTS_OF_OTHER_COMMANDS
                .iter()
                .flat_map(|name| ["--skip", name]),
        );
    }
    run_command(&mut command)
}

fn doc() -> Outcome {
    run_command(
        cargo()
            .args(["doc", "--workspace", "--no-deps"])
            .env("RUSTDOCFLAGS", "-D warnings"),
    )
}

/// Checks that the generated code matches its sources.
fn protogen() -> Outcome {
    let args = [
        "run",
        "--quiet",
        "--manifest-path",
        PROTOGEN,
        "--target-dir",
        "target/protogen",
    ];
    run_command(cargo().args(args).args(["--", "check"]))
}

/// Runs the tests with third-party clients in their own workspace. The code generator replaces `protoc`.
fn clients(reference: Option<&Reference>) -> Outcome {
    let root = root();
    let mut command = cargo();
    command.current_dir(root.join(CLIENTS)).arg("test");
    command.env("PROTOC", root.join("target/protogen/debug/protogen"));
    command.env("QUORATE_BIN", root.join("target/debug/quorate"));
    if let Some(reference) = reference {
        reference.pass_to(&mut command);
    }
    run_command(&mut command)
}

/// Packages the reusable crates together, as for publishing. None of them may depend on a crate that is not in the
/// list.
fn package() -> Outcome {
    let package = |offline: bool| {
        let mut command = cargo();
        command.args(["package", "--quiet", "--no-verify", "--allow-dirty"]);
        command.args(PACKAGES.iter().flat_map(|name| ["--package", name]));
        command.args(offline.then_some("--offline"));
        run_command(&mut command)
    };
    // The registry data is mostly cached. Only a machine that has never packaged needs the network.
    package(true).or_else(|_| package(false))
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

    use super::*;

    #[test]
    fn first_failed_step_stops_run_and_is_reported() {
        static RAN: AtomicUsize = AtomicUsize::new(0);
        fn good(_: Option<&Reference>) -> Outcome {
            RAN.fetch_add(1, Relaxed);
            Ok(())
        }
        let steps = [
            Step {
                name: "one",
                run: good,
            },
            Step {
                name: "two",
                run: |_| Err("broken".into()),
            },
            Step {
                name: "three",
                run: good,
            },
        ];
        let error = run_steps(&steps, None).unwrap_err().to_string();
        assert!(
            error.starts_with("FAILED in two after ") && error.ends_with(": broken"),
            "{error}"
        );
        assert_eq!(RAN.load(Relaxed), 1);
    }
}
