//! Path of the repository, and functions that run cargo in it.

use std::error::Error;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};

use crate::Outcome;

/// Returns the root folder of the repository.
pub(crate) fn root() -> PathBuf {
    let manifest = Path::new(env!("CARGO_MANIFEST_DIR"));
    manifest
        .parent()
        .expect("this package is a folder of the repository")
        .to_path_buf()
}

/// Returns Cargo's target directory, which `CARGO_TARGET_DIR` or its configuration may have moved.
pub(crate) fn target_dir() -> Result<PathBuf, Box<dyn Error>> {
    target_dir_of(&mut cargo())
}

fn target_dir_of(cargo: &mut Command) -> Result<PathBuf, Box<dyn Error>> {
    let metadata = output_of(cargo.args(["metadata", "--no-deps", "--format-version=1"]))?;
    let metadata: serde_json::Value = serde_json::from_str(&metadata)?;
    let dir = metadata["target_directory"].as_str();
    Ok(dir.ok_or("cargo metadata has no target directory")?.into())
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
    check_status(command, status)
}

/// Runs a command, and returns its standard output. An error names the command.
pub(crate) fn output_of(command: &mut Command) -> Result<String, Box<dyn Error>> {
    let output = command.stderr(Stdio::inherit()).output()?;
    check_status(command, output.status)?;
    Ok(String::from_utf8(output.stdout)?)
}

fn check_status(command: &Command, status: ExitStatus) -> Outcome {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn target_directory_follows_the_environment() {
        let dir = target_dir_of(cargo().env("CARGO_TARGET_DIR", "elsewhere"));
        assert_eq!(dir.unwrap(), root().join("elsewhere"));
    }
}
