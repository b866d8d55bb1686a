//! The programs that Bitnami's charts call in an image of etcd. The image `quorate-bundled` has them as links to this program.
//!
//! | name | work | code |
//! |---|---|---|
//! | `entrypoint.sh` | runs its arguments | here |
//! | `run.sh` | runs the member, with the settings that the variables mean | `member.rs`, `variables.rs` |
//! | `healthcheck.sh` | probes it | `probe.rs` |
//! | `preupgrade.sh` | removes the members that an upgrade drops | `prune.rs` |
//! | `prestop.sh` | none: a member keeps its id through a restart | here |

mod member;
mod probe;
mod prune;
mod variables;

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::process::CommandExt as _;
use std::process::Command;

use variables::Variables;

use crate::cli::block_on;
use crate::failure::{Failure, Outcome};

/// Does the work of the script whose file name ends `path`, as the table above lists it. Returns `None` for any other
/// name.
pub(crate) fn main(path: &[u8], args: &[Vec<u8>]) -> Option<Outcome> {
    let variables = Variables::of_process;
    Some(match file_name(path) {
        b"entrypoint.sh" => enter(args),
        b"run.sh" => variables().and_then(|variables| block_on(member::run(variables, args))),
        b"healthcheck.sh" => variables().and_then(|variables| block_on(probe::run(&variables))),
        b"preupgrade.sh" => variables().and_then(|variables| block_on(prune::run(&variables))),
        b"prestop.sh" => Ok(()),
        _ => return None,
    })
}

/// Runs `entrypoint.sh`: does the work of the script that `words` name, or else replaces this process with that command.
fn enter(words: &[Vec<u8>]) -> Outcome {
    let Some((program, args)) = words.split_first() else {
        return Err(Failure::bad_args("entrypoint.sh needs a command"));
    };
    // A server that is named directly also goes through `run.sh`, which checks that a root password is set.
    let is_server = matches!(file_name(program), b"etcd" | b"quorate");
    let starts_member = match args.first() {
        Some(arg) => arg.starts_with(b"-") && arg != b"--version",
        None => true,
    };
    let script = if is_server && starts_member {
        b"run.sh"
    } else {
        &program[..]
    };
    if let Some(outcome) = main(script, args) {
        return outcome;
    }
    let program = OsStr::from_bytes(program);
    let error = Command::new(program)
        .args(args.iter().map(|arg| OsStr::from_bytes(arg)))
        .exec();
    Err(Failure::error(format!(
        "cannot run {}: {error}; this image has no shell",
        program.display()
    )))
}

fn file_name(path: &[u8]) -> &[u8] {
    path.rsplit(|byte| *byte == b'/').next().unwrap_or(path)
}
