//! Command line of the simulator.
use quorate_simulator::plan::{FaultKind, ShrinkOptions};
use quorate_simulator::{PAIR_SEEDS, PAIR_SEEDS_FROM, coverage};

pub(crate) const HELP: &str = "\
simulator [--seeds N] [--jobs J]               many seeds, of both kinds of clients in turn; stops at the first that fails
simulator --first S [--seeds N] [--jobs J]     seeds from S on
simulator --minutes M [--jobs J]               random seeds for so long
simulator --seed N                             one seed with its whole trace
simulator pairs [--jobs J]                     each pair of actions on a cluster, such as a lost directory and a move
simulator shrink --seed N                      the smallest run that fails in the same way
simulator canary                               lies that the checks must see through
  --without KIND[,KIND]    kinds of faults left out
  --faults N               faults that happen at most
  --operations N           operations that clients begin at most
  --members N              members that found the cluster
  --length-ms N            length of the first phase
  --unasked                members without data start without asking the others
  --until NAME             run seeds until one hits this coverage name, and print it; may be repeated
  --all                    a trace with every tick, to see where two runs part
  --quiet                  no trace, no coverage
  --keep-going             do not stop at the first that fails
  --covered                fail when something never happened that should happen sometimes";

/// Parsed command line.
#[derive(Default)]
pub(crate) struct Arguments {
    pub(crate) shrink: bool,
    pub(crate) canary: bool,
    pub(crate) seed: Option<u64>,
    pub(crate) seeds: Option<u64>,
    pub(crate) first: Option<u64>,
    pub(crate) jobs: usize,
    pub(crate) minutes: Option<u64>,
    pub(crate) quiet: bool,
    pub(crate) all: bool,
    pub(crate) keep_going: bool,
    pub(crate) covered: bool,
    /// Coverage names for each of which a seed is searched.
    pub(crate) until: Vec<&'static str>,
    pub(crate) narrow: ShrinkOptions,
}

/// Parses the arguments of the program.
pub(crate) fn parse(args: &[String]) -> Result<Arguments, String> {
    let mut arguments = Arguments {
        jobs: 1,
        ..Arguments::default()
    };
    let mut args = args.iter();
    while let Some(arg) = args.next() {
        let mut value = || args.next().ok_or_else(|| format!("{arg} needs a value"));
        let number = |text: &String| {
            let parsed = text.replace('_', "").parse::<u64>();
            parsed.map_err(|e| format!("{arg} {text}: {e}"))
        };
        match arg.as_str() {
            "shrink" => arguments.shrink = true,
            "pairs" => {
                arguments.first = Some(PAIR_SEEDS_FROM);
                arguments.seeds = Some(PAIR_SEEDS);
            }
            "canary" => arguments.canary = true,
            "--quiet" => arguments.quiet = true,
            "--all" => arguments.all = true,
            "--keep-going" => arguments.keep_going = true,
            "--covered" => arguments.covered = true,
            "--seed" => arguments.seed = Some(number(value()?)?),
            "--seeds" => arguments.seeds = Some(number(value()?)?),
            "--first" => arguments.first = Some(number(value()?)?),
            "--jobs" => arguments.jobs = usize::try_from(number(value()?)?).unwrap_or(1).max(1),
            "--minutes" => arguments.minutes = Some(number(value()?)?),
            "--faults" => arguments.narrow.faults = Some(number(value()?)?),
            "--operations" => arguments.narrow.operations = Some(number(value()?)?),
            "--members" => arguments.narrow.members = Some(number(value()?)?),
            "--length-ms" => arguments.narrow.length_ms = Some(number(value()?)?),
            "--until" => {
                let text = value()?;
                let name = coverage::named(text);
                let name = name.ok_or_else(|| format!("no coverage name is {text:?}"))?;
                arguments.until.push(name);
            }
            "--unasked" => arguments.narrow.is_unasked = true,
            "--without" => {
                for name in value()?.split(',') {
                    let kind = FaultKind::named(name);
                    let kind =
                        kind.ok_or_else(|| format!("no kind of fault is called {name:?}"))?;
                    arguments.narrow.without.insert(kind);
                }
            }
            _ => return Err(format!("unknown argument {arg:?}\n{HELP}")),
        }
    }
    if arguments.shrink && arguments.seed.is_none() {
        return Err("shrink needs a --seed that fails".to_owned());
    }
    Ok(arguments)
}
