//! Runs seeds with one mutant switched on, until the simulator finds a failure.

use std::fs::{self, File};
use std::path::Path;
use std::process::{Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use super::results::Verdict;

/// Seeds per process of the simulator, and longest time for them. After that time one of them counts as endless.
const CHUNK_SEEDS: u64 = 20;
const CHUNK_TIME_MAX: Duration = Duration::from_secs(10 * 60);
/// First seeds of the two kinds of clients. Chunks of both kinds alternate; the faster kind comes first.
const KINDS: [u64; 2] = [1_000_001, 1];
/// Time between two checks whether the simulator has exited.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Environment variable that selects the mutant in the patched build.
const VARIABLE: &str = "QUORATE_MUTANT";

/// The search for one mutant.
pub(super) struct MutantRun<'a> {
    pub(super) simulator: &'a Path,
    /// File for the simulator's output.
    pub(super) log: &'a Path,
    pub(super) mutant: &'a str,
    /// First of the consecutive seeds that its patch names, if it needs special ones.
    pub(super) first_seed: Option<u64>,
    pub(super) seeds_max: u64,
}

/// Result of a process of the simulator.
enum RunResult {
    Clean,
    /// This seed failed, by this check.
    Failed(u64, String),
    /// The process did not exit in time, and was killed.
    Endless,
}

impl MutantRun<'_> {
    /// Runs seeds until one fails or the limit is reached. Skips the first `before` seeds, which were run earlier.
    pub(super) fn run(&self, before: u64) -> Verdict {
        let mut done = before;
        while done < self.seeds_max {
            let (first, seeds) = match self.first_seed {
                Some(first) => (first + done, CHUNK_SEEDS),
                None => next_seeds(done),
            };
            match self.run_seeds(self.mutant, first, seeds) {
                Ok(RunResult::Clean) => done += seeds,
                Ok(RunResult::Endless) => {
                    return Verdict::Found(done + seeds, "a seed has no end".to_owned());
                }
                Ok(RunResult::Failed(seed, what)) => {
                    done += seed.saturating_sub(first) + 1;
                    // A seed that also fails without the mutant says nothing about the mutant.
                    match self.run_seeds("none", seed, 1) {
                        Ok(RunResult::Failed(_, without)) if without == what => {}
                        Ok(_) => return Verdict::Found(done, what),
                        Err(why) => return Verdict::Broken(why),
                    }
                }
                Err(why) => return Verdict::Broken(why),
            }
        }
        Verdict::Missed(done)
    }

    fn run_seeds(&self, mutant: &str, first: u64, seeds: u64) -> Result<RunResult, String> {
        let io = |e: std::io::Error| format!("{}: {e}", self.simulator.display());
        let out = File::create(self.log).map_err(io)?;
        let mut child = Command::new(self.simulator)
            .env(VARIABLE, mutant)
            .args(["--quiet", "--jobs", "1"])
            .args(["--seeds", &seeds.to_string()])
            .args(["--first", &first.to_string()])
            .stdin(Stdio::null())
            .stderr(out.try_clone().map_err(io)?)
            .stdout(out)
            .spawn()
            .map_err(io)?;
        let begun = Instant::now();
        let status = loop {
            if let Some(status) = child.try_wait().map_err(io)? {
                break status;
            }
            if begun.elapsed() > CHUNK_TIME_MAX {
                child.kill().map_err(io)?;
                child.wait().map_err(io)?;
                return Ok(RunResult::Endless);
            }
            thread::sleep(POLL_INTERVAL);
        };
        if status.success() {
            return Ok(RunResult::Clean);
        }
        let text = fs::read_to_string(self.log).unwrap_or_default();
        let failed = parse_failure(&text).map(|(seed, check)| RunResult::Failed(seed, check));
        failed.ok_or_else(|| format!("no violation is named in {}: {status}", self.log.display()))
    }
}

/// Returns the first seed to run after `done` seeds, and the number of seeds to run in one process.
fn next_seeds(done: u64) -> (u64, u64) {
    let turn = done / CHUNK_SEEDS;
    let within = done % CHUNK_SEEDS;
    let kinds = KINDS.len() as u64;
    let kind = KINDS[usize::from(turn % kinds == 1)];
    (
        kind + turn / kinds * CHUNK_SEEDS + within,
        CHUNK_SEEDS - within,
    )
}

/// Returns the failed seed and the name of the check from the simulator's output.
fn parse_failure(text: &str) -> Option<(u64, String)> {
    let mut lines = text.lines().filter_map(|line| line.strip_prefix("seed "));
    let (seed, what) = lines.find_map(|line| line.split_once(" FAILED: "))?;
    let check = what.split(": ").next().unwrap_or(what);
    Some((seed.parse().ok()?, check.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seed_and_check_are_parsed_from_simulator_output() {
        let text = "500 seeds\nseed 17 FAILED: one leader each term: m2 and m3 lead term 5\nsee it again\n";
        assert_eq!(
            parse_failure(text),
            Some((17, "one leader each term".to_owned()))
        );
        assert_eq!(parse_failure("all well\n"), None);
    }

    #[test]
    fn seeds_of_both_kinds_alternate_without_repetition() {
        assert_eq!(next_seeds(0), (1_000_001, 20));
        assert_eq!(next_seeds(7), (1_000_008, 13));
        assert_eq!(next_seeds(20), (1, 20));
        assert_eq!(next_seeds(39), (20, 1));
        assert_eq!(next_seeds(40), (1_000_021, 20));
        assert_eq!(next_seeds(60), (21, 20));
    }
}
