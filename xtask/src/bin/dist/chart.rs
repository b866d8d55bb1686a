//! The Helm chart as an archive, with the alert rules and the dashboard.

use std::fs;

use crate::archive::Tree;
use crate::layout::source_file;
use crate::workspace::root;
use crate::{Result, tools};

pub(crate) fn archive(seconds: u64) -> Result<Vec<u8>> {
    let mut tree = Tree::default();
    for folder in ["", "templates/"] {
        for entry in fs::read_dir(root().join("packaging/chart").join(folder))? {
            let entry = entry?;
            if entry.file_type()?.is_file() {
                let path = format!("quorate/{folder}{}", entry.file_name().to_string_lossy());
                tree.add_file(&path, tools::read(&entry.path())?);
            }
        }
    }
    for name in ["alerts.yml", "grafana.json"] {
        tree.add_file(
            &format!("quorate/{name}"),
            source_file(&format!("packaging/{name}"))?,
        );
    }
    tools::gzip(&tree.to_tar(seconds)?)
}
