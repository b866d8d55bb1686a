//! Parameters of a watch, from the command line, an interactive line, or the environment.

use std::os::unix::ffi::OsStringExt as _;

use bytes::Bytes;
use quorate_go_std::pflag::ParseError;

use super::{COMMAND, PROGRESS_NOTIFY, REV};
use crate::cli::flags::{FlagSet as _, Flags};
use crate::failure::{Failure, Outcome};
use crate::go::quote::quote;
use crate::range::{OPEN_END, prefix_end};
use crate::shared::flags::{PREFIX, PREV_KV};

const BAD_ARGS: &str = "bad number of arguments";
const ENV_CONFLICT: &str = "bad number of arguments (found conflicting environment key)";
const NO_COMMAND: &str = "bad number of arguments (found separator --, but no commands)";

pub(super) type Words = Vec<Vec<u8>>;

/// Parameters of one watch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct WatchParams {
    pub(super) key: Bytes,
    pub(super) range_end: Bytes,
    /// Start revision, which advances with the received events; 0 means the current one.
    pub(super) revision: i64,
    pub(super) prev_kv: bool,
    pub(super) progress: bool,
    /// Command to run for each event; empty for none.
    pub(super) exec: Vec<Vec<u8>>,
}

/// Key and range end from environment variables.
#[derive(Debug, Clone, Default)]
pub(super) struct Environment {
    pub(super) key: Vec<u8>,
    range_end: Vec<u8>,
}

impl Environment {
    /// Reads `ETCDCTL_WATCH_KEY` and `ETCDCTL_WATCH_RANGE_END`. Fails if only the range end is set.
    pub(super) fn read() -> Outcome<Environment> {
        let variable = |name: &str| std::env::var_os(name).unwrap_or_default().into_vec();
        let environment = Environment {
            key: variable("ETCDCTL_WATCH_KEY"),
            range_end: variable("ETCDCTL_WATCH_RANGE_END"),
        };
        if environment.key.is_empty() && !environment.range_end.is_empty() {
            let end = quote(&environment.range_end);
            return Err(Failure::bad_args(format!(
                "ETCDCTL_WATCH_KEY is empty but got ETCDCTL_WATCH_RANGE_END={end}"
            )));
        }
        Ok(environment)
    }

    /// Returns the key and the range end as arguments of `watch`, without empty ones.
    fn words(&self) -> Vec<Vec<u8>> {
        let words = [self.key.clone(), self.range_end.clone()];
        words.into_iter().filter(|word| !word.is_empty()).collect()
    }
}

/// Returns the key with its optional range end, and the command to run for each event. `raw` is the whole command line,
/// and `parsed` has the arguments that are not flags. The key comes from `environment` or from the arguments; having
/// both is an error.
///
/// The command follows `--`, which the flag parser drops. It is therefore found in `raw` and removed from the end of
/// `parsed`.
pub(super) fn arguments(
    raw: &[Vec<u8>],
    parsed: &[Vec<u8>],
    environment: &Environment,
) -> Result<(Words, Words), &'static str> {
    let after_name = raw
        .iter()
        .position(|word| word == b"watch")
        .map_or(0, |at| at + 1);
    let raw = &raw[after_name..];
    let separator = raw.iter().position(|word| word == b"--");
    let has_key = !environment.key.is_empty();
    let Some(separator) = separator else {
        if raw.is_empty() && !has_key {
            return Err(BAD_ARGS);
        }
        if !parsed.is_empty() && has_key {
            return Err(ENV_CONFLICT);
        }
        return Ok(([environment.words(), parsed.to_vec()].concat(), Vec::new()));
    };
    let exec = raw[separator + 1..].to_vec();
    if exec.is_empty() {
        return Err(NO_COMMAND);
    }
    let keys = parsed[..parsed.len().saturating_sub(exec.len())].to_vec();
    if has_key && !keys.is_empty() {
        return Err(ENV_CONFLICT);
    }
    Ok(([environment.words(), keys].concat(), exec))
}

/// Parses the words after `watch` in an interactive line. Returns the flags, the key with its optional range end, and
/// the command after `--`. The key comes from `environment` or from the line; having both is an error.
pub(super) fn interactive_arguments(
    line: &[Vec<u8>],
    environment: &Environment,
) -> Result<(Flags, Words, Words), String> {
    let (line, exec) = match line.iter().position(|word| word == b"--") {
        Some(at) if at + 1 == line.len() => return Err(NO_COMMAND.to_owned()),
        Some(at) => (&line[..at], line[at + 1..].to_vec()),
        None => (line, Vec::new()),
    };
    let (flags, keys) = Flags::parse(COMMAND.flags.list(), line).map_err(|error| match error {
        ParseError::Help => "help requested".to_owned(),
        ParseError::Bad(text) => text,
    })?;
    let has_key = !environment.key.is_empty();
    if keys.is_empty() && !has_key && exec.is_empty() {
        return Err(BAD_ARGS.to_owned());
    }
    if !keys.is_empty() && has_key {
        return Err(ENV_CONFLICT.to_owned());
    }
    Ok((flags, [environment.words(), keys].concat(), exec))
}

/// Returns the parameters of a watch. `keys` has the key and an optional range end, and `exec` the command for each event.
pub(super) fn parse_watch(
    flags: &Flags,
    keys: &[Vec<u8>],
    exec: Words,
) -> Result<WatchParams, &'static str> {
    let Some(key) = keys.first() else {
        return Err(BAD_ARGS);
    };
    let prefix = flags.get(&PREFIX);
    let end = match keys {
        [_, end] => Some(end),
        _ => None,
    };
    let (key, range_end) = match end {
        Some(_) if prefix => return Err("`range_end` and `--prefix` are mutually exclusive"),
        Some(end) => (key.clone(), end.clone()),
        None if prefix && key.is_empty() => (OPEN_END.to_vec(), OPEN_END.to_vec()),
        None if prefix => (key.clone(), prefix_end(key)),
        None => (key.clone(), Vec::new()),
    };
    Ok(WatchParams {
        key: key.into(),
        range_end: range_end.into(),
        revision: flags.get(&REV),
        prev_kv: flags.get(&PREV_KV),
        progress: flags.get(&PROGRESS_NOTIFY),
        exec,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words_of(text: &str) -> Words {
        text.split_whitespace()
            .map(|w| w.as_bytes().to_vec())
            .collect()
    }

    fn environment(key: &str, range_end: &str) -> Environment {
        Environment {
            key: key.into(),
            range_end: range_end.into(),
        }
    }

    #[test]
    fn watch_arguments_are_split_into_keys_and_command() {
        for (raw, parsed, key, end, want) in [
            ("ctl watch foo bar", "foo bar", "", "", Ok(("foo bar", ""))),
            (
                "ctl watch foo -- echo hi",
                "foo echo hi",
                "",
                "",
                Ok(("foo", "echo hi")),
            ),
            (
                "ctl watch foo --rev 1 bar -- echo foo",
                "foo bar echo foo",
                "",
                "",
                Ok(("foo bar", "echo foo")),
            ),
            (
                "ctl watch -- echo hi",
                "echo hi",
                "foo",
                "",
                Ok(("foo", "echo hi")),
            ),
            ("ctl watch --rev 1", "", "foo", "bar", Ok(("foo bar", ""))),
            ("ctl watch foo", "foo", "foo", "", Err(ENV_CONFLICT)),
            (
                "ctl watch foo -- echo 1",
                "foo echo 1",
                "foo",
                "",
                Err(ENV_CONFLICT),
            ),
            ("ctl watch foo --", "foo", "", "", Err(NO_COMMAND)),
            ("ctl watch", "", "", "", Err(BAD_ARGS)),
        ] {
            let found = arguments(&words_of(raw), &words_of(parsed), &environment(key, end));
            let want = want.map(|(keys, exec)| (words_of(keys), words_of(exec)));
            assert_eq!(found, want, "{raw}");
        }
    }

    #[test]
    fn interactive_watch_lines_have_their_own_flags() {
        let none = Environment::default();
        let (flags, keys, exec) =
            interactive_arguments(&words_of("foo --rev 5 --prefix -- echo hi"), &none).unwrap();
        assert_eq!((flags.get(&REV), flags.get(&PREFIX)), (5, true));
        assert_eq!((keys, exec), (words_of("foo"), words_of("echo hi")));
        assert_eq!(
            interactive_arguments(&words_of("foo --"), &none).unwrap_err(),
            NO_COMMAND
        );
        assert_eq!(interactive_arguments(&[], &none).unwrap_err(), BAD_ARGS);
        assert_eq!(
            interactive_arguments(&words_of("foo"), &environment("k", "")).unwrap_err(),
            ENV_CONFLICT
        );
        assert_eq!(
            interactive_arguments(&words_of("foo --bogus"), &none).unwrap_err(),
            "unknown flag: --bogus"
        );
    }

    #[test]
    fn watch_range_end_comes_from_prefix_flag_or_second_argument() {
        let flags = |text: &str| {
            let (flags, _) = Flags::parse(COMMAND.flags.list(), &words_of(text)).unwrap();
            flags
        };
        let params = parse_watch(&flags("--prefix --rev=3"), &words_of("a"), Vec::new()).unwrap();
        assert_eq!(
            (
                params.key.as_ref(),
                params.range_end.as_ref(),
                params.revision
            ),
            (&b"a"[..], &b"b"[..], 3)
        );
        assert!(parse_watch(&flags("--prefix"), &words_of("a b"), Vec::new()).is_err());
        assert_eq!(
            parse_watch(&flags(""), &words_of("a b"), Vec::new())
                .unwrap()
                .range_end,
            "b"
        );
    }
}
