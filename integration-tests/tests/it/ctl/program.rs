//! Runs the command line under one of its names.

use std::fs::{self, File};
use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::thread;
use std::time::Duration;

use quorate_integration_tests::polling::eventually;
use quorate_integration_tests::{Ctl, Failure, ServerSetup, quoratectl};
use tempfile::TempDir;

use super::{read, split, wait};

const LIMIT: Duration = Duration::from_secs(120);

/// Returns a link with this name to the command line under test.
pub(super) fn link(dir: &Path, name: &str) -> PathBuf {
    let link = dir.join(name);
    std::os::unix::fs::symlink(quoratectl(), &link).unwrap();
    link
}

/// The command line with a working directory and `ETCDCTL_` variables.
pub(super) struct Program {
    pub(super) path: PathBuf,
    pub(super) dir: TempDir,
    variables: Vec<(String, String)>,
}

impl Program {
    pub(super) fn new(name: &str) -> Program {
        let dir = tempfile::tempdir().unwrap();
        Program {
            path: link(dir.path(), name),
            dir,
            variables: Vec::new(),
        }
    }

    /// Returns etcdctl for one server.
    pub(super) fn etcdctl(setup: &ServerSetup) -> Program {
        Program::new("etcdctl").with("ENDPOINTS", &setup.endpoint())
    }

    pub(super) fn with(mut self, variable: &str, value: &str) -> Program {
        self.variables
            .push((format!("ETCDCTL_{variable}"), value.to_owned()));
        self
    }

    pub(super) fn spawn(&self, line: &str) -> Running {
        self.spawn_into(line, Stdio::piped())
    }

    /// Starts a command with this standard output.
    pub(super) fn spawn_into(&self, line: &str, output: impl Into<Stdio>) -> Running {
        let mut ctl = Ctl::of(&self.path);
        let command = ctl.args(split(line)).command();
        command.envs(self.variables.clone()).current_dir(&self.dir);
        command.stdout(output).stderr(Stdio::piped());
        Running(command.spawn().unwrap())
    }

    /// Starts a command whose output goes to a file in the working directory.
    pub(super) fn spawn_to_file(&self, line: &str, name: &str) -> Running {
        self.spawn_into(line, File::create(self.dir.path().join(name)).unwrap())
    }

    /// Waits until a file in the working directory contains a text, and returns all of it.
    #[track_caller]
    pub(super) fn wait_for(&self, name: &str, text: &str) -> String {
        eventually(text, || {
            match fs::read_to_string(self.dir.path().join(name))? {
                found if found.contains(text) => Ok(found),
                found => Err(Failure::new(found)),
            }
        })
    }

    /// Returns standard output, standard error and the exit status, in this order.
    pub(super) fn run(&self, line: &str) -> String {
        self.spawn(line).finish()
    }

    /// Returns the output of a command that must succeed.
    #[track_caller]
    pub(super) fn ok(&self, line: &str) -> String {
        let output = self.run(line);
        assert!(output.ends_with("exit 0"), "{line}: {output}");
        output.trim_end_matches("exit 0").trim_end().to_owned()
    }

    /// Repeats a command until its output is as wanted.
    #[track_caller]
    pub(super) fn until(&self, line: &str, is_wanted: impl Fn(&str) -> bool) {
        eventually(line, || match self.run(line) {
            output if is_wanted(&output) => Ok(()),
            output => Err(Failure::new(output)),
        });
    }
}

/// A running command. It is killed when this value is dropped.
pub(super) struct Running(Child);

impl Running {
    pub(super) fn interrupt(&self) {
        let pid = rustix::process::Pid::from_child(&self.0);
        rustix::process::kill_process(pid, rustix::process::Signal::INT).unwrap();
    }

    /// Sends SIGTERM. Unlike SIGINT, it is not ignored if a shell has started the tests in the background.
    pub(super) fn terminate(&self) {
        let pid = rustix::process::Pid::from_child(&self.0);
        rustix::process::kill_process(pid, rustix::process::Signal::TERM).unwrap();
    }

    pub(super) fn first_error_line(&mut self) -> String {
        let lines = BufReader::new(self.0.stderr.take().unwrap()).lines();
        let (sender, receiver) = std::sync::mpsc::channel();
        thread::spawn(move || sender.send(lines.map_while(Result::ok).next()));
        receiver.recv_timeout(LIMIT).unwrap().unwrap()
    }

    pub(super) fn finish(mut self) -> String {
        let status = wait(&mut self.0, LIMIT);
        self.0.stdout.take().map(read).unwrap_or_default()
            + &read(self.0.stderr.take().unwrap())
            + &status
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        // It may have ended already.
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

#[track_caller]
pub(super) fn assert_ends(output: &str, end: &str) {
    assert!(output.ends_with(end), "{output}\ndoes not end with\n{end}");
}
