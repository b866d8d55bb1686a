//! Runs clusters under load with faults and checks the results of the clients. The usage is below.

use std::process::ExitCode;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use quorate_integration_tests::checker::Corruption;
use quorate_integration_tests::cluster::{
    ChaosOptions, DirectoryLoss, DrawnOptions, Programs, SCENARIOS, Scenario, chaos, overload,
    run_drawn,
};
use quorate_integration_tests::program::{exit_code, parse_binaries, print_line, seed_from_clock};
use quorate_integration_tests::{Binary, Failure, Outcome, catch_interrupt};

const USAGE: &str = "usage: chaos [--minutes N] [--seed S]
       chaos [--minutes N] [--seed S] --scenario NAME|all [--members N] [--binaries PATH,PATH,..] [--seconds N] [--lie NAME]
       chaos [--minutes N] [--seed S] --overload N

With no other options than the first two, each run draws its settings, faults and procedures from its seed.

  --minutes   how long runs begin, ten unless said; 0 is one drawn run
  --seed      what the first run is made of
  --scenario  scripted faults: this scenario, or all in rotation
  --members   members of a cluster, three unless said
  --binaries  programs of the members, in turn: Quorate's unless said, or any that take etcd's flags
  --seconds   how long the faults of one scenario go on, fifteen unless said
  --lie       makes the recording wrong, to see that the checker notices
  --overload  so many times the writes that a cluster can do, with kills";

struct Arguments {
    options: ChaosOptions,
    only: Option<&'static Scenario>,
    /// True if no option asks for scripted faults.
    is_drawn: bool,
    minutes: f64,
    /// Multiple of the possible writes that is offered, in place of the scenarios.
    overload: Option<u32>,
    /// Arguments that reproduce the run, except seed and scenario.
    rest: String,
}

fn main() -> ExitCode {
    exit_code(arguments().and_then(|arguments| run(&arguments)))
}

fn run(arguments: &Arguments) -> Outcome {
    let options = &arguments.options;
    print_line(&format!(
        "{} members, seed {}, {} minutes",
        options.members, options.seed, arguments.minutes
    ));
    let mut runs = 0;
    let mut writes = 0;
    let total = Duration::from_secs_f64(arguments.minutes * 60.0);
    if arguments.is_drawn {
        return run_drawn_clusters(options.seed, total);
    }
    if let Some(times) = arguments.overload {
        return run_overloads(options, times, total);
    }
    let outcome = chaos(options, arguments.only, total, |told| match told {
        Ok(report) => {
            runs += 1;
            writes += report.verdict.acknowledged;
            print_line(&report.to_string());
        }
        Err(skipped) => print_line(&skipped),
    });
    match outcome {
        Ok(()) => {
            print_line(&format!(
                "clean: {runs} clusters, {writes} acknowledged writes, all found"
            ));
            Ok(())
        }
        Err(broken) => Err(broken.failure.during(&format!(
            "FAILED, again with:\n  cargo xtask chaos --scenario {} --seed {} {}\n",
            broken.scenario, broken.seed, arguments.rest
        ))),
    }
}

/// Draws one run after the other, until the time is over. It goes on after a run with findings.
fn run_drawn_clusters(first_seed: u64, total: Duration) -> Outcome {
    let begun = Instant::now();
    let programs = Programs::of_environment()?;
    for missing in programs.missing() {
        print_line(&format!("left out: the settings that need {missing}"));
    }
    if let Some(reason) = DirectoryLoss::Overmounted.missing_requirement() {
        print_line(&format!("left out: overmounted directories: {reason}"));
    }
    let interrupt = catch_interrupt()?;
    let mut runs = 0;
    let mut writes = 0;
    let mut failed = Vec::new();
    for seed in first_seed.. {
        let options = DrawnOptions::draw(&programs, seed);
        print_line(&format!(
            "seed {seed}: {}; {:?}",
            options.settings, options.procedures
        ));
        let outcome = run_drawn(&options, &interrupt);
        if interrupt.load(Ordering::Relaxed) {
            return Err(Failure::new(format!(
                "interrupted; the failed seeds before: {failed:?}"
            )));
        }
        match outcome {
            Ok(report) => {
                print_line(&format!("  {report}"));
                runs += 1;
                writes += report.acknowledged;
                failed.extend(report.findings.first().map(|_| seed));
            }
            Err(failure) => {
                print_line(&format!("  the cluster does not start: {failure}"));
                failed.push(seed);
            }
        }
        if begun.elapsed() >= total {
            break;
        }
    }
    if let Some(seed) = failed.first() {
        let text = format!(
            "FAILED with the seeds {failed:?}, again with the same variables and:\n  cargo xtask chaos --seed {seed} --minutes 0"
        );
        return Err(Failure::new(text));
    }
    print_line(&format!(
        "clean: {runs} clusters, {writes} acknowledged writes, all found"
    ));
    Ok(())
}

/// Overloads one new cluster after the other, until the time is over.
fn run_overloads(options: &ChaosOptions, times: u32, total: Duration) -> Outcome {
    let begun = Instant::now();
    let mut options = options.clone();
    let mut runs = 0;
    let mut writes = 0;
    while begun.elapsed() < total {
        let report = overload(&options, times);
        let report = report.map_err(|e| e.during(&format!("FAILED with seed {}", options.seed)))?;
        print_line(&report.to_string());
        runs += 1;
        writes += report.acknowledged;
        options.seed += 1;
    }
    print_line(&format!(
        "clean: {runs} clusters, {writes} acknowledged writes, all found, no lease lost"
    ));
    Ok(())
}

fn arguments() -> Outcome<Arguments> {
    let mut options = ChaosOptions {
        binaries: Vec::new(),
        members: 3,
        seed: seed_from_clock(),
        time: Duration::from_secs(15),
        lie: None,
        asks_doctor: true,
    };
    let mut only = None;
    let mut minutes = 10.0;
    let mut rest = String::new();
    let mut overload = None;
    let mut is_drawn = true;
    let mut args = std::env::args().skip(1);
    while let Some(arg) = args.next() {
        let value = args.next().ok_or_else(|| Failure::new(USAGE))?;
        let bad = || Failure::new(format!("bad value {value:?} of {arg}\n{USAGE}"));
        match arg.as_str() {
            "--minutes" => minutes = value.parse().map_err(|_| bad())?,
            "--seed" => options.seed = value.parse().map_err(|_| bad())?,
            "--members" => options.members = value.parse().map_err(|_| bad())?,
            "--seconds" => options.time = Duration::from_secs(value.parse().map_err(|_| bad())?),
            "--binaries" => {
                options.binaries = parse_binaries(&value)?;
            }
            "--scenario" if value == "all" => only = None,
            "--scenario" => only = Some(Scenario::named(&value).ok_or_else(|| unknown(&value))?),
            "--overload" => overload = Some(value.parse().map_err(|_| bad())?),
            "--lie" => {
                let named = Corruption::ALL
                    .into_iter()
                    .find(|lie| format!("{lie:?}") == value);
                options.lie = Some(named.ok_or_else(bad)?);
            }
            _ => return Err(Failure::new(USAGE)),
        }
        is_drawn &= ["--seed", "--minutes"].contains(&arg.as_str());
        if !["--seed", "--scenario", "--minutes"].contains(&arg.as_str()) {
            rest.push_str(&format!("{arg} {value} "));
        }
    }
    if options.binaries.is_empty() {
        options.binaries.push(Binary::quorate()?);
    }
    Ok(Arguments {
        options,
        only,
        is_drawn,
        minutes,
        overload,
        rest: format!("{rest}--minutes 1"),
    })
}

fn unknown(name: &str) -> Failure {
    let names: Vec<&str> = SCENARIOS.iter().map(|scenario| scenario.name).collect();
    Failure::new(format!(
        "no scenario {name:?}; there are {}",
        names.join(", ")
    ))
}
