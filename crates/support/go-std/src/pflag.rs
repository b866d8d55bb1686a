//! The flags of `quoratectl` and of the proxies, and their parser.
//!
//! Source: the grammar of `github.com/spf13/pflag`. Flags and other arguments may be mixed, and `--` ends the flags.
//! Values are written `--name=value` or `--name value`. Short flags can share a word. A boolean flag accepts a value
//! only after `=`.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::{parse_duration, quote, strconv};

/// Type of a flag's value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// `true` or `false`; the flag alone means `true`.
    Bool,
    /// A number of 64 bits, with a sign.
    Int,
    /// Any bytes.
    Text,
    /// A duration such as `1m30s`.
    Duration,
    /// Texts with commas between them. A repeated flag adds to the list.
    List,
}

/// Flag of a command.
#[derive(Debug)]
pub struct Flag {
    /// Name, without the dashes.
    pub name: &'static str,
    /// Letter of the short form.
    pub short: Option<u8>,
    /// Type of the value.
    pub kind: Kind,
    /// Default value, in the flag's own syntax.
    pub default: &'static str,
    /// Description for the help.
    pub usage: &'static str,
}

impl Flag {
    /// Creates a flag with a default value.
    pub const fn new(
        name: &'static str,
        kind: Kind,
        default: &'static str,
        usage: &'static str,
    ) -> Flag {
        Flag {
            name,
            short: None,
            kind,
            default,
            usage,
        }
    }

    /// Creates a switch that is off by default.
    pub const fn boolean(name: &'static str, usage: &'static str) -> Flag {
        Flag::new(name, Kind::Bool, "false", usage)
    }

    /// Creates a flag for a number that is 0 by default.
    pub const fn int(name: &'static str, usage: &'static str) -> Flag {
        Flag::new(name, Kind::Int, "0", usage)
    }

    /// Creates a flag for a text that is empty by default.
    pub const fn text(name: &'static str, usage: &'static str) -> Flag {
        Flag::new(name, Kind::Text, "", usage)
    }

    /// Returns the flag with `-LETTER` as its short form.
    pub const fn short(self, letter: u8) -> Flag {
        Flag {
            name: self.name,
            short: Some(letter),
            kind: self.kind,
            default: self.default,
            usage: self.usage,
        }
    }

    /// Returns the name of the flag for error texts.
    fn label(&self) -> String {
        match self.short {
            Some(letter) => format!("-{}, --{}", char::from(letter), self.name),
            None => format!("--{}", self.name),
        }
    }

    /// Parses `text` as a value of this flag's type.
    fn parse(&self, text: &[u8]) -> Result<Value, String> {
        Ok(match self.kind {
            Kind::Bool => Value::Bool(strconv::parse_bool(text)?),
            Kind::Int => Value::Int(strconv::parse_int(text, 0)?),
            Kind::Text => Value::Text(text.to_vec()),
            Kind::Duration => Value::Duration(non_negative_duration(text)?),
            Kind::List => Value::List(list(text)),
        })
    }
}

/// Parses a duration, such as `1m30s`. Differs from Go: a negative one is rejected.
fn non_negative_duration(text: &[u8]) -> Result<Duration, String> {
    u64::try_from(parse_duration(text)?)
        .map(Duration::from_nanos)
        .map_err(|_| format!("time: invalid duration {}", quote(text)))
}

/// Splits a text at its commas. An empty text gives an empty list.
fn list(text: &[u8]) -> Vec<String> {
    if text.is_empty() {
        return Vec::new();
    }
    String::from_utf8_lossy(text)
        .split(',')
        .map(str::to_owned)
        .collect()
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Value {
    Bool(bool),
    Int(i64),
    Text(Vec<u8>),
    Duration(Duration),
    List(Vec<String>),
}

/// Reason why arguments could not be parsed.
#[derive(Debug, PartialEq, Eq)]
pub enum ParseError {
    /// The arguments contain `-h` or `--help`.
    Help,
    /// Error text for the user.
    Bad(String),
}

/// Flags of one command with their values.
#[derive(Debug)]
pub struct Flags {
    known: Vec<&'static Flag>,
    given: BTreeMap<&'static str, Value>,
}

impl Flags {
    /// Creates the `known` flags, with their default values.
    pub fn new(known: Vec<&'static Flag>) -> Flags {
        Flags {
            known,
            given: BTreeMap::new(),
        }
    }

    /// Parses the flags in `args` and returns the other arguments, in order.
    ///
    /// # Errors
    /// The arguments ask for help, or a flag is unknown or has an invalid value.
    pub fn parse(&mut self, args: &[Vec<u8>]) -> Result<Vec<Vec<u8>>, ParseError> {
        let mut positional = Vec::new();
        let mut args = args.iter();
        while let Some(arg) = args.next() {
            match arg.as_slice() {
                b"--" => {
                    positional.extend(args.cloned());
                    break;
                }
                [b'-', b'-', long @ ..] => self.parse_long(long, &mut args)?,
                [b'-', short @ ..] if !short.is_empty() => self.parse_short(short, &mut args)?,
                _ => positional.push(arg.clone()),
            }
        }
        Ok(positional)
    }

    /// Parses `name` or `name=value`, the text after `--`. Takes the value from the arguments in `rest` if necessary.
    fn parse_long(
        &mut self,
        text: &[u8],
        rest: &mut std::slice::Iter<'_, Vec<u8>>,
    ) -> Result<(), ParseError> {
        let shown = String::from_utf8_lossy(text);
        if matches!(text.first(), None | Some(b'-' | b'=')) {
            return Err(ParseError::Bad(format!("bad flag syntax: --{shown}")));
        }
        let (name, value) = match text.iter().position(|b| *b == b'=') {
            Some(at) => (&text[..at], Some(&text[at + 1..])),
            None => (text, None),
        };
        let Some(flag) = self.known.iter().find(|f| f.name.as_bytes() == name) else {
            return Err(if name == b"help" {
                ParseError::Help
            } else {
                ParseError::Bad(format!("unknown flag: --{}", String::from_utf8_lossy(name)))
            });
        };
        let value = match value {
            Some(value) => value,
            None if flag.kind == Kind::Bool => b"true",
            None => rest
                .next()
                .ok_or_else(|| ParseError::Bad(format!("flag needs an argument: --{shown}")))?,
        };
        self.assign(flag, value)
    }

    /// Parses the short flags in `word`, the text after `-`. Takes a value from the arguments in `rest` if necessary.
    fn parse_short(
        &mut self,
        mut word: &[u8],
        rest: &mut std::slice::Iter<'_, Vec<u8>>,
    ) -> Result<(), ParseError> {
        let whole = String::from_utf8_lossy(word).into_owned();
        while let Some((&letter, after)) = word.split_first() {
            let shown = char::from(letter);
            let Some(flag) = self.known.iter().find(|f| f.short == Some(letter)) else {
                return Err(if letter == b'h' {
                    ParseError::Help
                } else {
                    ParseError::Bad(format!("unknown shorthand flag: '{shown}' in -{whole}"))
                });
            };
            let value = match after {
                // `-x=value`
                [b'=', value @ ..] if !value.is_empty() => value,
                // A boolean flag takes no value, so the next letter is another flag.
                _ if flag.kind == Kind::Bool => {
                    self.assign(flag, b"true")?;
                    word = after;
                    continue;
                }
                // `-x value`
                [] => rest.next().ok_or_else(|| {
                    ParseError::Bad(format!("flag needs an argument: '{shown}' in -{whole}"))
                })?,
                // `-xvalue`
                _ => after,
            };
            return self.assign(flag, value);
        }
        Ok(())
    }

    /// Parses `text` and stores it as the value of `flag`. A list is extended, any other value is replaced.
    fn assign(&mut self, flag: &'static Flag, text: &[u8]) -> Result<(), ParseError> {
        let value = flag.parse(text).map_err(|why| {
            let shown = quote(text);
            ParseError::Bad(format!(
                "invalid argument {shown} for {:?} flag: {why}",
                flag.label()
            ))
        })?;
        match (self.given.get_mut(flag.name), value) {
            (Some(Value::List(items)), Value::List(more)) => items.extend(more),
            (_, value) => {
                self.given.insert(flag.name, value);
            }
        }
        Ok(())
    }

    /// Sets a flag from the environment. An invalid value leaves the flag unchanged.
    pub fn set(&mut self, name: &str, text: &[u8]) {
        if let Some(flag) = self.known.iter().find(|f| f.name == name)
            && let Ok(value) = flag.parse(text)
        {
            self.given.insert(flag.name, value);
        }
    }

    /// Returns true if the flag was set on the command line or from the environment.
    pub fn is_given(&self, name: &str) -> bool {
        self.given.contains_key(name)
    }

    /// Returns the type of a flag, or `None` if the command does not have it.
    pub fn kind(&self, name: &str) -> Option<Kind> {
        self.known.iter().find(|f| f.name == name).map(|f| f.kind)
    }

    /// Returns the given value of a flag or else its default, or `None` if the command does not have the flag.
    fn value(&self, name: &str) -> Option<Value> {
        let default = || {
            let flag = self.known.iter().find(|f| f.name == name)?;
            flag.parse(flag.default.as_bytes()).ok()
        };
        self.given.get(name).cloned().or_else(default)
    }

    /// Returns the value of a boolean flag, or false if the command does not have it.
    pub fn bool(&self, name: &str) -> bool {
        matches!(self.value(name), Some(Value::Bool(true)))
    }

    /// Returns the value of a number flag, or 0 if the command does not have it.
    pub fn int(&self, name: &str) -> i64 {
        match self.value(name) {
            Some(Value::Int(value)) => value,
            _ => 0,
        }
    }

    /// Returns the value of a text flag, as the given bytes.
    pub fn bytes(&self, name: &str) -> Vec<u8> {
        match self.value(name) {
            Some(Value::Text(value)) => value,
            _ => Vec::new(),
        }
    }

    /// Returns the value of a text flag as UTF-8; invalid bytes are replaced.
    pub fn string(&self, name: &str) -> String {
        String::from_utf8_lossy(&self.bytes(name)).into_owned()
    }

    /// Returns the value of a duration flag.
    pub fn duration(&self, name: &str) -> Duration {
        match self.value(name) {
            Some(Value::Duration(value)) => value,
            _ => Duration::ZERO,
        }
    }

    /// Returns the items of a list flag.
    pub fn list(&self, name: &str) -> Vec<String> {
        match self.value(name) {
            Some(Value::List(value)) => value,
            _ => Vec::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    static FLAGS: [Flag; 5] = [
        Flag::boolean("prefix", ""),
        Flag::int("limit", ""),
        Flag::text("write-out", "").short(b'w'),
        Flag::boolean("interactive", "").short(b'i'),
        Flag::new("endpoints", Kind::List, "127.0.0.1:2379", ""),
    ];

    fn parse(args: &[&str]) -> Result<(Flags, Vec<String>), ParseError> {
        let mut flags = Flags::new(FLAGS.iter().collect());
        let args: Vec<Vec<u8>> = args.iter().map(|a| a.as_bytes().to_vec()).collect();
        let left = flags.parse(&args)?;
        let left = left
            .into_iter()
            .map(|a| String::from_utf8(a).unwrap())
            .collect();
        Ok((flags, left))
    }

    #[test]
    fn durations_are_those_of_go_but_never_negative() {
        let parse = non_negative_duration;
        assert_eq!(parse(b"1m30.5s"), Ok(Duration::from_millis(90_500)));
        assert_eq!(parse(b"-0"), Ok(Duration::ZERO));
        assert_eq!(parse(b"-1s"), Err("time: invalid duration \"-1s\"".into()));
    }

    fn error_text(args: &[&str]) -> String {
        match parse(args) {
            Err(ParseError::Bad(text)) => text,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn flags_and_arguments_can_be_mixed() {
        let (flags, left) = parse(&[
            "a", "--prefix", "b", "--limit", "3", "-wjson", "-", "--", "--prefix", "c",
        ])
        .unwrap();
        assert_eq!(left, ["a", "b", "-", "--prefix", "c"]);
        assert!(flags.bool("prefix") && !flags.bool("interactive"));
        assert_eq!(flags.int("limit"), 3);
        assert_eq!(flags.string("write-out"), "json");
        assert_eq!(flags.list("endpoints"), ["127.0.0.1:2379"]);
    }

    #[test]
    fn short_flags_can_be_combined() {
        let (flags, left) = parse(&["-iw=fields", "x"]).unwrap();
        assert!(flags.bool("interactive"));
        assert_eq!(
            (flags.string("write-out").as_str(), left.len()),
            ("fields", 1)
        );
        let (flags, _) = parse(&["-w", "table", "--prefix=false"]).unwrap();
        assert_eq!(flags.string("write-out"), "table");
        assert!(!flags.bool("prefix"));
    }

    #[test]
    fn repeated_list_flag_appends_values_and_replaces_default() {
        let (flags, _) = parse(&["--endpoints", "a,b", "--endpoints=c"]).unwrap();
        assert_eq!(flags.list("endpoints"), ["a", "b", "c"]);
        assert!(
            parse(&["--endpoints", ""])
                .unwrap()
                .0
                .list("endpoints")
                .is_empty()
        );
    }

    #[test]
    fn invalid_flags_get_errors_of_etcdctl() {
        assert_eq!(error_text(&["--bogus"]), "unknown flag: --bogus");
        assert_eq!(error_text(&["-x"]), "unknown shorthand flag: 'x' in -x");
        assert_eq!(error_text(&["-w"]), "flag needs an argument: 'w' in -w");
        assert_eq!(error_text(&["--limit"]), "flag needs an argument: --limit");
        assert_eq!(error_text(&["---x"]), "bad flag syntax: ---x");
        assert_eq!(
            error_text(&["--limit", "x"]),
            "invalid argument \"x\" for \"--limit\" flag: strconv.ParseInt: parsing \"x\": invalid syntax"
        );
        assert_eq!(
            error_text(&["-i=no"]),
            "invalid argument \"no\" for \"-i, --interactive\" flag: strconv.ParseBool: parsing \"no\": invalid syntax"
        );
        assert_eq!(parse(&["-h"]).err(), Some(ParseError::Help));
        assert_eq!(parse(&["--help"]).err(), Some(ParseError::Help));
    }
}
