//! Arguments, output and exit code of the programs in `bin`.

use std::io::Write as _;
use std::path::Path;
use std::process::ExitCode;
use std::time::UNIX_EPOCH;

use crate::binary::Binary;
use crate::failure::Outcome;

/// Prints a line to standard output.
pub fn print_line(line: &str) {
    // Without standard output nobody can read an error message.
    let _ = writeln!(std::io::stdout(), "{line}");
}

/// Prints a failure, if there is one, and returns the exit code of the program.
#[must_use]
pub fn exit_code(outcome: Outcome) -> ExitCode {
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            print_line(&failure.to_string());
            ExitCode::FAILURE
        }
    }
}

/// Returns the seed of a run for which none is given.
#[must_use]
pub fn seed_from_clock() -> u64 {
    u64::from(UNIX_EPOCH.elapsed().unwrap_or_default().subsec_nanos())
}

/// Parses the value of `--binaries`: paths with commas between them.
///
/// # Errors
/// A path does not name a file.
pub fn parse_binaries(list: &str) -> Outcome<Vec<Binary>> {
    let paths = list.split(',').map(Path::new);
    paths.map(Binary::at).collect()
}
