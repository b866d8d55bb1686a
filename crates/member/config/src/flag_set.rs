//! Values of all flags, and a record of the flags that were set.

use std::collections::BTreeMap;

use quorate_log::{HIDDEN, Level, Record};

use crate::error::Error;
use crate::feature_gates::FeatureGates;
use crate::flag::{Flag, Kind, Value};
use crate::flag_table;
use crate::go_values::GoDuration;
use crate::redact;
use crate::url::{Url, url_texts};

/// Value of a flag. `given` is true if it was set.
#[derive(Clone, Debug, PartialEq)]
struct Setting {
    value: Value,
    given: bool,
}

/// The values of all flags of the table.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct FlagSet {
    settings: BTreeMap<&'static str, Setting>,
}

/// Result of a valid command line.
#[derive(Debug, PartialEq)]
pub(crate) enum Parsed {
    /// The command line has only flags.
    Flags,
    /// The command line asks for help.
    Help,
}

impl FlagSet {
    /// Returns the defaults of all flags.
    pub(crate) fn new() -> FlagSet {
        let setting = |flag: &'static Flag| {
            let value = flag
                .kind
                .parse(flag.default, None)
                .expect("a test parses every default");
            (
                flag.name,
                Setting {
                    value,
                    given: false,
                },
            )
        };
        FlagSet {
            settings: flag_table::all()
                .chain(flag_table::FILE_ONLY)
                .map(setting)
                .collect(),
        }
    }

    /// Parses a command line without the name of the program, and sets its flags. Stops at `--help` or `-h`.
    /// Source: Go `flag.FlagSet.Parse`.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Usage`] if the command line breaks the grammar, and [`Error::Invalid`] if words are left over.
    pub(crate) fn parse_args(&mut self, args: &[String]) -> Result<Parsed, Error> {
        let mut args = args.iter();
        while let Some(arg) = args.next() {
            let Some(name) = flag_name(arg)? else {
                // The flags end here, and no positional argument is allowed.
                let positional = if arg == "--" { args.next() } else { Some(arg) };
                return match positional {
                    None => Ok(Parsed::Flags),
                    Some(word) => Err(Error::Invalid(format!("{word:?} is not a valid flag"))),
                };
            };
            let (name, inline_value) = match name.split_once('=') {
                Some((name, value)) => (name, Some(value)),
                None => (name, None),
            };
            let Some(flag) = flag_table::find(name) else {
                if matches!(name, "help" | "h") {
                    return Ok(Parsed::Help);
                }
                return Err(Error::Usage(format!(
                    "flag provided but not defined: -{name}"
                )));
            };
            let value = match inline_value {
                Some(value) => value,
                None if flag.kind.needs_no_value() => "true",
                None => args
                    .next()
                    .ok_or_else(|| Error::Usage(format!("flag needs an argument: -{name}")))?,
            };
            self.set(flag, value).map_err(|error| {
                Error::Usage(match flag.kind {
                    Kind::Bool => format!("invalid boolean value {value:?} for -{name}: {error}"),
                    _ => format!("invalid value {value:?} for flag -{name}: {error}"),
                })
            })?;
        }
        Ok(Parsed::Flags)
    }

    /// Sets the flags that are still unset from their `ETCD_*` variables. Adds log lines about used and unknown
    /// variables to `notices`.
    ///
    /// Source: etcd v3.7.1 pkg/flags/flag.go.
    ///
    /// # Errors
    ///
    /// Returns an error if the flag of a variable was set already, or if the value has the wrong type.
    pub(crate) fn read_environment(
        &mut self,
        variables: &[(String, String)],
        notices: &mut Vec<Record>,
    ) -> Result<(), Error> {
        let mut used = Vec::new();
        // An invalid value is reported only at the end, because a shadowed variable takes precedence.
        let mut failure = Ok(());
        let unset: Vec<&'static str> = self.names_where(|setting| !setting.given);
        // The variables of flags that are on the command line. As in etcd, setting both is an error.
        let shadowed: Vec<String> = self
            .names_where(|setting| setting.given)
            .into_iter()
            .map(variable_name)
            .collect();
        for name in unset {
            let key = variable_name(name);
            let variable = variables
                .iter()
                .find(|(other, text)| *other == key && !text.is_empty());
            let Some((_, text)) = variable else {
                continue;
            };
            let flag = flag_table::find(name).expect("names come from the table");
            if text.contains(" #") || text.contains("\t#") {
                let message = "the value of an environment variable seems to end with a comment, which is used as part of the value; \
                    in a systemd environment file, put the comment on a line of its own";
                // The value may be a password, so it is not repeated.
                notices.push(Record::new(Level::Warn, message).text("variable-name", key.as_str()));
            }
            match self.set(flag, text) {
                Ok(()) => notices.push(
                    Record::new(Level::Info, "recognized and used environment variable")
                        .text("variable-name", key.as_str())
                        .text("variable-value", redact::redact(name, text)),
                ),
                // etcd 3.7 ignores the variables of older versions, so an invalid value is only a warning.
                Err(error) if flag_table::old().any(|old| old.name == name) => {
                    notices.push(crate::old_flags::unreadable(&format!("{key}: {error}")));
                }
                Err(error) => {
                    failure = Err(Error::Invalid(format!(
                        "invalid value {text:?} for {key}: {error}"
                    )))
                }
            }
            used.push(key);
        }
        for (key, _) in variables.iter().filter(|(key, _)| !used.contains(key)) {
            if shadowed.contains(key) {
                return Err(Error::Shadowed {
                    variable: key.clone(),
                });
            }
            if key.starts_with("ETCD_") {
                // Differs from etcd, which also logs the value. The value may be a password for another program.
                notices.push(
                    Record::new(Level::Warn, "unrecognized environment variable")
                        .text("environment-variable", key.as_str()),
                );
            }
        }
        failure
    }

    /// Returns each flag that differs from its default as `--name=value`, without passwords and tokens.
    pub(crate) fn describe_given(&self) -> Vec<String> {
        let mut names = self.names_where(|setting| setting.given);
        names.retain(|name| !self.is_default(name));
        let describe = |name: &'static str| {
            let text = match self.value(name) {
                Value::Text(_) | Value::List(_) if !redact::is_reportable(name) => {
                    HIDDEN.to_owned()
                }
                Value::Text(text) => text.clone(),
                Value::Bool(value) => value.to_string(),
                Value::Int(value) => value.to_string(),
                Value::Uint(value) => value.to_string(),
                Value::Duration(ns) => GoDuration::from_nanos(*ns).to_string(),
                Value::Urls(urls) => url_texts(urls).join(","),
                Value::List(items) => items.join(","),
                Value::Gates(gates) => gates.to_string(),
            };
            format!("--{name}={}", redact::redact(name, &text))
        };
        names.into_iter().map(describe).collect()
    }

    /// Returns the sorted names of the flags whose setting is wanted. Leaves out settings that only the file has.
    fn names_where(&self, wanted: impl Fn(&Setting) -> bool) -> Vec<&'static str> {
        self.settings
            .iter()
            .filter(|(name, setting)| wanted(setting) && flag_table::find(name).is_some())
            .map(|(name, _)| *name)
            .collect()
    }

    /// Parses `text` as the value of a flag, and marks the flag as set.
    pub(crate) fn set(&mut self, flag: &'static Flag, text: &str) -> Result<(), String> {
        let value = flag.kind.parse(text, Some(self.value(flag.name)))?;
        self.put(flag.name, value);
        Ok(())
    }

    /// Sets a flag. The value must have the flag's type.
    pub(crate) fn put(&mut self, name: &'static str, value: Value) {
        self.settings.insert(name, Setting { value, given: true });
    }

    /// Returns true if the flag was set.
    pub(crate) fn is_given(&self, name: &str) -> bool {
        self.setting(name).given
    }

    /// Returns true if the flag has its default value, set or not.
    pub(crate) fn is_default(&self, name: &str) -> bool {
        let flag = flag_table::find(name).expect("the name is in the table");
        flag.kind.parse(flag.default, None).as_ref() == Ok(self.value(name))
    }

    /// Returns the value of a flag.
    pub(crate) fn value(&self, name: &str) -> &Value {
        &self.setting(name).value
    }

    fn setting(&self, name: &str) -> &Setting {
        self.settings
            .get(name)
            .unwrap_or_else(|| panic!("flag {name} is not in the table"))
    }

    /// Returns the value of a text flag. Like the other typed getters, it panics if the flag has another type; a test
    /// calls them for all flags.
    pub(crate) fn text(&self, name: &str) -> &str {
        match self.value(name) {
            Value::Text(text) => text,
            other => panic!("flag {name} is {other:?}, not a text"),
        }
    }

    /// Returns the value of a boolean flag.
    pub(crate) fn bool(&self, name: &str) -> bool {
        match self.value(name) {
            Value::Bool(state) => *state,
            other => panic!("flag {name} is {other:?}, not a boolean"),
        }
    }

    /// Returns the value of a signed integer flag.
    pub(crate) fn int(&self, name: &str) -> i64 {
        match self.value(name) {
            Value::Int(number) => *number,
            other => panic!("flag {name} is {other:?}, not a signed integer"),
        }
    }

    /// Returns the value of an unsigned integer flag.
    pub(crate) fn uint(&self, name: &str) -> u64 {
        match self.value(name) {
            Value::Uint(number) => *number,
            other => panic!("flag {name} is {other:?}, not an unsigned integer"),
        }
    }

    /// Returns the value of a duration flag in nanoseconds.
    pub(crate) fn nanos(&self, name: &str) -> i64 {
        match self.value(name) {
            Value::Duration(nanos) => *nanos,
            other => panic!("flag {name} is {other:?}, not a duration"),
        }
    }

    /// Returns the value of a flag with a list of URLs.
    pub(crate) fn urls(&self, name: &str) -> &[Url] {
        match self.value(name) {
            Value::Urls(urls) => urls,
            other => panic!("flag {name} is {other:?}, not a list of URLs"),
        }
    }

    /// Returns the value of a flag with a list of texts.
    pub(crate) fn list(&self, name: &str) -> &[String] {
        match self.value(name) {
            Value::List(list) => list,
            other => panic!("flag {name} is {other:?}, not a list"),
        }
    }

    /// Returns the feature gates.
    pub(crate) fn gates(&self) -> &FeatureGates {
        match self.value("feature-gates") {
            Value::Gates(gates) => gates,
            other => panic!("feature-gates is {other:?}"),
        }
    }

    /// Returns true if the environment variable with this name sets a flag.
    pub(crate) fn has_variable(&self, variable: &str) -> bool {
        let mut names = self.names_where(|_| true).into_iter();
        names.any(|name| variable_name(name) == variable)
    }
}

/// Returns the environment variable of a flag.
pub(crate) fn variable_name(flag: &str) -> String {
    format!("ETCD_{}", flag.to_ascii_uppercase().replace('-', "_"))
}

/// Returns an argument without its leading dashes; `None` for `--` or a word that is no flag, which end the flags.
/// Fails for bad syntax such as `---a` or `-=a`.
fn flag_name(arg: &str) -> Result<Option<&str>, Error> {
    let Some(after_one) = arg.strip_prefix('-').filter(|rest| !rest.is_empty()) else {
        return Ok(None);
    };
    let name = after_one.strip_prefix('-').unwrap_or(after_one);
    if arg == "--" {
        return Ok(None);
    }
    if name.is_empty() || name.starts_with(['-', '=']) {
        return Err(Error::Usage(format!("bad flag syntax: {arg}")));
    }
    Ok(Some(name))
}
