//! Checks that the deterministic crates do not depend on tokio, and that the modules of `node` import each other in one direction.

mod modules;

use std::error::Error;

use crate::Outcome;
use crate::workspace::{cargo, root};

/// Packages that must not depend on tokio, so none of their dependencies does.
const WITHOUT_TOKIO: &[&str] = &[
    "quorate-archive",
    "quorate-background",
    "quorate-console",
    "quorate-core",
    "quorate-etcd-data",
    "quorate-http2",
    "quorate-limits",
    "quorate-log",
    "quorate-profile",
    "quorate-shadow",
    "quorate-undo",
];

/// Checks the workspace.
pub(crate) fn run(_: &[String]) -> Outcome {
    let mut breaches = modules::check(&root().join("crates/member/node/src"))?;
    for package in WITHOUT_TOKIO {
        if reaches_tokio(package)? {
            breaches.push(format!("{package} reaches tokio"));
        }
    }
    if breaches.is_empty() {
        println!("layers: the crates and the modules of node are in order");
        return Ok(());
    }
    Err(format!("{} breaches\n  {}", breaches.len(), breaches.join("\n  ")).into())
}

/// Returns true if a package depends on tokio, apart from its tests.
fn reaches_tokio(package: &str) -> Result<bool, Box<dyn Error>> {
    let arguments = [
        "tree",
        "--edges=normal",
        "--prefix=none",
        "--package",
        package,
    ];
    let output = cargo().args(arguments).output()?;
    if !output.status.success() {
        let error = String::from_utf8_lossy(&output.stderr);
        return Err(format!("cargo tree --package {package}: {error}").into());
    }
    let packages = String::from_utf8(output.stdout)?;
    Ok(packages.lines().any(|line| line.starts_with("tokio v")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn workspace_follows_layer_rules() {
        run(&[]).unwrap();
    }

    #[test]
    fn dependency_on_tokio_is_found() {
        assert!(reaches_tokio("quorate-server").unwrap());
        assert!(reaches_tokio("quorate-missing").is_err());
    }
}
