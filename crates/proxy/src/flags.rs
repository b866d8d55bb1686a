//! Command lines in the syntax of Go's cobra: `--name=value`, `--name value`, `--switch`, and words between them.
use std::path::PathBuf;
use std::time::Duration;

use quorate_go_std::parse_duration;

/// Name, default and help text of a flag. A flag whose default is `false` is a switch.
pub(crate) type Flag = (&'static str, &'static str, &'static str);

/// A command line whose flags are all known.
#[derive(Debug)]
pub(crate) struct Flags {
    table: &'static [Flag],
    given: Vec<(&'static str, String)>,
    words: Vec<String>,
    wants_help: bool,
}

impl Flags {
    /// Splits `args` into the flags of `table` and other words. Fails for an unknown flag or a missing value; values
    /// are checked only when they are read.
    pub(crate) fn parse(table: &'static [Flag], args: &[String]) -> Result<Self, String> {
        let mut flags = Self {
            table,
            given: Vec::new(),
            words: Vec::new(),
            wants_help: false,
        };
        let mut args = args.iter();
        while let Some(arg) = args.next() {
            if arg == "-h" || arg == "--help" {
                flags.wants_help = true;
            } else if arg == "--" {
                flags.words.extend(args.by_ref().cloned());
            } else if let Some(flag) = arg.strip_prefix("--") {
                let (name, value) = flag
                    .split_once('=')
                    .map_or((flag, None), |(name, value)| (name, Some(value)));
                let known = table.iter().find(|flag| flag.0 == name);
                let &(name, default, _) = known.ok_or_else(|| format!("unknown flag: --{name}"))?;
                let value = value
                    .or((default == "false").then_some("true"))
                    .or_else(|| args.next().map(String::as_str))
                    .ok_or_else(|| format!("flag needs an argument: --{name}"))?;
                flags.given.push((name, value.to_owned()));
            } else if arg.starts_with('-') {
                return Err(format!("unknown shorthand flag in {arg}"));
            } else {
                flags.words.push(arg.clone());
            }
        }
        Ok(flags)
    }

    /// Returns the arguments that are no flags.
    pub(crate) fn words(&self) -> &[String] {
        &self.words
    }

    pub(crate) fn wants_help(&self) -> bool {
        self.wants_help
    }

    pub(crate) fn help(&self, command: &str) -> String {
        let flags = self
            .table
            .iter()
            .map(|(name, default, help)| format!("  --{name} '{default}'\n    {help}\n"));
        format!(
            "Usage:\n\n  quorate {command} start [flags]\n\nFlags:\n{}",
            flags.collect::<String>()
        )
    }

    /// Returns the last value of a flag, or its default.
    pub(crate) fn text(&self, name: &str) -> &str {
        let flag = self.table.iter().find(|flag| flag.0 == name);
        let default = flag.expect("the options read only flags of their table").1;
        let given = self.given.iter().rfind(|(given, _)| *given == name);
        given.map_or(default, |(_, value)| value)
    }

    /// Returns the value of a flag unless it is empty.
    pub(crate) fn optional(&self, name: &str) -> Option<String> {
        Some(self.text(name).to_owned()).filter(|text| !text.is_empty())
    }

    /// Returns the value of a flag as a path; `None` if it is empty.
    pub(crate) fn path(&self, name: &str) -> Option<PathBuf> {
        self.optional(name).map(PathBuf::from)
    }

    /// Returns the non-empty, comma-separated items of all values of a flag, or of its default if it was not given.
    pub(crate) fn list(&self, name: &str) -> Vec<String> {
        let given = self.given.iter().filter(|(given, _)| *given == name);
        let mut values: Vec<&str> = given.map(|(_, value)| value.as_str()).collect();
        if values.is_empty() {
            values.push(self.text(name));
        }
        let items = values
            .iter()
            .flat_map(|value| value.split(','))
            .map(str::trim);
        items
            .filter(|item| !item.is_empty())
            .map(String::from)
            .collect()
    }

    /// Parses the value of a boolean flag, in the spellings that Go accepts.
    pub(crate) fn switch(&self, name: &str) -> Result<bool, String> {
        let value = quorate_go_std::parse_bool(self.text(name).as_bytes());
        value.ok_or_else(|| self.invalid(name, "expected true or false"))
    }

    pub(crate) fn number<T: TryFrom<i64>>(&self, name: &str) -> Result<T, String> {
        let number = self.text(name).parse::<i64>().ok();
        let number = number.and_then(|number| T::try_from(number).ok());
        number.ok_or_else(|| {
            self.invalid(name, "expected a whole number within the range of the flag")
        })
    }

    /// Parses the value of a flag as a Go duration, such as `1m30s`. A negative one counts as zero.
    pub(crate) fn duration(&self, name: &str) -> Result<Duration, String> {
        let nanos = parse_duration(self.text(name).as_bytes())
            .map_err(|error| self.invalid(name, &error))?;
        Ok(Duration::from_nanos(nanos.try_into().unwrap_or(0)))
    }

    /// Returns the error text for an invalid value of the flag `name`.
    fn invalid(&self, name: &str, reason: &str) -> String {
        format!(
            "invalid argument {:?} for \"--{name}\" flag: {reason}",
            self.text(name)
        )
    }
}
