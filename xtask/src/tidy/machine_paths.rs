//! Checks that no file names a path that only one developer's machine has.

use super::tree::Tree;

/// The paths are split, so that this file does not contain them.
const PLACES: &[&str] = &[
    concat!("/wo", "rk/"),
    concat!("/ro", "ot/"),
    concat!("/ho", "me/"),
    concat!("/Us", "ers/"),
];

pub(super) fn files_name_no_place_of_one_machine(tree: &Tree) -> Vec<String> {
    let mut breaches = Vec::new();
    for (path, text) in tree.files() {
        for (at, line) in text.lines().enumerate() {
            if let Some(place) = PLACES.iter().find(|place| line.contains(*place)) {
                breaches.push(format!(
                    "{path}:{}: {place} is a place on one machine",
                    at + 1
                ));
            }
        }
    }
    breaches
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn home_directory_is_found() {
        let count =
            |text| files_name_no_place_of_one_machine(&Tree::from_files(&[("a.md", text)])).len();
        assert_eq!(count(concat!("see /ho", "me/x\n")), 1);
        assert_eq!(count("see /var/lib/quorate\n"), 0);
    }
}
