//! Plays drawn scenarios on etcd and on Quorate, and fails if Quorate is worse in one.
//!
//! ```text
//! compare twin --quorate PATH --etcd PATH [--seed N] [--minutes 0] [--steps N,N] [--only TEXT] [--scale 1.0] [--logs DIR]
//! ```
//!
//! It begins further seeds until the minutes have passed. `--only` selects the scenarios whose description has a text.
use std::path::Path;
use std::str::FromStr;
use std::time::{Duration, Instant, UNIX_EPOCH};

use quorate_benches::{Outcome, Settings, machine, runtime};
use quorate_integration_tests::Failure;
use quorate_integration_tests::cluster::twin::{Connect, Dataset, Scenario, Twin, Verdict};

use crate::aged::store::{Store, TIMEOUT};
use crate::aged::workloads::{FILLS, ON_DATA};

/// Most seeds that a run draws.
const SEEDS_MAX: usize = 100_000;

pub(crate) fn main() -> Outcome<()> {
    let settings = Settings::parse(&["--seed", "--minutes", "--steps", "--logs"])?;
    let first = match settings.text("--seed") {
        Some(text) => number("--seed", text)?,
        None => UNIX_EPOCH.elapsed()?.as_secs(),
    };
    let minutes: u32 = number("--minutes", settings.text("--minutes").unwrap_or("0"))?;
    let time = Duration::from_mins(minutes.into());
    let steps = settings.text("--steps").map(|list| {
        list.split(',')
            .map(|text| number("--steps", text))
            .collect()
    });
    let steps: Option<Vec<usize>> = steps.transpose()?;
    machine::raise_open_file_limit()?;
    machine::catch_interrupts()?;
    let twin = Twin {
        quorate: settings.servers[0].1.clone(),
        etcd: settings.servers[1].1.clone(),
        run_workload,
        is_interrupted: machine::is_interrupted,
        logs: settings
            .given("--logs")
            .unwrap_or(Path::new("target/twin"))
            .to_owned(),
    };
    twin.check_tools()?;
    for version in ["3.5", "3.6"]
        .iter()
        .filter(|version| twin.older_etcd(version).is_none())
    {
        println!("There is no {version}/etcd next to etcd, so 3.7 takes its place in migrations.");
    }
    let names = Vec::from_iter(ON_DATA.iter().map(|(name, _)| *name));
    let begun = Instant::now();
    let mut verdicts = Vec::new();
    for seed in (first..=u64::MAX).take(SEEDS_MAX) {
        let mut scenario = Scenario::draw(seed, &names, settings.scale);
        steps.iter().for_each(|steps| scenario.keep_steps(steps));
        if !settings.wants(&scenario.to_string()) {
            continue;
        }
        println!("{scenario}");
        if let Some(reason) = scenario.missing_requirement() {
            println!("  left out: {reason}");
        } else {
            let verdict = twin.examine(&scenario)?;
            print_verdict(
                &twin,
                &format!("--scale {} --seed {seed}", settings.scale),
                &verdict,
            );
            verdicts.push(verdict);
        }
        if begun.elapsed() >= time {
            break;
        }
    }
    summarize(&twin, &verdicts, begun.elapsed())
}

fn number<T: FromStr>(flag: &str, text: &str) -> Outcome<T> {
    Ok(text
        .parse()
        .map_err(|_| format!("{flag}: {text:?} is not a whole number"))?)
}

fn summarize(twin: &Twin, verdicts: &[Verdict], time: Duration) -> Outcome<()> {
    let compared: usize = verdicts.iter().map(|verdict| verdict.compared).sum();
    let worse = verdicts
        .iter()
        .filter(|verdict| !verdict.findings.is_empty())
        .count();
    println!(
        "{} scenarios in {:.0?}: {compared} steps compared, {worse} scenarios with findings",
        verdicts.len(),
        time
    );
    let is_complete = |verdict: &Verdict| verdict.compared >= verdict.shrunk.step_numbers().len();
    match (verdicts.iter().any(is_complete), worse) {
        (false, 0) => Err("no scenario was compared to its end".into()),
        (_, 0) => Ok(()),
        _ => Err(format!(
            "Quorate is worse than etcd; the logs are in {}",
            twin.logs.display()
        )
        .into()),
    }
}

fn print_verdict(twin: &Twin, flags: &str, verdict: &Verdict) {
    verdict.notes.iter().for_each(|note| println!("  {note}"));
    verdict
        .findings
        .iter()
        .for_each(|finding| println!("  FOUND {finding}"));
    if !verdict.findings.is_empty() {
        let steps =
            Vec::from_iter(verdict.shrunk.step_numbers().iter().map(usize::to_string)).join(",");
        let [etcd, quorate] = [&twin.etcd, &twin.quorate].map(|binary| binary.path());
        println!(
            "  replay: cargo xtask twin --etcd {etcd:?} --quorate {quorate:?} {flags} --steps {steps}"
        );
    }
}

fn run_workload(connect: &Connect<'_>, data: &Dataset, name: Option<&str>) -> Result<(), Failure> {
    let named = ON_DATA.iter().find(|(known, _)| Some(*known) == name);
    let run = || -> Outcome<()> {
        runtime()?.block_on(async {
            let store = Store {
                client: connect()?,
                data: *data,
            };
            for (_, workload) in named.map_or(FILLS, std::slice::from_ref) {
                tokio::time::timeout(TIMEOUT, workload(&store)).await??;
            }
            Ok(())
        })
    };
    run().map_err(|error| Failure::new(error.to_string()))
}
