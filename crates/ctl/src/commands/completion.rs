//! The command `completion`.

use crate::cli::command::{Arguments, Command, Heading};
use crate::cli::completion::script;
use crate::cli::invocation::Invocation;
use crate::failure::Outcome;
use crate::terminal::print;

const LONG_HELP: &str = "Prints a shell completion script. Load it with:

bash:        source <(quoratectl completion bash)
zsh:         source <(quoratectl completion zsh)
fish:        quoratectl completion fish | source
PowerShell:  quoratectl completion powershell | Out-String | Invoke-Expression";

pub(crate) const COMMAND: Command = Command::new(
    "completion [bash|zsh|fish|powershell]",
    "Prints a shell completion script",
    |call| completion(&call),
)
.under(Heading::Utility)
.long(LONG_HELP)
.checks(check_shell)
.completes(Arguments::Shells);

fn check_shell(invocation: &Invocation) -> Result<(), String> {
    invocation.check_one_argument()?;
    let (program, shell) = (invocation.program, &invocation.args[0]);
    let invalid = || {
        format!(
            "invalid argument {} for \"{program} completion\"",
            quorate_go_std::quote(shell)
        )
    };
    script(program, shell).map(drop).ok_or_else(invalid)
}

fn completion(invocation: &Invocation) -> Outcome {
    print(
        script(invocation.program, &invocation.args[0])
            .unwrap_or_default()
            .as_bytes(),
    );
    Ok(())
}
