//! Checks that the parts of a member call each other in one direction, and never the member.

use super::tree::Tree;

/// The file whose table lists the parts in their order, and the folder of the parts.
const LIST: &str = "crates/core/src/parts.rs";
const FOLDER: &str = "crates/core/src/parts/";

pub(super) fn parts_use_only_earlier_parts(tree: &Tree) -> Vec<String> {
    let rows = tree
        .rust_files()
        .filter(|(path, _)| *path == LIST)
        .flat_map(|(_, text)| text.lines());
    let parts = Vec::from_iter(
        rows.filter_map(|row| row.strip_prefix("//! | [`"))
            .map(first_word),
    );
    let position = |part: &str| parts.iter().position(|listed| *listed == part);
    let mut breaches = Vec::new();
    for (path, text) in tree.rust_files() {
        let Some(part) = path.strip_prefix(FOLDER).map(first_word) else {
            continue;
        };
        let Some(own) = position(part) else {
            breaches.push(format!("{path}: {LIST} does not list this part"));
            continue;
        };
        for (at, line) in text.lines().enumerate() {
            let is_later = |used: usize| used > own;
            let mut named = line.split("parts::").skip(1).map(first_word);
            // In the file of a part itself, `super` is the folder of all parts.
            let is_root = path == format!("{FOLDER}{part}.rs");
            let mut siblings = line.split("super::").skip(1).map(first_word);
            let uses_later_part = named.any(|used| position(used).is_none_or(is_later))
                || (is_root && siblings.any(|used| position(used).is_some_and(is_later)));
            let mut words = line.split(|c: char| !c.is_alphanumeric());
            let uses_member = words.any(|word| word == "Member")
                && !line.contains("pb::Member")
                && !line.contains('"');
            if !line.trim_start().starts_with("//") && (uses_later_part || uses_member) {
                breaches.push(format!(
                    "{path}:{}: a part may use only the parts above it in {LIST}",
                    at + 1
                ));
            }
        }
    }
    breaches
}

fn first_word(text: &str) -> &str {
    let end = text.find(|c: char| !c.is_alphanumeric() && c != '_');
    &text[..end.unwrap_or(text.len())]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn use_of_a_later_part_or_of_the_member_is_found() {
        let count = |file: &str, text| {
            let path = format!("{FOLDER}{file}");
            let files = [
                (LIST, "//! | [`low`] | a |\n//! | [`high`] | b |\n"),
                (&path, text),
            ];
            parts_use_only_earlier_parts(&Tree::from_files(&files)).len()
        };
        assert_eq!(count("high/a.rs", "use crate::parts::low::Low;"), 0);
        assert_eq!(count("low.rs", "use crate::parts::high::High;"), 1);
        assert_eq!(count("low.rs", "use crate::{Error, parts::high};"), 1);
        assert_eq!(count("low.rs", "use super::high;"), 1);
        assert_eq!(count("low.rs", "use crate::{Error, Member};"), 1);
        assert_eq!(count("unlisted.rs", ""), 1);
    }
}
