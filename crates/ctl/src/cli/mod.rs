//! Command line parser: tree of commands, flags, help and environment, with the rules of etcdctl's libraries.

pub(crate) mod command;
pub(crate) mod completion;
pub(crate) mod env;
pub(crate) mod flags;
pub(crate) mod global_flags;
pub(crate) mod help;
pub(crate) mod invocation;
pub(crate) mod programs;

use std::pin::Pin;

use quorate_go_std::pflag::ParseError;

use self::command::{Chosen, choose};
use self::flags::Flags;
use self::invocation::Invocation;
use self::programs::{is_etcdutl, root};
use crate::failure::{Failure, Outcome, exit_status};
use crate::log;
use crate::terminal::{print, print_error};

/// Runs the command given by `args`, which do not include the program's name. Also handles shell completion, help and
/// usage errors.
pub(crate) fn main(program: &'static str, args: &[Vec<u8>]) -> Outcome {
    if let Some((first, words)) = args.split_first()
        && let Some(candidates) = completion::respond(program, first, words)
    {
        print(candidates.as_bytes());
        return Ok(());
    }
    if args == [b"--version"] {
        print(concat!("quoratectl ", env!("CARGO_PKG_VERSION"), "\n").as_bytes());
        return Ok(());
    }
    let chosen = match choose(root(program), program, args) {
        Ok(chosen) => chosen,
        Err(text) => {
            print_error(&format!("Error: {text}\nRun '{program} --help' for usage."));
            return Err(usage_failure(program, &text));
        }
    };
    let refuse = |chosen: &Chosen, text: String| {
        print_error(&format!("Error: {text}\n{}", help::usage(chosen, program)));
        Err(usage_failure(program, &text))
    };
    let (run, flags, args) = match (
        chosen.command().run,
        Flags::parse(chosen.flags(), &chosen.args),
    ) {
        (Some(run), Ok((flags, args))) => (run, flags, args),
        (_, Err(ParseError::Bad(text))) => return refuse(&chosen, text),
        (None, _) | (_, Err(ParseError::Help)) => {
            print(help::help(&chosen, program).as_bytes());
            return Ok(());
        }
    };
    let invocation = Invocation {
        program,
        chosen,
        flags,
        args,
    };
    if let Err(text) = (invocation.chosen.command().check)(&invocation) {
        return refuse(&invocation.chosen, text);
    }
    if is_etcdutl(&invocation.chosen) {
        log::use_console_format();
    }
    run(invocation)
}

/// Returns the failure for a usage error that was already printed. For etcdutl, first prints the error `text` again as
/// the last line.
fn usage_failure(program: &str, text: &str) -> Failure {
    if program == "etcdutl" {
        print_error(&format!("Error: {text}"));
    }
    Failure::silent(exit_status::ERROR)
}

/// Runs a command on a new single-threaded tokio runtime, and waits for its end.
pub(crate) fn block_on(command: impl Future<Output = Outcome>) -> Outcome {
    // With the box, all commands share one copy of the runtime's code.
    let command: Pin<Box<dyn Future<Output = Outcome>>> = Box::pin(command);
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let runtime = runtime.map_err(|e| Failure::error(e.to_string()))?;
    let outcome = tokio::task::LocalSet::new().block_on(&runtime, command);
    // A thread may still be waiting for standard input; the program must not wait for it.
    runtime.shutdown_background();
    outcome
}
