//! Reports the parts of tests that cannot run on this machine.

use std::io::{self, Write as _};
use std::{env, thread};

use crate::failure::{Failure, Outcome};

/// Variable that turns every skip into a failure.
const NO_SKIPS: &str = "QUORATE_NO_SKIPS";

/// Prints that the calling test leaves out `what`, which includes the reason.
///
/// # Errors
/// `QUORATE_NO_SKIPS` is set.
pub fn skip(what: &str) -> Outcome<()> {
    if env::var_os(NO_SKIPS).is_some() {
        return Err(Failure::new(format!("{NO_SKIPS} forbids to skip {what}")));
    }
    let thread = thread::current();
    let test = thread.name().unwrap_or("a test");
    // The test harness shows the output of print macros only for failed tests.
    Ok(writeln!(io::stderr(), "{test}: skipped {what}")?)
}
