//! Builds the test programs, and lists their tests. They run without cargo, which would wait while clippy has the build directory.

use std::collections::BTreeSet;
use std::error::Error;
use std::fmt;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value as Json;

use crate::workspace::{cargo, output_of, root};

/// Folders of the packages whose tests have no timers. They spend their time computing.
const COMPUTING: &str = "simulator fuzz xtask test-size wal snap backend mvcc lease auth core archive shadow limits etcd-data";

/// One test of a test program.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Test {
    /// Folder of its package.
    pub(crate) dir: PathBuf,
    pub(crate) name: String,
    pub(crate) program: PathBuf,
    pub(crate) is_ignored: bool,
}

/// Returns the folders of the product's crates, in order. They are in `crates`, or in one of its folders.
pub(crate) fn crate_folders() -> std::io::Result<Vec<PathBuf>> {
    let mut folders = Vec::new();
    let mut groups = vec![root().join("crates")];
    while let Some(group) = groups.pop() {
        for entry in std::fs::read_dir(group)? {
            let path = entry?.path();
            if path.join("Cargo.toml").is_file() {
                folders.push(path);
            } else if path.is_dir() {
                groups.push(path);
            }
        }
    }
    folders.sort();
    Ok(folders)
}

/// Returns the name of the package in one of the [`crate_folders`].
pub(crate) fn package_name(folder: &Path) -> String {
    format!(
        "quorate-{}",
        folder.file_name().unwrap_or_default().display()
    )
}

/// Runs a cargo command that builds test programs, and returns their tests, sorted by package and name.
pub(crate) fn build(args: &[&str]) -> Result<Vec<Test>, Box<dyn Error>> {
    let mut command = cargo();
    command
        .args(args)
        .arg("--message-format=json-render-diagnostics");
    let mut tests = Vec::new();
    for message in serde_json::Deserializer::from_str(&output_of(&mut command)?).into_iter() {
        let message: Json = message?;
        let Some((program, dir)) = program_of(&message) else {
            continue;
        };
        let ignored = list(Command::new(program).arg("--ignored"))?;
        tests.extend(
            list(&mut Command::new(program))?
                .into_iter()
                .map(|name| Test {
                    dir: dir.to_owned(),
                    program: program.to_owned(),
                    is_ignored: ignored.contains(&name),
                    name,
                }),
        );
    }
    tests.sort();
    Ok(tests)
}

/// Returns the test program in a message of cargo, and the folder of its package.
fn program_of(message: &Json) -> Option<(&Path, &Path)> {
    let program = Path::new(message["executable"].as_str()?);
    let dir = Path::new(message["manifest_path"].as_str()?).parent()?;
    (message["profile"]["test"] == true).then_some((program, dir))
}

fn list(program: &mut Command) -> Result<BTreeSet<String>, Box<dyn Error>> {
    let text = output_of(program.args(["--list", "--format=terse"]))?;
    let names = text.lines().filter_map(|line| line.strip_suffix(": test"));
    Ok(names.map(str::to_owned).collect())
}

impl Test {
    /// Returns true if its result does not depend on its speed.
    pub(crate) fn only_computes(&self) -> bool {
        COMPUTING.split(' ').any(|name| self.dir.ends_with(name))
    }

    /// Returns true if its name contains one of the filters.
    pub(crate) fn matches(&self, filters: &[&str]) -> bool {
        filters.iter().any(|filter| self.name.contains(filter))
    }

    /// Returns the command that runs only this test.
    pub(crate) fn command(&self) -> Command {
        let mut command = Command::new(&self.program);
        command.current_dir(&self.dir);
        command.args([&self.name, "--exact", "--include-ignored"]);
        command
    }
}

impl fmt::Display for Test {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let folder = self.dir.file_name().unwrap_or_default();
        write!(f, "{} {}", folder.display(), self.name)
    }
}
