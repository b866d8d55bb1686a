//! Checks with `cargo-semver-checks` that programs written against the promised items of earlier releases still compile.

use crate::Outcome;
use crate::ci::TEST_PROFILE_VARIABLE;
use crate::optional::require_cargo_command;
use crate::upgrade::LAST_RELEASE;
use crate::workspace::{cargo, run_command, target_dir};

/// The crates that the README offers.
const OFFERED: [&str; 10] = [
    "quorate-server",
    "quorate-core",
    "quorate-mvcc",
    "quorate-lease",
    "quorate-auth",
    "quorate-backend",
    "quorate-wal",
    "quorate-snap",
    "quorate-disk",
    "quorate-proto",
];

/// The crates that `quorate-server` offers as its modules.
const REEXPORTED: [&str; 2] = ["quorate-config", "quorate-log"];

/// The internal crates that keep the items that release 0.1.1 has documented.
const KEPT_FROM_0_1_1: [&str; 16] = [
    "quorate-background",
    "quorate-client",
    "quorate-discovery",
    "quorate-dns",
    "quorate-etcd-data",
    "quorate-go-std",
    "quorate-http2",
    "quorate-net",
    "quorate-profile",
    "quorate-proxy",
    "quorate-random",
    "quorate-rpc",
    "quorate-tls",
    "quorate-trace",
    "quorate-transport",
    "quorate-v2",
];

/// Commit of release 0.1.1.
const RELEASE_0_1_1: &str = "01413906";

/// Runs the check.
pub(crate) fn run(_: &[String]) -> Outcome {
    require_cargo_command("semver-checks")?;
    compare(&[&OFFERED[..], &REEXPORTED].concat(), LAST_RELEASE)?;
    compare(&KEPT_FROM_0_1_1, RELEASE_0_1_1)
}

/// Fails unless `crates` still have all that they documented at the commit `baseline`.
fn compare(crates: &[&str], baseline: &str) -> Outcome {
    let mut command = cargo();
    // The tool would otherwise build all dependencies again for each crate.
    command.env("CARGO_BUILD_BUILD_DIR", target_dir()?.join("promises"));
    // The tool builds each crate from a workspace of its own.
    command.env_remove(TEST_PROFILE_VARIABLE);
    // Whatever the numbers of the versions say, only additions are allowed.
    command.args([
        "semver-checks",
        "--release-type=minor",
        "--baseline-rev",
        baseline,
    ]);
    run_command(command.args(crates.iter().flat_map(|name| ["--package", name])))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn list_has_the_crates_of_the_readme() {
        let links = include_str!("../../README.md").split("`](crates/");
        let names = links
            .filter_map(|text| text.rsplit_once("[`"))
            .map(|(_, name)| name);
        let offered = Vec::from_iter(names.filter(|name| name.starts_with("quorate-")));
        assert_eq!(offered, OFFERED);
    }

    #[test]
    fn each_crate_whose_page_offers_it_is_checked() {
        for folder in crate::test_programs::crate_folders().unwrap() {
            let path = crate::workspace::root().join(format!("crates/{folder}/src/lib.rs"));
            let page = std::fs::read_to_string(path).unwrap_or_default();
            let name = format!("quorate-{folder}");
            let is_checked = OFFERED
                .iter()
                .chain(&REEXPORTED)
                .any(|known| *known == name);
            assert_eq!(
                page.contains("**This crate is offered**"),
                is_checked,
                "{name}"
            );
            let keeps_items = page.contains("release 0.1.1 has documented");
            assert_eq!(
                keeps_items,
                KEPT_FROM_0_1_1.contains(&name.as_str()),
                "{name}"
            );
        }
    }
}
