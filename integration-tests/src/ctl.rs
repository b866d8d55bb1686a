//! Runs `quoratectl`, or a program of etcd with the same commands.

use std::env;
use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use test_kit::TlsFiles;

use crate::binary::Binary;
use crate::failure::{Failure, Outcome};

/// The only variables that a command inherits.
const INHERITED_VARIABLES: [&str; 2] = ["PATH", "TMPDIR"];

/// Returns the path of the client under test.
///
/// # Panics
/// It is not built.
pub fn quoratectl() -> PathBuf {
    let program = Binary::quorate().and_then(|server| server.quoratectl());
    program.expect("quoratectl is built").path().to_owned()
}

/// Runs the words of a line against an endpoint. Returns all output, and the exit code after the word `exit`.
pub fn ctl(endpoint: &str, line: &str) -> String {
    let output = Ctl::at(endpoint).line(line).run();
    format!("{}exit {}", output.text(), output.code)
}

/// Runs a line that must succeed, and returns its standard output.
#[track_caller]
pub fn ctl_ok(endpoint: &str, line: &str) -> String {
    Ctl::at(endpoint).line(line).ok()
}

/// Runs a line with long timeouts, and returns its standard output.
///
/// # Errors
/// The standard error of a command that has failed.
pub fn try_ctl(endpoint: &str, tls: Option<&TlsFiles>, line: &str) -> Result<String, String> {
    let mut ctl = Ctl::at(endpoint);
    ctl.line("--command-timeout=20s --dial-timeout=5s");
    if let Some(tls) = tls {
        ctl.flag("--cacert", &tls.authority);
        ctl.flag("--cert", &tls.own.cert);
        ctl.flag("--key", &tls.own.key);
    }
    ctl.line(line).run().into_result()
}

/// A command without standard input, and without inherited settings.
#[derive(Debug)]
pub struct Ctl(Command);

/// Exit code and output of a command.
#[derive(Debug)]
pub struct CtlOutput {
    /// The exit code.
    pub code: i32,
    /// The standard output.
    pub stdout: String,
    /// The standard error.
    pub stderr: String,
}

impl Ctl {
    /// Returns a command of a program such as `etcdutl`.
    pub fn of(program: &Path) -> Ctl {
        let mut command = Command::new(program);
        command.env_clear().stdin(Stdio::null());
        for name in INHERITED_VARIABLES {
            command.envs(env::var_os(name).map(|value| (name, value)));
        }
        Ctl(command)
    }

    /// Returns a command of [`quoratectl`] without `--endpoints`.
    pub fn offline() -> Ctl {
        Ctl::of(&quoratectl())
    }

    /// Returns a command of [`quoratectl`] for these endpoints.
    pub fn at(endpoints: &str) -> Ctl {
        let mut ctl = Ctl::offline();
        ctl.flag("--endpoints", endpoints);
        ctl
    }

    /// Adds the words of a line, which single spaces separate.
    pub fn line(&mut self, line: &str) -> &mut Ctl {
        self.args(line.split(' '))
    }

    /// Adds one argument.
    pub fn arg(&mut self, arg: impl AsRef<OsStr>) -> &mut Ctl {
        self.args([arg])
    }

    /// Adds arguments.
    pub fn args(&mut self, args: impl IntoIterator<Item = impl AsRef<OsStr>>) -> &mut Ctl {
        self.0.args(args);
        self
    }

    /// Adds a flag and its value.
    pub fn flag(&mut self, name: &str, value: impl AsRef<OsStr>) -> &mut Ctl {
        self.arg(name).arg(value)
    }

    /// Adds the command that restores a backup into a data directory.
    pub fn restore(&mut self, backup: impl AsRef<OsStr>, data_dir: &Path) -> &mut Ctl {
        self.line("snapshot restore").arg(backup);
        self.flag("--data-dir", data_dir)
    }

    /// Sets an environment variable.
    pub fn env(&mut self, name: &str, value: impl AsRef<OsStr>) -> &mut Ctl {
        self.0.env(name, value);
        self
    }

    /// Returns the underlying command, for other streams or another working directory.
    pub fn command(&mut self) -> &mut Command {
        &mut self.0
    }

    /// Starts the command with pipes for its three streams.
    ///
    /// # Panics
    /// It cannot be started.
    pub fn spawn(&mut self) -> Child {
        self.0.stdin(Stdio::piped());
        self.0.stdout(Stdio::piped());
        self.0.stderr(Stdio::piped());
        self.0.spawn().expect("the command starts")
    }

    /// Runs the command to its end.
    ///
    /// # Errors
    /// It cannot be started, or a signal ends it.
    pub fn try_run(&mut self) -> Outcome<CtlOutput> {
        let output = self.0.output()?;
        let Some(code) = output.status.code() else {
            return Err(Failure::new(format!("{:?}: {output:?}", self.0)));
        };
        Ok(CtlOutput {
            code,
            stdout: String::from_utf8_lossy(&output.stdout).into_owned(),
            stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
        })
    }

    /// Runs the command to its end.
    ///
    /// # Panics
    /// It cannot be started, or a signal ends it.
    #[track_caller]
    pub fn run(&mut self) -> CtlOutput {
        self.try_run().expect("the command runs to its end")
    }

    /// Runs the command, and returns its standard output.
    ///
    /// # Panics
    /// It fails.
    #[track_caller]
    pub fn ok(&mut self) -> String {
        let output = self.run();
        assert_eq!(output.code, 0, "{:?}: {}", self.0, output.text());
        output.stdout
    }
}

impl CtlOutput {
    /// Returns the standard output, followed by the standard error.
    pub fn text(&self) -> String {
        format!("{}{}", self.stdout, self.stderr)
    }

    /// Returns the standard output.
    ///
    /// # Errors
    /// The standard error, unless the exit code is 0.
    pub fn into_result(self) -> Result<String, String> {
        match self.code {
            0 => Ok(self.stdout),
            _ => Err(self.stderr),
        }
    }
}
