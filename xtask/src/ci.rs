//! Runs the steps of continuous integration.
//!
//! Everything is built once, with the settings of the profile `ci`, and each test runs once, with its whole loops. `cargo test` has the
//! tests of the product's crates, and comes last. The other steps run each of their tests in its own process.
//!
//! After the build of the programs, two queues of steps run side by side. Tests with real processes mostly wait for timers, and fail
//! if they get no processor in time. So the steps that only compute run with the lowest priority, and take what those leave.

use std::error::Error;
use std::path::PathBuf;
use std::process::Command;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Instant;
use std::{env, thread};

use crate::optional::LeftOut;
use crate::reference::Reference;
use crate::test_programs::{self, Test};
use crate::test_runner::{Runner, TEST_THREADS, waiting_jobs};
use crate::workspace::{cargo, run_command, target_dir};
use crate::{
    Outcome, book, build_server, dependencies, features, layers, optional, sim, tidy, upgrade,
};

/// Manifest of the code generator. It is outside of the workspace.
const PROTOGEN: &str = "xtask/protogen/Cargo.toml";

/// Cargo's profile with some optimization.
pub(crate) const PROFILE: &str = "ci";

/// Variable that gives `cargo test` the settings of a profile. Cargo refuses it in another workspace, which lacks that profile.
pub(crate) const TEST_PROFILE_VARIABLE: &str = "CARGO_PROFILE_TEST_INHERITS";

/// Variables with which a plain `cargo test` has the settings of [`PROFILE`] and the whole loops. `.ci/run` sets them.
const TEST_VARIABLES: [(&str, &str); 2] =
    [(TEST_PROFILE_VARIABLE, PROFILE), (test_size::VARIABLE, "1")];

/// Highest nice value.
const NICE_MAX: i32 = 19;

/// Ignored tests that do not need etcd. Other commands run them.
const TESTS_OF_OTHER_COMMANDS: [&str; 8] = [
    crate::kubernetes::TESTS,
    optional::S3_TESTS,
    optional::BROWSER_TESTS,
    optional::REVERSE_PROXY_TESTS,
    upgrade::TESTS,
    "all_bit_flips_in_fixed_log_are_detected_or_harmless",
    FUZZ_SMOKE_TEST,
    WHOLE_LOOPS_TEST,
];

/// Fails unless the tests are told to run their whole loops.
const WHOLE_LOOPS_TEST: &str = "tests::loops_are_whole";

/// Runs each seeded fuzz target for a short time, and the canary, which must fail.
const FUZZ_SMOKE_TEST: &str = "tests::short_run_of_all_targets";

/// A step with its name.
struct Step {
    name: &'static str,
    /// True if only a full run has it.
    is_slow: bool,
    run: fn(&Scope) -> Outcome,
}

const fn step(name: &'static str, run: fn(&Scope) -> Outcome) -> Step {
    Step {
        name,
        is_slow: false,
        run,
    }
}

const fn slow(name: &'static str, run: fn(&Scope) -> Outcome) -> Step {
    Step {
        name,
        is_slow: true,
        run,
    }
}

/// Extent and progress of a run.
#[derive(Default)]
struct Scope {
    /// True if it includes what is slow and rarely breaks.
    is_full: bool,
    /// True if the caller runs `cargo test` afterwards, with [`TEST_VARIABLES`].
    is_rest: bool,
    runner: Runner,
    /// Tests that `cargo test` does not build.
    tests: OnceLock<Vec<Test>>,
    /// Tests of the product's crates that `cargo test` builds and ignores.
    ignored_crate_tests: OnceLock<Vec<Test>>,
    /// True once a step has failed. No further one begins then.
    has_failed: AtomicBool,
}

impl Scope {
    /// Returns the profile of the build. With `--rest` it is that of `cargo test`, which then finds its build done.
    fn profile(&self) -> &'static str {
        if self.is_rest { "test" } else { PROFILE }
    }

    /// Returns the path of a program that the build has made.
    fn program(&self, name: &str) -> Result<PathBuf, Box<dyn Error>> {
        let dir = if self.is_rest { "debug" } else { PROFILE };
        Ok(target_dir()?.join(dir).join(name))
    }

    /// Runs the wanted tests among those that are built.
    fn run_tests(&self, is_wanted: impl Fn(&Test) -> bool) -> Outcome {
        let tests = self.tests.get().expect("the build comes before the tests");
        self.runner
            .run(&Vec::from_iter(tests.iter().filter(|test| is_wanted(test))))
    }

    fn run_ignored(&self, filters: &[&str]) -> Outcome {
        self.run_tests(|test| test.is_ignored && test.matches(filters))
    }

    /// Returns true if a test belongs to this run, and has no step of its own.
    fn includes(&self, test: &Test) -> bool {
        if slow_tests().any(|name| name == test.name) {
            return self.is_full;
        }
        if test.name.contains(optional::S3_CONTRACT_TEST) {
            return env::var_os(optional::S3_VARIABLE).is_some();
        }
        !test.is_ignored
            || (self.runner.reference.is_some() && !test.matches(&TESTS_OF_OTHER_COMMANDS))
    }
}

/// Steps before the two queues.
const FIRST: &[Step] = &[
    step("tidy", |_| tidy::run(&[])),
    step("layers", |_| layers::run(&[])),
    step("features", |_| features::run(&[])),
    step("fmt", |_| fmt()),
    step("book", |_| book::run(&[])),
    step("build", build),
    step("whole loops", |scope| {
        scope.run_ignored(&[WHOLE_LOOPS_TEST])
    }),
];

/// Steps that depend on timers.
const TIMED: &[Step] = &[
    step("tests with timers", |scope| {
        scope.run_tests(|test| !test.only_computes() && scope.includes(test))
    }),
    step("s3", |scope| {
        optional::with(optional::S3_VARIABLE, |_| {
            scope.run_ignored(&[optional::S3_TESTS])
        })
    }),
    step("reverse proxies", |scope| {
        optional::with("QUORATE_REVERSE_PROXIES", |_| {
            scope.run_ignored(&[optional::REVERSE_PROXY_TESTS])
        })
    }),
    step("browser", |scope| {
        optional::with("QUORATE_CHROMIUM", |_| {
            scope.run_ignored(&[optional::BROWSER_TESTS])
        })
    }),
    step("monitoring", |scope| {
        optional::monitoring(&scope.program("quorate")?)
    }),
];

/// Steps whose result does not depend on their speed.
const COMPUTING: &[Step] = &[
    step("build of cargo test", build_crate_tests),
    step("clippy", clippy),
    step("scripts", |_| optional::scripts()),
    step("tests without timers", |scope| {
        scope.run_tests(|test| test.only_computes() && scope.includes(test))
    }),
    step("fuzz smoke", |scope| scope.run_ignored(&[FUZZ_SMOKE_TEST])),
    step("sim", |scope| sim::smoke(&scope.program("simulator")?)),
    slow("proxy alone", |_| proxy_alone()),
    slow("package", |_| package()),
    slow("doc", |_| doc()),
    slow("protogen", |_| protogen()),
    slow("dependencies", |_| dependencies::check()),
];

/// Steps after the two queues. They depend on a build, and then on timers.
const LAST: &[Step] = &[
    step("ignored tests of the crates", ignored_crate_tests),
    slow("server without features", |_| server_without_features()),
    step("cargo test", cargo_test),
];

/// Returns the features that build the programs for packages and for fuzzing, and all that needs `protoc` if that is there.
pub(crate) fn features() -> &'static str {
    match has_protoc() {
        true => {
            "xtask/dist,xtask/fuzz,quorate-examples/etcd-client,quorate-third-party-tests/etcd-client"
        }
        false => "xtask/dist,xtask/fuzz",
    }
}

fn has_protoc() -> bool {
    Command::new("protoc").arg("--version").output().is_ok()
}

/// Runs the steps: with `--full` also the slow ones, and with `--reference DIR` all of them and the tests that need etcd. `--rest`
/// leaves the last step, `cargo test`, to the caller.
pub(crate) fn run(args: &[String]) -> Outcome {
    let (rest, args): (Vec<_>, Vec<_>) = args
        .iter()
        .map(String::as_str)
        .partition(|arg| *arg == "--rest");
    let reference = match args[..] {
        [] | ["--full"] => None,
        ["--reference", dir] | ["--full", "--reference", dir] | ["--reference", dir, "--full"] => {
            Some(Reference::in_dir(dir.as_ref())?)
        }
        _ => return Err("usage: cargo xtask ci [--rest] [--full] [--reference DIR]".into()),
    };
    let scope = Scope {
        is_full: !args.is_empty(),
        is_rest: !rest.is_empty(),
        runner: Runner::new(reference, true),
        ..Scope::default()
    };
    let is_set = |(name, value): (&str, &str)| env::var(name).is_ok_and(|found| found == value);
    if scope.is_rest && !TEST_VARIABLES.into_iter().all(is_set) {
        return Err(format!("--rest needs these variables: {TEST_VARIABLES:?}").into());
    }
    let begun = Instant::now();
    let mut results = run_queue(FIRST, &scope)?;
    let (timed, computing) = thread::scope(|threads| {
        let computing = threads.spawn(|| {
            // Linux has a value for each thread, which the processes that it starts inherit.
            rustix::process::setpriority_process(None, NICE_MAX).map_err(|e| e.to_string())?;
            run_queue(COMPUTING, &scope)
        });
        (run_queue(TIMED, &scope), computing.join())
    });
    let last = run_queue(LAST, &scope);
    scope.runner.report()?;
    results.extend(timed?);
    results.extend(computing.map_err(|_| "a step has panicked")??);
    results.extend(last?);
    println!("{}", results.join("\n"));
    if !has_protoc() {
        println!("ci: LEFT OUT the examples and tests with etcd-client: protoc is not on PATH");
    }
    if !scope.is_full {
        println!("ci: LEFT OUT the slow steps and tests: --full runs them");
    }
    if scope.runner.reference.is_none() {
        println!("ci: LEFT OUT the tests with a real etcd: --reference runs them");
    }
    println!("ci: passed in {:.0} s", begun.elapsed().as_secs_f64());
    Ok(())
}

/// Runs steps in order, until one fails here or in the other queue. Returns a line for each.
fn run_queue(steps: &[Step], scope: &Scope) -> Result<Vec<String>, String> {
    let steps = steps.iter().filter(|step| scope.is_full || !step.is_slow);
    let mut results = Vec::new();
    for Step { name, run, .. } in steps.take_while(|_| !scope.has_failed.load(Relaxed)) {
        println!("ci: {name}");
        let begun = Instant::now();
        let outcome = run(scope);
        let seconds = begun.elapsed().as_secs_f64();
        results.push(match outcome {
            Ok(()) => format!("ci: {name} passed in {seconds:.0} s"),
            Err(error) if error.is::<LeftOut>() => format!("ci: LEFT OUT in {name}: {error}"),
            Err(error) => {
                scope.has_failed.store(true, Relaxed);
                return Err(format!("FAILED in {name} after {seconds:.0} s: {error}"));
            }
        });
    }
    Ok(results)
}

fn fmt() -> Outcome {
    run_command(cargo().args(["fmt", "--all", "--check"]))?;
    run_command(cargo().args(["fmt", "--manifest-path", PROTOGEN, "--check"]))
}

/// Lints all code. With the profile of the build, it reuses the macros and the results of the build scripts.
fn clippy(scope: &Scope) -> Outcome {
    run_command(cargo().args([
        "clippy",
        "--profile",
        scope.profile(),
        "--workspace",
        "--features",
        features(),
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

/// Lints and tests the server without its features, which any build of the whole workspace turns on. It has a target directory of its own,
/// so that the program of the other tests stays.
fn server_without_features() -> Outcome {
    let dir = target_dir()?.join("no-features");
    let bare = [
        "--package=quorate-server",
        "--no-default-features",
        &format!("--target-dir={}", dir.display()),
    ];
    run_command(
        cargo()
            .arg("clippy")
            .args(bare)
            .args(["--", "-D", "warnings"]),
    )?;
    run_command(
        cargo()
            .arg("test")
            .args(bare)
            .args(["--test=it", "features::"]),
    )
}

/// Builds the programs, and the tests outside of the product's crates.
fn build(scope: &Scope) -> Outcome {
    build_server(scope.profile())?;
    let crates = test_programs::crate_folders()?;
    let excluded = Vec::from_iter(
        crates
            .iter()
            .map(|folder| format!("--exclude={}", test_programs::package_name(folder))),
    );
    let mut args = vec!["build", "--profile", scope.profile(), "--bins", "--tests"];
    args.extend(["--features", features(), "--workspace"]);
    args.push("--features=quorate-integration-tests/optimized,quorate-benches/optimized");
    args.extend(excluded.iter().map(String::as_str));
    let tests = test_programs::build(&args)?;
    scope.tests.get_or_init(|| tests);
    Ok(())
}

fn build_crate_tests(scope: &Scope) -> Outcome {
    let mut tests = test_programs::build(&["test", "--no-run", "--profile", scope.profile()])?;
    tests.retain(|test| test.is_ignored);
    scope.ignored_crate_tests.get_or_init(|| tests);
    Ok(())
}

/// Runs the tests of the product's crates that are slow or need another program, as far as they belong to this run.
fn ignored_crate_tests(scope: &Scope) -> Outcome {
    let built = scope.ignored_crate_tests.get().into_iter().flatten();
    let tests = Vec::from_iter(built.filter(|test| scope.includes(test)));
    if tests.is_empty() {
        return Err(LeftOut("each needs --full, --reference or an S3 server".to_owned()).into());
    }
    scope.runner.run(&tests)
}

fn cargo_test(scope: &Scope) -> Outcome {
    if scope.is_rest {
        return Err(LeftOut("--rest is set".to_owned()).into());
    }
    let mut command = cargo();
    command.args(["test", "--profile", PROFILE]);
    command.env(test_size::VARIABLE, "1");
    command.env(TEST_THREADS, waiting_jobs().to_string());
    if let Some(reference) = &scope.runner.reference {
        reference.pass_to(&mut command);
    }
    run_command(&mut command)
}

/// Returns the names of the tests that only a full run has.
fn slow_tests() -> impl Iterator<Item = &'static str> {
    let lines = include_str!("slow_tests.txt").lines();
    lines.filter(|line| !line.is_empty() && !line.starts_with('#'))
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
    ];
    let dir = target_dir()?.join("protogen");
    let mut command = cargo();
    command.env_remove(TEST_PROFILE_VARIABLE);
    run_command(command.args(args).arg(dir).args(["--", "check"]))
}

/// Packages all crates together, as for publishing. Each must have the licence.
fn package() -> Outcome {
    let mut names = Vec::new();
    for path in test_programs::crate_folders()? {
        if !path.join("LICENSE").is_file() {
            return Err(format!("{} has no link to LICENSE", path.display()).into());
        }
        names.push(format!("--package={}", test_programs::package_name(&path)));
    }
    let package = |offline: bool| {
        let mut command = cargo();
        command.args(["package", "--quiet", "--no-verify", "--allow-dirty"]);
        command.args(&names);
        command.args(offline.then_some("--offline"));
        run_command(&mut command)
    };
    // The registry data is mostly cached. Only a machine that has never packaged needs the network.
    package(true).or_else(|_| package(false))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_step_is_reported_and_stops_both_queues() {
        let never = || step("never", |_| panic!("it ran"));
        let steps = [
            step("one", |_| Ok(())),
            step("two", |_| Err("broken".into())),
            never(),
        ];
        let scope = Scope::default();
        let error = run_queue(&steps, &scope).unwrap_err();
        assert!(error.starts_with("FAILED in two after "), "{error}");
        assert!(error.ends_with(" s: broken"), "{error}");
        assert_eq!(run_queue(&[never()], &scope), Ok(Vec::new()));
    }

    #[test]
    fn step_without_its_program_passes_and_says_so() {
        let steps = [step("one", |_| {
            Err(LeftOut("X is not set".to_owned()).into())
        })];
        let results = run_queue(&steps, &Scope::default()).unwrap();
        assert_eq!(results, ["ci: LEFT OUT in one: X is not set"]);
    }

    #[test]
    fn only_a_full_run_has_the_slow_steps() {
        let steps = [slow("slow", |_| Err("it ran".into()))];
        assert!(run_queue(&steps, &Scope::default()).is_ok());
        let full = Scope {
            is_full: true,
            ..Scope::default()
        };
        assert!(run_queue(&steps, &full).is_err());
    }
}
