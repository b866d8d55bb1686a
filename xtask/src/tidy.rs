//! Checks rules for the sources that no lint covers.

mod crates;
mod library;
mod metrics;
mod parts;
mod repository;
mod sources;
mod tree;
mod words;

use crate::Outcome;
use crate::workspace::root;
use tree::Tree;

/// A rule. It returns one line for each violation.
type Rule = fn(&Tree) -> Vec<String>;

const RULES: &[Rule] = &[
    repository::check_required_files,
    repository::check_changelog,
    repository::check_toolchain_images,
    repository::check_ci_command,
    repository::check_clippy_files,
    crates::check_manifests,
    crates::check_crate_documentation,
    crates::check_error_enums,
    crates::check_test_binaries,
    library::check_lib_files,
    metrics::metrics_come_from_the_table,
    parts::parts_use_only_earlier_parts,
    sources::check_whitespace,
    sources::check_file_lengths,
    sources::check_names,
    sources::check_unfinished_work,
    sources::check_machine_paths,
    words::names_are_the_fields,
    words::doc_comments_state_things,
];

/// Checks the repository.
pub(crate) fn run(_: &[String]) -> Outcome {
    let tree = Tree::read(&root())?;
    let breaches: Vec<String> = RULES.iter().flat_map(|rule| rule(&tree)).collect();
    if breaches.is_empty() {
        println!(
            "tidy: {} files keep {} rules",
            tree.files().count(),
            RULES.len()
        );
        return Ok(());
    }
    Err(format!("{} breaches\n  {}", breaches.len(), breaches.join("\n  ")).into())
}

#[cfg(test)]
mod tests;
