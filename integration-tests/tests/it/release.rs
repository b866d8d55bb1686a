//! The number of the release.

use std::process::Command;

use crate::launch::quorate;

#[test]
fn both_programs_print_the_newest_release_of_the_changelog() {
    let headings = include_str!("../../../CHANGELOG.md").lines();
    let mut releases = headings.filter_map(|line| line.strip_prefix("## "));
    let release = releases.find(|name| *name != "Unreleased").unwrap();
    let server = quorate();
    for (name, binary) in [
        ("quoratectl", server.quoratectl().unwrap()),
        ("quorate", server),
    ] {
        let output = Command::new(binary.path())
            .arg("--version")
            .output()
            .unwrap();
        let text = String::from_utf8_lossy(&output.stdout);
        assert!(text.contains(&format!("{name} {release}")), "{text}");
    }
}
