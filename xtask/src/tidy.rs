//! Checks rules for the sources that no lint covers.

mod machine_paths;
mod metrics;
mod parts;
mod toolchain;
mod tree;

use crate::Outcome;
use crate::workspace::root;
use tree::Tree;

/// A rule. It returns one line for each violation.
type Rule = fn(&Tree) -> Vec<String>;

const RULES: &[Rule] = &[
    machine_paths::files_name_no_place_of_one_machine,
    metrics::metrics_come_from_the_table,
    parts::parts_use_only_earlier_parts,
    toolchain::images_have_the_pinned_toolchain,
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
mod tests {
    #[test]
    fn repository_is_tidy() {
        super::run(&[]).unwrap();
    }
}
