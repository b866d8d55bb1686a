//! Checks with `cargo-semver-checks` that programs written against the offered crates of the last release still compile.

use crate::Outcome;
use crate::optional::require_cargo_command;
use crate::upgrade::LAST_RELEASE;
use crate::workspace::{cargo, run_command};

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

/// Runs the check.
pub(crate) fn run(_: &[String]) -> Outcome {
    require_cargo_command("semver-checks")?;
    let mut command = cargo();
    // Whatever the numbers of the versions say, only additions are allowed.
    command.args([
        "semver-checks",
        "--release-type=minor",
        "--baseline-rev",
        LAST_RELEASE,
    ]);
    let names = OFFERED.iter().chain(&REEXPORTED);
    run_command(command.args(names.flat_map(|name| ["--package", name])))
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
        }
    }
}
