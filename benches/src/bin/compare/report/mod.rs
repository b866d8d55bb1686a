//! Runs the benchmarks of `benches/README.md`, and writes their tables and pictures into that page and the README.
//!
//! ```text
//! compare report --quorate PATH --etcd PATH --tool PATH --packaged PATH [--only PART|pages]
//! ```
//!
//! The figures of each round go into `benches/results`, from which the pages are written. With `--only`, the other parts keep
//! their figures, and `--only pages` measures nothing. `quoratectl` must lie beside Quorate, and
//! `etcdctl` and `etcdutl` beside the tool. `--packaged` is the server that `cargo xtask pgo` builds, for the part of that name.
mod blocks;
mod picture;
mod setup;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;

use quorate_benches::{Outcome, Results, Settings};
use quorate_integration_tests::Binary;
use quorate_integration_tests::cluster::{Cgroup, DiskKind};

/// Runs whose figures share a file.
struct Part {
    name: &'static str,
    /// The name of a benchmark and its flags.
    runs: &'static [&'static str],
}

/// The contents of `benches/results`.
#[derive(Default)]
struct Recorded {
    setup: String,
    /// Figures of the plain release build.
    plain: Results,
    /// Figures of the server of the packages.
    packaged: Results,
}

/// Runs that are measured with both builds.
const SMALL_KUBERNETES: &str = "kubernetes --only small --seconds 60";
const MANY_THREADS: &str = "kubernetes --only threads --seconds 60";

const PARTS: [Part; 10] = [
    Part {
        name: "cluster",
        runs: &["cluster --only Load --scale 0.3"],
    },
    Part {
        name: "faults",
        runs: &[
            "cluster --only Fault --rounds 1",
            "cluster --only Snapshots --scale 0.5 --rounds 1",
        ],
    },
    Part {
        name: "limits",
        runs: &["cluster --only Slow --rounds 1", "container"],
    },
    Part {
        name: "endurance",
        runs: &["endurance --scale 0.15 --pictures benches/pictures"],
    },
    Part {
        name: "member",
        runs: &["member --scale 0.2 --rounds 1"],
    },
    Part {
        name: "aged",
        runs: &["aged --scale 0.5"],
    },
    Part {
        name: "backups",
        runs: &["backups --scale 0.1"],
    },
    Part {
        name: PACKAGED,
        runs: &[
            "cluster --only clients --scale 0.3",
            SMALL_KUBERNETES,
            MANY_THREADS,
        ],
    },
    // These two parts are the last ones, because their large data disturbs a small case even after the pause.
    Part {
        name: "kubernetes",
        runs: &[
            "kubernetes --only idle --seconds 60 --rounds 1",
            SMALL_KUBERNETES,
            MANY_THREADS,
            "kubernetes --only large --seconds 30 --scale 0.025 --rate 0.25 --rounds 1",
        ],
    },
    Part {
        name: "size",
        runs: &[
            "size --only two",
            "size --only 20 --server quorate",
            "size --only GB",
        ],
    },
];

/// The part that measures the headlines again with the server of the packages, and the flag with the path of that server.
const PACKAGED: &str = "packaged";
const PACKAGED_FLAG: &str = "--packaged";

/// Parts that limit a volume or memory.
const LIMITED_PARTS: [&str; 2] = ["limits", "endurance"];
/// Flags of all benchmarks that the parts set themselves.
const FIXED_FLAGS: [&str; 4] = ["--scale", "--rounds", "--pause", "--record"];
/// Flag of each run, so that one case does not disturb the next.
const PAUSE: &str = "--pause 2";
const PAGES: [&str; 2] = ["README.md", "benches/README.md"];
const SETUP: &str = "benches/results/setup.txt";
const PICTURE: &str = "benches/pictures/workloads.svg";

pub(crate) fn main() -> Outcome<()> {
    let settings = Settings::parse(&[&FIXED_FLAGS[..], &[PACKAGED_FLAG]].concat())?;
    let begun = Instant::now();
    check(&settings)?;
    let tool = std::path::absolute(settings.tool()?)?;
    let packaged = packaged_server(&settings)?;
    let setup = setup::describe(&settings)?;
    for part in PARTS.iter().filter(|part| settings.wants(part.name)) {
        let record = tempfile::NamedTempFile::new()?;
        for run in part.runs {
            eprintln!("after {:.0?}: {run}", begun.elapsed());
            let mut command = Command::new(std::env::current_exe()?);
            command.current_dir(root()).args(run.split(' '));
            command.args(PAUSE.split(' '));
            for (name, binary) in &settings.servers {
                let binary = match &packaged {
                    Some(packaged) if part.name == PACKAGED && *name == "quorate" => packaged,
                    _ => binary,
                };
                command.arg(format!("--{name}")).arg(binary.path());
            }
            let status = command
                .arg("--tool")
                .arg(&tool)
                .arg("--record")
                .arg(record.path())
                .status()?;
            if !status.success() {
                return Err(format!("`{run}` ended with {status}").into());
            }
        }
        fs::write(part.path(), fs::read(record.path())?)?;
    }
    if settings.wants_all() {
        fs::write(root().join(SETUP), setup)?;
    }
    for (path, text) in render()? {
        fs::write(path, text)?;
    }
    eprintln!("done after {:.0?}", begun.elapsed());
    Ok(())
}

/// Finds what would stop a run, before that has replaced any figure.
fn check(settings: &Settings) -> Outcome<()> {
    if let Some(flag) = FIXED_FLAGS
        .iter()
        .find(|flag| settings.text(flag).is_some())
    {
        return Err(format!("a report has no {flag}; give it to a single benchmark").into());
    }
    let names = PARTS.map(|part| part.name);
    if !names
        .iter()
        .chain(&["pages"])
        .any(|name| settings.wants(name))
    {
        return Err(format!("--only needs pages, or one of {}", names.join(", ")).into());
    }
    if let Some(part) = LIMITED_PARTS.iter().find(|part| settings.wants(part)) {
        let no_memory_limit = Cgroup::create("memory")
            .is_err()
            .then_some("it needs root and the memory controller of cgroup v1");
        if let Some(missing) = DiskKind::Limited.missing_requirement().or(no_memory_limit) {
            return Err(format!("cannot measure the part {part}: {missing}").into());
        }
    }
    Ok(())
}

/// Returns the server of the packages, if its part is to be measured.
fn packaged_server(settings: &Settings) -> Outcome<Option<Binary>> {
    if !settings.wants(PACKAGED) {
        return Ok(None);
    }
    let path = std::path::absolute(settings.path(PACKAGED_FLAG)?)?;
    Ok(Some(Binary::at(&path)?))
}

impl Part {
    fn path(&self) -> PathBuf {
        root().join(format!("benches/results/{}.tsv", self.name))
    }
}

fn root() -> &'static Path {
    Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/.."))
}

fn read(path: &Path) -> Outcome<String> {
    Ok(fs::read_to_string(path).map_err(|error| format!("{}: {error}", path.display()))?)
}

/// Returns the pages and the picture as the recorded figures make them.
fn render() -> Outcome<Vec<(PathBuf, String)>> {
    let mut recorded = Recorded {
        setup: read(&root().join(SETUP))?,
        ..Recorded::default()
    };
    for part in &PARTS {
        let results = match part.name {
            PACKAGED => &mut recorded.packaged,
            _ => &mut recorded.plain,
        };
        results.read(&read(&part.path())?)?;
    }
    let mut files = vec![(root().join(PICTURE), picture::svg(&recorded.plain))];
    for path in PAGES.map(|page| root().join(page)) {
        let page = blocks::fill(&read(&path)?, &recorded)?;
        files.push((path, page));
    }
    Ok(files)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_show_the_recorded_figures() {
        for (path, text) in render().unwrap() {
            assert!(read(&path).unwrap() == text, "{} differs", path.display());
        }
    }
}
