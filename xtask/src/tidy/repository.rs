//! Rules for the repository as a whole.

use super::tree::Tree;

/// Files that the repository must have.
const REQUIRED: &[&str] = &[
    "Cargo.toml",
    "Cargo.lock",
    "LICENSE",
    "README.md",
    "ARCHITECTURE.md",
    "CHANGELOG.md",
    "CONTRIBUTING.md",
    "rust-toolchain.toml",
    "clippy.toml",
    ".ci/run",
];

/// Command that tests the product.
const TEST_COMMAND: &str = "cargo test";

/// Packages that may have a `clippy.toml` of their own: those that use threads, clocks or files, and tools.
const OWN_CLIPPY: &[&str] = &[
    "crates/disk",
    "crates/dns",
    "crates/tls",
    "crates/client",
    "crates/discovery",
    "crates/trace",
    "crates/profile",
    "crates/transport",
    "crates/frontend",
    "crates/rpc",
    "crates/log",
    "crates/config",
    "crates/node",
    "crates/process",
    "crates/credentials",
    "crates/server",
    "crates/ctl",
    "xtask",
    "benches",
    "examples",
    "fuzz",
    "integration-tests",
];

/// Rules that the `clippy.toml` of a crate must repeat. Other packages must repeat only the first one.
const KEPT_RULES: &[&str] = &[
    "too-many-lines-threshold = 100",
    "std::collections::HashMap",
    "std::collections::HashSet",
];

pub(super) fn check_required_files(tree: &Tree) -> Vec<String> {
    let missing = REQUIRED.iter().filter(|path| tree.text(path).is_none());
    missing.map(|path| format!("{path}: is missing")).collect()
}

pub(super) fn check_changelog(tree: &Tree) -> Vec<String> {
    match tree.text("CHANGELOG.md") {
        Some(text) if !text.lines().any(|line| line.starts_with("## ")) => {
            vec!["CHANGELOG.md: has no release and no \"## Unreleased\"".to_owned()]
        }
        _ => Vec::new(),
    }
}

/// Checks that the image and the workflows build with the pinned toolchain.
pub(super) fn check_toolchain_images(tree: &Tree) -> Vec<String> {
    let toolchain = tree.text("rust-toolchain.toml").unwrap_or_default();
    let channel = toolchain.split('"').nth(1).unwrap_or_default();
    let is_other = |text: &str| {
        let mut tags = text.split("library/rust:").skip(1);
        tags.any(|tag| !tag.starts_with(&format!("{channel}-")))
    };
    let files = tree
        .files()
        .filter(|(path, text)| !path.ends_with(".rs") && is_other(text));
    Vec::from_iter(files.map(|(path, _)| format!("{path}: names another Rust than {channel}")))
}

pub(super) fn check_ci_command(tree: &Tree) -> Vec<String> {
    let lacks = |path: &str| {
        !tree
            .text(path)
            .is_some_and(|text| text.lines().any(|line| line == TEST_COMMAND))
    };
    ["README.md", ".ci/run"]
        .into_iter()
        .filter(|path| lacks(path))
        .map(|path| format!("{path}: has no line \"{TEST_COMMAND}\""))
        .collect()
}

pub(super) fn check_clippy_files(tree: &Tree) -> Vec<String> {
    let mut breaches = Vec::new();
    for (path, text) in tree.files() {
        let Some(package) = path.strip_suffix("/clippy.toml") else {
            continue;
        };
        if package == "xtask/protogen" {
            continue;
        }
        if !OWN_CLIPPY.contains(&package) {
            breaches.push(format!("{path}: this package keeps to the root's rules"));
        }
        // This file replaces the root's file completely, so it must repeat the rules that hold for all crates.
        let kept: &[&str] = if package.starts_with("crates/") {
            KEPT_RULES
        } else {
            &KEPT_RULES[..1]
        };
        for rule in kept {
            if !text.contains(*rule) {
                breaches.push(format!("{path}: lacks the root's rule on {rule}"));
            }
        }
    }
    breaches
}
