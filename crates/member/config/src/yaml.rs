//! The configuration file. [`Document`] parses the text as etcd does, and this module converts the keys to flags.
//!
//! Differs from etcd: an unknown key causes a warning. Errors about values name line, key and expected type in words of
//! Quorate's own.

mod document;
mod events;
mod records;
mod scalar;
mod unknown_keys;
mod value;

use quorate_log::{Level, Record};

use self::document::Document;
use self::events::SyntaxError;
pub use self::records::read_records;
use self::value::{Entry, Mapping, Value as Yaml};
use crate::error::Error;
use crate::feature_gates::FeatureGates;
use crate::flag::{self, Flag, Kind, Value, sorted};
use crate::flag_set::FlagSet;
use crate::flag_table;
use crate::url::Url;

/// Largest configuration file that is accepted.
pub(crate) const FILE_BYTES_MAX: u64 = 1 << 20;

/// Names of Go fields that etcd's decoder also accepts as keys, each with the key that people mean. A text is not a
/// valid value for these fields.
///
/// Source: etcd v3.7.1 server/embed/config.go `Config`: fields without a name for the file.
const GO_FIELD_NAMES: &[(&str, &str)] = &[
    ("ListenPeerUrls", "listen-peer-urls"),
    ("ListenClientUrls", "listen-client-urls"),
    ("ListenClientHttpUrls", "listen-client-http-urls"),
    ("ListenMetricsUrls", "listen-metrics-urls"),
    ("AdvertisePeerUrls", "initial-advertise-peer-urls"),
    ("AdvertiseClientUrls", "advertise-client-urls"),
    ("CORS", "cors"),
    ("HostWhitelist", "host-whitelist"),
];

/// Lists that are one string in the files of older versions of etcd.
const ONE_OR_MANY: &[&str] = &[
    flag_table::CLIENT_ALLOWED_CN,
    "client-cert-allowed-hostname",
    "peer-cert-allowed-cn",
    "peer-cert-allowed-hostname",
    "log-output",
];

/// Keys of etcd whose flags take only some words. etcd reads any word from a file, and checks the first key later.
const UNCHECKED_WORDS: &[&str] = &["initial-cluster-state", "discovery-fallback"];

/// Sets flags from the content of a configuration file, and adds warnings about ignored content to `notices`.
/// Source: etcd v3.7.1 server/embed/config.go `configFromFile`.
///
/// # Errors
///
/// Returns an error if the bytes are not text, the text is not YAML, or a value has the wrong type.
pub(crate) fn read(
    bytes: &[u8],
    flags: &mut FlagSet,
    notices: &mut Vec<Record>,
) -> Result<(), Error> {
    let (document, unread_from) = parse(bytes)?;
    check_fields(&document)?;
    if document.is_empty() {
        let message = "the configuration file has no settings; the member starts with the defaults";
        notices.push(Record::new(Level::Warn, message));
    }
    for flag in flag_table::current().chain(flag_table::old()) {
        let Some(path) = flag.yaml_key.path(flag.name) else {
            continue;
        };
        let default = flags.value(flag.name).clone();
        for entry in lookup(&document, path)? {
            match setting_of(flag, path, entry, &default) {
                Ok(Some(value)) => flags.put(flag.name, value),
                Ok(None) => {}
                // etcd 3.7 ignores the keys of older versions, so an invalid value is only a warning.
                Err(error) if flag_table::old().any(|old| old.name == flag.name) => {
                    notices.push(crate::old_flags::unreadable(&error.to_string()));
                }
                Err(error) => return Err(error),
            }
        }
    }
    apply_file_defaults(flags);
    notices.extend(unknown_keys::warnings(&document));
    if let Some(line) = unread_from {
        let message = "ignored the rest of the configuration file: its settings end here";
        notices.push(Record::new(Level::Warn, message).uint("line", line));
    }
    Ok(())
}

/// Reads a configuration file, and drops its settings. It touches nothing that they name.
///
/// # Errors
///
/// Returns an error if the bytes are not text, the text is not YAML, or a value has the wrong type.
pub fn check_yaml(bytes: &[u8]) -> Result<(), Error> {
    read(bytes, &mut FlagSet::new(), &mut Vec::new())
}

/// Clears the default initial cluster if discovery is set, and replaces an empty cluster state or a certificate
/// validity of 0 by the default. These rules are for configuration files only.
fn apply_file_defaults(flags: &mut FlagSet) {
    let discovers = !flags.text("discovery").is_empty()
        || !flags.text("discovery-srv").is_empty()
        || !flags.list("discovery-endpoints").is_empty();
    if discovers && flags.is_default("initial-cluster") {
        flags.put("initial-cluster", Value::Text(String::new()));
    }
    if flags.text("initial-cluster-state").is_empty() {
        flags.put("initial-cluster-state", Value::Text("new".to_owned()));
    }
    if flags.uint("self-signed-cert-validity") == 0 {
        flags.put("self-signed-cert-validity", Value::Uint(1));
    }
}

/// Parses the first YAML document of a file, which must be a mapping or empty. Also returns the number of the first
/// line with content after it, if there is one; that content is not read.
fn parse(bytes: &[u8]) -> Result<(Mapping, Option<u64>), Error> {
    let not_yaml =
        |error: String| Error::Invalid(format!("error converting YAML to JSON: yaml: {error}"));
    let at_line = |error: SyntaxError| not_yaml(format!("line {}: {}", error.line, error.problem));
    let text = decode(bytes).map_err(not_yaml)?;
    let document = Document::parse(&text).map_err(at_line)?;
    match value::decode(&document).map_err(at_line)? {
        Yaml::Null => Ok((Mapping::new(), document.unread_from)),
        Yaml::Mapping(mapping) => Ok((mapping, document.unread_from)),
        other => Err(Error::Invalid(format!(
            "error unmarshaling JSON: the configuration file contains {}, not a mapping with lines such as \"name: m1\"",
            other.kind()
        ))),
    }
}

/// Rejects a value under the Go name of a field, such as `ListenPeerUrls`, as etcd does. The error names the right key.
fn check_fields(document: &Mapping) -> Result<(), Error> {
    for (key, entry) in document {
        let has_rejected_value = match &entry.value {
            Yaml::Null | Yaml::Mapping(_) => false,
            Yaml::List(items) => !items.is_empty(),
            Yaml::Bool(_) | Yaml::Int(_) | Yaml::Float(_) | Yaml::Text(_) => true,
        };
        // `CORS` equals its proper key `cors` when case is ignored, so that exact spelling is exempt.
        let field = GO_FIELD_NAMES
            .iter()
            .find(|(field, wanted)| field.eq_ignore_ascii_case(key) && key != wanted);
        if has_rejected_value && let Some((_, wanted)) = field {
            return Err(error_at(
                entry,
                format!("{key} is not a valid key; use {wanted}"),
            ));
        }
    }
    Ok(())
}

/// Returns all values at a path of keys joined by dots, ignoring upper and lower case. They are in the order of Go's
/// decoder, in which the last one wins. Fails if a section on the path is neither a mapping nor null.
fn lookup<'a>(document: &'a Mapping, path: &str) -> Result<Vec<&'a Entry>, Error> {
    let (key, subpath) = match path.split_once('.') {
        Some((key, subpath)) => (key, Some(subpath)),
        None => (path, None),
    };
    let mut entries = Vec::new();
    for (name, entry) in document {
        if !name.eq_ignore_ascii_case(key) {
            continue;
        }
        let Some(subpath) = subpath else {
            entries.push(entry);
            continue;
        };
        match &entry.value {
            Yaml::Mapping(section) => entries.extend(lookup(section, subpath)?),
            Yaml::Null => {}
            _ => return Err(error_at(entry, format!("invalid {key}"))),
        }
    }
    Ok(entries)
}

fn error_at(entry: &Entry, message: String) -> Error {
    Error::Invalid(format!(
        "error unmarshaling JSON: line {}: {message}",
        entry.line
    ))
}

/// Returns the value that an entry of the file gives its flag, or `None` if it leaves the flag unchanged. It handles null and the
/// exceptions for single keys, and leaves the rest to [`value_of`]. `path` is the entry's key, for errors.
fn setting_of(
    flag: &Flag,
    path: &str,
    entry: &Entry,
    default: &Value,
) -> Result<Option<Value>, Error> {
    let value = match &entry.value {
        // Null resets a list to its default, and leaves any other value unchanged.
        Yaml::Null if matches!(flag.kind, Kind::List | Kind::Set) => default.clone(),
        Yaml::Null => return Ok(None),
        // Without quotes, `on` and `off` are booleans.
        Yaml::Bool(is_on) if ["proxy", "quota-guard"].contains(&flag.name) => {
            Value::Text(if *is_on { "on" } else { "off" }.to_owned())
        }
        Yaml::Text(item) if ONE_OR_MANY.contains(&flag.name) => match item.as_str() {
            "" => Value::List(Vec::new()),
            _ => Value::List(vec![item.clone()]),
        },
        _ => value_of(flag, path, entry, default)?,
    };
    Ok(Some(value))
}

/// Converts an entry of the file into a value of the flag's type. `path` is its key, for errors; `default` stands in
/// for an empty list of URLs or of comma-separated items.
fn value_of(flag: &Flag, path: &str, entry: &Entry, default: &Value) -> Result<Value, Error> {
    let yaml = &entry.value;
    let expected = |wanted: &str| {
        error_at(
            entry,
            format!("{path} must be {wanted}, not {}", yaml.kind()),
        )
    };
    let text = || match yaml {
        Yaml::Text(text) => Ok(text.as_str()),
        Yaml::Bool(_) | Yaml::Int(_) | Yaml::Float(_) => {
            let message = format!(
                "{path} must be a string, not {}: put it in quotes",
                yaml.kind()
            );
            Err(error_at(entry, message))
        }
        _ => Err(expected("a string")),
    };
    let texts = || string_list(yaml).ok_or_else(|| expected("a list of strings"));
    Ok(match flag.kind {
        Kind::OneOf(words) if !UNCHECKED_WORDS.contains(&flag.name) => {
            one_of(words, text()?, default)
                .map_err(|why| error_at(entry, format!("{path} {why}")))?
        }
        Kind::Text | Kind::OneOf(_) | Kind::ManyOf(_) => Value::Text(text()?.to_owned()),
        Kind::Bool => match yaml {
            Yaml::Bool(state) => Value::Bool(*state),
            _ => return Err(expected("true or false")),
        },
        Kind::Uint => {
            Value::Uint(integer(yaml).ok_or_else(|| expected("a whole number of 0 or more"))?)
        }
        Kind::Uint32 => Value::Uint(
            integer::<u32>(yaml)
                .ok_or_else(|| expected("a 32-bit whole number"))?
                .into(),
        ),
        Kind::Bytes => match yaml {
            Yaml::Text(text) => parse_string(flag, path, text, default)?,
            _ => Value::Uint(integer(yaml).ok_or_else(|| expected("a number of bytes"))?),
        },
        Kind::Int => Value::Int(integer(yaml).ok_or_else(|| expected("a whole number"))?),
        Kind::Period => match yaml {
            Yaml::Text(text) => parse_string(flag, path, text, default)?,
            _ if integer(yaml) == Some(0_i64) => Value::Duration(0),
            _ => return Err(expected("a duration with its unit, such as 30s, 12h or 7d")),
        },
        Kind::Duration => {
            Value::Duration(integer(yaml).ok_or_else(|| expected("a whole number of nanoseconds"))?)
        }
        Kind::Urls => match text()? {
            "" => default.clone(),
            text => Value::Urls(Url::parse_list(text).map_err(|error| setup_error(path, &error))?),
        },
        Kind::Origins => parse_string(flag, path, text()?, default)?,
        Kind::List | Kind::Set if matches!(flag.yaml_key, flag::YamlKey::CommaString) => {
            parse_string(flag, path, text()?, default)?
        }
        Kind::List => Value::List(texts()?),
        Kind::Set => Value::List(sorted(texts()?)),
        Kind::Gates => {
            let mut gates = FeatureGates::default();
            gates.apply(text()?).map_err(Error::Invalid)?;
            Value::Gates(gates)
        }
        Kind::Legacy => default.clone(),
    })
}

/// Returns `word` if it is among `words`. An empty one gives `default`.
fn one_of(words: &[&str], word: &str, default: &Value) -> Result<Value, String> {
    match word {
        "" => Ok(default.clone()),
        _ if words.contains(&word) => Ok(Value::Text(word.to_owned())),
        _ => Err(format!("must be {}, not {word:?}", words.join(" or "))),
    }
}

/// Parses a string as the flag's type. An empty string gives `default`.
fn parse_string(flag: &Flag, path: &str, text: &str, default: &Value) -> Result<Value, Error> {
    if text.is_empty() {
        return Ok(default.clone());
    }
    flag.kind
        .parse(text, Some(default))
        .map_err(|error| setup_error(path, &error))
}

fn setup_error(path: &str, error: &str) -> Error {
    Error::Invalid(format!("unexpected error setting up {path}: {error}"))
}

/// Returns the items of a list of strings, with an empty string for null; `None` for any other value.
fn string_list(yaml: &Yaml) -> Option<Vec<String>> {
    let Yaml::List(items) = yaml else {
        return None;
    };
    let text = |item: &Yaml| match item {
        Yaml::Text(text) => Some(text.clone()),
        Yaml::Null => Some(String::new()),
        _ => None,
    };
    items.iter().map(text).collect()
}

fn integer<T: TryFrom<i128>>(yaml: &Yaml) -> Option<T> {
    yaml.as_integer()
        .and_then(|number| T::try_from(number).ok())
}

/// Returns the text of a file. Removes byte order marks at the beginning of lines, which concatenated files may have.
///
/// Source: go-yaml v2.4.3 readerc.go `yaml_parser_determine_encoding`.
fn decode(bytes: &[u8]) -> Result<String, String> {
    let text = crate::decode_text(bytes).map_err(|error| error.to_string())?;
    Ok(text.replace("\n\u{feff}", "\n"))
}

#[cfg(test)]
mod tests;
