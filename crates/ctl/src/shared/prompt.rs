//! Questions that the user must answer with yes.

use std::io;

use crate::cli::flags::Flags;
use crate::failure::{Failure, Outcome};
use crate::input::{self, Lines};
use crate::shared::flags::YES;
use crate::terminal::print_error;

/// The answers on standard input, which is read from the first question on.
#[derive(Default)]
pub(crate) struct Prompt(Option<Lines>);

impl Prompt {
    /// Asks a question, unless `--yes` is given. Fails unless the answer is yes.
    pub(crate) async fn confirm(&mut self, flags: &Flags, question: &str) -> Outcome {
        if flags.get(&YES) {
            return Ok(());
        }
        print_error(&format!("{question} [y/N]"));
        let answers = self.0.get_or_insert_with(|| input::lines(io::stdin()));
        let Some(Ok(line)) = answers.recv().await else {
            return Err(Failure::error("nothing was changed; use --yes to confirm"));
        };
        match line.text.trim_ascii().to_ascii_lowercase().as_slice() {
            b"y" | b"yes" => Ok(()),
            _ => Err(Failure::error("nothing was changed")),
        }
    }
}
