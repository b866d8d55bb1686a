//! Checks the dependencies with `cargo-deny`, by the rules in `deny.toml`.

use std::env;
use std::path::PathBuf;

use crate::Outcome;
use crate::optional::{LeftOut, require_cargo_command};
use crate::workspace::{cargo, run_command};

/// Manifests whose dependencies are checked: the workspace, and the code generator outside of it.
const MANIFESTS: &[&str] = &["Cargo.toml", "xtask/protogen/Cargo.toml"];

/// Runs the command. It needs `cargo-deny`, but passes without the advisories.
pub(crate) fn run(_: &[String]) -> Outcome {
    require_cargo_command("deny")?;
    let left_out = check().err().map(|error| error.downcast::<LeftOut>());
    if let Some(part) = left_out.transpose()? {
        println!("dependencies: LEFT OUT {part}");
    }
    Ok(())
}

/// Checks licences, sources and bans. Also checks for advisories if `cargo deny fetch db` has stored their database.
pub(crate) fn check() -> Outcome {
    require_cargo_command("deny")?;
    let home = env::var_os("CARGO_HOME").map(PathBuf::from);
    let has_database = home.is_some_and(|home| home.join("advisory-dbs").is_dir());
    for manifest in MANIFESTS {
        // The check itself fetches nothing, not even the packages of other platforms.
        run_command(cargo().args(["fetch", "--quiet", "--locked", "--manifest-path", manifest]))?;
        let mut command = cargo();
        command.args([
            "deny",
            "--frozen",
            "--manifest-path",
            manifest,
            "check",
            "--config=deny.toml",
        ]);
        command.args(["licenses", "sources", "bans"]);
        run_command(command.args(has_database.then_some("advisories")))?;
    }
    match has_database {
        true => Ok(()),
        false => Err(LeftOut("the advisories; `cargo deny fetch db` gets them".to_owned()).into()),
    }
}

#[cfg(test)]
mod tests {
    /// A pinned version gets no fixes.
    #[test]
    fn only_raft_and_redb_are_pinned() {
        let lines = include_str!("../../Cargo.toml").lines();
        let pinned = lines.filter(|line| line.contains("\"="));
        let names = Vec::from_iter(pinned.filter_map(|line| line.split(' ').next()));
        assert_eq!(names, ["raft", "redb"]);
    }
}
