//! Checks that the everyday cargo commands enable the same features as continuous integration, so that they share its build.
//! The two programs must agree too, because `cargo install` builds one after the other.

use std::collections::BTreeSet;
use std::error::Error;

use crate::workspace::{cargo, output_of};
use crate::{Outcome, ci};

/// Packages whose `cargo test -p` is checked.
const TESTED: [&str; 6] = [
    "quorate-mvcc",
    "quorate-core",
    "quorate-node",
    "quorate-rpc",
    "quorate-simulator",
    "quorate-integration-tests",
];

/// Runs the check.
pub(crate) fn run(_: &[String]) -> Outcome {
    let installed = |package| resolve(&["--edges=no-dev", "--package", package]);
    compare_programs(&installed("quorate-server")?, &installed("quorate-ctl")?)?;
    let shared = resolve(&["--workspace", "--features", ci::features()])?;
    compare("cargo build", &resolve(&["--edges=no-dev"])?, &shared)?;
    for package in TESTED {
        let command = format!("cargo test -p {package}");
        compare(&command, &resolve(&["--package", package])?, &shared)?;
    }
    Ok(())
}

/// Returns a line `CRATE VERSION: FEATURES` for each crate that a selection of packages builds.
fn resolve(selection: &[&str]) -> Result<BTreeSet<String>, Box<dyn Error>> {
    let mut tree = cargo();
    tree.args([
        "tree",
        "--prefix=none",
        "--color=never",
        "--format={p}: {f}",
    ]);
    let text = output_of(tree.args(selection))?;
    let lines = text.lines().map(|line| line.trim_end_matches(" (*)"));
    Ok(lines.map(str::to_owned).collect())
}

fn compare(command: &str, own: &BTreeSet<String>, shared: &BTreeSet<String>) -> Outcome {
    let mut wanted = Vec::new();
    for (name, _) in own
        .difference(shared)
        .filter_map(|line| line.rsplit_once(": "))
    {
        wanted.extend(shared.iter().filter(|line| line.starts_with(name)).cloned());
    }
    if wanted.is_empty() {
        return Ok(());
    }
    let wanted = wanted.join("\n  ");
    Err(format!("`{command}` lacks some of these features; enable them in xtask/workspace-hack/Cargo.toml\n  {wanted}").into())
}

/// Fails if a crate that both programs use has other features in one than in the other.
fn compare_programs(server: &BTreeSet<String>, ctl: &BTreeSet<String>) -> Outcome {
    let name = |line: &str| line.rsplit_once(": ").map(|(name, _)| name.to_owned());
    let is_in_ctl = |line: &&String| ctl.iter().any(|other| name(other) == name(line));
    match server.difference(ctl).find(is_in_ctl) {
        None => Ok(()),
        Some(line) => Err(format!(
            "`cargo install` would compile a crate twice; give it the same features in quorate-ctl as in quorate-server\n  {line}"
        )
        .into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn programs_must_agree_only_on_the_crates_that_both_use() {
        let server = BTreeSet::from(["a v1.0.0: fs", "b v1.0.0: "].map(str::to_owned));
        let check = |line: &str| compare_programs(&server, &[line.to_owned()].into());
        assert!(check("a v1.0.0: fs").is_ok());
        assert!(check("a v1.0.0: fs,net").is_err());
    }

    #[test]
    fn crate_with_fewer_features_is_named_with_the_shared_ones() {
        let shared = BTreeSet::from(["a v1.0.0: fs,net", "b v1.0.0: "].map(str::to_owned));
        let check = |line: &str| compare("cargo build", &[line.to_owned()].into(), &shared);
        assert!(check("b v1.0.0: ").is_ok());
        let error = check("a v1.0.0: fs").unwrap_err().to_string();
        assert!(error.ends_with("toml\n  a v1.0.0: fs,net"), "{error}");
    }
}
