//! The arguments that name a range of keys, and the consistency of a read.

use bytes::Bytes;

use crate::cli::flags::Flags;
use crate::failure::{Failure, Outcome};
use crate::go::quote::quote;
use crate::range::{OPEN_END, prefix_end};
use crate::shared::flags::{FROM_KEY, PREFIX};

pub(crate) const PREFIX_AND_FROM_KEY: &str =
    "`--prefix` and `--from-key` cannot be set at the same time, choose one";

pub(crate) const TOO_MANY_FOR_RANGE: &str =
    "too many arguments, only accept one argument when `--prefix` or `--from-key` is set";

/// Returns true if the consistency is `s` (serializable), and false if it is `l` (linearizable).
///
/// # Errors
/// If `consistency` has any other value.
pub(crate) fn is_serializable(consistency: &[u8]) -> Outcome<bool> {
    match consistency {
        b"s" => Ok(true),
        b"l" => Ok(false),
        other => Err(Failure::bad_feature(format!(
            "unknown consistency flag {}",
            quote(other)
        ))),
    }
}

/// Returns the first key and the range end, from `--prefix`, `--from-key` or a second argument.
pub(crate) fn key_and_range_end(
    flags: &Flags,
    key: &[u8],
    end: Option<&Vec<u8>>,
) -> Outcome<(Bytes, Bytes)> {
    let prefix = flags.get(&PREFIX);
    let from_key = flags.get(&FROM_KEY);
    if end.is_some() && (prefix || from_key) {
        return Err(Failure::bad_args(TOO_MANY_FOR_RANGE));
    }
    Ok(match end {
        Some(end) => (Bytes::copy_from_slice(key), Bytes::from(end.clone())),
        // An empty key is invalid, so all keys are selected with `\0` as both the key and the range end.
        None if (prefix || from_key) && key.is_empty() => {
            (Bytes::from_static(OPEN_END), Bytes::from_static(OPEN_END))
        }
        None if prefix => (Bytes::copy_from_slice(key), Bytes::from(prefix_end(key))),
        None if from_key => (Bytes::copy_from_slice(key), Bytes::from_static(OPEN_END)),
        None => (Bytes::copy_from_slice(key), Bytes::new()),
    })
}
