//! The arguments of the command, and those of the command that undoes it.

use std::path::PathBuf;

use quorate_archive::Target;
use quorate_go_std::pflag::Flags;
use quorate_insight::text::rollback_command;

use crate::failure::{Failure, Outcome};
use crate::run::Invocation;
use crate::run::backup::moment;
use crate::run::backup::opened::Location;
use crate::run::connection_flags::connection_flags;
use crate::run::invocation::{Connected, file_flag};

/// Flags that mean nothing for a snapshot file. It has no times, and its revisions need not be those of the cluster.
const NOT_WITH_SNAPSHOT: [&str; 6] = [
    "to-time",
    "until-revision",
    "timeline",
    "url",
    "backup-url",
    "skip-digest-check",
];

/// The state to go back to.
pub(super) enum Wanted {
    /// A moment of the cluster, and the archive that may have it.
    Moment(Target, Option<Box<Location>>),
    /// A snapshot file, and a revision in it other than the newest.
    Snapshot(PathBuf, Option<i64>),
}

impl Wanted {
    /// Reads the target state from `--to-revision`, `--to-time` and `--from-snapshot`.
    pub(super) fn of(flags: &Flags) -> Outcome<Self> {
        if !flags.is_given("from-snapshot") {
            return match moment::target(flags)? {
                Target::Latest => Err(Failure::bad_args(
                    "rollback needs --to-revision, --to-time or --from-snapshot",
                )),
                target => Ok(Self::Moment(target, Location::of(flags)?.map(Box::new))),
            };
        }
        if let Some(name) = NOT_WITH_SNAPSHOT.iter().find(|name| flags.is_given(name)) {
            return Err(Failure::bad_args(format!(
                "specify --from-snapshot or --{name}, not both"
            )));
        }
        let path = file_flag(flags, "from-snapshot");
        let path = path.ok_or_else(|| Failure::bad_args("--from-snapshot needs a file"))?;
        Ok(match moment::target(flags)? {
            Target::Revision(revision) => Self::Snapshot(path, Some(revision)),
            _ => Self::Snapshot(path, None),
        })
    }
}

/// Returns the prefix to roll back: the only argument, or else `--prefix-hex`.
pub(super) fn prefix(invocation: &Invocation) -> Outcome<Vec<u8>> {
    let digits = invocation.flags.bytes("prefix-hex");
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

/// Returns the command that puts the prefix back to a revision. It reaches the same cluster, and has no password.
pub(super) fn undo_command(ctx: &Connected, prefix: &[u8], revision: i64) -> String {
    format!(
        "{} --to-revision {revision}{}",
        rollback_command(prefix),
        connection_flags(&ctx.flags, &ctx.settings)
    )
}
