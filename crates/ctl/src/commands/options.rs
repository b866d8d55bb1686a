//! The command `options`.

use crate::cli::command::{Command, Heading};
use crate::failure::Outcome;
use crate::terminal::print;

pub(crate) const COMMAND: Command =
    Command::new("options", "Lists the global flags", |_| options()).under(Heading::Utility);

fn options() -> Outcome {
    print(crate::cli::help::options().as_bytes());
    Ok(())
}
