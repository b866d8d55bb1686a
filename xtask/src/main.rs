//! The checks of this repository: `cargo xtask ci` and its parts.
#![expect(
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "a tool for the terminal"
)]

mod book;
mod ci;
mod dependencies;
mod evidence;
mod features;
mod fuzz;
mod kubernetes;
mod layers;
mod libfuzzer;
mod mutants;
mod optional;
mod pgo;
mod processor;
mod record;
mod reference;
mod sim;
mod suites;
mod test_commands;
mod test_programs;
mod test_runner;
mod tidy;
mod upgrade;
mod workspace;

use std::error::Error;
use std::process::ExitCode;

use workspace::{cargo, run_command, target_dir};

/// Result of a command. Errors are texts for the terminal.
type Outcome = Result<(), Box<dyn Error>>;

struct Command {
    name: &'static str,
    usage: &'static str,
    run: fn(&[String]) -> Outcome,
}

const COMMANDS: &[Command] = &[
    Command {
        name: "ci",
        usage: "ci [--rest] [--full] [--reference DIR]   the checks of continuous integration; without the final `cargo test`; also the slow ones; also the tests that need the programs of etcd in DIR",
        run: ci::run,
    },
    Command {
        name: "test",
        usage: "test [-p PACKAGE] [--lib | --test NAME] [--ignored] [--reference DIR] [--profile NAME] [--times N] [FILTER..]   tests of a package, or process tests, with the unoptimized build",
        run: test_commands::test,
    },
    Command {
        name: "stress",
        usage: "stress [FILTER..]    the same, with the same flags: 20 times under CPU load, with the build of `ci`",
        run: test_commands::stress,
    },
    Command {
        name: "tidy",
        usage: "tidy                 rules of the sources that no lint knows",
        run: tidy::run,
    },
    Command {
        name: "layers",
        usage: "layers               no tokio in the deterministic crates, and the order of the modules of node",
        run: layers::run,
    },
    Command {
        name: "features",
        usage: "features             whether the everyday cargo commands share one build",
        run: features::run,
    },
    Command {
        name: "dependencies",
        usage: "dependencies         licences, sources and advisories of all dependencies, by cargo-deny",
        run: dependencies::run,
    },
    Command {
        name: "book",
        usage: "book                 the manual in target/book, with a check of all links",
        run: book::run,
    },
    Command {
        name: "pgo",
        usage: "pgo PATH/llvm-profdata   programs for `dist --binaries`, optimized with a profile of the benchmarks",
        run: pgo::run,
    },
    Command {
        name: "dist",
        usage: "dist [--host-only] [--binaries DIR] [--cross-binaries DIR] [--registry NAME] [--out DIR] | check [--base DIR] [--etcd-deb FILE] [--tools DIR] [--only NAME] [--binaries DIR]   archives, Debian packages, images and chart",
        run: dist,
    },
    Command {
        name: "record",
        usage: "record KIND COMMAND..   run a check, and note its result for the page of evidence that `dist` writes",
        run: record::run,
    },
    Command {
        name: "crash",
        usage: "crash [--loops N] [--seed N]   load, SIGKILL and restart of the real binary; 1,000 loops unless said",
        run: |args| run_release_program("quorate-integration-tests", "crash", args),
    },
    Command {
        name: "power-cuts",
        usage: "power-cuts [--cuts N] [--seed S] [--jobs J] [--quorate PATH] [--logs DIR] [--control]   power cuts under ext4 and XFS, as root; the control must lose writes",
        run: power_cuts,
    },
    Command {
        name: "chaos",
        usage: "chaos [--minutes N] [--seed S] [--scenario NAME|all] [--members N] [--binaries PATH,..]   clusters under load, with drawn or scripted faults",
        run: |args| run_release_program("quorate-integration-tests", "chaos", args),
    },
    Command {
        name: "twin",
        usage: "twin --etcd PATH [--quorate PATH] [--seed N] [--minutes M] [--steps N,N] [--only TEXT] [--scale X] [--logs DIR]   drawn scenarios on etcd and on Quorate, which must not be worse",
        run: |args| bench("twin", args),
    },
    Command {
        name: "suites",
        usage: "suites DIR [--quorate PATH] [e2e|common|robustness]..   etcd's own compiled tests in DIR, against the list of expected failures",
        run: suites::run,
    },
    Command {
        name: "kubernetes",
        usage: "kubernetes DIR --etcd PATH   the manual's undo under the API server and the controller manager in DIR",
        run: kubernetes::run,
    },
    Command {
        name: "upgrade",
        usage: "upgrade              open the data of each release, and roll from the last one and back",
        run: upgrade::run,
    },
    Command {
        name: "cluster",
        usage: "cluster [--dir DIR] [--tls] [--fresh]   three members on this machine, at 2379, 22379 and 32379, until Ctrl-C",
        run: |args| run_release_program("quorate-integration-tests", "cluster", args),
    },
    Command {
        name: "sim",
        usage: "sim [--seeds N] [--first S] [--jobs J] [--covered] | --minutes M | --seed N | shrink --seed N | canary | mutants [--name X]   whole clusters, simulated",
        run: sim::run,
    },
    Command {
        name: "compare",
        usage: "compare NAME --etcd PATH [FLAGS]   any benchmark of benches/README.md; `report` measures and writes that page",
        run: |args| match args {
            [name, flags @ ..] => bench(name, flags),
            [] => Err("usage: cargo xtask compare NAME --etcd PATH [FLAGS]".into()),
        },
    },
    Command {
        name: "fuzz",
        usage: "fuzz bytes [--minutes N] [--keep] [TARGET..] | TARGET [SEED] | smoke | canary | list   parsers under libFuzzer; state machines by seeds",
        run: fuzz::run,
    },
];

/// Runs the program in `src/bin/dist`. Relative paths in `args` keep their meaning.
fn dist(args: &[String]) -> Outcome {
    let mut command = cargo();
    command.current_dir(std::env::current_dir()?);
    command.args(["run", "--quiet", "--package=xtask", "--bin=dist"]);
    run_command(command.args(["--features=dist", "--"]).args(args))
}

/// Cuts the power of the release build, or of the server that `--quorate PATH` names.
fn power_cuts(args: &[String]) -> Outcome {
    if !args.iter().any(|arg| arg == "--quorate") {
        build_server("release")?;
    }
    let logs = target_dir()?.join("power-cuts");
    let mut all = vec!["--logs".to_owned(), logs.display().to_string()];
    all.extend_from_slice(args);
    run_program("release", "quorate-integration-tests", "power-cuts", &all)
}

/// Builds the server and runs a program of another package, both as release builds.
fn run_release_program(package: &str, program: &str, args: &[String]) -> Outcome {
    build_server("release")?;
    run_program("release", package, program, args)
}

fn build_server(profile: &str) -> Outcome {
    run_command(cargo().args([
        "build",
        "--profile",
        profile,
        "--bin=quorate",
        "--bin=quoratectl",
    ]))
}

fn run_program(profile: &str, package: &str, program: &str, args: &[String]) -> Outcome {
    let run = [
        "run",
        "--profile",
        profile,
        "--package",
        package,
        "--bin",
        program,
    ];
    run_command(cargo().args(run).arg("--").args(args))
}

/// Compares a real etcd with the server as the README builds it. `--quorate PATH` names another build.
fn bench(name: &str, args: &[String]) -> Outcome {
    let profile = "release";
    let mut args = args.to_vec();
    if !args.iter().any(|arg| arg == "--quorate") {
        build_server(profile)?;
        let program = target_dir()?.join(profile).join("quorate");
        args.splice(..0, ["--quorate".to_owned(), program.display().to_string()]);
    }
    args.insert(0, name.to_owned());
    run_program(profile, "quorate-benches", "compare", &args)
}

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let Some(command) = COMMANDS
        .iter()
        .find(|command| args.first().is_some_and(|name| name == command.name))
    else {
        eprintln!("usage: cargo xtask COMMAND");
        COMMANDS
            .iter()
            .for_each(|command| eprintln!("  {}", command.usage));
        return ExitCode::from(2);
    };
    match (command.run)(&args[1..]) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{}: {error}", command.name);
            ExitCode::FAILURE
        }
    }
}
