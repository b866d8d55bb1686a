//! Builds the test programs, and runs them without cargo, which would wait while clippy has the build directory.

use std::error::Error;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::{env, thread};

use serde_json::Value as Json;

use crate::Outcome;
use crate::ci::features;
use crate::workspace::{cargo, root};

/// Folders of the packages whose tests have no timers. They spend their time computing, so only they are worth optimizing.
const COMPUTING: &str =
    "simulator fuzz xtask wal snap backend mvcc lease auth core archive shadow limits etcd-data";

/// Variable with the number of tests that run at once in one program.
const TEST_THREADS: &str = "RUST_TEST_THREADS";
/// Smallest number of tests with timers that run at once.
const TEST_THREADS_MIN: usize = 4;

/// A program with tests.
#[derive(Debug)]
pub(crate) struct TestProgram {
    path: PathBuf,
    /// Folder of its package.
    dir: PathBuf,
}

/// Builds all programs and tests with one command. Another selection of targets would enable other features of the
/// dependencies, and so compile the workspace once more.
pub(crate) fn build() -> Result<Vec<TestProgram>, Box<dyn Error>> {
    let mut command = cargo();
    command.args(["build", "--workspace", "--features", features()]);
    command.args([
        "--bins",
        "--tests",
        "--message-format=json-render-diagnostics",
    ]);
    if env::var_os("RUSTC_WRAPPER").is_none() {
        command.env("RUSTC_WRAPPER", root().join("xtask/quick-tests.sh"));
        command.env("QUORATE_OPTIMIZED_TESTS", COMPUTING);
    }
    let output = command.stderr(Stdio::inherit()).output()?;
    if !output.status.success() {
        return Err(format!("cargo build ended with {}", output.status).into());
    }
    let messages = serde_json::Deserializer::from_slice(&output.stdout).into_iter();
    let messages: Vec<Json> = messages.collect::<Result<_, _>>()?;
    let mut programs = Vec::from_iter(messages.iter().filter_map(TestProgram::of_message));
    programs.sort_by(|one, other| (&one.dir, &one.path).cmp(&(&other.dir, &other.path)));
    Ok(programs)
}

/// Runs the ignored tests that have one of these texts in their names. There must be some.
pub(crate) fn run_ignored(programs: &[TestProgram], filters: &[&str]) -> Outcome {
    let mut has_run = false;
    for program in programs {
        let ignored = || {
            let mut command = program.command();
            command.arg("--ignored").args(filters);
            command
        };
        if !ignored()
            .args(["--list", "--format=terse"])
            .output()?
            .stdout
            .is_empty()
        {
            program.run(ignored())?;
            has_run = true;
        }
    }
    match has_run {
        true => Ok(()),
        false => Err(format!("there is no such test: {filters:?}").into()),
    }
}

impl TestProgram {
    fn of_message(message: &Json) -> Option<TestProgram> {
        let manifest = PathBuf::from(message["manifest_path"].as_str()?);
        let program = TestProgram {
            path: message["executable"].as_str()?.into(),
            dir: manifest.parent()?.to_owned(),
        };
        (message["profile"]["test"] == true).then_some(program)
    }

    /// Returns true if its results do not depend on its speed.
    pub(crate) fn only_computes(&self) -> bool {
        COMPUTING.split(' ').any(|name| self.dir.ends_with(name))
    }

    /// Returns the command that runs its tests.
    pub(crate) fn command(&self) -> Command {
        let mut command = Command::new(&self.path);
        command.current_dir(&self.dir);
        if !self.only_computes() && env::var_os(TEST_THREADS).is_none() {
            let processors = thread::available_parallelism().map_or(1, usize::from);
            command.env(TEST_THREADS, processors.max(TEST_THREADS_MIN).to_string());
        }
        command
    }

    /// Runs a command of this program. Its output is printed in one piece, since another program runs at the same time.
    /// Returns the parts that its tests have skipped.
    pub(crate) fn run(&self, mut command: Command) -> Result<Vec<String>, Box<dyn Error>> {
        let output = command.output()?;
        let errors = String::from_utf8_lossy(&output.stderr);
        eprint!("{errors}");
        let (dir, text) = (
            self.dir.strip_prefix(root())?,
            String::from_utf8_lossy(&output.stdout),
        );
        println!(
            "Tests of {} ({}):{text}",
            dir.display(),
            self.path.display()
        );
        match output.status.success() {
            true => Ok(skipped_parts(&errors)),
            false => Err(format!("tests of {} ended with {}", dir.display(), output.status).into()),
        }
    }
}

/// Returns the parts that lines of the form `TEST: skipped PART` name.
fn skipped_parts(output: &str) -> Vec<String> {
    let lines = output
        .lines()
        .filter_map(|line| line.split_once(": skipped "));
    lines.map(|(_, part)| part.to_owned()).collect()
}
