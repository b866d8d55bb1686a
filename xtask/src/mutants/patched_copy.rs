//! The copy of the sources that contains all mutants, for a single build.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use super::patch::Texts;

/// Files and folders that the simulator is built from.
const PARTS: &[&str] = &[
    "Cargo.lock",
    "Cargo.toml",
    "clippy.toml",
    "crates",
    "integration-tests/Cargo.toml",
    "integration-tests/src",
    "rust-toolchain.toml",
    "simulator",
    "xtask/test-kit",
    "xtask/test-size",
    "xtask/workspace-hack",
];

/// Creates or updates the copy, and returns its path. Does not write files that stay the same, so that little is built
/// again.
///
/// # Errors
/// Returns an error if a file cannot be read or written.
pub(super) fn prepare(root: &Path, target: &Path, texts: &Texts) -> io::Result<PathBuf> {
    let copy = target.join("mutants/workspace");
    let mut wanted = Vec::new();
    for part in PARTS {
        list(root, Path::new(part), &mut wanted)?;
    }
    wanted.extend(texts.keys().map(PathBuf::from));
    wanted.sort();
    wanted.dedup();
    for path in &wanted {
        let bytes = match texts.get(&path.to_string_lossy().into_owned()) {
            Some(text) => text.clone().into_bytes(),
            None if path == Path::new("Cargo.toml") => {
                without_tools(&fs::read_to_string(root.join(path))?).into_bytes()
            }
            None => fs::read(root.join(path))?,
        };
        let to = copy.join(path);
        if fs::read(&to).is_ok_and(|there| there == bytes) {
            continue;
        }
        if let Some(above) = to.parent() {
            fs::create_dir_all(above)?;
        }
        fs::write(&to, bytes)?;
    }
    let mut there = Vec::new();
    list(&copy, Path::new("crates"), &mut there)?;
    list(&copy, Path::new("simulator"), &mut there)?;
    for path in there {
        if wanted.binary_search(&path).is_err() {
            fs::remove_file(copy.join(path))?;
        }
    }
    Ok(copy)
}

/// Lists the files below a path, relative to the root.
fn list(root: &Path, path: &Path, files: &mut Vec<PathBuf>) -> io::Result<()> {
    let full = root.join(path);
    if !full.is_dir() {
        files.push(path.to_owned());
        return Ok(());
    }
    for entry in fs::read_dir(&full)? {
        list(root, &path.join(entry?.file_name()), files)?;
    }
    Ok(())
}

/// Removes the packages that are not copied from the manifest of the workspace.
fn without_tools(manifest: &str) -> String {
    let mut out = String::new();
    for line in manifest.lines() {
        if line.starts_with("members = ") {
            continue;
        }
        match line.strip_prefix("default-members = [") {
            Some(crates) => {
                out += &format!(
                    "default-members = [\"simulator\"]\nmembers = [\"simulator\", {crates}"
                )
            }
            None => out += line,
        }
        out.push('\n');
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn workspace_of_patched_copy_does_not_contain_xtask() {
        let manifest = fs::read_to_string(crate::workspace::root().join("Cargo.toml")).unwrap();
        let without = without_tools(&manifest);
        assert!(manifest.contains("\"xtask\"") && !without.contains("\"xtask\""));
        assert!(without.contains("[profile.release]"));
    }
}
