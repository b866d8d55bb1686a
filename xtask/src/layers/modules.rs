//! Checks that the imports between the top modules of `node` run one way.

use std::path::Path;
use std::{fs, io};

/// The top modules. Each may import only those before it.
const ORDER: [&str; 12] = [
    "data_dir",
    "error",
    "report",
    "queue",
    "tasks",
    "storage",
    "peers",
    "healing",
    "extras",
    "raft_loop",
    "start",
    "node",
];

/// Names in the crate root that stand for other crates.
const ALIASES: [&str; 3] = ["config", "log", "version"];

/// Returns a message for each module without a place, and for each import against the order. Tests may import any module.
pub(super) fn check(source: &Path) -> io::Result<Vec<String>> {
    let mut paths = vec![source.to_owned()];
    let mut breaches = Vec::new();
    while let Some(path) = paths.pop() {
        if path.is_dir() {
            for entry in fs::read_dir(&path)? {
                paths.push(entry?.path());
            }
        } else if !path.ends_with("lib.rs") && !path.ends_with("tests.rs") {
            let name = path.strip_prefix(source).unwrap_or(&path).to_string_lossy();
            breaches.extend(check_file(&name, &fs::read_to_string(&path)?));
        }
    }
    Ok(breaches)
}

fn check_file(name: &str, text: &str) -> Vec<String> {
    let Some(rank) = ORDER
        .iter()
        .position(|top| name.split('/').next() == Some(top))
    else {
        return vec![format!("node/src/{name} has no place in the layers")];
    };
    let lines = text
        .lines()
        .take_while(|line| !line.ends_with("mod tests {"));
    let code = String::from_iter(lines.map(str::trim).filter(|line| !line.starts_with("//")));
    let depth = name.trim_end_matches("/mod.rs").split('/').count();
    let code = code.replace(&"super::".repeat(depth), "crate::");
    let imported = code.split("crate::").skip(1).flat_map(first_segments);
    imported
        .filter(|top| !ORDER[..=rank].contains(top) && !ALIASES.contains(top))
        .map(|top| format!("node/src/{name} must not import {top}"))
        .collect()
}

/// Returns the first segment of a path, or of each path in a group.
fn first_segments(path: &str) -> Vec<&str> {
    let paths = match path
        .strip_prefix('{')
        .and_then(|group| group.split_once("};"))
    {
        Some((group, _)) => group.split_terminator(',').collect(),
        None => vec![path],
    };
    let is_end = |c: char| !c.is_alphanumeric() && c != '_';
    paths
        .iter()
        .filter_map(|path| path.trim().split(is_end).next())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn imports_of_higher_modules_are_reported() {
        for (name, text, count) in [
            ("peers/a.rs", "use crate::{config, queue};use super::b;", 0),
            ("peers/a.rs", "use crate::{queue, start};", 1),
            ("peers/a.rs", "let a = crate::healing::b();", 1),
            ("peers/a.rs", "use crate::Node;", 1),
            ("peers/mod.rs", "use super::node;", 1),
            ("new.rs", "", 1),
        ] {
            assert_eq!(check_file(name, text).len(), count, "{name}: {text}");
        }
    }

    #[test]
    fn readme_lists_the_modules_in_their_order() {
        let links = include_str!("../../../crates/member/node/README.md")
            .split("/`](src/")
            .skip(1);
        assert_eq!(
            Vec::from_iter(links.filter_map(|link| link.split(')').next())),
            ORDER
        );
    }
}
