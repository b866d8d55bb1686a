//! Builds the mutants and runs the simulator with each of them.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::thread;

use super::mutant_run::MutantRun;
use super::patch::{Patch, apply_all};
use super::patched_copy::prepare;
use super::results::{Results, Verdict};
use super::{first_seed, read_patches};
use crate::Outcome;
use crate::workspace::{cargo, root, run_command, target_dir};

/// Largest number of seeds that are run to find a mutant.
const SEEDS_MAX: u64 = 1_000;
/// Mutants that are tested in parallel.
const JOBS: usize = 2;

/// Options from the command line.
struct Options {
    /// Names of the mutants to run; all if empty.
    names: Vec<String>,
    seeds_max: u64,
    jobs: usize,
    /// True if earlier results for the same build are ignored.
    again: bool,
}

/// Runs `sim mutants [--name X]... [--max-seeds N] [--jobs N] [--again]`.
pub(crate) fn run(args: &[String]) -> Outcome {
    let options = parse(args)?;
    let root = root();
    let patches = read_patches(&root)?;
    let wanted = choose(&patches, &options.names)?;
    let simulator = build(&root, &patches)?;
    let folder = target_dir()?.join("mutants");
    let logs = folder.join("logs");
    fs::create_dir_all(&logs)?;
    let results = Results::open(&folder.join("results.txt"), &simulator, options.again)?;
    let next = Mutex::new(wanted.iter());
    thread::scope(|scope| {
        for _ in 0..options.jobs.max(1) {
            scope.spawn(|| {
                loop {
                    let Some(patch) = next.lock().expect("no thread panics with it").next() else {
                        return;
                    };
                    let log = logs.join(format!("{}.txt", patch.name));
                    let mutant_run = MutantRun {
                        simulator: &simulator,
                        log: &log,
                        mutant: &patch.name,
                        first_seed: first_seed(patch).flatten(),
                        seeds_max: options.seeds_max,
                    };
                    let verdict = match results.get(&patch.name) {
                        Some(found @ Verdict::Found(..)) => found,
                        Some(Verdict::Missed(seeds)) => mutant_run.run(seeds),
                        _ => mutant_run.run(0),
                    };
                    println!("{:<28} {}", patch.name, verdict);
                    if let Err(why) = results.save(&patch.name, &verdict) {
                        println!("{:<28} cannot be kept: {why}", patch.name);
                    }
                }
            });
        }
    });
    print_results(&wanted, &results)
}

fn parse(args: &[String]) -> Result<Options, String> {
    let mut options = Options {
        names: Vec::new(),
        seeds_max: SEEDS_MAX,
        jobs: JOBS,
        again: false,
    };
    let mut rest = args.iter();
    while let Some(flag) = rest.next() {
        if flag == "--again" {
            options.again = true;
            continue;
        }
        let value = rest.next().ok_or_else(|| format!("{flag} needs a value"))?;
        let number = || {
            let bad = |_| format!("{flag} {value} is no number");
            value.parse::<u64>().map_err(bad)
        };
        match flag.as_str() {
            "--name" => options.names.push(value.clone()),
            "--max-seeds" => options.seeds_max = number()?,
            "--jobs" => options.jobs = usize::try_from(number()?).map_err(|e| e.to_string())?,
            _ => return Err(format!("{flag} is not known")),
        }
    }
    Ok(options)
}

fn choose<'a>(patches: &'a [Patch], names: &[String]) -> Result<Vec<&'a Patch>, String> {
    let mutants = &patches[1..];
    if let Some(name) = names.iter().find(|n| mutants.iter().all(|p| p.name != **n)) {
        return Err(format!("there is no mutant {name}"));
    }
    let is_wanted = |p: &&Patch| names.is_empty() || names.contains(&p.name);
    Ok(mutants.iter().filter(is_wanted).collect())
}

/// Builds the simulator with all mutants in it. The build directory is kept, so that the next build is fast.
fn build(root: &Path, patches: &[Patch]) -> Result<PathBuf, Box<dyn std::error::Error>> {
    let texts = apply_all(root, &target_dir()?.join("mutants/patched"), patches)?;
    let copy = prepare(root, &target_dir()?, &texts)?;
    let target = target_dir()?.join("mutants/build");
    let mut command = cargo();
    command.current_dir(&copy).env("CARGO_TARGET_DIR", &target);
    command.env("CARGO_INCREMENTAL", "1");
    command.args(["build", "--quiet", "--profile", "sim"]);
    command.args(["--package", "quorate-simulator", "--bin", "simulator"]);
    // Lints do not apply to patched sources, so this only builds.
    run_command(&mut command)?;
    Ok(target.join("sim/simulator"))
}

/// Prints the results of the selected mutants, as rows for the table in the mutants' README.
fn print_results(wanted: &[&Patch], results: &Results) -> Outcome {
    let mut seeds: Vec<u64> = Vec::new();
    let mut missed: Vec<&str> = Vec::new();
    println!("| mutant | row | seeds | found by |\n|---|---|---|---|");
    for patch in wanted {
        let verdict = results.get(&patch.name);
        let row = match patch.number {
            number @ 101..=199 => (number - 100).to_string(),
            _ => String::new(),
        };
        match verdict {
            Some(Verdict::Found(count, check)) => {
                println!("| `{}` | {row} | {count} | {check} |", patch.name);
                seeds.push(count);
            }
            _ => missed.push(&patch.name),
        }
    }
    seeds.sort_unstable();
    let of = |part: usize| seeds.get(seeds.len().saturating_sub(1) * part / 2);
    println!(
        "mutants: {} of {} found, half of them within {} seeds, all of those within {}",
        seeds.len(),
        wanted.len(),
        of(1).unwrap_or(&0),
        of(2).unwrap_or(&0),
    );
    if missed.is_empty() {
        Ok(())
    } else {
        Err(format!("not found: {}", missed.join(", ")).into())
    }
}
