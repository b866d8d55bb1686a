//! Runs the simulator from the command line: see `simulator --help`.
#![expect(
    clippy::print_stdout,
    clippy::print_stderr,
    clippy::disallowed_methods,
    reason = "a tool for the terminal, which measures itself and runs seeds on threads"
)]
mod arguments;
mod hang_detector;

use std::collections::BTreeSet;
use std::panic::{self, AssertUnwindSafe};
use std::process::ExitCode;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use arguments::{Arguments, HELP, parse};
use hang_detector::{RunningSeeds, SEED_CPU_TIME_MAX, cpu_time, thread_proc_dir};
use quorate_simulator::check::Violation;
use quorate_simulator::coverage::Coverage;
use quorate_simulator::plan::{Focus, HEALING_SEEDS_FROM, ShrinkOptions};
use quorate_simulator::{
    ARCHIVE_SEEDS_FROM, Canary, MISTAKE_SEEDS_FROM, MIXED_SEEDS_FROM, Report, RunResult, Trace,
    V2_SEEDS_FROM, print_line, run_canary_seed, run_seed, shrink,
};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    if args.iter().any(|a| a == "--help") {
        println!("{HELP}");
        return ExitCode::SUCCESS;
    }
    let asked = match parse(&args) {
        Ok(asked) => asked,
        Err(why) => {
            eprintln!("{why}");
            return ExitCode::from(2);
        }
    };
    let is_fine = match asked.seed {
        _ if asked.canary => {
            Canary::ALL
                .iter()
                .filter(|canary| !run_canary(**canary))
                .count()
                == 0
        }
        Some(seed) if asked.shrink => shrink_one(seed, &asked.narrow),
        Some(seed) => trace_one(seed, &asked),
        None => run_many(&asked),
    };
    if is_fine {
        ExitCode::SUCCESS
    } else {
        ExitCode::from(1)
    }
}

/// Runs a seed. A panic counts as a violation.
fn run_catching_panics(seed: u64, options: &ShrinkOptions, trace: Trace) -> Report {
    catch_panics(seed, || run_seed(seed, options, trace))
}

fn catch_panics(seed: u64, run: impl FnOnce() -> Report) -> Report {
    let result = panic::catch_unwind(AssertUnwindSafe(run));
    result.unwrap_or_else(|payload| {
        let text = payload
            .downcast_ref::<String>()
            .cloned()
            .or_else(|| payload.downcast_ref::<&str>().map(|s| (*s).to_owned()))
            .unwrap_or_default();
        Report::failed(seed, Violation::new("panic", text))
    })
}

/// Runs one seed, and prints its plan, trace and result. Returns true if it passed.
fn trace_one(seed: u64, arguments: &Arguments) -> bool {
    let trace = match (arguments.quiet, arguments.all) {
        (true, _) => Trace::Off,
        (false, true) => Trace::PrintAll,
        (false, false) => Trace::Print,
    };
    let plan = quorate_simulator::plan::Plan::draw(seed, &arguments.narrow);
    if seed < ARCHIVE_SEEDS_FROM
        || (HEALING_SEEDS_FROM..MISTAKE_SEEDS_FROM).contains(&seed)
        || Focus::of_seed(seed).is_some_and(Focus::has_plan)
    {
        print_line(&plan.describe().to_string());
    }
    let report = run_catching_panics(seed, &arguments.narrow, trace);
    print_line(&format!(
        "seed {seed}: {} events, {} entries, {} faults, {}.{:03} simulated s, digest {:016x}",
        report.events,
        report.committed,
        report.faults,
        report.simulated_ms / 1_000,
        report.simulated_ms % 1_000,
        report.digest
    ));
    print_result(&report, &arguments.narrow)
}

/// Prints a violation and the command that repeats the run. Returns true if there was none.
fn print_result(report: &Report, options: &ShrinkOptions) -> bool {
    let RunResult::Violated(violation) = &report.ended else {
        return true;
    };
    println!("seed {} FAILED: {violation}", report.seed);
    println!(
        "see it again: cargo xtask sim --seed {}{}",
        report.seed,
        flags(options)
    );
    false
}

/// Returns the command line flags that reproduce `options`, each after a space.
fn flags(options: &ShrinkOptions) -> String {
    let mut text = String::new();
    let mut add = |name: &str, value: Option<u64>| {
        if let Some(value) = value {
            text.push_str(&format!(" --{name} {value}"));
        }
    };
    add("faults", options.faults);
    add("operations", options.operations);
    add("members", options.members);
    add("length-ms", options.length_ms);
    if options.is_unasked {
        text.push_str(" --unasked");
    }
    if !options.without.is_empty() {
        let names: BTreeSet<_> = options.without.iter().map(|k| k.name()).collect();
        let names: Vec<_> = names.into_iter().collect();
        text.push_str(&format!(" --without {}", names.join(",")));
    }
    text
}

/// Prints the command for the smallest run of `seed` that fails in the same way. Returns true if the seed does not
/// fail.
fn shrink_one(seed: u64, narrow: &ShrinkOptions) -> bool {
    let run = |narrow: &ShrinkOptions| match run_catching_panics(seed, narrow, Trace::Off).ended {
        RunResult::Clean => None,
        RunResult::Violated(violation) => Some(violation.check),
    };
    panic::set_hook(Box::new(|_| {}));
    let Some(smallest) = shrink(narrow, run) else {
        println!("seed {seed} does not fail");
        return true;
    };
    println!("the smallest run that fails in the same way:");
    println!("cargo xtask sim --seed {seed}{}", flags(&smallest));
    false
}

/// Number of seeds within which each canary must be found.
const CANARY_SEEDS: u64 = 20;

/// Returns true if a planted bug is found within a few seeds. Each of these seeds must pass without the bug.
fn run_canary(canary: Canary) -> bool {
    panic::set_hook(Box::new(|_| {}));
    let first = canary.first_seed();
    for seed in first..first + CANARY_SEEDS {
        let truth = catch_panics(seed, || {
            run_canary_seed(seed, None, &ShrinkOptions::default())
        });
        if let RunResult::Violated(violation) = truth.ended {
            println!("canary: seed {seed} fails without a lie: {violation}");
            return false;
        }
        let lied = catch_panics(seed, || {
            run_canary_seed(seed, Some(canary), &ShrinkOptions::default())
        });
        if let RunResult::Violated(violation) = lied.ended {
            println!("canary: {canary}: found at seed {seed}: {violation}");
            let is_meant = canary.check().is_none_or(|check| check == violation.check);
            if !is_meant {
                println!("canary: {canary}: another check found it than should");
            }
            return is_meant;
        }
    }
    println!("canary: {canary}: not found in {CANARY_SEEDS} seeds: the checks see nothing");
    false
}

/// Order in which seeds are run.
#[derive(Clone, Copy)]
enum SeedOrder {
    /// Consecutive seeds, starting with this one.
    From(u64),
    /// Seeds of the two workloads, of healing, of mistakes and with a focus in alternation, each starting after this number.
    AlternatingAfter(u64),
}

impl SeedOrder {
    /// Returns the seed that runs after `done` others.
    fn seed(self, done: u64) -> u64 {
        match self {
            Self::From(first) => first.saturating_add(done),
            Self::AlternatingAfter(last) => {
                let number = last + done / 5;
                match done % 5 {
                    0 => 1 + number % (MIXED_SEEDS_FROM - 1),
                    1 => MIXED_SEEDS_FROM + 1 + number % (V2_SEEDS_FROM - MIXED_SEEDS_FROM - 1),
                    2 => {
                        HEALING_SEEDS_FROM
                            + 1
                            + number % (MISTAKE_SEEDS_FROM - HEALING_SEEDS_FROM - 1)
                    }
                    3 => MISTAKE_SEEDS_FROM + 1 + number,
                    _ => Focus::seed(number),
                }
            }
        }
    }
}

/// State shared by the threads that run seeds.
struct Shared {
    order: SeedOrder,
    done: AtomicU64,
    stop: AtomicBool,
    sum: Mutex<Totals>,
    running_seeds: RunningSeeds,
}

/// Interval between two checks for seeds that never end.
const HANG_CHECK_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Default)]
struct Totals {
    seeds: u64,
    failed: u64,
    simulated_ms: u64,
    events: u64,
    committed: u64,
    cpu_time: Duration,
    coverage: Coverage,
}

/// Runs many seeds on `--jobs` threads and prints the totals. Returns true if all passed and, with `--covered`, every
/// coverage counter was hit.
fn run_many(arguments: &Arguments) -> bool {
    let begun = Instant::now();
    let ends = arguments
        .minutes
        .map(|m| begun + Duration::from_secs(60 * m));
    let seeds = match ends {
        Some(_) => u64::MAX,
        None if arguments.until.is_empty() => arguments.seeds.unwrap_or(1_000),
        None => arguments.seeds.unwrap_or(u64::MAX),
    };
    let order = match arguments.first {
        Some(first) => SeedOrder::From(first),
        None if ends.is_some() => SeedOrder::AlternatingAfter(seed_from_clock()),
        None => SeedOrder::AlternatingAfter(0),
    };
    let shared = Shared {
        order,
        done: AtomicU64::new(0),
        stop: AtomicBool::new(false),
        sum: Mutex::default(),
        running_seeds: RunningSeeds::default(),
    };
    std::thread::scope(|scope| {
        let begin = |_| scope.spawn(|| run_worker(arguments, &shared, seeds, ends));
        let workers: Vec<_> = (0..arguments.jobs).map(begin).collect();
        while workers.iter().any(|worker| !worker.is_finished()) {
            std::thread::sleep(HANG_CHECK_INTERVAL);
            if let Some(seed) = shared.running_seeds.hung_seed(SEED_CPU_TIME_MAX) {
                println!("seed {seed} FAILED: it has no end");
                println!(
                    "see it again: cargo xtask sim --seed {seed}{}",
                    flags(&arguments.narrow)
                );
                std::process::exit(1);
            }
        }
    });
    let sum = shared
        .sum
        .into_inner()
        .unwrap_or_else(std::sync::PoisonError::into_inner);
    let is_quiet = arguments.quiet || !arguments.until.is_empty();
    print_totals(&sum, begun.elapsed(), is_quiet);
    let is_covered = !arguments.covered || report_missing_coverage(&sum.coverage);
    let unhit = sum.coverage.missing_of(&arguments.until);
    for name in &unhit {
        println!("FAILED: no seed hits {name:?}");
    }
    sum.failed == 0 && is_covered && unhit.is_empty()
}

/// Returns a number that differs in every run of the program.
fn seed_from_clock() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    let ns = since.unwrap_or_default().as_nanos() & 0xffff_ffff_ffff;
    u64::try_from(ns).unwrap_or(1)
}

/// Prints the names that were never counted. Returns true if there are none.
fn report_missing_coverage(coverage: &Coverage) -> bool {
    let missing = coverage.missing();
    for name in &missing {
        println!("FAILED: never {name}");
    }
    missing.is_empty()
}

/// Runs one seed after another until all threads together have begun `seeds`, the time `ends` has come, or a failure
/// stops the run.
fn run_worker(arguments: &Arguments, shared: &Shared, seeds: u64, ends: Option<Instant>) {
    let thread = thread_proc_dir();
    while !shared.stop.load(Ordering::Relaxed) && ends.is_none_or(|ends| Instant::now() < ends) {
        let done = shared.done.fetch_add(1, Ordering::Relaxed);
        if done >= seeds {
            return;
        }
        let seed = shared.order.seed(done);
        let begun = shared.running_seeds.begin(&thread, seed);
        let report = run_catching_panics(seed, &arguments.narrow, Trace::Off);
        let Ok(mut sum) = shared.sum.lock() else {
            return;
        };
        sum.cpu_time += cpu_time(&thread).saturating_sub(begun);
        sum.seeds += 1;
        sum.simulated_ms += report.simulated_ms;
        sum.events += report.events;
        sum.committed += report.committed;
        let sought = sum.coverage.missing_of(&arguments.until);
        sum.coverage.add(&report.coverage);
        if print_hits(&report, &sought) {
            shared.stop.store(true, Ordering::Relaxed);
        }
        if !print_result(&report, &arguments.narrow) {
            sum.failed += 1;
            if !arguments.keep_going {
                shared.stop.store(true, Ordering::Relaxed);
            }
        }
        if sum.seeds.is_multiple_of(500) {
            println!("{} seeds, {} failed", sum.seeds, sum.failed);
        }
    }
}

/// Prints the seed for each of the `sought` names that its run has hit. Returns true if that ends a search.
fn print_hits(report: &Report, sought: &[&'static str]) -> bool {
    let unhit = report.coverage.missing_of(sought);
    for name in sought.iter().filter(|name| !unhit.contains(name)) {
        println!("seed {} hits {name:?}", report.seed);
    }
    !sought.is_empty() && unhit.is_empty()
}

fn print_totals(sum: &Totals, took: Duration, quiet: bool) {
    if !quiet {
        for (name, count) in sum.coverage.sorted() {
            println!("{count:>10} {name}");
        }
        for name in sum.coverage.missing() {
            println!("     never {name}");
        }
    }
    let busy_ms = sum.cpu_time.as_millis().max(1);
    let hours = took.as_secs_f64().max(0.001) / 3_600.0;
    println!(
        "{} seeds, {} failed, {} s simulated, {} events, {} entries in {:.1} s: {} simulated seconds per CPU second, {:.0} seeds an hour",
        sum.seeds,
        sum.failed,
        sum.simulated_ms / 1_000,
        sum.events,
        sum.committed,
        took.as_secs_f64(),
        u128::from(sum.simulated_ms) / busy_ms,
        f64::from(u32::try_from(sum.seeds).unwrap_or(u32::MAX)) / hours,
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_line(line: &str) -> Result<Arguments, String> {
        let args: Vec<String> = line.split(' ').map(str::to_owned).collect();
        parse(&args)
    }

    #[test]
    fn seeds_alternate_between_workloads_or_are_consecutive() {
        let seeds = |order: SeedOrder| [0, 1, 5, 6].map(|done| order.seed(done));
        assert_eq!(
            SeedOrder::AlternatingAfter(0).seed(2),
            HEALING_SEEDS_FROM + 1
        );
        assert_eq!(
            seeds(SeedOrder::AlternatingAfter(0)),
            [1, 1_000_001, 2, 1_000_002]
        );
        assert_eq!(seeds(SeedOrder::From(7)), [7, 8, 12, 13]);
        let late = seeds(SeedOrder::AlternatingAfter(MIXED_SEEDS_FROM - 2));
        assert_eq!(late, [999_999, 1_999_999, 1, 2_000_000]);
        let [_, mixed, ..] = seeds(SeedOrder::AlternatingAfter(1 << 47));
        assert!((MIXED_SEEDS_FROM..V2_SEEDS_FROM).contains(&mixed));
    }

    #[test]
    fn shrink_needs_a_seed() {
        assert!(parse_line("shrink").is_err());
        assert!(parse_line("shrink --faults 3").is_err());
        assert!(parse_line("shrink --seed 3").is_ok_and(|arguments| arguments.shrink));
    }

    #[test]
    fn search_ends_with_the_seed_that_hits_the_last_name() {
        let until = |name: &str| parse(&["--until".to_owned(), name.to_owned()]);
        assert!(until("no such name").is_err());
        let sought = until("power lost").unwrap().until;
        let mut report = Report::failed(1, Violation::new("any", ""));
        assert!(!print_hits(&report, &sought));
        report.coverage.hit("power lost");
        assert!(print_hits(&report, &sought));
        assert!(!print_hits(&report, &["power lost", "process killed"]));
        assert!(!print_hits(&report, &[]));
    }

    #[test]
    fn missing_coverage_is_reported() {
        let mut coverage = Coverage::default();
        assert!(!report_missing_coverage(&coverage));
        for name in quorate_simulator::coverage::NAMES {
            coverage.hit(name);
        }
        assert!(report_missing_coverage(&coverage));
    }
}
