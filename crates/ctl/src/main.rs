//! The command line `quoratectl`: etcdctl's commands, flags, exit codes and output.
//!
//! [`cli`] parses the arguments into a command and its flags. Each of the [`commands`] has its own module, and uses
//! [`quorate_client`] and the [`shared`] code.
//! [`print`](mod@print) formats responses as etcdctl does, and [`go`] implements the text functions of Go's standard
//! library that etcdctl uses. If the program is started as `etcdctl` or `etcdutl`, it has the commands of that program.
//! Under the name of a script of Bitnami's image it does that script's work ([`bundled`]).

mod bundled;
mod cli;
mod commands;
mod failure;
mod go;
mod input;
mod log;
mod metrics;
mod print;
mod progress;
mod range;
mod shared;
mod shell_words;
mod spool;
mod terminal;

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt as _;
use std::process::ExitCode;

/// Runs the Bitnami script or the command line that the program's name selects. A failure is printed, and sets the exit
/// status.
fn main() -> ExitCode {
    quorate_dns::use_builtin_lookups();
    let mut args: Vec<Vec<u8>> = std::env::args_os().map(OsString::into_vec).collect();
    let program = if args.is_empty() {
        Vec::new()
    } else {
        args.remove(0)
    };
    // As PID 1 of a container, the program ignores SIGINT and SIGTERM unless it installs a handler.
    let outcome = shared::interrupt::end_init_on_signal().and_then(|()| {
        match bundled::main(&program, &args) {
            Some(script_outcome) => script_outcome,
            None => cli::main(program_name(&program), &args),
        }
    });
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            if let Some(message) = failure.message {
                terminal::print_failure(&message);
            }
            ExitCode::from(failure.status)
        }
    }
}

/// Returns the program's name for its texts. Scripts that run it as `etcdctl` or `etcdutl` expect that name.
fn program_name(path: &[u8]) -> &'static str {
    match path.rsplit(|byte| *byte == b'/').next() {
        Some(b"etcdctl") => "etcdctl",
        Some(b"etcdutl") => "etcdutl",
        _ => "quoratectl",
    }
}
