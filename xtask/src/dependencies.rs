//! Checks the licences and the known vulnerabilities of all dependencies.

use std::env::VarError;
use std::iter::Peekable;
use std::path::{Path, PathBuf};
use std::str::SplitWhitespace;
use std::{env, fs};

use semver::{Version, VersionReq};
use serde_json::Value as Json;
use toml_edit::{DocumentMut, Item};

use crate::Outcome;
use crate::workspace::{cargo, root};

/// Manifests whose dependencies are checked: the workspace, and the two tools outside of it.
const MANIFESTS: &[&str] = &[
    "Cargo.toml",
    "tools/protogen/Cargo.toml",
    "integration-tests/third-party/Cargo.toml",
];

/// Licences that a dependency may have, by their SPDX names. All of them allow what Apache-2.0 allows.
const LICENSES: &[&str] = &[
    "Apache-2.0",
    "BSD-2-Clause",
    "BSD-3-Clause",
    "ISC",
    "MIT",
    "Unicode-3.0",
    "Zlib",
];

/// Environment variable with the path of a copy of the RustSec advisory database.
const DATABASE: &str = "QUORATE_ADVISORY_DB";

/// A package from a registry.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Dependency {
    name: String,
    version: Version,
    /// SPDX expression; `None` if the package does not have one.
    license: Option<String>,
}

/// Runs both checks.
pub(crate) fn run(_: &[String]) -> Outcome {
    let mut dependencies = Vec::new();
    for manifest in MANIFESTS {
        dependencies.extend(read_metadata(&metadata(manifest)?)?);
    }
    dependencies.sort();
    dependencies.dedup();
    let mut breaches: Vec<String> = dependencies.iter().filter_map(check_license).collect();
    match env::var(DATABASE) {
        Ok(database) => breaches.extend(check_advisories(&dependencies, Path::new(&database))?),
        Err(VarError::NotPresent) => println!(
            "dependencies: SKIPPED the check for known vulnerabilities: {DATABASE} is not set"
        ),
        Err(error) => return Err(format!("{DATABASE}: {error}").into()),
    }
    if breaches.is_empty() {
        println!("dependencies: {} packages are in order", dependencies.len());
        return Ok(());
    }
    Err(format!("{} breaches\n  {}", breaches.len(), breaches.join("\n  ")).into())
}

fn metadata(manifest: &str) -> Result<Json, Box<dyn std::error::Error>> {
    let output = cargo()
        .args(["metadata", "--format-version", "1"])
        .args(["--locked", "--all-features"])
        .arg("--manifest-path")
        .arg(root().join(manifest))
        .output()?;
    if !output.status.success() {
        let error = String::from_utf8_lossy(&output.stderr);
        return Err(format!("cargo metadata of {manifest}: {error}").into());
    }
    Ok(serde_json::from_slice(&output.stdout)?)
}

/// Returns the packages that come from a registry.
fn read_metadata(metadata: &Json) -> Result<Vec<Dependency>, Box<dyn std::error::Error>> {
    let packages = metadata["packages"]
        .as_array()
        .ok_or("cargo metadata has no packages")?;
    let foreign = packages
        .iter()
        .filter(|package| !package["source"].is_null());
    let dependency = |package: &Json| -> Result<Dependency, Box<dyn std::error::Error>> {
        Ok(Dependency {
            name: package["name"]
                .as_str()
                .ok_or("a package without a name")?
                .to_owned(),
            version: package["version"]
                .as_str()
                .ok_or("a package without a version")?
                .parse()?,
            license: (package["license"].as_str())
                .or((package["license_file"] == "LICENSE-MIT").then_some("MIT"))
                .map(str::to_owned),
        })
    };
    foreign.map(dependency).collect()
}

/// Returns a message if the licence of a package is not allowed.
fn check_license(package: &Dependency) -> Option<String> {
    let license = package.license.as_deref().unwrap_or("none");
    let breach = format!(
        "{} {} has the licence {license:?}, which is not allowed",
        package.name, package.version
    );
    (!is_allowed(license)).then_some(breach)
}

type Words<'a> = Peekable<SplitWhitespace<'a>>;

/// Returns true if an SPDX expression can be satisfied with allowed licences. Old packages write `/` for `OR`.
fn is_allowed(expression: &str) -> bool {
    let spaced = expression
        .replace('/', " OR ")
        .replace('(', " ( ")
        .replace(')', " ) ");
    let mut words = spaced.split_whitespace().peekable();
    any_is_allowed(&mut words) && words.next().is_none()
}

fn any_is_allowed(words: &mut Words<'_>) -> bool {
    let mut is_allowed = all_are_allowed(words);
    while words.next_if_eq(&"OR").is_some() {
        is_allowed |= all_are_allowed(words);
    }
    is_allowed
}

fn all_are_allowed(words: &mut Words<'_>) -> bool {
    let mut is_allowed = one_is_allowed(words);
    while words.next_if_eq(&"AND").is_some() {
        is_allowed &= one_is_allowed(words);
    }
    is_allowed
}

fn one_is_allowed(words: &mut Words<'_>) -> bool {
    match words.next() {
        Some("(") => {
            let is_allowed = any_is_allowed(words);
            words.next() == Some(")") && is_allowed
        }
        Some(license) => {
            // An exception after `WITH` only permits more.
            if words.next_if_eq(&"WITH").is_some() {
                words.next();
            }
            LICENSES.contains(&license)
        }
        None => false,
    }
}

/// Returns a message for each dependency with a known vulnerability.
fn check_advisories(
    dependencies: &[Dependency],
    database: &Path,
) -> Result<Vec<String>, Box<dyn std::error::Error>> {
    let crates = database.join("crates");
    if !crates.is_dir() {
        return Err(format!("{DATABASE}: {} is not a folder", crates.display()).into());
    }
    let mut breaches = Vec::new();
    for package in dependencies {
        for path in advisories_of(&crates.join(&package.name))? {
            let text = fs::read_to_string(&path)?;
            let affects = affects(&text, &package.version)
                .map_err(|error| format!("{}: {error}", path.display()))?;
            if affects {
                let id = path.file_stem().unwrap_or_default().to_string_lossy();
                breaches.push(format!("{} {} has {id}", package.name, package.version));
            }
        }
    }
    Ok(breaches)
}

/// Returns the files of a package's folder in the database, sorted. Most packages have no folder.
fn advisories_of(folder: &Path) -> Result<Vec<PathBuf>, std::io::Error> {
    if !folder.is_dir() {
        return Ok(Vec::new());
    }
    let entries = fs::read_dir(folder)?.map(|entry| entry.map(|entry| entry.path()));
    let mut paths = entries.collect::<Result<Vec<_>, _>>()?;
    paths.retain(|path| path.extension().is_some_and(|ending| ending == "md"));
    paths.sort();
    Ok(paths)
}

/// Returns true if a version has the vulnerability of an advisory. Withdrawn advisories and mere information, such as
/// that a package is not maintained, do not count.
fn affects(advisory: &str, version: &Version) -> Result<bool, Box<dyn std::error::Error>> {
    let (_, head) = advisory.split_once("```toml").ok_or("has no TOML")?;
    let (head, _) = head.split_once("```").ok_or("has no end of the TOML")?;
    let head: DocumentMut = head.parse()?;
    let field = |section: &str, key: &str| head.get(section).and_then(|section| section.get(key));
    if field("advisory", "withdrawn").is_some() || field("advisory", "informational").is_some() {
        return Ok(false);
    }
    for key in ["patched", "unaffected"] {
        let ranges = field("versions", key).and_then(Item::as_array);
        for range in ranges.into_iter().flatten() {
            let range = range.as_str().ok_or("a range of versions is not a text")?;
            if VersionReq::parse(range)?.matches(version) {
                return Ok(false);
            }
        }
    }
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A pinned version gets no fixes, and neither does an archived package.
    #[test]
    fn only_raft_and_redb_are_pinned_and_the_archived_yaml_parser_is_not_used() {
        let read = |name| fs::read_to_string(root().join(name)).unwrap();
        let manifest: DocumentMut = read("Cargo.toml").parse().unwrap();
        let dependencies = manifest["workspace"]["dependencies"].as_table().unwrap();
        let pinned = dependencies.iter().filter_map(|(name, item)| {
            let version = item.get("version").unwrap_or(item).as_str()?;
            version.starts_with('=').then_some(name)
        });
        let is_archived_used = read("Cargo.lock").contains("name = \"unsafe-libyaml\"");
        assert_eq!(
            (pinned.collect(), is_archived_used),
            (vec!["raft", "redb"], false)
        );
    }

    #[test]
    fn expressions_of_licences_are_evaluated() {
        for allowed in [
            "MIT",
            "Unlicense/MIT",
            "GPL-3.0 OR Apache-2.0",
            "(MIT OR GPL-3.0) AND Unicode-3.0",
            "Apache-2.0 WITH LLVM-exception",
        ] {
            assert!(is_allowed(allowed), "{allowed}");
        }
        for other in [
            "",
            "none",
            "GPL-3.0",
            "MIT AND GPL-3.0",
            "MIT AND (GPL-3.0 OR LGPL-3.0)",
            "(MIT",
            "MIT MIT",
        ] {
            assert!(!is_allowed(other), "{other}");
        }
    }

    #[test]
    fn only_foreign_packages_are_read() {
        let metadata = serde_json::json!({ "packages": [
            { "name": "own", "version": "0.1.0", "license": null, "source": null },
            { "name": "far", "version": "1.2.3", "license": "GPL-3.0", "source": "registry" },
        ] });
        let found = read_metadata(&metadata).unwrap();
        let breaches: Vec<String> = found.iter().filter_map(check_license).collect();
        assert_eq!(
            breaches,
            ["far 1.2.3 has the licence \"GPL-3.0\", which is not allowed"]
        );
    }

    #[test]
    fn advisories_affect_versions_that_are_not_patched() {
        let advisory = |more: &str| {
            format!(
                "```toml\n[advisory]\nid = \"RUSTSEC-2020-0001\"\n{more}\n[versions]\n\
                 patched = [\">= 1.2.3\", \"^0.9.4\"]\nunaffected = [\"< 0.5.0\"]\n```\n\n# Title\n"
            )
        };
        let has_it = |more: &str, version: &str| {
            affects(&advisory(more), &version.parse().unwrap()).unwrap()
        };
        for (version, is_affected) in [
            ("0.4.9", false),
            ("0.9.3", true),
            ("0.9.4", false),
            ("1.2.2", true),
            ("1.2.3", false),
        ] {
            assert_eq!(has_it("", version), is_affected, "{version}");
        }
        assert!(!has_it("withdrawn = \"2021-01-01\"", "1.0.0"));
        assert!(!has_it("informational = \"unmaintained\"", "1.0.0"));
        assert!(affects("no advisory", &Version::new(1, 0, 0)).is_err());
    }
}
