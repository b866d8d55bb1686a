//! Generates `docs/reference/flags.md` from the table of flags, and checks that the stored page is current.

use std::fs;
use std::path::Path;

use crate::feature_gates::FeatureGates;
use crate::flag::{Flag, FlagSupport, Kind, YamlKey};
use crate::flag_set::variable_name;
use crate::{flag_table, old_flags};

const COMMAND: &str = "QUORATE_REWRITE=1 cargo test -p quorate-config reference_page";

const INTRODUCTION: &str = "\
# Flags

This page lists the server flags, as shown by `quorate --help`. `gateway` and `grpc-proxy` have [their own flags](proxies.md).

Set each flag on the command line or through its environment variable. With `--config-file`, all settings come from a YAML file
instead. The YAML key is the flag name without the leading dashes, unless the table lists a different key. Dots in a key
indicate nested sections.
";

/// Returns the whole reference page in Markdown.
fn page() -> String {
    let mut page = format!(
        "<!-- Generated from crates/member/config/src/flag_table.rs by `{COMMAND}`. -->\n{INTRODUCTION}"
    );
    for section in flag_table::SECTIONS {
        page += &format!(
            "\n## {}\n\n| Flag | Variable | Default | Description |\n|---|---|---|---|\n",
            section.title
        );
        page.extend(section.flags.iter().map(row));
    }
    page += "\n## Configuration file only\n\n| Key | Description |\n|---|---|\n";
    for flag in flag_table::FILE_ONLY {
        page += &format!("| `{}` | {} |\n", flag.name, flag.help);
    }
    page + &feature_gates() + &old_names()
}

/// Returns the table row of a flag: its name, variable, default and description.
fn row(flag: &Flag) -> String {
    let variable = match flag.name {
        // The variables of these two flags are ignored.
        "check" | "version" => String::new(),
        name => code(&variable_name(name)),
    };
    let mut meaning = prose(flag.help);
    if let Kind::OneOf(words) | Kind::ManyOf(words) = flag.kind {
        meaning += &format!(" Values: {}.", code_list(words.iter().copied()));
    }
    if let FlagSupport::Ignored(reason) = flag.support {
        meaning += &format!(" **No effect in Quorate**: {}.", prose(reason));
    }
    match flag.yaml_key {
        YamlKey::Same => {}
        YamlKey::CommaString => {
            meaning += " In the configuration file, use a comma-separated string."
        }
        YamlKey::At(key) => meaning += &format!(" Key: `{key}`."),
        YamlKey::Absent => meaning += " Not available in the configuration file.",
    }
    format!(
        "| `--{}` | {variable} | {} | {meaning} |\n",
        flag.name,
        code(flag.default)
    )
}

fn feature_gates() -> String {
    let mut section = "\n## Feature gates\n\nSet these gates with `--feature-gates`.\n\n| Gate | Stage | Default |\n|---|---|---|\n".to_owned();
    for (name, stage, default) in FeatureGates::default().stages() {
        section += &format!("| `{name}` | {} | `{default}` |\n", stage.to_lowercase());
    }
    let name = crate::feature_gates::NON_BLOCKING_DEFRAG;
    section += &format!(
        "| `{name}` | from etcd 3.8 | no effect, since defragmentation never blocks requests |\n"
    );
    section
}

/// Returns the section about deprecated flags and their replacements.
fn old_names() -> String {
    let mut section = "\n## Deprecated flags\n\n\
        These flags from etcd 3.4 to 3.6 are accepted with a warning, as are their environment variables and YAML keys.\n\n\
        | Deprecated flag | Replacement |\n|---|---|\n".to_owned();
    for old in old_flags::FLAGS {
        section += &format!("| `--{}` | {} |\n", old.flag.name, prose(&old.help()));
    }
    let legacy = flag_table::LEGACY
        .iter()
        .map(|flag| format!("`--{}`", flag.name));
    let legacy = legacy.collect::<Vec<_>>().join(", ");
    section + &format!("\nAs in etcd, these are accepted and have no effect: {legacy}.\n")
}

/// Returns a text as code; nothing for an empty text.
fn code(text: &str) -> String {
    if text.is_empty() {
        return String::new();
    }
    format!("`{text}`")
}

fn code_list<'a>(words: impl Iterator<Item = &'a str>) -> String {
    words.map(code).collect::<Vec<_>>().join(", ")
}

/// Returns a help text in Markdown. Flags, URLs, settings with `=` and the wildcard are set as code.
fn prose(text: &str) -> String {
    let words = text.split(' ').map(|word| {
        let is_code = word.starts_with("--") || word.contains(['=', '*']) || word.contains("://");
        if !is_code {
            return word.to_owned();
        }
        // Punctuation after the word stays outside of the code, but an ellipsis belongs to it.
        let has_punctuation = word.ends_with(['.', ',', ';']) && !word.ends_with("...");
        let (setting, punctuation) = word.split_at(word.len() - usize::from(has_punctuation));
        code(setting) + punctuation
    });
    words.collect::<Vec<_>>().join(" ")
}

#[test]
#[expect(clippy::disallowed_methods, reason = "the page is no data of a member")]
fn stored_page_is_current() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../docs/reference/flags.md");
    if std::env::var_os("QUORATE_REWRITE").is_some() {
        fs::write(&path, page()).unwrap();
    }
    assert!(
        fs::read_to_string(&path).is_ok_and(|stored| stored == page()),
        "docs/reference/flags.md is stale; run `{COMMAND}`"
    );
}

#[test]
fn every_flag_is_named() {
    let page = page();
    for Flag { name, .. } in flag_table::all() {
        assert!(page.contains(&format!("`--{name}`")), "{name}");
    }
}
