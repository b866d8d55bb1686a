//! Mutants: patches that put bugs into a copy of the sources, to check that the simulator finds them.

mod command;
mod mutant_run;
mod patch;
mod patched_copy;
mod results;

use std::collections::BTreeSet;
use std::error::Error;
use std::fs;
use std::path::Path;

pub(crate) use command::run;

use patch::Patch;

/// Folder of the patches in the repository.
const FOLDER: &str = "simulator/mutants";
/// Name of the patch that adds the switch for all other patches.
const SWITCH: &str = "switch";
/// Beginnings of the lines that the header of a mutant's patch must have.
const HEADER_FIELDS: [&str; 3] = ["Row: ", "What: ", "Found by: "];

/// Reads all patches in order. The first one adds the switch.
///
/// # Errors
/// Returns an error if a patch is invalid.
fn read_patches(root: &Path) -> Result<Vec<Patch>, Box<dyn Error>> {
    let mut patches = Vec::new();
    for entry in fs::read_dir(root.join(FOLDER))? {
        let path = entry?.path();
        if path.extension().is_some_and(|ending| ending == "patch") {
            patches.push(Patch::read(path)?);
        }
    }
    patches.sort_by_key(|patch| patch.number);
    let mut numbers = BTreeSet::new();
    let mut names = BTreeSet::new();
    for (at, patch) in patches.iter().enumerate() {
        if !numbers.insert(patch.number) || !names.insert(&patch.name) {
            return Err(format!(
                "{:03}-{}: number or name is used twice",
                patch.number, patch.name
            )
            .into());
        }
        check_patch(patch, at == 0)?;
    }
    Ok(patches)
}

/// Checks that a patch describes its bug, and that the bug depends on the patch's own switch and on no other.
fn check_patch(patch: &Patch, is_first: bool) -> Result<(), String> {
    let bad = |what: &str| format!("{:03}-{}: {what}", patch.number, patch.name);
    if is_first || patch.name == SWITCH {
        let is_switch = is_first && patch.name == SWITCH;
        return is_switch
            .then_some(())
            .ok_or_else(|| bad("only the first patch is the switch's"));
    }
    let lacks = |head: &&&str| !patch.header().any(|line| line.starts_with(**head));
    if let Some(head) = HEADER_FIELDS.iter().find(lacks) {
        return Err(bad(&format!("lacks a line \"{head}\"")));
    }
    if first_seed(patch) == Some(None) {
        return Err(bad("its first seed is no number"));
    }
    let switches: BTreeSet<&str> = patch.added_lines().filter_map(parse_mutant_name).collect();
    if switches.iter().ne([&patch.name.as_str()]) {
        return Err(bad("does not ask its own switch, or another"));
    }
    Ok(())
}

/// Returns the number in the line `Seeds from:` of a patch, if it has that line.
fn first_seed(patch: &Patch) -> Option<Option<u64>> {
    let mut lines = patch.header();
    let text = lines.find_map(|line| line.strip_prefix("Seeds from: "))?;
    Some(text.replace('_', "").parse().ok())
}

/// Returns the name of the switch that a line tests.
fn parse_mutant_name(line: &str) -> Option<&str> {
    let (_, rest) = line.split_once("mutant!(\"")?;
    rest.split_once('"').map(|(name, _)| name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::workspace::{root, target_dir};

    /// Number of bugs of etcd in the table of mutants.
    const ROWS: u32 = 40;

    #[test]
    fn every_patch_applies_to_current_sources() {
        let patches = read_patches(&root()).unwrap();
        assert!(patches.len() > 30, "{} patches", patches.len());
        let scratch = target_dir().unwrap().join("mutants/test");
        let texts = patch::apply_all(&root(), &scratch, &patches).unwrap();
        for patch in &patches[1..] {
            let asks = |text: &&String| text.contains(&format!("mutant!(\"{}\")", patch.name));
            assert!(texts.values().any(|text| asks(&text)), "{}", patch.name);
        }
    }

    #[test]
    fn readme_table_contains_every_row_and_mutant() {
        let readme = fs::read_to_string(root().join(FOLDER).join("README.md")).unwrap();
        let cells = |line: &str| -> Vec<String> {
            let cells = line.trim_matches('|').split('|');
            cells.map(|cell| cell.trim().to_owned()).collect()
        };
        let rows: Vec<Vec<String>> = readme.lines().map(cells).collect();
        for row in 1..=ROWS {
            let is_it = |cells: &Vec<String>| cells.len() > 2 && cells[0] == row.to_string();
            assert!(rows.iter().any(is_it), "row {row} is not in the table");
        }
        for patch in &read_patches(&root()).unwrap()[1..] {
            let name = format!("`{}`", patch.name);
            assert!(readme.contains(&name), "{name} is not in the table");
        }
    }
}
