//! The arguments of the command.

use std::path::PathBuf;

use quorate_archive::Target;
use quorate_insight::revisions::Revisions;
use quorate_insight::selection::Selection;
use quorate_kubernetes::{Container, Registry};

use super::ONLY_CHANGED;
use crate::cli::flags::{Flags, Group};
use crate::cli::invocation::Invocation;
use crate::commands::backup::moment;
use crate::commands::backup::opened::Location;
use crate::failure::{Failure, Outcome};
use crate::shared::flags::{
    BACKUP_URL, EXACT, EXCEPT_REVISIONS, FROM_SNAPSHOT, ONLY_DELETED, PREFIX_HEX,
    SKIP_DIGEST_CHECK, TIMELINE, TO_TIME, UNTIL_REVISION, URL,
};
use crate::shared::selection;

/// Flags that mean nothing for a snapshot file. It has no times, and its revisions need not be those of the cluster.
const NOT_WITH_SNAPSHOT: Group = Group(&[
    &ONLY_CHANGED,
    &EXCEPT_REVISIONS,
    &TO_TIME,
    &UNTIL_REVISION,
    &TIMELINE,
    &URL,
    &BACKUP_URL,
    &SKIP_DIGEST_CHECK,
]);

/// The state to go back to.
pub(super) enum Wanted {
    /// A moment of the cluster, and the archive that may have it.
    Moment(Target, Option<Box<Location>>),
    /// The moment before the last deletion of a namespace or a definition.
    BeforeDeletion(Registry, Container, Option<Box<Location>>),
    /// A snapshot file, and a revision in it other than the newest.
    Snapshot(PathBuf, Option<i64>),
}

impl Wanted {
    /// Reads the target state from `--to-revision`, `--to-time` and `--from-snapshot`.
    pub(super) fn of(flags: &Flags, selection: &Selection) -> Outcome<Self> {
        if flags.get(&ONLY_CHANGED) && flags.get(&ONLY_DELETED) {
            return Err(Failure::bad_args(
                "specify --only-changed or --only-deleted, not both",
            ));
        }
        if !flags.is_given(&FROM_SNAPSHOT) {
            let location = Location::of(flags)?.map(Box::new);
            return match (moment::target(flags)?, selection) {
                (Target::Latest, Selection::Container(registry, container))
                    if !flags.is_given(&UNTIL_REVISION) && !flags.get(&ONLY_CHANGED) =>
                {
                    Ok(Self::BeforeDeletion(
                        registry.clone(),
                        container.clone(),
                        location,
                    ))
                }
                (Target::Latest, _) => Err(Failure::bad_args(
                    "rollback needs --to-revision, --to-time or --from-snapshot",
                )),
                (target, _) => Ok(Self::Moment(target, location)),
            };
        }
        if let Some((name, _)) = flags.given(&NOT_WITH_SNAPSHOT).first() {
            return Err(Failure::bad_args(format!(
                "specify --from-snapshot or --{name}, not both"
            )));
        }
        let path = flags.path(&FROM_SNAPSHOT);
        let path = path.ok_or_else(|| Failure::bad_args("--from-snapshot needs a file"))?;
        Ok(match moment::target(flags)? {
            Target::Revision(revision) => Self::Snapshot(path, Some(revision)),
            _ => Self::Snapshot(path, None),
        })
    }
}

/// Reads `--except-revisions`.
pub(super) fn except_revisions(flags: &Flags) -> Outcome<Revisions> {
    if !flags.is_given(&EXCEPT_REVISIONS) {
        return Ok(Revisions::default());
    }
    if !flags.get(&ONLY_DELETED) {
        return Err(Failure::bad_args("--except-revisions needs --only-deleted"));
    }
    let parsed = flags.get(&EXCEPT_REVISIONS).parse();
    parsed.map_err(|why| Failure::bad_args(format!("--except-revisions: {why}")))
}

/// The keys to undo.
pub(super) struct Keys {
    pub(super) selection: Selection,
    /// Another meaning of the argument, which applies if no key has it as a prefix.
    pub(super) pattern: Option<Selection>,
}

impl Keys {
    pub(super) fn of(invocation: &Invocation) -> Outcome<Self> {
        let Invocation { flags, args, .. } = invocation;
        let is_exact = flags.get(&EXACT);
        let has_key = !args.is_empty() || flags.is_given(&PREFIX_HEX) || is_exact;
        let selection = match selection::container(flags, has_key)? {
            Some(container) => container,
            None if is_exact => Selection::Key(prefix(invocation)?),
            None => Selection::Prefix(prefix(invocation)?),
        };
        let argument = args.first().filter(|_| !is_exact);
        let pattern = argument.and_then(|argument| selection::pattern(argument));
        Ok(Self { selection, pattern })
    }
}

/// Returns the only argument, or else `--prefix-hex`.
fn prefix(invocation: &Invocation) -> Outcome<Vec<u8>> {
    let digits = invocation.flags.bytes(&PREFIX_HEX);
    match &invocation.args[..] {
        [prefix] if digits.is_empty() => Ok(prefix.clone()),
        [] if !digits.is_empty() => decode_hex(&digits).ok_or_else(|| {
            Failure::bad_args("--prefix-hex needs two hexadecimal digits for each byte")
        }),
        _ => Err(Failure::bad_args(
            "rollback needs one prefix; '' means all keys",
        )),
    }
}

/// Decodes pairs of hexadecimal digits. Returns `None` for any other text.
fn decode_hex(digits: &[u8]) -> Option<Vec<u8>> {
    let mut bytes = Vec::new();
    for pair in digits.chunks(2) {
        let &[high, low] = pair else { return None };
        let high = char::from(high).to_digit(16)?;
        let low = char::from(low).to_digit(16)?;
        bytes.push(u8::try_from(high * 16 + low).ok()?);
    }
    Some(bytes)
}
