//! The values of a proxy's flags, as its options need them.
use std::path::PathBuf;
use std::time::Duration;

use quorate_go_std::parse_duration;
use quorate_go_std::pflag::{self, Flag, ParseError};

/// A command line whose flags are all known.
#[derive(Debug)]
pub(crate) struct Flags {
    values: pflag::Flags,
    subcommand: Option<String>,
}

impl Flags {
    /// Parses `args`, which may have the flags of `table`.
    pub(crate) fn parse(table: &'static [Flag], args: &[String]) -> Result<Self, ParseError> {
        let args = Vec::from_iter(args.iter().map(|arg| arg.as_bytes().to_vec()));
        let mut values = pflag::Flags::new(table.iter().collect());
        let words = values.parse(&args)?;
        let subcommand = words
            .first()
            .map(|word| String::from_utf8_lossy(word).into_owned());
        Ok(Self { values, subcommand })
    }

    /// Returns the first argument that is no flag.
    pub(crate) fn subcommand(&self) -> Option<&str> {
        self.subcommand.as_deref()
    }

    pub(crate) fn text(&self, name: &str) -> String {
        self.values.string(name)
    }

    /// Returns the value of a flag unless it is empty.
    pub(crate) fn optional(&self, name: &str) -> Option<String> {
        Some(self.text(name)).filter(|text| !text.is_empty())
    }

    /// Returns the value of a flag as a path; `None` if it is empty.
    pub(crate) fn path(&self, name: &str) -> Option<PathBuf> {
        self.optional(name).map(PathBuf::from)
    }

    /// Returns the trimmed items of a list, without the empty ones.
    pub(crate) fn list(&self, name: &str) -> Vec<String> {
        let items = self.values.list(name);
        let trimmed = items.iter().map(|item| item.trim().to_owned());
        trimmed.filter(|item| !item.is_empty()).collect()
    }

    pub(crate) fn switch(&self, name: &str) -> bool {
        self.values.bool(name)
    }

    /// Returns the value of a number flag. Fails if it is outside the range of `T`.
    pub(crate) fn number<T: TryFrom<i64>>(&self, name: &str) -> Result<T, String> {
        let number = self.values.int(name);
        T::try_from(number).map_err(|_| invalid(name, &number.to_string(), "value out of range"))
    }

    /// Parses the value of a text flag as a Go duration, such as `1m30s`. A negative one counts as zero.
    pub(crate) fn duration(&self, name: &str) -> Result<Duration, String> {
        let text = self.text(name);
        let nanos =
            parse_duration(text.as_bytes()).map_err(|error| invalid(name, &text, &error))?;
        Ok(Duration::from_nanos(nanos.try_into().unwrap_or(0)))
    }
}

/// Returns the help text of the proxy `command`.
pub(crate) fn help(command: &str, table: &[Flag]) -> String {
    let mut text = format!("Usage:\n\n  quorate {command} start [flags]\n\nFlags:\n");
    for flag in table {
        text += &format!("  --{} '{}'\n    {}\n", flag.name, flag.default, flag.usage);
    }
    text
}

/// Returns the error text for an invalid value of the flag `name`.
fn invalid(name: &str, value: &str, reason: &str) -> String {
    format!("invalid argument {value:?} for \"--{name}\" flag: {reason}")
}
