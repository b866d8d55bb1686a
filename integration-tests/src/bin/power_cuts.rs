//! Cuts the power of members on real file systems, and checks their data. The usage is below.

use std::collections::BTreeMap;
use std::num::{NonZeroU64, NonZeroUsize};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::Instant;

use quorate_integration_tests::cluster::{FileSystem, PowerOptions, PowerReport, cut_power};
use quorate_integration_tests::program::{exit_code, print_line, seed_from_clock};
use quorate_integration_tests::{Binary, Failure, Outcome, catch_interrupt};

const USAGE: &str = "usage: power-cuts [--cuts N] [--seed S] [--jobs J] [--quorate PATH] [--logs DIR] [--control]

Each seed draws a cluster, and ten cuts on its data. It needs root, FUSE and loop devices.

  --cuts     number of cuts (default: 100)
  --seed     first seed (default: random)
  --jobs     number of seeds that run at the same time (default: 1)
  --quorate  server under test (default: QUORATE_BIN, or quorate next to this program)
  --logs     directory for the logs and the files of failed seeds (default: in the temporary directory)
  --control  runs the members with --unsafe-no-fsync, and fails unless they lose acknowledged writes";

const CUTS_PER_SEED: u64 = 10;

struct Arguments {
    cuts: u64,
    first_seed: u64,
    jobs: usize,
    quorate: Option<Binary>,
    logs: PathBuf,
    is_control: bool,
}

/// State that the jobs share.
struct Run<'a> {
    arguments: &'a Arguments,
    binary: Binary,
    has_xfs: bool,
    interrupt: &'a AtomicBool,
    /// Number of seeds that jobs have taken.
    taken: AtomicU64,
}

fn main() -> ExitCode {
    exit_code(arguments().and_then(|arguments| run(&arguments)))
}

fn run(arguments: &Arguments) -> Outcome {
    let interrupt = catch_interrupt()?;
    let ext4 = FileSystem::Ext4Ordered.check_requirements();
    ext4.map_err(|failure| failure.during("left out: all power cuts"))?;
    let xfs = FileSystem::Xfs.check_requirements();
    if let Err(failure) = &xfs {
        print_line(&format!("left out: XFS, whose seeds use ext4: {failure}"));
    }
    let run = Run {
        arguments,
        binary: arguments.quorate.clone().map_or_else(Binary::quorate, Ok)?,
        has_xfs: xfs.is_ok(),
        interrupt: &interrupt,
        taken: AtomicU64::new(0),
    };
    let mut reports = BTreeMap::new();
    thread::scope(|scope| {
        let jobs = Vec::from_iter((0..arguments.jobs).map(|_| scope.spawn(|| run.run_seeds())));
        for job in jobs {
            reports.extend(job.join().expect("no job panics"));
        }
    });
    print_kinds(&reports);
    if interrupt.load(Ordering::Relaxed) {
        return Err(Failure::new("interrupted"));
    }
    match arguments.is_control {
        true => judge_control(&reports),
        false => judge(&reports),
    }
}

impl Run<'_> {
    /// Takes one seed after the other, until all cuts are taken.
    fn run_seeds(&self) -> BTreeMap<u64, PowerReport> {
        let mut reports = BTreeMap::new();
        loop {
            let number = self.taken.fetch_add(1, Ordering::Relaxed);
            let cuts_left = self.arguments.cuts.saturating_sub(number * CUTS_PER_SEED);
            if cuts_left == 0 || self.interrupt.load(Ordering::Relaxed) {
                return reports;
            }
            let seed = self.arguments.first_seed.wrapping_add(number);
            reports.insert(seed, self.run_seed(seed, cuts_left.min(CUTS_PER_SEED)));
        }
    }

    fn run_seed(&self, seed: u64, cuts: u64) -> PowerReport {
        let mut options = PowerOptions::draw(self.binary.clone(), cuts, seed);
        if options.file_system == FileSystem::Xfs && !self.has_xfs {
            options.file_system = FileSystem::Ext4Ordered;
        }
        options.is_control = self.arguments.is_control;
        options.keep_in = (!options.is_control).then(|| self.arguments.logs.join(seed.to_string()));
        let begun = Instant::now();
        let report = cut_power(&options, self.interrupt).unwrap_or_else(|failure| PowerReport {
            failure: Some(failure),
            ..PowerReport::default()
        });
        let mut lines = vec![format!(
            "seed {seed}: {options}: {} cuts, {} acknowledged writes, {} s",
            report.cuts,
            report.acknowledged,
            begun.elapsed().as_secs()
        )];
        if let Some(failure) = &report.failure
            && !self.interrupt.load(Ordering::Relaxed)
        {
            lines.push(format!("  FOUND {failure}"));
            if let Some(dir) = &options.keep_in {
                lines.push(format!(
                    "  the logs and the files are kept in {}",
                    dir.display()
                ));
                lines.push(format!("  again with: {}", self.command(seed, cuts)));
            }
        }
        print_line(&lines.join("\n"));
        report
    }

    /// Returns the command that repeats a seed.
    fn command(&self, seed: u64, cuts: u64) -> String {
        let server = self.binary.path().display();
        format!("cargo xtask power-cuts --seed {seed} --cuts {cuts} --quorate {server}")
    }
}

fn print_kinds(reports: &BTreeMap<u64, PowerReport>) {
    let mut kinds = BTreeMap::<&str, u64>::new();
    for (kind, count) in reports.values().flat_map(|report| &report.kinds) {
        *kinds.entry(kind).or_default() += count;
    }
    print_line("cuts by kind:");
    for (kind, count) in kinds {
        print_line(&format!("{count:>6}  {kind}"));
    }
}

fn judge(reports: &BTreeMap<u64, PowerReport>) -> Outcome {
    let cuts: u64 = reports.values().map(|report| report.cuts).sum();
    let writes: u64 = reports.values().map(|report| report.acknowledged).sum();
    let totals = format!(
        "{cuts} cuts of {} seeds, {writes} acknowledged writes",
        reports.len()
    );
    let failed = reports
        .iter()
        .filter(|(_, report)| report.failure.is_some());
    let failed = Vec::from_iter(failed.map(|(seed, _)| seed));
    if !failed.is_empty() {
        return Err(Failure::new(format!(
            "FAILED with the seeds {failed:?}: {totals}"
        )));
    }
    print_line(&format!("clean: {totals}, all found"));
    Ok(())
}

fn judge_control(reports: &BTreeMap<u64, PowerReport>) -> Outcome {
    let losses = reports.values().filter(|report| report.has_lost_writes());
    match losses.count() {
        0 => Err(Failure::new(
            "FAILED: the control has lost no acknowledged write",
        )),
        count => {
            let seeds = reports.len();
            print_line(&format!(
                "as expected, the control has lost writes with {count} of {seeds} seeds"
            ));
            Ok(())
        }
    }
}

fn arguments() -> Outcome<Arguments> {
    let mut arguments = Arguments {
        cuts: 100,
        first_seed: seed_from_clock(),
        jobs: 1,
        quorate: None,
        logs: std::env::temp_dir().join("quorate-power-cuts"),
        is_control: false,
    };
    let mut args = std::env::args().skip(1);
    while let Some(arg) = args.next() {
        if arg == "--control" {
            arguments.is_control = true;
            continue;
        }
        let value = args.next().ok_or_else(|| Failure::new(USAGE))?;
        let bad = |_| Failure::new(format!("bad value {value:?} of {arg}\n{USAGE}"));
        match arg.as_str() {
            "--cuts" => arguments.cuts = value.parse::<NonZeroU64>().map_err(bad)?.get(),
            "--seed" => arguments.first_seed = value.parse().map_err(bad)?,
            "--jobs" => arguments.jobs = value.parse::<NonZeroUsize>().map_err(bad)?.get(),
            "--quorate" => arguments.quorate = Some(Binary::at(Path::new(&value))?),
            "--logs" => arguments.logs = PathBuf::from(&value),
            _ => return Err(Failure::new(USAGE)),
        }
    }
    Ok(arguments)
}
