//! Rules for the words of names and comments: those that an engineer who knows etcd and Raft understands.

use super::sources::{function_name, type_name};
use super::tree::Tree;

/// Words that were coined here, with the field's word for each.
const COINED_WORDS: &[(&str, &str)] = &[
    ("beside", "on another thread"),
    ("desk", "driver"),
    ("hasty", "skipped"),
    ("kindred", "Quorate peer"),
    ("lane", "stream writer"),
    ("liar", "faulty client"),
    ("misfortune", "fault"),
    ("nudge", "schedule"),
    ("story", "history summary"),
    ("tally", "metrics"),
    ("teller", "log"),
    ("upkeep", "maintenance"),
    ("vigil", "watchdog"),
];

/// Files and functions that may contain them: old public names keep working.
const OLD_NAMES: &[&str] = &["/src/renamed.rs", "/tests/it/renamed.rs"];
const OLD_METHOD: &str = "open_image_for_kindred";

/// Words that begin a question. A doc comment begins with a verb or a noun instead.
const QUESTION_WORDS: &[&str] = &[
    "How", "That", "What", "When", "Where", "Whether", "Which", "Who", "Whose", "Why",
];

pub(super) fn names_are_the_fields(tree: &Tree) -> Vec<String> {
    let mut breaches = Vec::new();
    let is_old = |path: &str| OLD_NAMES.iter().any(|end| path.ends_with(end));
    for (path, text) in tree.rust_files().filter(|(path, _)| !is_old(path)) {
        let file = path.rsplit('/').next().unwrap_or(path);
        let mut check = |name: &str, line: usize| {
            for (coined, plain) in COINED_WORDS {
                if words(name).any(|word| word == *coined) && name != OLD_METHOD {
                    breaches.push(format!(
                        "{path}:{line}: {name}: instead of {coined:?} say {plain:?}"
                    ));
                }
            }
        };
        check(file.trim_end_matches(".rs"), 1);
        for (at, line) in text.lines().enumerate() {
            if let Some(name) = type_name(line).or_else(|| function_name(line)) {
                check(name, at + 1);
            }
        }
    }
    breaches
}

/// Returns the words of a name in snake case or camel case, in lower case.
fn words(name: &str) -> impl Iterator<Item = String> {
    let mut words = vec![String::new()];
    for c in name.chars() {
        if c == '_' || c.is_uppercase() {
            words.push(String::new());
        }
        if let (Some(word), true) = (words.last_mut(), c != '_') {
            word.extend(c.to_lowercase());
        }
    }
    words.into_iter().filter(|word| !word.is_empty())
}

pub(super) fn doc_comments_state_things(tree: &Tree) -> Vec<String> {
    let mut breaches = Vec::new();
    for (path, text) in tree.rust_files() {
        let mut is_inside = false;
        for (at, line) in text.lines().enumerate() {
            let comment = ["///", "//!"]
                .iter()
                .find_map(|start| line.trim_start().strip_prefix(start));
            let first = comment.and_then(|comment| comment.split_whitespace().next());
            if let Some(word) = first.filter(|word| !is_inside && QUESTION_WORDS.contains(word)) {
                breaches.push(format!(
                    "{path}:{}: a doc comment begins with {word:?}",
                    at + 1
                ));
            }
            is_inside = comment.is_some();
        }
    }
    breaches
}
