//! Runs all steps of continuous integration in order, until one fails.

use std::time::{Duration, Instant};
use std::{env, thread};

use crate::reference::Reference;
use crate::workspace::{cargo, root, run_command};
use crate::{Outcome, dependencies, fuzz, layers, optional, sim, tidy, upgrade};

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

/// Features that build the programs for packages and for fuzzing, which other builds leave out.
pub(crate) const FEATURES: &str = "xtask/dist,xtask/fuzz";

/// Manifest of the code generator. It is outside of the workspace.
const PROTOGEN: &str = "tools/protogen/Cargo.toml";

/// Tests with third-party clients. They are outside of the workspace too.
const CLIENTS: &str = "integration-tests/third-party";

/// Variable with the number of tests that run at once.
const TEST_THREADS: &str = "RUST_TEST_THREADS";

/// Smallest number of tests that run at once. Those with processes mostly wait for timers.
const TEST_THREADS_MIN: usize = 4;

/// Ignored tests that do not need etcd. Other commands run them.
const TESTS_OF_OTHER_COMMANDS: [&str; 7] = [
    optional::S3_TESTS,
    optional::S3_CONTRACT_TEST,
    optional::BROWSER_TESTS,
    optional::REVERSE_PROXY_TESTS,
    upgrade::TESTS,
    "all_bit_flips_in_fixed_log_are_detected_or_harmless",
    "short_run_of_all_targets",
];

/// A step with its name.
struct Step {
    name: &'static str,
    /// True if only a full run has it.
    is_slow: bool,
    run: fn(&Scope) -> Outcome,
}

/// Extent of a run.
#[derive(Default)]
struct Scope {
    /// True if it includes what is slow and rarely breaks.
    is_full: bool,
    /// Programs of etcd, if it includes the tests that need them.
    reference: Option<Reference>,
}

/// All steps, the fast ones first.
const STEPS: &[Step] = &[
    Step {
        name: "tidy",
        is_slow: false,
        run: |_| tidy::run(&[]),
    },
    Step {
        name: "layers",
        is_slow: false,
        run: |_| layers::run(&[]),
    },
    Step {
        name: "fmt",
        is_slow: false,
        run: |_| fmt(),
    },
    Step {
        name: "clippy",
        is_slow: false,
        run: |_| clippy(),
    },
    Step {
        name: "proxy alone",
        is_slow: true,
        run: |_| proxy_alone(),
    },
    Step {
        name: "package",
        is_slow: true,
        run: |_| package(),
    },
    Step {
        name: "doc",
        is_slow: true,
        run: |_| doc(),
    },
    Step {
        name: "build",
        is_slow: false,
        run: |_| build(),
    },
    Step {
        name: "test",
        is_slow: false,
        run: test,
    },
    Step {
        name: "s3",
        is_slow: false,
        run: |_| optional::s3(),
    },
    Step {
        name: "reverse proxies",
        is_slow: false,
        run: |_| optional::reverse_proxies(),
    },
    Step {
        name: "scripts",
        is_slow: false,
        run: |_| optional::scripts(),
    },
    Step {
        name: "browser",
        is_slow: false,
        run: |_| optional::browser(),
    },
    Step {
        name: "monitoring",
        is_slow: false,
        run: |_| optional::monitoring(),
    },
    Step {
        name: "examples",
        is_slow: true,
        run: |_| examples(),
    },
    Step {
        name: "protogen",
        is_slow: true,
        run: |_| protogen(),
    },
    Step {
        name: "clients",
        is_slow: true,
        run: clients,
    },
    Step {
        name: "dependencies",
        is_slow: true,
        run: |_| dependencies::run(&[]),
    },
    Step {
        name: "fuzz smoke",
        is_slow: false,
        run: |_| fuzz::smoke(),
    },
    Step {
        name: "sim",
        is_slow: false,
        run: |_| sim::smoke(),
    },
];

/// Runs the steps: with `--full` also the slow ones, and with `--reference DIR` all of them and the tests that need etcd.
pub(crate) fn run(args: &[String]) -> Outcome {
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    let reference = match args[..] {
        [] | ["--full"] => None,
        ["--reference", dir] | ["--full", "--reference", dir] | ["--reference", dir, "--full"] => {
            Some(Reference::in_dir(dir.as_ref())?)
        }
        _ => return Err("usage: cargo xtask ci [--full] [--reference DIR]".into()),
    };
    let is_full = !args.is_empty();
    run_steps(STEPS, &Scope { is_full, reference })
}

fn run_steps(steps: &[Step], scope: &Scope) -> Outcome {
    let steps: Vec<_> = steps
        .iter()
        .filter(|step| scope.is_full || !step.is_slow)
        .collect();
    let begun = Instant::now();
    let mut times: Vec<(&str, Duration)> = Vec::new();
    for (i, step) in steps.iter().enumerate() {
        println!("ci: {}/{} {}", i + 1, steps.len(), step.name);
        let step_begun = Instant::now();
        let outcome = (step.run)(scope);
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
        FEATURES,
        "--all-targets",
        "--",
        "-D",
        "warnings",
    ]))
}

/// Checks the front end without its feature `member`, which any build of the whole workspace turns on.
fn proxy_alone() -> Outcome {
    let lints = ["--", "-D", "warnings"];
    run_command(
        cargo()
            .args(["clippy", "--package", "quorate-proxy"])
            .args(lints),
    )
}

/// Builds all programs and tests with one command. Another selection of targets would enable other features of the
/// dependencies, and so compile the workspace once more.
pub(crate) fn build() -> Outcome {
    let targets = ["--bins", "--tests"];
    run_command(
        cargo()
            .args(["build", "--workspace", "--features", FEATURES])
            .args(targets),
    )
}

/// Runs unit tests and integration tests.
fn test(scope: &Scope) -> Outcome {
    let mut command = cargo();
    if env::var_os(TEST_THREADS).is_none() {
        let processors = thread::available_parallelism().map_or(1, usize::from);
        command.env(TEST_THREADS, processors.max(TEST_THREADS_MIN).to_string());
    }
    command.args([
        "test",
        "--workspace",
        "--features",
        FEATURES,
        "--tests",
        "--no-fail-fast",
        "--",
    ]);
    let skip = |name| ["--skip", name];
    if let Some(reference) = &scope.reference {
        reference.pass_to(&mut command);
        command.arg("--include-ignored");
        command.args(TESTS_OF_OTHER_COMMANDS.into_iter().flat_map(skip));
    }
    if !scope.is_full {
        command.arg("--exact").args(slow_tests().flat_map(skip));
    }
    run_command(&mut command)
}

/// Returns the names of the tests that only a full run has.
fn slow_tests() -> impl Iterator<Item = &'static str> {
    let lines = include_str!("slow_tests.txt").lines();
    lines.filter(|line| !line.is_empty() && !line.starts_with('#'))
}

/// Runs the examples in the documentation.
fn examples() -> Outcome {
    run_command(cargo().args(["test", "--workspace", "--features", FEATURES, "--doc"]))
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
fn clients(scope: &Scope) -> Outcome {
    let root = root();
    let mut command = cargo();
    command.current_dir(root.join(CLIENTS)).arg("test");
    command.env("PROTOC", root.join("target/protogen/debug/protogen"));
    command.env("QUORATE_BIN", root.join("target/debug/quorate"));
    if let Some(reference) = &scope.reference {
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
        fn good(_: &Scope) -> Outcome {
            RAN.fetch_add(1, Relaxed);
            Ok(())
        }
        let steps = [
            Step {
                name: "one",
                is_slow: false,
                run: good,
            },
            Step {
                name: "two",
                is_slow: false,
                run: |_| Err("broken".into()),
            },
            Step {
                name: "three",
                is_slow: false,
                run: good,
            },
        ];
        let error = run_steps(&steps, &Scope::default())
            .unwrap_err()
            .to_string();
        assert!(
            error.starts_with("FAILED in two after ") && error.ends_with(": broken"),
            "{error}"
        );
        assert_eq!(RAN.load(Relaxed), 1);
    }

    #[test]
    fn only_a_full_run_has_the_slow_steps() {
        let steps = [Step {
            name: "slow",
            is_slow: true,
            run: |_| Err("it ran".into()),
        }];
        assert!(run_steps(&steps, &Scope::default()).is_ok());
        let full = Scope {
            is_full: true,
            reference: None,
        };
        assert!(run_steps(&steps, &full).is_err());
    }
}
