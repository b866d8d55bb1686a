//! The command `history`: the versions of one key, or what has happened to several.

mod changes;
mod versions;

use std::time::SystemTime;

use quorate_go_std::moment::parse_local_ms;
use quorate_insight::selection::Selection;
use quorate_insight::service::Author;

use crate::cli::block_on;
use crate::cli::command::{Command, Heading};
use crate::cli::flags::{Flag, Flags, Group};
use crate::cli::invocation::Invocation;
use crate::commands::backup::opened::{Location, until_signal};
use crate::commands::undo::manifests;
use crate::failure::{Failure, Outcome};
use crate::shared::flags::{
    ARCHIVE_FLAGS, CRD, ETCD_PREFIX, EXACT, EXCEPT_REVISIONS, FROM_SNAPSHOT, LIMIT, NAMESPACE,
    ONLY_DELETED, PREFIX_HEX, SHOW_MANAGED_FIELDS, SHOW_SECRETS, SKIP_DIGEST_CHECK, TIMELINE,
    TO_REVISION, TO_TIME, UNTIL_REVISION,
};
use crate::shared::selection;

pub(crate) const KIND: Flag<Vec<String>> = Flag::new(
    "kind",
    "with --manifests, print only these kinds, such as Deployment,Secret",
);
pub(crate) const MANIFESTS: Flag<bool> = Flag::new(
    "manifests",
    "print the Kubernetes objects that `undo` with these arguments would go back to, for `kubectl apply`",
);
const PREFIX: Flag<bool> = Flag::new("prefix", "select all keys with this prefix");
const SINCE: Flag<String> = Flag::new(
    "since",
    "omit changes before this time, such as 90m, 7d or '2026-12-26 14:05'",
)
.default("2d");
pub(crate) const TO_NAMESPACE: Flag<String> = Flag::new(
    "to-namespace",
    "with --manifests, move the objects into this namespace",
);
const UNTIL: Flag<String> = Flag::new("until", "omit changes after this time");

pub(crate) const COMMAND: Command = Command::new(
    "history [options] <key or pattern>",
    "Shows the versions of a key, or the changes and deletions of several keys",
    |call| block_on(history(call)),
)
.under(Heading::KeyValue)
.flags(&[
    &ARCHIVE_FLAGS,
    &CRD,
    &ETCD_PREFIX,
    &EXACT,
    &EXCEPT_REVISIONS,
    &FROM_SNAPSHOT,
    &KIND,
    &LIMIT,
    &MANIFESTS,
    &NAMESPACE,
    &ONLY_DELETED,
    &PREFIX,
    &PREFIX_HEX,
    &SHOW_MANAGED_FIELDS,
    &SHOW_SECRETS,
    &SINCE,
    &SKIP_DIGEST_CHECK,
    &TIMELINE,
    &TO_NAMESPACE,
    &TO_REVISION,
    &TO_TIME,
    &UNTIL,
    &UNTIL_REVISION,
])
.quiet();

/// The flags that mean nothing without `--manifests`.
const MANIFEST_FLAGS: Group = Group(&[
    &EXACT,
    &EXCEPT_REVISIONS,
    &FROM_SNAPSHOT,
    &KIND,
    &ONLY_DELETED,
    &PREFIX_HEX,
    &TO_NAMESPACE,
    &TO_REVISION,
    &TO_TIME,
    &UNTIL_REVISION,
]);

/// The times between which changes are shown, in milliseconds since 1970.
#[derive(Clone, Copy)]
struct Span {
    since_ms: u64,
    until_ms: u64,
}

/// Runs `history`.
async fn history(invocation: Invocation) -> Outcome {
    let flags = &invocation.flags;
    if flags.get(&MANIFESTS) {
        return until_signal(manifests(invocation)).await;
    }
    if let Some((name, _)) = flags.given(&MANIFEST_FLAGS).first() {
        return Err(Failure::bad_args(format!("--{name} needs --manifests")));
    }
    let container = selection::container(flags, !invocation.args.is_empty())?;
    let selection = match (container, &invocation.args[..]) {
        (Some(container), _) => container,
        (None, [prefix]) if flags.get(&PREFIX) => Selection::Prefix(prefix.clone()),
        (None, [key]) => Selection::Key(key.clone()),
        _ => {
            return Err(Failure::bad_args(
                "history requires one key, prefix or pattern, or --namespace",
            ));
        }
    };
    let span = Span::of(flags)?;
    let location = Location::of(flags)?;
    let ctx = invocation.connect().await?;
    let show = async {
        let Selection::Key(key) = &selection else {
            return changes::show(&ctx, &selection, span, location.as_ref()).await;
        };
        let stored = versions::read(&ctx, key).await;
        let has_versions = stored.as_ref().is_ok_and(versions::Versions::exist);
        match selection::pattern(key).filter(|_| !has_versions) {
            Some(pattern) => changes::show(&ctx, &pattern, span, location.as_ref()).await,
            None => stored?.show(&ctx, span, location.as_ref()).await,
        }
    };
    until_signal(show).await
}

impl Span {
    /// Reads `--since` and `--until`.
    fn of(flags: &Flags) -> Outcome<Self> {
        let now = SystemTime::now();
        let time_of = |flag: &Flag<String>| {
            let (name, text) = (flag.name(), flags.get(flag));
            let as_span = parse_local_ms(&format!("{text} ago"), now);
            let parsed = as_span.or_else(|_| parse_local_ms(&text, now));
            parsed.map_err(|why| Failure::bad_args(format!("--{name} {text:?}: {why}")))
        };
        let since_ms = time_of(&SINCE)?;
        let until_ms = match flags.is_given(&UNTIL) {
            true => time_of(&UNTIL)?,
            false => u64::MAX,
        };
        if until_ms < since_ms {
            let since = flags.get(&SINCE);
            return Err(Failure::bad_args(format!(
                "--until is earlier than --since, which is {since:?}"
            )));
        }
        Ok(Self { since_ms, until_ms })
    }

    /// Returns true if a time is in the span, or is unknown.
    fn may_contain(self, unix_ms: Option<u64>) -> bool {
        unix_ms.is_none_or(|ms| (self.since_ms..=self.until_ms).contains(&ms))
    }
}

fn author_line(author: &Author) -> String {
    let who = author.client().unwrap_or_else(|| "the server".to_owned());
    format!("by {who}, using {}\n", author.method)
}
