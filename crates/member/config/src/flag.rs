//! One flag: its name, type, default and support.

use std::fmt;

use crate::backup::parse_period;
use crate::feature_gates::FeatureGates;
use crate::go_values::{self, GoDuration};
use crate::url::{self, Url};

const PERIOD_EXPECTED: &str = "expected a duration such as 5s, 12h or 7d";

/// Row in the table of flags. The command line, the environment, the configuration file and the help text use this
/// table.
#[derive(Debug)]
pub(crate) struct Flag {
    /// Name without dashes.
    pub(crate) name: &'static str,
    /// Type of the value.
    pub(crate) kind: Kind,
    /// Default value as text.
    pub(crate) default: &'static str,
    /// Effect of the flag in this build.
    pub(crate) support: FlagSupport,
    /// Place of the flag in the configuration file.
    pub(crate) yaml_key: YamlKey,
    /// One sentence for the help text.
    pub(crate) help: &'static str,
}

/// Returns a flag whose key in the configuration file is its name.
pub(crate) const fn flag(
    name: &'static str,
    kind: Kind,
    default: &'static str,
    support: FlagSupport,
    help: &'static str,
) -> Flag {
    Flag {
        name,
        kind,
        default,
        support,
        yaml_key: YamlKey::Same,
        help,
    }
}

impl Flag {
    /// Sets the key under which the configuration file has this flag.
    pub(crate) const fn with_yaml_key(mut self, yaml: YamlKey) -> Flag {
        self.yaml_key = yaml;
        self
    }
}

/// Effect of a value other than the default in this build.
#[derive(Clone, Copy, Debug)]
pub(crate) enum FlagSupport {
    /// The value has the same effect as in etcd.
    Supported,
    /// The value has no effect, for this reason. The reason is logged if the flag is set.
    Ignored(&'static str),
}

/// Place of a flag in the configuration file.
#[derive(Clone, Copy, Debug)]
pub(crate) enum YamlKey {
    /// At the top level, under the name of the flag, with the type of the flag.
    Same,
    /// At the top level, under the name of the flag, as one string with commas.
    CommaString,
    /// In a section. The keys are joined by dots.
    At(&'static str),
    /// The file has no key for the flag.
    Absent,
}

impl YamlKey {
    /// Returns the keys that lead to the flag, joined by dots; `None` if the file has no key for it.
    pub(crate) fn path(self, flag: &'static str) -> Option<&'static str> {
        match self {
            YamlKey::Same | YamlKey::CommaString => Some(flag),
            YamlKey::At(path) => Some(path),
            YamlKey::Absent => None,
        }
    }
}

/// Type of a flag's value, which determines how its text is parsed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// Any text.
    Text,
    /// A boolean. On the command line the flag alone means true.
    Bool,
    /// A signed 64-bit integer.
    Int,
    /// An unsigned 64-bit integer.
    Uint,
    /// An unsigned 32-bit integer.
    Uint32,
    /// A number of bytes, with or without a unit.
    Bytes,
    /// A duration with its unit.
    Duration,
    /// A duration that may have days, or `none`.
    Period,
    /// A list of URLs, kept sorted. An empty text changes nothing.
    Urls,
    /// `*` or a list of URLs.
    Origins,
    /// A list of texts in the order given.
    List,
    /// A list of texts, kept sorted without duplicates.
    Set,
    /// One of these words.
    OneOf(&'static [&'static str]),
    /// A list of these words.
    ManyOf(&'static [&'static str]),
    /// Feature gates; repeated flags add up.
    Gates,
    /// A flag of old versions. It may have any value or none, and has no effect.
    Legacy,
}

/// Value of a flag. The type of the flag determines the variant.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Value {
    Text(String),
    Bool(bool),
    Int(i64),
    Uint(u64),
    /// Units: nanoseconds.
    Duration(i64),
    Urls(Vec<Url>),
    List(Vec<String>),
    Gates(FeatureGates),
}

impl Kind {
    /// Returns true if the flag needs no value.
    pub(crate) fn needs_no_value(self) -> bool {
        matches!(self, Kind::Bool | Kind::Legacy)
    }

    /// Parses the text of a flag of this type. `before` is the flag's current value, which feature gates add to; `None`
    /// while the default is parsed.
    pub(crate) fn parse(self, text: &str, before: Option<&Value>) -> Result<Value, String> {
        let scalar = |error: go_values::ScalarError| error.to_string();
        Ok(match self {
            Kind::Text => Value::Text(text.to_owned()),
            Kind::Legacy => Value::Text(String::new()),
            Kind::Bool => Value::Bool(go_values::parse_bool(text).map_err(scalar)?),
            Kind::Int => Value::Int(go_values::parse_int(text).map_err(scalar)?),
            Kind::Uint => Value::Uint(go_values::parse_uint(text).map_err(scalar)?),
            Kind::Uint32 => Value::Uint(parse_uint32(text)?),
            Kind::Bytes => {
                let bytes = quorate_go_std::amounts::parse(text, true);
                let bytes = bytes.map_err(|why| format!("the value {why}"))?;
                Value::Uint(bytes.unsigned_abs())
            }
            Kind::Duration => Value::Duration(go_values::parse_duration(text).map_err(scalar)?),
            Kind::Period => Value::Duration(parse_period(text).ok_or(PERIOD_EXPECTED)?),
            Kind::Urls if text.is_empty() => match before {
                Some(before) => before.clone(),
                None => Value::Urls(Vec::new()),
            },
            Kind::Urls => Value::Urls(Url::parse_list(text)?),
            Kind::Origins if text.is_empty() && before.is_none() => Value::List(Vec::new()),
            Kind::Origins if text == "*" => Value::List(vec![text.to_owned()]),
            Kind::Origins => {
                let urls = Url::parse_list(text)?;
                Value::List(urls.iter().map(Url::to_string).collect())
            }
            // An empty default is an empty list. An empty text from the user is a list of one empty item.
            Kind::List if text.is_empty() && before.is_none() => Value::List(Vec::new()),
            Kind::List => Value::List(text.split(',').map(str::to_owned).collect()),
            Kind::Set if text.is_empty() && before.is_none() => Value::List(Vec::new()),
            Kind::Set => Value::List(sorted(text.split(',').map(str::to_owned).collect())),
            Kind::OneOf(words) if words.contains(&text) => Value::Text(text.to_owned()),
            Kind::OneOf(_) => return Err("invalid value".to_owned()),
            Kind::ManyOf(words) => match text.split(',').find(|word| !words.contains(word)) {
                Some(bad) => return Err(format!("invalid value {bad:?}")),
                None => Value::Text(text.to_owned()),
            },
            Kind::Gates => {
                let mut gates = match before {
                    Some(Value::Gates(gates)) => gates.clone(),
                    _ => FeatureGates::default(),
                };
                gates.apply(text)?;
                Value::Gates(gates)
            }
        })
    }
}

/// Sorts and removes duplicates.
pub(crate) fn sorted(mut list: Vec<String>) -> Vec<String> {
    list.sort();
    list.dedup();
    list
}

/// Parses an unsigned integer of up to 32 bits. The error has the text of Go's `strconv.ParseUint`.
fn parse_uint32(text: &str) -> Result<u64, String> {
    let value = go_values::parse_uint(text).and_then(|value| {
        if u32::try_from(value).is_ok() {
            Ok(value)
        } else {
            Err(go_values::ScalarError::Range)
        }
    });
    value.map_err(|error| {
        let why = match error {
            go_values::ScalarError::Syntax => "invalid syntax",
            go_values::ScalarError::Range => "value out of range",
        };
        format!("strconv.ParseUint: parsing {text:?}: {why}")
    })
}

impl fmt::Display for Value {
    /// Prints a text that the flag's type parses to the same value.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Value::Text(text) => f.write_str(text),
            Value::Bool(state) => state.fmt(f),
            Value::Int(number) => number.fmt(f),
            Value::Uint(number) => number.fmt(f),
            Value::Duration(nanos) => GoDuration::from_nanos(*nanos).fmt(f),
            Value::Urls(urls) => f.write_str(&url::join(urls)),
            Value::List(list) => f.write_str(&list.join(",")),
            Value::Gates(gates) => gates.fmt(f),
        }
    }
}
