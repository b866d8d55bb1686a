//! The patches of the mutants, and their application by the program `patch`.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// A file `NNN-name.patch`.
#[derive(Debug)]
pub(crate) struct Patch {
    /// The number `NNN` in the name of the file.
    pub(crate) number: u32,
    /// The name after the number.
    pub(crate) name: String,
    path: PathBuf,
    text: String,
}

/// Texts of the files that the patches have changed, by path.
pub(crate) type Texts = BTreeMap<String, String>;

impl Patch {
    pub(crate) fn read(path: PathBuf) -> Result<Self, Box<dyn Error>> {
        let stem = path.file_stem().unwrap_or_default().to_string_lossy();
        let (number, name) = stem
            .split_once('-')
            .and_then(|(number, name)| Some((number.parse().ok()?, name.to_owned())))
            .ok_or_else(|| format!("{stem}: is not called NNN-name.patch"))?;
        Ok(Self {
            number,
            name,
            text: fs::read_to_string(&path)?,
            path,
        })
    }

    /// Returns the lines before the changes.
    pub(crate) fn header(&self) -> impl Iterator<Item = &str> {
        self.text
            .lines()
            .take_while(|line| !line.starts_with("--- "))
    }

    /// Returns the lines that it adds.
    pub(crate) fn added_lines(&self) -> impl Iterator<Item = &str> {
        self.text.lines().filter(|line| line.starts_with('+'))
    }

    /// Returns the paths of the files that it changes or creates.
    fn files(&self) -> impl Iterator<Item = &str> {
        self.text
            .lines()
            .filter_map(|line| line.strip_prefix("+++ b/"))
    }
}

/// Applies patches in order to copies of the files below `root`. The copies replace the folder `scratch`.
pub(super) fn apply_all(
    root: &Path,
    scratch: &Path,
    patches: &[Patch],
) -> Result<Texts, Box<dyn Error>> {
    if scratch.exists() {
        fs::remove_dir_all(scratch)?;
    }
    let files = BTreeSet::from_iter(patches.iter().flat_map(Patch::files));
    for file in files.iter().filter(|file| root.join(file).exists()) {
        let copy = scratch.join(file);
        fs::create_dir_all(copy.parent().unwrap_or(scratch))?;
        fs::copy(root.join(file), copy)?;
    }
    for patch in patches {
        let mut command = Command::new("patch");
        command.args(["--strip=1", "--fuzz=2", "--force", "--input"]);
        let output = command.arg(&patch.path).current_dir(scratch).output();
        let output = output.map_err(|error| format!("cannot run `patch`: {error}"))?;
        if !output.status.success() {
            let said = [output.stdout, output.stderr].concat();
            return Err(format!("{}: {}", patch.name, String::from_utf8_lossy(&said)).into());
        }
    }
    let mut texts = Texts::new();
    for file in files {
        texts.insert(file.to_owned(), fs::read_to_string(scratch.join(file))?);
    }
    Ok(texts)
}
