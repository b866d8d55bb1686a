//! Runs each test in its own process, several at once, and records its duration. A failed test is never retried.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::mpsc::{RecvTimeoutError, sync_channel};
use std::sync::{Mutex, MutexGuard};
use std::time::{Duration, Instant};
use std::{env, fs, thread};

use crate::Outcome;
use crate::reference::Reference;
use crate::test_programs::Test;
use crate::workspace::target_dir;

/// Variable that tells a test that others run beside it. An exclusive test then exits with [`EXIT_EXCLUSIVE`] before it begins.
/// Source: `integration-tests/tests/it/machine.rs`.
const SHARED_MACHINE: &str = "QUORATE_SHARED_MACHINE";
const EXIT_EXCLUSIVE: i32 = 75;

/// Variable with the number of tests that run at once.
pub(crate) const TEST_THREADS: &str = "RUST_TEST_THREADS";
/// Smallest number of tests with timers that run at once. They mostly wait.
const WAITING_TESTS_MIN: usize = 8;

/// Time after which a running test is named, because it may hang.
const SLOW_TIME: Duration = Duration::from_secs(60);

/// Test that takes so long that it must begin first, or the run would end with it alone.
const LONGEST_TEST: &str = "no_json_body_takes_much_more_memory_than_its_size";
/// Number of slowest tests that a report prints.
const SLOWEST_TESTS: usize = 10;

/// File with the durations of the last run.
const TIMES_FILE: &str = "test-times.txt";

/// Runner of tests, with the results so far.
#[derive(Default)]
pub(crate) struct Runner {
    /// Programs of etcd for the tests.
    pub(crate) reference: Option<Reference>,
    /// True if the exhaustive loops of the tests run whole.
    is_exhaustive: bool,
    results: Mutex<Results>,
}

#[derive(Default)]
struct Results {
    times: Vec<(Duration, String)>,
    /// Parts that tests have skipped.
    skipped: BTreeSet<String>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Status {
    Passed,
    Failed,
    /// The test has not begun, because it must run alone.
    Deferred,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Machine {
    Shared,
    Exclusive,
}

pub(crate) fn processors() -> usize {
    thread::available_parallelism().map_or(1, usize::from)
}

impl Runner {
    pub(crate) fn new(reference: Option<Reference>, is_exhaustive: bool) -> Self {
        Self {
            reference,
            is_exhaustive,
            results: Mutex::default(),
        }
    }

    /// Runs the tests side by side, and then the exclusive ones in turn. A failure does not stop the rest.
    pub(crate) fn run(&self, tests: &[&Test]) -> Outcome {
        if tests.is_empty() {
            return Err("no test matches".into());
        }
        let mut tests = tests.to_vec();
        tests.sort_by_key(|test| !test.matches(&[LONGEST_TEST]));
        let mut failed = Vec::new();
        for (test, mut status) in self.run_shared(&tests) {
            if status == Status::Deferred {
                status = self.run_one(test, Machine::Exclusive);
            }
            if status != Status::Passed {
                failed.push(test.to_string());
            }
        }
        if failed.is_empty() {
            println!("{} tests passed", tests.len());
            return Ok(());
        }
        failed.sort();
        let count = failed.len();
        let names = failed.join("\n  ");
        Err(format!("{count} of {} tests failed\n  {names}", tests.len()).into())
    }

    /// Prints the parts that tests have skipped and the slowest tests, and stores the durations, longest first.
    pub(crate) fn report(&self) -> Outcome {
        let mut results = self.results();
        for part in &results.skipped {
            println!("LEFT OUT in tests: {part}");
        }
        results.times.sort_by_key(|(time, _)| Reverse(*time));
        let lines = Vec::from_iter(results.times.iter().map(|(_, line)| line.as_str()));
        if lines.len() > SLOWEST_TESTS {
            print!("slowest tests:\n{}", lines[..SLOWEST_TESTS].concat());
        }
        let dir = target_dir()?;
        fs::create_dir_all(&dir)?;
        Ok(fs::write(dir.join(TIMES_FILE), lines.concat())?)
    }

    fn run_shared<'a>(&self, tests: &[&'a Test]) -> Vec<(&'a Test, Status)> {
        let next = AtomicUsize::new(0);
        let work = || {
            let own = std::iter::from_fn(|| tests.get(next.fetch_add(1, Relaxed)));
            Vec::from_iter(own.map(|test| (*test, self.run_one(test, Machine::Shared))))
        };
        thread::scope(|threads| {
            let workers = Vec::from_iter((0..jobs(tests)).map(|_| threads.spawn(work)));
            let results = workers.into_iter().map(|worker| worker.join());
            results
                .flat_map(|result| result.expect("a worker does not panic"))
                .collect()
        })
    }

    fn run_one(&self, test: &Test, machine: Machine) -> Status {
        let mut command = test.command();
        if let Some(reference) = &self.reference {
            reference.pass_to(&mut command);
        }
        if self.is_exhaustive {
            command.env(test_size::VARIABLE, "1");
        }
        match machine {
            Machine::Shared => command.env(SHARED_MACHINE, "1"),
            Machine::Exclusive => command.env_remove(SHARED_MACHINE),
        };
        let begun = Instant::now();
        let output = match report_if_slow(test, || command.output()) {
            Ok(output) => output,
            Err(error) => {
                println!("FAILED {test}: {error}");
                return Status::Failed;
            }
        };
        if machine == Machine::Shared && output.status.code() == Some(EXIT_EXCLUSIVE) {
            return Status::Deferred;
        }
        let time = begun.elapsed();
        let line = format!("{:7.2} s {test}\n", time.as_secs_f64());
        let [stdout, stderr] =
            [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
        let mut results = self.results();
        results.skipped.extend(skipped_parts(&stderr));
        results.times.push((time, line));
        // A test program also succeeds if it has no such test, for example after a rebuild.
        if output.status.success() && stdout.contains("ok. 1 passed") {
            println!("test {} ... ok", test.name);
            return Status::Passed;
        }
        println!("test {test} ... FAILED ({}){stdout}{stderr}", output.status);
        Status::Failed
    }

    fn results(&self) -> MutexGuard<'_, Results> {
        self.results.lock().expect("no thread panics with it")
    }
}

/// Prints the name of a test after each [`SLOW_TIME`], until `run` returns.
fn report_if_slow<T>(test: &Test, run: impl FnOnce() -> T) -> T {
    thread::scope(|threads| {
        let (_running, ended) = sync_channel::<()>(0);
        threads.spawn(move || {
            while ended.recv_timeout(SLOW_TIME) == Err(RecvTimeoutError::Timeout) {
                println!("test {test} is still running");
            }
        });
        run()
    })
}

/// Returns the number of tests that run at once.
fn jobs(tests: &[&Test]) -> usize {
    match tests.iter().all(|test| test.only_computes()) {
        true => requested_jobs().unwrap_or_else(processors),
        false => waiting_jobs(),
    }
}

/// Returns the number of tests with timers that run at once.
pub(crate) fn waiting_jobs() -> usize {
    requested_jobs().unwrap_or_else(|| processors().max(WAITING_TESTS_MIN))
}

fn requested_jobs() -> Option<usize> {
    let count = env::var(TEST_THREADS).ok()?.parse().ok()?;
    (count > 0).then_some(count)
}

/// Returns the parts that lines of the form `TEST: skipped PART` name.
fn skipped_parts(output: &str) -> impl Iterator<Item = String> {
    let lines = output
        .lines()
        .filter_map(|line| line.split_once(": skipped "));
    lines.map(|(_, part)| part.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exclusive_test_runs_last_and_a_failed_one_runs_once() {
        let dir = env::temp_dir().join(format!("quorate-runner-{}", std::process::id()));
        fs::create_dir_all(&dir).unwrap();
        let scripts = [
            (
                "alone",
                "[ -z $QUORATE_SHARED_MACHINE ] || exit 75; echo alone >>log",
            ),
            ("broken", "echo broken >>log; exit 1"),
            ("absent", "echo ok. 0 passed; exit 0"),
            ("partial", "echo 'partial: skipped a part' >&2"),
        ];
        let tests = scripts.map(|(name, script)| {
            fs::write(dir.join(name), format!("{script}; echo ok. 1 passed")).unwrap();
            Test {
                dir: dir.clone(),
                name: name.to_owned(),
                program: "sh".into(),
                is_ignored: false,
            }
        });
        let runner = Runner::default();
        let error = runner.run(&tests.each_ref()).unwrap_err();
        assert_eq!(
            error.to_string(),
            format!("2 of 4 tests failed\n  {}\n  {}", tests[2], tests[1])
        );
        assert_eq!(
            fs::read_to_string(dir.join("log")).unwrap(),
            "broken\nalone\n"
        );
        assert_eq!(runner.results().times.len(), 4);
        assert!(runner.results().skipped.contains("a part"));
        fs::remove_dir_all(dir).unwrap();
    }

    #[test]
    fn empty_selection_fails() {
        assert!(Runner::default().run(&[]).is_err());
    }
}
