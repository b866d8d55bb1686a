//! The cluster to which a printed `undo` command writes. For a shadow, that is its source.

use quorate_insight::text::quote_word;

use crate::cli::flags::Group;
use crate::cli::invocation::{Connected, without_password};
use crate::commands::shadow;
use crate::shared::connection_flags::{connection_flags, flags_for_any_endpoint};
use crate::shared::flags::{ARCHIVE_FLAGS, SKIP_DIGEST_CHECK, TIMELINE};
use crate::terminal::escape_line;

/// Note for the reader of a command that goes to a shadow's source.
pub(crate) const NEEDS_SOURCE_CREDENTIALS: &str = "This member is a shadow. The commands write to its source, and need your credentials for that.";

/// The end of each printed command.
pub(crate) struct Destination {
    /// The flags that lead to the cluster and to the archive, each with a space before it. They have no password.
    pub(crate) flags: String,
    /// True if the command's own endpoint is a shadow.
    pub(crate) is_source: bool,
}

impl Destination {
    /// Asks the endpoint whether it is a shadow. Only root is told that.
    pub(crate) async fn find(ctx: &Connected) -> Self {
        let status = shadow::ask_status(ctx, ctx.deadline()).await.ok();
        let connection = match &status {
            Some(status) => {
                let endpoints = quote_word(&escape_line(&status.source_endpoints.join(",")));
                format!(
                    " --endpoints {endpoints}{}",
                    flags_for_any_endpoint(&ctx.flags)
                )
            }
            None => connection_flags(&ctx.flags, &ctx.settings),
        };
        let given = ctx
            .flags
            .given(&Group(&[&ARCHIVE_FLAGS, &SKIP_DIGEST_CHECK, &TIMELINE]));
        let archive = given.iter().map(|(name, value)| {
            format!(" --{name}={}", quote_word(&without_password(name, value)))
        });
        Self {
            flags: String::from_iter(archive) + &connection,
            is_source: status.is_some(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_of_the_archive_are_printed_without_passwords() {
        for (flag, value, printed) in [
            ("backup-proxy", "http://u:p@ss@a:1", "http://a:1"),
            ("backup-proxy", "u:pass@a:1", "a:1"),
            ("backup-endpoint", "https://id:key@a", "https://a"),
            ("url", "file:///backups/a@b", "file:///backups/a@b"),
            ("backup-key-file", "a@b", "a@b"),
        ] {
            assert_eq!(without_password(flag, value), printed);
        }
    }
}
