//! Warnings about unknown keys in the configuration file, with the key that was probably meant.

use quorate_log::{Level, Record};

use super::value::{Mapping, Value};
use crate::flag::YamlKey;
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

/// Collects the unknown keys of a mapping. `above` is the path of the mapping. It ends with a dot unless it is empty.
fn collect(mapping: &Mapping, above: &str, unknown: &mut Vec<UnknownKey>) {
    for (key, entry) in mapping {
        let path = format!("{above}{key}");
        let mut paths = known_paths().chain(flag_table::old().map(|flag| flag.name));
        let is_known = !key.contains('.') && paths.any(|known| known.eq_ignore_ascii_case(&path));
        if is_known {
            continue;
        }
        let section = format!("{path}.");
        let is_section = !key.contains('.')
            && known_paths().any(|known| {
                known
                    .get(..section.len())
                    .is_some_and(|begin| begin.eq_ignore_ascii_case(&section))
            });
        match &entry.value {
            Value::Mapping(inner) if is_section => collect(inner, &section, unknown),
            _ if is_section => {}
            _ => unknown.push(UnknownKey {
                line: entry.line,
                path,
            }),
        }
    }
}

/// Guesses which key or flag an unknown key means: the same name in another section or spelling, or else a name that
/// differs by a few typos.
fn suggest(path: &str) -> Option<Suggestion> {
    let (section, key) = path.rsplit_once('.').unwrap_or(("", path));
    let key = normalize(key);
    if key.is_empty() {
        return None;
    }
    let here = |known: &&'static str| {
        known
            .rsplit_once('.')
            .unwrap_or(("", known))
            .0
            .eq_ignore_ascii_case(section)
    };
    let last = |known: &'static str| normalize(known.rsplit('.').next().unwrap_or(known));
    let flag = |fits: &dyn Fn(&str) -> bool| {
        let mut flags = flag_table::SECTIONS
            .iter()
            .flat_map(|section| section.flags);
        let flag = flags.find(|flag| fits(&normalize(flag.name)))?;
        Some(match flag.yaml_key {
            YamlKey::Absent => Suggestion::Flag(flag.name),
            yaml => Suggestion::Key(yaml.path(flag.name)?),
        })
    };
    let same = |known: &&'static str| last(known) == key;
    known_paths()
        .filter(here)
        .find(same)
        .map(Suggestion::Key)
        .or_else(|| flag(&|name| name == key))
        .or_else(|| known_paths().find(same).map(Suggestion::Key))
        .or_else(|| nearest(&key, known_paths().filter(here), last).map(Suggestion::Key))
        .or_else(|| nearest(&key, known_paths(), last).map(Suggestion::Key))
        .or_else(|| flag(&|name| distance(name, &key) <= typos_max(&key)))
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

/// Returns the one of `paths` whose last key is closest to `key`. If all have too many typos, returns the only one that
/// is a prefix or an extension of `key`. `last` gives the normalized last key of a path.
fn nearest(
    key: &str,
    paths: impl Iterator<Item = &'static str>,
    last: impl Fn(&'static str) -> String,
) -> Option<&'static str> {
    /// Letters that must agree if one name is only the beginning of the other.
    const BEGIN_MIN: usize = 5;
    let paths: Vec<(&str, String)> = paths.map(|path| (path, last(path))).collect();
    let near = paths
        .iter()
        .map(|(path, name)| (distance(name, key), *path))
        .min()
        .filter(|(typos, _)| *typos <= typos_max(key));
    let mut alike = paths.iter().filter(|(_, name)| {
        name.len().min(key.len()) >= BEGIN_MIN
            && (name.starts_with(key) || key.starts_with(&**name))
    });
    near.map(|(_, path)| path)
        .or_else(|| match (alike.next(), alike.next()) {
            (Some((path, _)), None) => Some(*path),
            _ => None,
        })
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
    let mut row: Vec<usize> = (0..=b.len()).collect();
    for (i, x) in a.bytes().enumerate() {
        let mut diagonal = std::mem::replace(&mut row[0], i + 1);
        for (j, y) in b.bytes().enumerate() {
            let replaced = diagonal + usize::from(x != y);
            diagonal = row[j + 1];
            row[j + 1] = replaced.min(diagonal + 1).min(row[j] + 1);
        }
    }
    row[b.len()]
}
