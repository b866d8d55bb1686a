//! Calls of the programs of the system: gzip, coreutils and binutils.

use std::fs;
use std::io::Write as _;
use std::path::Path;
use std::process::{Command, Output, Stdio};
use std::thread;

use crate::Result;

/// Runs a command with the given input, and returns both of its outputs. It is an error if the command fails.
pub(crate) fn run(command: &mut Command, input: &[u8]) -> Result<Output> {
    let name = command.get_program().to_string_lossy().into_owned();
    command.env("LC_ALL", "C").stdin(Stdio::piped());
    let child = command
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn();
    let mut child = child.map_err(|error| format!("cannot run {name}: {error}"))?;
    let mut stdin = child.stdin.take().expect("the input is a pipe");
    let output = thread::scope(|scope| {
        // A command that stops reading reports the reason by its status.
        scope.spawn(move || stdin.write_all(input));
        child.wait_with_output()
    })?;
    if !output.status.success() {
        let error = String::from_utf8_lossy(&output.stderr);
        return Err(format!("{name} ended with {}: {}", output.status, error.trim()).into());
    }
    Ok(output)
}

/// Returns the standard output of a command as text.
pub(crate) fn text(command: &mut Command) -> Result<String> {
    Ok(String::from_utf8(run(command, &[])?.stdout)?)
}

/// Compresses bytes, without a name or a time in the header.
pub(crate) fn gzip(bytes: &[u8]) -> Result<Vec<u8>> {
    Ok(run(Command::new("gzip").arg("-n").env_remove("GZIP"), bytes)?.stdout)
}

/// Returns the hexadecimal checksum that a program such as `sha256sum` computes.
pub(crate) fn checksum(program: &str, bytes: &[u8]) -> Result<String> {
    let line = String::from_utf8(run(&mut Command::new(program), bytes)?.stdout)?;
    Ok(line.chars().take_while(char::is_ascii_hexdigit).collect())
}

/// Formats seconds since 1970 in UTC, with a format of `date`.
pub(crate) fn date(seconds: u64, format: &str) -> Result<String> {
    let args = ["-u", "-d", &format!("@{seconds}"), &format!("+{format}")];
    Ok(text(Command::new("date").args(args))?.trim().to_owned())
}

/// Reads a file. An error names it.
pub(crate) fn read(path: &Path) -> Result<Vec<u8>> {
    Ok(fs::read(path).map_err(|error| format!("{}: {error}", path.display()))?)
}
