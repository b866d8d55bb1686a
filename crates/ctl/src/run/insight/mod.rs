//! The commands that look inside a cluster: `du`, `slow`, `events`, `history` and `console`.

pub(super) mod columns;
mod console;
mod du;
mod events;
mod history;
mod slow;
mod source;

pub(super) use self::console::console;
pub(super) use self::du::du;
pub(super) use self::events::events;
pub(super) use self::history::history;
pub(super) use self::slow::slow;
pub(super) use self::source::Remote;
use super::invocation::Connected;
use crate::failure::{Failure, Outcome};
use crate::print::Format;
use crate::terminal::print;

const STALE: &str = "this member has no connection to a leader, so the result may be stale. Run `quoratectl doctor`";

/// Returns `--limit`.
fn limit(ctx: &Connected) -> Outcome<usize> {
    let limit = usize::try_from(ctx.flags.int("limit"))
        .ok()
        .filter(|limit| *limit > 0);
    limit.ok_or_else(|| Failure::bad_args("--limit must be at least 1"))
}

/// Returns the parts of values that the flags ask for.
pub(super) fn extras(ctx: &Connected) -> quorate_console::Extras {
    quorate_console::Extras {
        secrets: ctx.flags.bool("show-secrets"),
        managed_fields: ctx.flags.bool("show-managed-fields"),
    }
}

/// Returns the key whose escaped form, as these commands print it, is `text`. Callers try it if `text` itself matches
/// no key.
fn from_printed(text: &[u8]) -> Vec<u8> {
    str::from_utf8(text).map_or_else(|_| text.to_vec(), quorate_insight::text::unescape)
}

/// Prints a result as JSON if that is the format, and otherwise its text.
pub(super) fn print_either(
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
