//! Path of the repository, and functions that run cargo in it.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::Outcome;

/// Returns the root folder of the repository.
pub(crate) fn root() -> PathBuf {
    let manifest = Path::new(env!("CARGO_MANIFEST_DIR"));
    manifest
        .parent()
        .expect("this package is a folder of the repository")
        .to_path_buf()
}

/// Returns a cargo command in the root folder. It is the cargo that runs this program.
pub(crate) fn cargo() -> Command {
    let mut command = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    command.current_dir(root());
    command
}

/// Runs a command, and shows its output. An error names the command.
pub(crate) fn run_command(command: &mut Command) -> Outcome {
    let status = command.status()?;
    if status.success() {
        return Ok(());
    }
    let args: Vec<_> = command
        .get_args()
        .map(|arg| arg.to_string_lossy())
        .collect();
    let program = Path::new(command.get_program())
        .file_name()
        .unwrap_or_default();
    Err(format!(
        "{} {} ended with {status}",
        program.display(),
        args.join(" ")
    )
    .into())
}
