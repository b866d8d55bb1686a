//! Runs the steps of continuous integration.
//!
//! The first tests are those of a plain `cargo test`. All tests then run with their whole loops, each in its own process. Those of the
//! product crates that mostly wait reuse the unoptimized build. The others, and the programs that they start, have the profile `ci`.
//!
//! After the build, two queues of steps run side by side. Tests with real processes mostly wait for timers, and fail if they get no
//! processor in time. So the steps that only compute run with the lowest priority, and take what those leave.

use std::error::Error;
use std::path::PathBuf;
use std::process::Command;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread;
use std::time::Instant;

use crate::optional::LeftOut;
use crate::reference::Reference;
use crate::test_programs::{self, Test};
use crate::test_runner::Runner;
use crate::workspace::{cargo, root, run_command, target_dir};
use crate::{
    Outcome, book, build_server, dependencies, features, layers, optional, promises, sim, tidy,
    upgrade,
};

/// Manifest of the code generator. It is outside of the workspace.
const PROTOGEN: &str = "xtask/protogen/Cargo.toml";

/// Cargo's profile with some optimization.
pub(crate) const PROFILE: &str = "ci";

/// Highest nice value.
const NICE_MAX: i32 = 19;

/// Ignored tests that do not need etcd. Other commands run them.
const TESTS_OF_OTHER_COMMANDS: [&str; 8] = [
    optional::S3_TESTS,
    optional::S3_CONTRACT_TEST,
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
    /// True if the caller has run `cargo test`.
    is_rest: bool,
    runner: Runner,
    /// Result of the build.
    tests: OnceLock<Vec<Test>>,
    /// True once a step has failed. No further one begins then.
    has_failed: AtomicBool,
}

impl Scope {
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
        match test.is_ignored {
            true => self.runner.reference.is_some() && !test.matches(&TESTS_OF_OTHER_COMMANDS),
            false => self.is_full || slow_tests().all(|name| name != test.name),
        }
    }
}

/// Steps before the two queues.
const FIRST: &[Step] = &[
    step("tidy", |_| tidy::run(&[])),
    step("layers", |_| layers::run(&[])),
    step("features", |_| features::run(&[])),
    step("fmt", |_| fmt()),
    step("book", |_| book::run(&[])),
    step("cargo test", |scope| match scope.is_rest {
        true => Err(LeftOut("--rest is set".to_owned()).into()),
        false => run_command(cargo().arg("test")),
    }),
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
        optional::with("QUORATE_MINIO", |_| {
            scope.run_ignored(&[optional::S3_TESTS, optional::S3_CONTRACT_TEST])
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
    step("monitoring", |_| optional::monitoring()),
];

/// Steps whose result does not depend on their speed.
const COMPUTING: &[Step] = &[
    step("clippy", |_| clippy()),
    step("scripts", |_| optional::scripts()),
    step("tests without timers", |scope| {
        scope.run_tests(|test| test.only_computes() && scope.includes(test))
    }),
    step("fuzz smoke", |scope| scope.run_ignored(&[FUZZ_SMOKE_TEST])),
    step("sim", |_| sim::smoke()),
    slow("proxy alone", |_| proxy_alone()),
    slow("package", |_| package()),
    slow("doc", |_| doc()),
    slow("protogen", |_| protogen()),
    slow("dependencies", |_| dependencies::check()),
    slow("promises", |_| promises::run(&[])),
];

/// Steps after the two queues. They build, and then depend on timers.
const LAST: &[Step] = &[slow("server without features", |_| {
    server_without_features()
})];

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

/// Returns the path of a program that the build has made.
pub(crate) fn program(name: &str) -> Result<PathBuf, Box<dyn Error>> {
    Ok(target_dir()?.join(PROFILE).join(name))
}

/// Runs the steps: with `--full` also the slow ones, and with `--reference DIR` all of them and the tests that need etcd. `--rest`
/// leaves out `cargo test`.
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
    scope.runner.report()?;
    results.extend(timed?);
    results.extend(computing.map_err(|_| "a step has panicked")??);
    results.extend(run_queue(LAST, &scope)?);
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

fn clippy() -> Outcome {
    run_command(cargo().args([
        "clippy",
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

fn build(scope: &Scope) -> Outcome {
    let waiting = test_programs::waiting_crates()?;
    let mut tests = test_programs::build(&["test", "--no-run"])?;
    tests.retain(|test| waiting.iter().any(|folder| test.dir.ends_with(folder)));
    build_server(PROFILE)?;
    let excluded = Vec::from_iter(
        waiting
            .iter()
            .map(|folder| format!("--exclude=quorate-{folder}")),
    );
    let mut args = vec!["build", "--profile", PROFILE, "--bins", "--tests"];
    args.extend(["--features", features(), "--workspace"]);
    args.push("--features=quorate-integration-tests/optimized,quorate-benches/optimized");
    args.extend(excluded.iter().map(String::as_str));
    tests.extend(test_programs::build(&args)?);
    tests.sort();
    scope.tests.get_or_init(|| tests);
    Ok(())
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
    run_command(cargo().args(args).arg(dir).args(["--", "check"]))
}

/// Packages all crates together, as for publishing. Each must have the licence.
fn package() -> Outcome {
    let mut names = Vec::new();
    for folder in test_programs::crate_folders()? {
        let path = root().join("crates").join(&folder);
        if !path.join("LICENSE").is_file() {
            return Err(format!("{} has no link to LICENSE", path.display()).into());
        }
        names.push(format!("--package=quorate-{folder}"));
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
