//! The command `help`.

use crate::cli::command::{Arguments, Chosen, Command, Heading, choose};
use crate::cli::help;
use crate::cli::invocation::Invocation;
use crate::cli::programs::root;
use crate::failure::Outcome;
use crate::terminal::{print, print_error};

pub(crate) const COMMAND: Command =
    Command::new("help [command]", "Shows help for a command", |call| {
        help(&call)
    })
    .under(Heading::Utility)
    .completes(Arguments::Commands);

/// Prints the help of the command that the arguments name. For an unknown one, prints the general usage on standard error,
/// and still succeeds.
fn help(invocation: &Invocation) -> Outcome {
    let (program, words) = (invocation.program, &invocation.args);
    let top = Chosen {
        path: vec![root(program)],
        args: Vec::new(),
    };
    match choose(root(program), program, words) {
        Ok(chosen) if chosen.path.len() > 1 || words.is_empty() => {
            print(help::help(&chosen, program).as_bytes())
        }
        _ => {
            let topics: Vec<String> = words
                .iter()
                .map(|w| format!("`{}`", String::from_utf8_lossy(w)))
                .collect();
            print_error(&format!(
                "Unknown help topic [{}]\n{}",
                topics.join(" "),
                help::usage(&top, program).trim_end()
            ));
        }
    }
    Ok(())
}
