//! Checks that the fault catalogue `faults.md` is complete and that its tests exist.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use quorate_integration_tests::cluster::Scenario;
use quorate_integration_tests::inspect::files_below;

const TABLE: &str = include_str!("../../faults.md");

/// Returns the rows that must exist: the bugs of etcd, and the faults of each group.
fn expected_rows() -> BTreeSet<String> {
    let groups = [
        ("", 40),
        ("C", 7),
        ("D", 12),
        ("T", 3),
        ("N", 9),
        ("L", 5),
        ("A", 5),
        ("O", 5),
    ];
    let rows = groups
        .iter()
        .flat_map(|(name, count)| (1..=*count).map(move |number| format!("{name}{number}")));
    rows.collect()
}

/// Returns the rows of the table, each with the tests in its last column.
fn rows() -> Vec<(String, Vec<String>)> {
    let lines = TABLE.lines().filter(|line| line.starts_with("| "));
    let cells = lines.map(|line| line.trim_matches('|').split('|').collect::<Vec<_>>());
    let rows = cells.filter(|cells| cells[0].trim() != "row");
    rows.map(|cells| {
        let [row, _, tests] = cells[..] else {
            panic!("not three columns: {cells:?}");
        };
        let names = tests.split('`').skip(1).step_by(2);
        (row.trim().to_owned(), names.map(str::to_owned).collect())
    })
    .collect()
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

/// Returns the directory that contains the tests with a prefix.
fn folder(name: &str) -> PathBuf {
    match name {
        "it" => root().join("integration-tests/tests/it"),
        "deterministic" => root().join("simulator/src/world/scenarios"),
        "checker" => root().join("integration-tests/src/checker"),
        _ => {
            let groups = ["", "member", "features", "support"];
            let folders = groups.map(|group| root().join("crates").join(group).join(name));
            folders
                .into_iter()
                .find(|folder| folder.is_dir())
                .expect(name)
        }
    }
}

/// Returns the names of all test functions below a directory.
fn names_of_tests(folder: &Path) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    for path in files_below(folder).unwrap() {
        if path.extension().is_some_and(|ending| ending == "rs") {
            found.extend(names_of_tests_in(&fs::read_to_string(path).unwrap()));
        }
    }
    found
}

/// Returns the names of the functions with a test attribute.
fn names_of_tests_in(source: &str) -> Vec<String> {
    let mut found = Vec::new();
    let mut is_test = false;
    for line in source.lines().map(str::trim) {
        if line == "#[test]" || line.starts_with("#[tokio::test") {
            is_test = true;
        } else if is_test && let Some((_, rest)) = line.split_once("fn ") {
            is_test = false;
            found.extend(rest.split_once('(').map(|(name, _)| name.to_owned()));
        }
    }
    found
}

#[test]
fn every_row_names_tests_that_exist() {
    let mut known: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    let mut wrong = Vec::new();
    for (row, names) in rows() {
        if names.is_empty() {
            wrong.push(format!("{row} has no test"));
        }
        for name in names {
            let (place, test) = name.split_once('/').expect("a folder and a name");
            let exists = if place == "chaos" {
                // The definition of a scenario names its rows.
                Scenario::named(test).is_some_and(|scenario| contains_row(scenario.rows, &row))
            } else {
                let of_folder = || names_of_tests(&folder(place));
                known
                    .entry(place.to_owned())
                    .or_insert_with(of_folder)
                    .contains(test)
            };
            if !exists {
                wrong.push(format!(
                    "{row}: there is no {name}, or it does not name the row"
                ));
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

/// Returns true if a list of rows, which may be followed by a description, contains this row.
fn contains_row(rows: &str, row: &str) -> bool {
    let list = rows.split_once(':').map_or(rows, |(list, _)| list);
    list.split(", ").any(|one| one.trim() == row)
}

#[test]
fn every_expected_row_exists_exactly_once() {
    let rows: Vec<String> = rows().into_iter().map(|(row, _)| row).collect();
    let set: BTreeSet<String> = rows.iter().cloned().collect();
    assert_eq!(set.len(), rows.len(), "a row comes twice");
    assert_eq!(set, expected_rows());
}

#[test]
fn only_functions_with_test_attribute_are_found() {
    let source = "#[test]\n#[ignore]\nfn one() {\n}\nfn two() {}\n#[tokio::test(start_paused = true)]\nasync fn three() {}";
    assert_eq!(names_of_tests_in(source), ["one", "three"]);
    assert!(contains_row("C1, 1: words, 2", "1"));
    assert!(!contains_row("C1, 1: words, 2", "2"));
    assert!(!contains_row("C1, 10", "1"));
}
