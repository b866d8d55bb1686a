//! Checks that the image and the workflows build with the pinned toolchain.

use super::tree::Tree;

pub(super) fn images_have_the_pinned_toolchain(tree: &Tree) -> Vec<String> {
    let toolchain = tree.text("rust-toolchain.toml").unwrap_or_default();
    let channel = toolchain.split('"').nth(1).unwrap_or_default();
    let is_other = |text: &str| {
        let mut tags = text.split("library/rust:").skip(1);
        tags.any(|tag| !tag.starts_with(&format!("{channel}-")))
    };
    let files = tree
        .files()
        .filter(|(path, text)| !path.ends_with(".rs") && is_other(text));
    Vec::from_iter(files.map(|(path, _)| format!("{path}: names another Rust than {channel}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn image_with_another_toolchain_is_found() {
        let tree = Tree::from_files(&[
            ("rust-toolchain.toml", "[toolchain]\nchannel = \"1.2.0\"\n"),
            ("Dockerfile", "FROM library/rust:1.1.0-bookworm\n"),
            ("ci.yml", "container: library/rust:1.2.0-bookworm\n"),
        ]);
        assert_eq!(
            images_have_the_pinned_toolchain(&tree),
            ["Dockerfile: names another Rust than 1.2.0"]
        );
    }
}
