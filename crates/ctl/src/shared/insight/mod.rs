//! The commands that look inside a cluster: `du`, `slow`, `events`, `history` and `console`.

pub(crate) mod columns;
pub(crate) mod source;

pub(crate) use self::source::Remote;

use crate::cli::invocation::Connected;
use crate::failure::{Failure, Outcome};
use crate::print::Format;
use crate::shared::flags::{LIMIT, SHOW_MANAGED_FIELDS, SHOW_SECRETS};
use crate::terminal::print;

pub(crate) const STALE: &str = "this member has no connection to a leader, so the result may be stale. Run `quoratectl doctor`";

/// Returns `--limit`.
pub(crate) fn limit(ctx: &Connected) -> Outcome<usize> {
    let limit = usize::try_from(ctx.flags.get(&LIMIT))
        .ok()
        .filter(|limit| *limit > 0);
    limit.ok_or_else(|| Failure::bad_args("--limit must be at least 1"))
}

/// Returns the parts of values that the flags ask for.
pub(crate) fn extras(ctx: &Connected) -> quorate_console::Extras {
    quorate_console::Extras {
        secrets: ctx.flags.get(&SHOW_SECRETS),
        managed_fields: ctx.flags.get(&SHOW_MANAGED_FIELDS),
    }
}

/// Returns the key whose escaped form, as these commands print it, is `text`. Callers try it if `text` itself matches
/// no key.
pub(crate) fn from_printed(text: &[u8]) -> Vec<u8> {
    str::from_utf8(text).map_or_else(|_| text.to_vec(), quorate_insight::text::unescape)
}

/// Prints a result as JSON if that is the format, and otherwise its text.
pub(crate) fn print_either(
    ctx: &Connected,
    json: impl serde::Serialize,
    text: impl FnOnce() -> String,
) {
    let output = match ctx.printer.format {
        Format::Json => format!("{}\n", serde_json::json!(json)),
        _ => text(),
    };
    print(output.as_bytes());
}

impl From<quorate_insight::query::Failure> for Failure {
    fn from(failure: quorate_insight::query::Failure) -> Self {
        Self::error(failure.message)
    }
}
