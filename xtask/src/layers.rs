//! Checks the allowed dependencies between crates, on tokio, and between the modules of `node`.

mod modules;

use std::collections::BTreeSet;

use serde_json::Value as Json;

use crate::Outcome;
use crate::workspace::{cargo, root};

/// A crate and its allowed dependencies.
struct Layer {
    name: &'static str,
    /// Crates of the workspace that it may depend on.
    uses: &'static [&'static str],
    /// Rule for its dependency on tokio, direct or not.
    tokio: Tokio,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Tokio {
    /// It must not depend on tokio: the crate is synchronous and deterministic.
    Never,
    /// It may depend on tokio.
    May,
    /// It depends on tokio. If this check finds no such dependency, the check is broken.
    Must,
}

/// Allowed dependencies, lowest crate first. Crates that do not name each other are siblings.
/// Source: crates/README.md.
#[rustfmt::skip]
const LAYERS: &[Layer] = &[
    Layer { name: "quorate-proto", uses: &[], tokio: Tokio::Never },
    Layer { name: "quorate-random", uses: &[], tokio: Tokio::Never },
    Layer { name: "quorate-go-std", uses: &[], tokio: Tokio::Never },
    Layer { name: "quorate-kubernetes", uses: &["quorate-go-std"], tokio: Tokio::Never },
    Layer { name: "quorate-metrics", uses: &[], tokio: Tokio::Never },
    Layer { name: "quorate-disk", uses: &["quorate-random"], tokio: Tokio::Never },
    Layer { name: "quorate-http2", uses: &[], tokio: Tokio::Never },
    Layer { name: "quorate-wal", uses: &["quorate-random", "quorate-disk"], tokio: Tokio::Never },
    Layer { name: "quorate-snap", uses: &["quorate-random", "quorate-disk"], tokio: Tokio::Never },
    Layer { name: "quorate-backend", uses: &["quorate-disk"], tokio: Tokio::Never },
    Layer { name: "quorate-lease", uses: &["quorate-proto", "quorate-backend"], tokio: Tokio::Never },
    Layer { name: "quorate-mvcc", uses: &["quorate-random", "quorate-proto", "quorate-backend"], tokio: Tokio::Never },
    Layer { name: "quorate-auth", uses: &["quorate-go-std", "quorate-proto", "quorate-backend"], tokio: Tokio::Never },
    Layer { name: "quorate-v2", uses: &["quorate-go-std", "quorate-proto", "quorate-mvcc"], tokio: Tokio::Never },
    Layer { name: "quorate-core",
        uses: &["quorate-random", "quorate-go-std", "quorate-metrics", "quorate-proto", "quorate-disk", "quorate-wal", "quorate-snap", "quorate-backend", "quorate-lease", "quorate-mvcc", "quorate-auth"],
        tokio: Tokio::Never },
    Layer { name: "quorate-etcd-data",
        uses: &["quorate-random", "quorate-go-std", "quorate-proto", "quorate-disk", "quorate-wal", "quorate-snap", "quorate-backend", "quorate-core", "quorate-v2"],
        tokio: Tokio::Never },
    Layer { name: "quorate-archive",
        uses: &["quorate-random", "quorate-proto", "quorate-disk", "quorate-wal", "quorate-snap", "quorate-backend", "quorate-mvcc", "quorate-core"],
        tokio: Tokio::Never },
    Layer { name: "quorate-shadow", uses: &["quorate-random", "quorate-proto", "quorate-disk", "quorate-snap", "quorate-backend", "quorate-mvcc", "quorate-auth", "quorate-core"], tokio: Tokio::Never },
    Layer { name: "quorate-insight", uses: &["quorate-random", "quorate-go-std", "quorate-proto", "quorate-kubernetes", "quorate-core"], tokio: Tokio::Never },
    Layer { name: "quorate-undo", uses: &["quorate-random", "quorate-proto", "quorate-kubernetes", "quorate-insight"], tokio: Tokio::Never },
    Layer { name: "quorate-limits", uses: &["quorate-go-std", "quorate-proto", "quorate-disk", "quorate-backend", "quorate-mvcc", "quorate-core", "quorate-insight"], tokio: Tokio::Never },
    Layer { name: "quorate-console", uses: &["quorate-go-std", "quorate-proto", "quorate-kubernetes", "quorate-insight"], tokio: Tokio::Never },
    Layer { name: "quorate-background", uses: &["quorate-core"], tokio: Tokio::Never },
    Layer { name: "quorate-threads", uses: &[], tokio: Tokio::Must },
    Layer { name: "quorate-dns", uses: &["quorate-threads"], tokio: Tokio::May },
    Layer { name: "quorate-tls", uses: &["quorate-go-std", "quorate-random", "quorate-dns"], tokio: Tokio::Must },
    Layer { name: "quorate-net", uses: &["quorate-threads", "quorate-proto", "quorate-dns", "quorate-tls"], tokio: Tokio::Must },
    Layer { name: "quorate-bucket", uses: &["quorate-disk", "quorate-archive", "quorate-tls", "quorate-net"], tokio: Tokio::Must },
    Layer { name: "quorate-client", uses: &["quorate-go-std", "quorate-proto", "quorate-tls", "quorate-net"], tokio: Tokio::May },
    Layer { name: "quorate-discovery", uses: &["quorate-go-std", "quorate-proto", "quorate-dns", "quorate-tls", "quorate-client"], tokio: Tokio::May },
    Layer { name: "quorate-trace", uses: &["quorate-go-std", "quorate-random", "quorate-proto", "quorate-net"], tokio: Tokio::May },
    Layer { name: "quorate-profile", uses: &["quorate-random", "quorate-proto"], tokio: Tokio::Never },
    Layer { name: "quorate-transport", uses: &["quorate-threads", "quorate-random", "quorate-go-std", "quorate-metrics", "quorate-proto", "quorate-tls", "quorate-net"], tokio: Tokio::May },
    // It depends on the stores only with its feature `member`, which `rpc` turns on.
    Layer { name: "quorate-frontend",
        uses: &["quorate-random", "quorate-go-std", "quorate-metrics", "quorate-proto", "quorate-http2", "quorate-tls", "quorate-net", "quorate-trace", "quorate-profile", "quorate-lease", "quorate-mvcc", "quorate-auth", "quorate-core"],
        tokio: Tokio::Must },
    Layer { name: "quorate-rpc",
        uses: &["quorate-threads", "quorate-log", "quorate-random", "quorate-go-std", "quorate-metrics", "quorate-proto", "quorate-http2", "quorate-tls", "quorate-net", "quorate-trace", "quorate-profile", "quorate-backend", "quorate-lease", "quorate-mvcc", "quorate-auth", "quorate-core", "quorate-background", "quorate-v2", "quorate-frontend", "quorate-insight", "quorate-limits", "quorate-console"],
        tokio: Tokio::Must },
    // Backups are files of the lower crates. Restoring one creates a data directory by the same rules as a member does.
    Layer { name: "quorate-ctl",
        uses: &["quorate-go-std", "quorate-proto", "quorate-dns", "quorate-tls", "quorate-client", "quorate-config", "quorate-discovery", "quorate-disk", "quorate-snap", "quorate-backend", "quorate-core", "quorate-etcd-data", "quorate-v2", "quorate-archive", "quorate-bucket", "quorate-kubernetes", "quorate-insight", "quorate-undo", "quorate-console"],
        tokio: Tokio::May },
    Layer { name: "quorate-log", uses: &["quorate-go-std", "quorate-disk"], tokio: Tokio::Never },
    Layer { name: "quorate-config", uses: &["quorate-go-std", "quorate-proto", "quorate-disk", "quorate-log", "quorate-tls"], tokio: Tokio::May },
    Layer { name: "quorate-proxy",
        uses: &["quorate-random", "quorate-go-std", "quorate-proto", "quorate-log", "quorate-dns", "quorate-tls", "quorate-net", "quorate-client", "quorate-profile", "quorate-frontend"],
        tokio: Tokio::Must },
    Layer { name: "quorate-node",
        uses: &["quorate-threads", "quorate-metrics", "quorate-proto", "quorate-log", "quorate-config", "quorate-disk", "quorate-wal", "quorate-snap", "quorate-backend", "quorate-lease", "quorate-mvcc", "quorate-auth", "quorate-core", "quorate-etcd-data", "quorate-archive", "quorate-bucket", "quorate-background", "quorate-tls", "quorate-net", "quorate-client", "quorate-transport", "quorate-insight", "quorate-limits", "quorate-shadow"],
        tokio: Tokio::Must },
    Layer { name: "quorate-process", uses: &["quorate-log"], tokio: Tokio::Must },
    Layer { name: "quorate-credentials",
        uses: &["quorate-go-std", "quorate-metrics", "quorate-log", "quorate-config", "quorate-disk", "quorate-auth", "quorate-tls", "quorate-net"],
        tokio: Tokio::Must },
    Layer { name: "quorate-server",
        uses: &["quorate-process", "quorate-credentials", "quorate-proxy", "quorate-go-std", "quorate-metrics", "quorate-proto", "quorate-log", "quorate-config", "quorate-disk", "quorate-wal", "quorate-backend", "quorate-lease", "quorate-mvcc", "quorate-auth", "quorate-core", "quorate-background", "quorate-dns", "quorate-tls", "quorate-net", "quorate-client", "quorate-discovery", "quorate-trace", "quorate-profile", "quorate-transport", "quorate-limits", "quorate-node", "quorate-rpc", "quorate-insight"],
        tokio: Tokio::Must },
];

/// Packages that test or measure the others. They may depend on all of them.
const TOOLS: &[&str] = &[
    "xtask",
    "quorate-benches",
    "quorate-examples",
    "quorate-fuzz",
    "quorate-integration-tests",
    "quorate-simulator",
    "quorate-third-party-tests",
    "test-kit",
    "test-size",
    "workspace-hack",
];

/// Tools that the tests of every crate may depend on.
const TEST_TOOLS: &[&str] = &[
    "quorate-integration-tests",
    "test-kit",
    "test-size",
    "workspace-hack",
];

/// Libraries that only these crates may depend on, except for tests.
#[rustfmt::skip]
const RESTRICTED_LIBRARIES: &[(&str, &[&str])] = &[
    ("raft", &["quorate-core"]),
    ("slog", &["quorate-core", "quorate-node"]),
    ("redb", &["quorate-backend"]),
    ("object_store", &["quorate-bucket"]),
    ("memmap2", &["quorate-disk"]),
    ("tonic", &["quorate-client", "quorate-discovery", "quorate-ctl"]),
    ("prost", &["quorate-proto", "quorate-proxy", "quorate-lease", "quorate-mvcc", "quorate-auth", "quorate-core", "quorate-etcd-data", "quorate-transport", "quorate-frontend", "quorate-rpc", "quorate-client", "quorate-discovery", "quorate-trace", "quorate-profile", "quorate-ctl", "quorate-node", "quorate-insight", "quorate-console", "quorate-shadow", "quorate-undo"]),
];

/// A package and the dependencies in its manifest.
#[derive(Debug, PartialEq)]
struct Package {
    name: String,
    /// Names of the dependencies; `true` for those that only tests use.
    uses: Vec<(String, bool)>,
}

/// Checks the workspace.
pub(crate) fn run(_: &[String]) -> Outcome {
    let packages = read_metadata(&metadata()?)?;
    let mut breaches = check_edges(&packages);
    breaches.extend(check_tokio(&packages, reaches_tokio)?);
    breaches.extend(modules::check(&root().join("crates/node/src"))?);
    if breaches.is_empty() {
        println!("layers: {} packages are in order", packages.len());
        return Ok(());
    }
    Err(format!("{} breaches\n  {}", breaches.len(), breaches.join("\n  ")).into())
}

fn metadata() -> Result<Json, Box<dyn std::error::Error>> {
    let output = cargo()
        .args(["metadata", "--no-deps", "--format-version", "1"])
        .output()?;
    if !output.status.success() {
        return Err(format!(
            "cargo metadata: {}",
            String::from_utf8_lossy(&output.stderr)
        )
        .into());
    }
    Ok(serde_json::from_slice(&output.stdout)?)
}

fn read_metadata(metadata: &Json) -> Result<Vec<Package>, String> {
    let packages = metadata["packages"]
        .as_array()
        .ok_or("cargo metadata has no packages")?;
    let package = |json: &Json| {
        let name = json["name"]
            .as_str()
            .ok_or("a package without a name")?
            .to_owned();
        let uses = json["dependencies"]
            .as_array()
            .ok_or("a package without dependencies")?;
        let edge = |json: &Json| {
            Some((
                json["name"].as_str()?.to_owned(),
                json["kind"].as_str() == Some("dev"),
            ))
        };
        Ok(Package {
            name,
            uses: uses.iter().filter_map(edge).collect(),
        })
    };
    packages.iter().map(package).collect()
}

/// Returns a message for each dependency that is not allowed.
fn check_edges(packages: &[Package]) -> Vec<String> {
    let members: BTreeSet<&str> = packages
        .iter()
        .map(|package| package.name.as_str())
        .collect();
    let mut breaches = Vec::new();
    for package in packages {
        let name = package.name.as_str();
        if TOOLS.contains(&name) {
            continue;
        }
        let Some(layer) = LAYERS.iter().find(|layer| layer.name == name) else {
            breaches.push(format!("{name} has no place in the layers"));
            continue;
        };
        for (used, for_tests) in &package.uses {
            let used = used.as_str();
            let restriction = RESTRICTED_LIBRARIES
                .iter()
                .find(|(library, _)| *library == used);
            if !for_tests && restriction.is_some_and(|(_, allowed)| !allowed.contains(&name)) {
                breaches.push(format!("{name} names {used}, which is for others"));
            }
            if !members.contains(used) || (*for_tests && TEST_TOOLS.contains(&used)) {
                continue;
            }
            // Tests may depend on all lower crates.
            let allowed = layer.uses.contains(&used) || (*for_tests && reaches(name, used));
            if !allowed {
                let what = if *for_tests { "tests of " } else { "" };
                breaches.push(format!("{what}{name} must not depend on {used}"));
            }
        }
    }
    breaches
}

/// Returns true if `from` may depend on `to`, directly or through other crates.
fn reaches(from: &str, to: &str) -> bool {
    let uses = LAYERS
        .iter()
        .find(|layer| layer.name == from)
        .map_or(&[][..], |layer| layer.uses);
    uses.contains(&to) || uses.iter().any(|next| reaches(next, to))
}

/// Returns a message for each package that breaks its rule for tokio.
fn check_tokio(
    packages: &[Package],
    reaches_tokio: impl Fn(&str) -> Result<bool, Box<dyn std::error::Error>>,
) -> Result<Vec<String>, Box<dyn std::error::Error>> {
    let mut breaches = Vec::new();
    for package in packages {
        let Some(layer) = LAYERS.iter().find(|layer| layer.name == package.name) else {
            continue;
        };
        match (layer.tokio, reaches_tokio(layer.name)?) {
            (Tokio::Never, true) => breaches.push(format!("{} reaches tokio", layer.name)),
            (Tokio::Must, false) => breaches.push(format!(
                "{} does not reach tokio: is this check blind?",
                layer.name
            )),
            _ => {}
        }
    }
    Ok(breaches)
}

/// Returns true if a package depends on tokio, apart from its tests. Runs `cargo tree`.
fn reaches_tokio(package: &str) -> Result<bool, Box<dyn std::error::Error>> {
    let output = cargo()
        .args([
            "tree",
            "--package",
            package,
            "--edges",
            "normal",
            "--invert",
            "tokio",
        ])
        .output()?;
    if output.status.success() {
        // Cargo also succeeds, with empty output, if only other packages of the workspace use tokio.
        return Ok(!output.stdout.is_empty());
    }
    let error = String::from_utf8_lossy(&output.stderr);
    if error.contains("did not match any packages") {
        return Ok(false);
    }
    Err(format!("cargo tree -p {package}: {error}").into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn workspace_follows_layer_rules() {
        run(&[]).unwrap();
    }

    #[test]
    fn readme_lists_the_crates_of_the_layers() {
        let rows = include_str!("../../crates/README.md").lines();
        let rows = rows.filter(|line| line.starts_with("| [`"));
        let names = rows.filter_map(|row| row.split_once("`](")?.1.split(')').next());
        let mut listed = Vec::from_iter(names.map(|name| format!("quorate-{name}")));
        let mut layers = Vec::from_iter(LAYERS.iter().map(|layer| layer.name));
        listed.sort_unstable();
        layers.sort_unstable();
        assert_eq!(listed, layers);
    }

    fn workspace(edges: &[(&str, &str, &str)]) -> Vec<Package> {
        let package = |name: &&str| {
            let uses: Vec<Json> = edges
                .iter()
                .filter(|(from, _, _)| from == name)
                .map(|(_, to, kind)| serde_json::json!({ "name": to, "kind": (!kind.is_empty()).then_some(*kind) }))
                .collect();
            serde_json::json!({ "name": name, "dependencies": uses })
        };
        let names: Vec<&str> = LAYERS
            .iter()
            .map(|layer| layer.name)
            .chain(["xtask", "quorate-new"])
            .collect();
        let wanted = names
            .iter()
            .filter(|name| **name != "quorate-new" || edges.iter().any(|edge| edge.0 == **name));
        let packages: Vec<Json> = wanted.map(package).collect();
        read_metadata(&serde_json::json!({ "packages": packages })).unwrap()
    }

    #[test]
    fn dependencies_on_lower_layers_are_allowed() {
        let packages = workspace(&[
            ("quorate-server", "quorate-core", ""),
            ("quorate-core", "quorate-mvcc", ""),
            ("quorate-mvcc", "quorate-backend", ""),
            ("quorate-mvcc", "quorate-disk", "dev"),
            ("quorate-backend", "redb", ""),
            ("quorate-core", "raft", ""),
            ("xtask", "quorate-wal", ""),
        ]);
        assert_eq!(check_edges(&packages), [""; 0]);
    }

    /// Dependencies with their kind and the expected message.
    #[rustfmt::skip]
    const OUT_OF_ORDER: &[(&str, &str, &str, &str)] = &[
        ("quorate-mvcc", "quorate-lease", "", "quorate-mvcc must not depend on quorate-lease"),
        ("quorate-mvcc", "quorate-lease", "dev", "tests of quorate-mvcc must not depend on quorate-lease"),
        ("quorate-snap", "quorate-wal", "dev", "tests of quorate-snap must not depend on quorate-wal"),
        ("quorate-mvcc", "quorate-disk", "", "quorate-mvcc must not depend on quorate-disk"),
        ("quorate-wal", "quorate-core", "", "quorate-wal must not depend on quorate-core"),
        ("quorate-wal", "quorate-core", "dev", "tests of quorate-wal must not depend on quorate-core"),
        ("quorate-rpc", "quorate-server", "build", "quorate-rpc must not depend on quorate-server"),
        ("quorate-server", "quorate-ctl", "", "quorate-server must not depend on quorate-ctl"),
        ("quorate-core", "xtask", "", "quorate-core must not depend on xtask"),
        ("quorate-wal", "prost", "", "quorate-wal names prost, which is for others"),
        ("quorate-server", "raft", "", "quorate-server names raft, which is for others"),
        ("quorate-new", "bytes", "", "quorate-new has no place in the layers"),
    ];

    #[test]
    fn forbidden_dependencies_are_reported() {
        for (from, to, kind, breach) in OUT_OF_ORDER {
            assert_eq!(check_edges(&workspace(&[(from, to, kind)])), [*breach]);
        }
    }

    #[test]
    fn packages_that_depend_on_tokio_are_reported() {
        let packages = workspace(&[]);
        let musts = || LAYERS.iter().filter(|layer| layer.tokio == Tokio::Must);
        let must = |name: &str| musts().any(|layer| layer.name == name);
        assert!(must("quorate-server"));
        assert_eq!(
            check_tokio(&packages, |name| Ok(must(name))).unwrap(),
            [""; 0]
        );
        let low = check_tokio(&packages, |name| Ok(must(name) || name == "quorate-mvcc")).unwrap();
        assert_eq!(low, ["quorate-mvcc reaches tokio"]);
        let blind = check_tokio(&packages, |_| Ok(false)).unwrap();
        assert_eq!(blind.len(), musts().count());
        assert!(check_tokio(&packages, |_| Err("cargo is gone".into())).is_err());
    }
}
