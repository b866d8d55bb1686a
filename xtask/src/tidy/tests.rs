use super::*;

#[test]
fn repository_is_tidy() {
    run(&[]).unwrap();
}

fn lines(count: usize) -> String {
    "let x = 1;\n".repeat(count)
}

/// Checks the violations that one rule finds in one file.
fn check(rule: Rule, path: &str, text: &str, breaches: &[&str]) {
    assert_eq!(
        rule(&Tree::from_files(&[(path, text)])),
        breaches,
        "{path}: {text:?}"
    );
}

#[test]
fn missing_files_are_found() {
    let breaches = repository::check_required_files(&Tree::from_files(&[("README.md", "x")]));
    assert!(
        breaches.contains(&"CHANGELOG.md: is missing".to_owned()) && breaches.len() == 9,
        "{breaches:?}"
    );
    check(
        repository::check_changelog,
        "CHANGELOG.md",
        "# Changelog\n\n## Unreleased\n",
        &[],
    );
    check(
        repository::check_changelog,
        "CHANGELOG.md",
        "# Changelog\n",
        &["CHANGELOG.md: has no release and no \"## Unreleased\""],
    );
}

#[test]
fn ci_must_run_command_of_readme() {
    let good = Tree::from_files(&[
        ("README.md", "```sh\ncargo test\n```\n"),
        (".ci/run", "cargo test\ncargo xtask ci --rest\n"),
    ]);
    assert!(repository::check_ci_command(&good).is_empty());
    let bad = Tree::from_files(&[
        ("README.md", "cargo xtask ci\n"),
        (".ci/run", "cargo test --lib\n"),
    ]);
    assert_eq!(repository::check_ci_command(&bad).len(), 2);
}

#[test]
fn clippy_files_may_relax_only_allowed_rules() {
    let rules =
        "too-many-lines-threshold = 100\nstd::collections::HashMap std::collections::HashSet\n";
    check(
        repository::check_clippy_files,
        "crates/server/clippy.toml",
        rules,
        &[],
    );
    check(
        repository::check_clippy_files,
        "crates/mvcc/clippy.toml",
        rules,
        &["crates/mvcc/clippy.toml: this package keeps to the root's rules"],
    );
    check(
        repository::check_clippy_files,
        "crates/rpc/clippy.toml",
        "too-many-lines-threshold = 100\nstd::collections::HashMap\n",
        &["crates/rpc/clippy.toml: lacks the root's rule on std::collections::HashSet"],
    );
}

#[test]
fn incomplete_manifests_are_found() {
    let whole = "[package]\nname = \"quorate-x\"\ndescription = \"x\"\nlicense.workspace = true\n\
                 readme = \"README.md\"\nkeywords = []\ncategories = []\n\
                 [lints]\nworkspace = true\n[dependencies]\n";
    check(crates::check_manifests, "crates/x/Cargo.toml", whole, &[]);
    check(
        crates::check_manifests,
        "crates/x/Cargo.toml",
        &whole
            .replace("workspace = true\n[dep", "[dep")
            .replace("quorate-x", "x"),
        &[
            "crates/x/Cargo.toml: does not take the workspace's lints",
            "crates/x/Cargo.toml: a package is named after its folder, quorate-x",
        ],
    );
    check(
        crates::check_manifests,
        "crates/x/Cargo.toml",
        &whole.replace("keywords = []\n", ""),
        &["crates/x/Cargo.toml: lacks keywords"],
    );
    check(
        crates::check_manifests,
        "benches/Cargo.toml",
        "[package]\nname = \"b\"\n[dependencies]\nx = { workspace = true }\n",
        &["benches/Cargo.toml: does not take the workspace's lints"],
    );
}

#[test]
fn image_with_another_toolchain_is_found() {
    let tree = Tree::from_files(&[
        ("rust-toolchain.toml", "[toolchain]\nchannel = \"1.2.0\"\n"),
        ("Dockerfile", "FROM library/rust:1.1.0-bookworm\n"),
        ("ci.yml", "container: library/rust:1.2.0-bookworm\n"),
    ]);
    assert_eq!(
        repository::check_toolchain_images(&tree),
        ["Dockerfile: names another Rust than 1.2.0"]
    );
}

#[test]
fn crates_without_documentation_are_found() {
    let readme = "# wal\n\na\nb\nc\n";
    let page = "//! The log. It is offered.\n//!\n//! ```\n//! assert!(true);\n//! ```\n";
    let tree = |readme: &str, page: &str| {
        let files = [
            ("crates/wal/Cargo.toml", ""),
            ("crates/wal/README.md", readme),
            ("crates/wal/src/lib.rs", page),
        ];
        crates::check_crate_documentation(&Tree::from_files(&files))
    };
    assert!(tree(readme, page).is_empty());
    assert_eq!(
        tree("# wal\n", page),
        ["crates/wal/README.md: says less than 4 lines"]
    );
    assert_eq!(
        tree(readme, "//! The log.\n"),
        [
            "crates/wal/src/lib.rs: does not say whether the crate is offered",
            "crates/wal/src/lib.rs: has no example that compiles"
        ]
    );
    assert_eq!(
        tree(readme, &format!("\n{page}")),
        ["crates/wal/src/lib.rs: does not begin with what the crate is"]
    );
}

#[test]
fn exhaustive_error_enums_are_found() {
    let tree = |text: &str| {
        let files = [
            ("crates/wal/Cargo.toml", ""),
            ("crates/wal/src/error.rs", text),
        ];
        crates::check_error_enums(&Tree::from_files(&files))
    };
    assert!(tree("#[non_exhaustive]\npub enum Error {\n").is_empty());
    assert_eq!(
        tree("pub enum Error {\n"),
        ["crates/wal/src/error.rs: holds no non-exhaustive enum Error"]
    );
}

#[test]
fn second_test_binary_is_found() {
    check(
        crates::check_test_binaries,
        "crates/wal/tests/it/main.rs",
        "",
        &[],
    );
    check(
        crates::check_test_binaries,
        "crates/wal/src/log/tests/x.rs",
        "",
        &[],
    );
    check(
        crates::check_test_binaries,
        "crates/wal/tests/more.rs",
        "",
        &["crates/wal/tests/more.rs: integration tests are one binary, tests/it"],
    );
}

#[test]
fn code_in_lib_rs_is_found() {
    let good = "//! Page.\n#![deny(\n    x\n)]\n\nmod a;\n/// Doc.\n#[cfg(test)]\npub mod b;\n\npub use a::{\n    A,\n    B,\n};\npub use c::*;\n";
    check(library::check_lib_files, "crates/x/src/lib.rs", good, &[]);
    for code in [
        "fn f() {}",
        "pub fn f() {",
        "const X: u8 = 1;",
        "pub struct X;",
        "mod a { }",
        "pub mod a {",
        "static X: u8 = 1;",
        "impl X for Y {}",
        "macro_rules! x {",
        "type X = u8;",
    ] {
        let breaches = library::check_lib_files(&Tree::from_files(&[(
            "crates/x/src/lib.rs",
            &format!("{good}{code}\n"),
        )]));
        assert_eq!(breaches.len(), 1, "{code}");
        let unended = library::check_lib_files(&Tree::from_files(&[(
            "crates/x/src/lib.rs",
            &format!("{code}\n{good}"),
        )]));
        assert_eq!(unended.len(), 1, "{code}");
    }
}

#[test]
fn whitespace_errors_are_found() {
    check(sources::check_whitespace, "a.rs", "fn f() {}\n", &[]);
    check(
        sources::check_whitespace,
        "a.md",
        "x \ny\n",
        &["a.md:1: ends with a blank"],
    );
    check(
        sources::check_whitespace,
        "a.toml",
        "x\r\n",
        &["a.toml:1: ends with a carriage return"],
    );
    check(
        sources::check_whitespace,
        "a.rs",
        "x\n\ty\n",
        &["a.rs:2: begins with a tab"],
    );
    check(
        sources::check_whitespace,
        "a.rs",
        "x",
        &["a.rs: does not end with a line feed"],
    );
    check(
        sources::check_whitespace,
        "crates/proto/src/generated/a.rs",
        "x ",
        &[],
    );
}

#[test]
fn long_files_are_found() {
    check(sources::check_file_lengths, "src/a.rs", &lines(800), &[]);
    check(
        sources::check_file_lengths,
        "src/a.rs",
        &lines(801),
        &["src/a.rs: has 801 lines, at most 800 are wanted"],
    );
    let tested = format!(
        "{}#[cfg(test)]\nmod tests {{\n{}}}\n",
        lines(800),
        lines(300)
    );
    check(sources::check_file_lengths, "src/a.rs", &tested, &[]);
    check(
        sources::check_file_lengths,
        "src/a/tests.rs",
        &lines(1500),
        &[],
    );
    let breach = "src/a/tests.rs: has 1501 lines, at most 1500 are wanted";
    check(
        sources::check_file_lengths,
        "src/a/tests.rs",
        &lines(1501),
        &[breach],
    );
}

#[test]
fn meaningless_names_are_found() {
    check(
        sources::check_names,
        "src/segment.rs",
        "pub struct Segment;\nfn target() {}\n",
        &[],
    );
    check(
        sources::check_names,
        "src/utils.rs",
        "",
        &["src/utils.rs: the name \"utils\" says nothing"],
    );
    check(
        sources::check_names,
        "src/common/a.rs",
        "",
        &["src/common/a.rs: the name \"common\" says nothing"],
    );
    check(
        sources::check_names,
        "a.rs",
        "pub(crate) struct LeaseManager<T> {\n",
        &["a.rs:1: the name LeaseManager says nothing"],
    );
    check(
        sources::check_names,
        "a.rs",
        "x\n    pub const fn get_index(&self) {\n",
        &["a.rs:2: get_index begins with a word that is not needed"],
    );
}

#[test]
fn unfinished_work_is_found() {
    for line in [
        concat!("to", "do!()"),
        concat!("// TO", "DO: x"),
        concat!("db", "g!(x)"),
        concat!("#[ign", "ore]"),
    ] {
        assert_eq!(
            sources::check_unfinished_work(&Tree::from_files(&[("a.rs", line)])).len(),
            1,
            "{line}"
        );
    }
    check(
        sources::check_unfinished_work,
        "a.rs",
        concat!("#[ign", "ore = \"needs a minute\"]"),
        &[],
    );
}

#[test]
fn machine_specific_paths_are_found() {
    let line = concat!("see /wo", "rk/main/x\n");
    assert_eq!(
        sources::check_machine_paths(&Tree::from_files(&[("a.md", line)])).len(),
        1
    );
    check(
        sources::check_machine_paths,
        "a.md",
        "see /var/lib/quorate\n",
        &[],
    );
}

#[test]
fn coined_names_and_comments_that_ask_are_found() {
    let rule = words::names_are_the_fields;
    check(
        rule,
        "crates/x/src/lane.rs",
        "",
        &["crates/x/src/lane.rs:1: lane: instead of \"lane\" say \"stream writer\""],
    );
    check(
        rule,
        "crates/x/src/a.rs",
        "pub(crate) struct WatchDesk;\nfn planes() {}\n",
        &["crates/x/src/a.rs:1: WatchDesk: instead of \"desk\" say \"driver\""],
    );
    check(
        rule,
        "crates/x/src/renamed.rs",
        "pub type Tally = Metrics;\n",
        &[],
    );
    let rule = words::doc_comments_state_things;
    check(
        rule,
        "a.rs",
        "/// Returns the sum.\n/// What follows is fine.\nfn sum() {}\n",
        &[],
    );
    check(
        rule,
        "a.rs",
        "    /// Whether it runs.\n",
        &["a.rs:1: a doc comment begins with \"Whether\""],
    );
}
