//! The installed files, which are the same below `/usr` for Debian and below `/usr/local` for the tar archive.

use std::fs;

use crate::archive::Tree;
use crate::release::Release;
use crate::workspace::root;
use crate::{Result, tools};

/// Names of etcd's programs, with the program that replaces each.
pub(crate) const ETCD_NAMES: [(&str, &str); 3] = [
    ("etcd", "quorate"),
    ("etcdctl", "quoratectl"),
    ("etcdutl", "quoratectl"),
];

/// Files of the repository, with their paths below the prefix.
#[rustfmt::skip]
const COPIED: [(&str, &str); 13] = [
    ("packaging/quorate.service", "lib/systemd/system/quorate.service"),
    ("packaging/quorate.sysusers", "lib/sysusers.d/quorate.conf"),
    ("packaging/etcd-override.conf", "share/quorate/etcd-override.conf"),
    ("packaging/alerts.yml", "share/doc/quorate/examples/alerts.yml"),
    ("packaging/compose.yaml", "share/doc/quorate/examples/compose.yaml"),
    ("packaging/grafana.json", "share/doc/quorate/examples/grafana.json"),
    ("packaging/quorate.default", "share/doc/quorate/examples/quorate.default"),
    ("packaging/quorate.yml", "share/doc/quorate/examples/quorate.yml"),
    ("ARCHITECTURE.md", "share/doc/quorate/ARCHITECTURE.md"),
    ("CHANGELOG.md", "share/doc/quorate/CHANGELOG.md"),
    ("LICENSE", "share/doc/quorate/LICENSE"),
    ("README.md", "share/doc/quorate/README.md"),
    ("SECURITY.md", "share/doc/quorate/SECURITY.md"),
];

/// Returns the compressed tar archive.
pub(crate) fn tar_archive(release: &Release) -> Result<Vec<u8>> {
    let tree = installed_files(release, &release.name(), "/usr/local")?;
    tools::gzip(&tree.to_tar(release.seconds)?)
}

/// Returns the files in the folder `top` of an archive, for an installation in `prefix`.
pub(crate) fn installed_files(release: &Release, top: &str, prefix: &str) -> Result<Tree> {
    let mut tree = Tree::default();
    tree.add_program(&format!("{top}/bin/quorate"), &release.server[..]);
    tree.add_program(&format!("{top}/bin/quoratectl"), &release.ctl[..]);
    // These are not in `bin`, where they would replace the programs of an installed etcd.
    for (name, program) in ETCD_NAMES {
        let target = format!("../../../bin/{program}");
        tree.add_link(&format!("{top}/lib/quorate/bin/{name}"), &target);
    }
    for (source, path) in COPIED {
        let text = source_file(source)?.replace("@PREFIX@", prefix);
        tree.add_file(&format!("{top}/{path}"), text);
    }
    for (path, text) in &release.help_files {
        if path.starts_with("man/") {
            let compressed = tools::gzip(text.as_bytes())?;
            tree.add_file(&format!("{top}/share/{path}.gz"), compressed);
        } else if prefix == "/usr" {
            // Debian's zsh has another folder for packages than for local files.
            let path = path.replace("site-functions", "vendor-completions");
            tree.add_file(&format!("{top}/share/{path}"), text.as_str());
        } else {
            tree.add_file(&format!("{top}/share/{path}"), text.as_str());
        }
    }
    let docs = format!("{top}/share/doc/quorate");
    add_pages(&mut tree, "docs", &docs)?;
    add_notices(&mut tree, release, &docs);
    Ok(tree)
}

/// Adds the Markdown files below a folder of the repository.
fn add_pages(tree: &mut Tree, folder: &str, target: &str) -> Result<()> {
    for entry in fs::read_dir(root().join(folder))? {
        let entry = entry?;
        let path = format!("{folder}/{}", entry.file_name().to_string_lossy());
        if entry.file_type()?.is_dir() {
            add_pages(tree, &path, target)?;
        } else if path.ends_with(".md") {
            tree.add_file(&format!("{target}/{path}"), source_file(&path)?);
        }
    }
    Ok(())
}

/// Adds the licence notices of others and the bill of materials to a folder.
pub(crate) fn add_notices(tree: &mut Tree, release: &Release, folder: &str) {
    for (name, bytes) in &release.notices {
        tree.add_file(&format!("{folder}/{name}"), &bytes[..]);
    }
    tree.add_file(&format!("{folder}/quorate.cdx.json"), &release.bill[..]);
}

/// Returns the text of a file of the repository.
pub(crate) fn source_file(path: &str) -> Result<String> {
    Ok(String::from_utf8(tools::read(&root().join(path))?)?)
}
