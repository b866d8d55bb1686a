//! Checks that this build supports the values of the flags.

use quorate_log::{Level, Record};

use crate::error::Error;
use crate::flag::{FlagSupport, Value};
use crate::flag_set::FlagSet;
use crate::flag_table;
use crate::secrets::redact;
use crate::url::Scheme;

/// Rejects values that are not supported yet. Logs values that have no effect.
///
/// # Errors
///
/// Returns an error for the first such flag, in the order of the help text.
pub(crate) fn check(flags: &FlagSet, notices: &mut Vec<Record>) -> Result<(), Error> {
    for flag in flag_table::SECTIONS
        .iter()
        .flat_map(|section| section.flags)
    {
        let value = flags.value(flag.name);
        if flags.is_default(flag.name) {
            continue;
        }
        let unsupported = |built| Error::NotBuilt {
            flag: format!("--{}", flag.name),
            value: redact(flag.name, &value.to_string()),
            built,
        };
        match flag.support {
            FlagSupport::Supported => {}
            FlagSupport::SupportedFor(holds, _) if holds(value) => {}
            FlagSupport::SupportedFor(_, built) => return Err(unsupported(built)),
            FlagSupport::Unsupported => return Err(unsupported("")),
            FlagSupport::Ignored(reason) => notices.push(
                Record::new(Level::Warn, format!("--{} has no effect", flag.name))
                    .text("value", redact(flag.name, &value.to_string()))
                    .text("reason", reason),
            ),
        }
    }
    Ok(())
}

pub(crate) fn urls_are_http(value: &Value) -> bool {
    matches!(value, Value::Urls(urls) if urls.iter().all(|url| url.scheme() == Scheme::Http))
}

pub(crate) fn token_is_not_jwt(value: &Value) -> bool {
    matches!(value, Value::Text(text) if text.split(',').next() != Some("jwt"))
}
