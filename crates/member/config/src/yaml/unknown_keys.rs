//! Warnings about unknown keys in the configuration file, with the key that was probably meant.

use quorate_log::{Level, Record};

use super::value::{Mapping, Value};
use crate::flag_table;

/// Unknown keys that get a warning of their own. The others are only counted.
const WARNINGS_MAX: usize = 20;
/// Largest number of characters of a key in a warning.
const KEY_CHARS_MAX: usize = 64;

/// Keys that etcd accepts, but that belong to no flag.
///
/// Source: etcd v3.7.1 server/embed/config.go `securityConfig`, client/v3/config.go `ConfigSpec`.
const WITHOUT_A_FLAG: &[&str] = &[
    "client-transport-security.skip-client-san-verification",
    "discovery-config.client.max-request-bytes",
    "discovery-config.client.max-recv-bytes",
    "discovery-config.client.secure.server-name",
    "discovery-config.client.auth.token",
];

/// A key that is not valid at its place.
#[derive(Debug, PartialEq)]
struct UnknownKey {
    line: u64,
    /// Path of the key, joined by dots.
    path: String,
}

/// Probable meaning of an unknown key.
#[derive(Debug, PartialEq)]
enum Suggestion {
    /// The key at this path.
    Key(&'static str),
    /// A flag that has no key in the file.
    Flag(&'static str),
}

/// Returns a warning for each of the first `WARNINGS_MAX` unknown keys, in the order of lines, and one that counts the
/// rest.
pub(super) fn warnings(document: &Mapping) -> Vec<Record> {
    let mut unknown = Vec::new();
    collect(document, "", &mut unknown);
    unknown.sort_by_key(|key| key.line);
    let more = unknown.len().saturating_sub(WARNINGS_MAX);
    let mut warnings: Vec<Record> = unknown.iter().take(WARNINGS_MAX).map(warning).collect();
    if more > 0 {
        warnings.push(
            Record::new(
                Level::Warn,
                "ignored more unknown keys in the configuration file",
            )
            .uint("count", more as u64),
        );
    }
    warnings
}

/// Returns the warning about one unknown key, with the key or the flag that was probably meant.
fn warning(unknown: &UnknownKey) -> Record {
    let key: String = unknown.path.chars().take(KEY_CHARS_MAX).collect();
    let record = Record::new(
        Level::Warn,
        "ignored an unknown key in the configuration file",
    )
    .uint("line", unknown.line)
    .text("key", key);
    match suggest(&unknown.path) {
        Some(Suggestion::Key(path)) => record.text("did-you-mean", path),
        Some(Suggestion::Flag(name)) => {
            record.text("reason", format!("--{name} cannot be set in the file"))
        }
        None => record,
    }
}

fn known_paths() -> impl Iterator<Item = &'static str> {
    flag_table::current()
        .filter_map(|flag| flag.yaml_key.path(flag.name))
        .chain(WITHOUT_A_FLAG.iter().copied())
}

/// Adds the unknown keys of a mapping and of its known sections to `unknown`. `above` is the path of the mapping. It
/// ends with a dot unless it is empty.
fn collect(mapping: &Mapping, above: &str, unknown: &mut Vec<UnknownKey>) {
    for (key, entry) in mapping {
        let path = format!("{above}{key}");
        // The file must nest its sections, so a key with a dot is never valid.
        if !key.contains('.') {
            let mut paths = known_paths().chain(flag_table::old().map(|flag| flag.name));
            if paths.any(|known| known.eq_ignore_ascii_case(&path)) {
                continue;
            }
            let section = format!("{path}.");
            if is_known_section(&section) {
                if let Value::Mapping(inner) = &entry.value {
                    collect(inner, &section, unknown);
                }
                continue;
            }
        }
        unknown.push(UnknownKey {
            line: entry.line,
            path,
        });
    }
}

/// Returns true if a known path begins with `section`, which ends with a dot. Ignores case.
fn is_known_section(section: &str) -> bool {
    known_paths()
        .filter_map(|known| known.get(..section.len()))
        .any(|prefix| prefix.eq_ignore_ascii_case(section))
}

/// Guesses which key or flag an unknown key means: the same name in another section or spelling, or else a name that
/// differs by a few typos.
fn suggest(path: &str) -> Option<Suggestion> {
    let (section, key) = split_section(path);
    let key = normalize(key);
    if key.is_empty() {
        return None;
    }
    let paths_in_section = || {
        known_paths().filter(|known| {
            let (known_section, _) = split_section(known);
            known_section.eq_ignore_ascii_case(section)
        })
    };
    let has_same_key = |known: &&str| normalized_last_key(known) == key;
    // The guesses are ordered from the most likely one to the least likely one.
    paths_in_section()
        .find(has_same_key)
        .map(Suggestion::Key)
        .or_else(|| suggest_flag(|name| name == key))
        .or_else(|| known_paths().find(has_same_key).map(Suggestion::Key))
        .or_else(|| nearest(&key, paths_in_section()).map(Suggestion::Key))
        .or_else(|| nearest(&key, known_paths()).map(Suggestion::Key))
        .or_else(|| suggest_flag(|name| distance(name, &key) <= typos_max(&key)))
}

/// Suggests the first flag whose normalized name `fits`, by its key if the file has one for it.
fn suggest_flag(fits: impl Fn(&str) -> bool) -> Option<Suggestion> {
    let mut flags = flag_table::SECTIONS
        .iter()
        .flat_map(|section| section.flags);
    let flag = flags.find(|flag| fits(&normalize(flag.name)))?;
    Some(match flag.yaml_key.path(flag.name) {
        Some(path) => Suggestion::Key(path),
        None => Suggestion::Flag(flag.name),
    })
}

/// Splits a path into its section, which is empty at the top level, and its last key.
fn split_section(path: &str) -> (&str, &str) {
    path.rsplit_once('.').unwrap_or(("", path))
}

fn normalized_last_key(path: &str) -> String {
    let (_, key) = split_section(path);
    normalize(key)
}

/// Returns the letters and digits of a name in lower case, without the prefixes `etcd` and `experimental`. So a key
/// also matches in the spelling of the environment, of the command line, of another language or of an old experimental
/// flag.
fn normalize(name: &str) -> String {
    let letters: String = name
        .chars()
        .filter(char::is_ascii_alphanumeric)
        .map(|c| c.to_ascii_lowercase())
        .collect();
    let rest = letters.strip_prefix("etcd").unwrap_or(&letters);
    rest.strip_prefix("experimental").unwrap_or(rest).to_owned()
}

/// Returns the one of `paths` whose last key is closest to the normalized `key` by edit distance. If all have too many
/// typos, returns the only one that is a prefix or an extension of `key`.
fn nearest(key: &str, paths: impl Iterator<Item = &'static str>) -> Option<&'static str> {
    /// Letters that must agree if one name is only the beginning of the other.
    const BEGIN_MIN: usize = 5;
    let paths: Vec<(&str, String)> = paths
        .map(|path| (path, normalized_last_key(path)))
        .collect();
    let closest = paths
        .iter()
        .map(|(path, name)| (distance(name, key), *path))
        .min();
    if let Some((typos, path)) = closest
        && typos <= typos_max(key)
    {
        return Some(path);
    }
    let mut with_same_beginning = paths.iter().filter(|(_, name)| {
        name.len().min(key.len()) >= BEGIN_MIN
            && (name.starts_with(key) || key.starts_with(name.as_str()))
    });
    let (path, _) = with_same_beginning.next()?;
    let is_only_one = with_same_beginning.next().is_none();
    is_only_one.then_some(*path)
}

/// Returns the largest edit distance at which a name is suggested for `key`: one per four letters, at most 3.
fn typos_max(key: &str) -> usize {
    (key.len() / 4).min(3)
}

/// Returns the number of letters to insert, remove or replace to change one text into the other. Returns `usize::MAX`
/// if the lengths differ too much.
fn distance(a: &str, b: &str) -> usize {
    if a.len().abs_diff(b.len()) > typos_max(b) {
        return usize::MAX;
    }
    // Levenshtein's algorithm with one row: `row[j]` is the distance from the part of `a` read so far to `b[..j]`.
    let mut row: Vec<usize> = (0..=b.len()).collect();
    for (i, a_byte) in a.bytes().enumerate() {
        let mut diagonal = row[0];
        row[0] = i + 1;
        for (j, b_byte) in b.bytes().enumerate() {
            let by_replacing = diagonal + usize::from(a_byte != b_byte);
            let by_removing = row[j + 1] + 1;
            let by_inserting = row[j] + 1;
            diagonal = row[j + 1];
            row[j + 1] = by_replacing.min(by_removing).min(by_inserting);
        }
    }
    row[b.len()]
}
