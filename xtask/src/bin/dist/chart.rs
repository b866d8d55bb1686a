//! The Helm chart as an archive, with the alert rules and the dashboard.

use std::fs;

use crate::archive::Tree;
use crate::layout::source_file;
use crate::workspace::root;
use crate::{Result, tools};

/// Registry of the image in the sources of the chart.
pub(crate) const DEFAULT_REGISTRY: &str = "localhost";

/// Returns the chart, which takes its image from `registry` by default.
pub(crate) fn archive(seconds: u64, registry: &str) -> Result<Vec<u8>> {
    let mut tree = Tree::default();
    for folder in ["", "templates/"] {
        for entry in fs::read_dir(root().join("packaging/chart").join(folder))? {
            let entry = entry?;
            if entry.file_type()?.is_file() {
                let path = format!("quorate/{folder}{}", entry.file_name().to_string_lossy());
                let [default, wanted] =
                    [DEFAULT_REGISTRY, registry].map(|name| format!("\n  registry: {name}\n"));
                tree.add_file(
                    &path,
                    fs::read_to_string(entry.path())?
                        .replace(&default, &wanted)
                        .into_bytes(),
                );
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
