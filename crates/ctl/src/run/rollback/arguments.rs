//! The arguments of the command, and those of the command that undoes it.

use std::path::PathBuf;

use quorate_archive::Target;
use quorate_insight::text::rollback_command;

use crate::cli::env::variable;
use crate::cli::flags::Flags;
use crate::failure::{Failure, Outcome};
use crate::run::Invocation;
use crate::run::backup::moment;
use crate::run::backup::opened::Location;
use crate::run::invocation::{Connected, file_flag};
use crate::shell_words::quote_word;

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
                "give --from-snapshot or --{name}, not both"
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

/// Returns the argument, or `--prefix-hex`.
pub(super) fn prefix(invocation: &Invocation) -> Outcome<Vec<u8>> {
    let digits = invocation.flags.bytes("prefix-hex");
    let byte = |pair: &[u8]| {
        let digit = |at| char::from(*pair.get(at)?).to_digit(16);
        u8::try_from(digit(0)? << 4 | digit(1)?).ok()
    };
    match (&invocation.args[..], digits.is_empty()) {
        ([prefix], true) => Ok(prefix.clone()),
        ([], false) => Option::from_iter(digits.chunks(2).map(byte)).ok_or_else(|| {
            Failure::bad_args("--prefix-hex needs two hexadecimal digits for each byte")
        }),
        _ => Err(Failure::bad_args(
            "rollback needs one prefix; '' means all keys",
        )),
    }
}

/// Returns the command that puts the prefix back to a revision. It reaches the same cluster, and has no password.
pub(super) fn undo_command(s: &Connected, prefix: &[u8], revision: i64) -> String {
    let mut command = format!("{} --to-revision {revision}", rollback_command(prefix));
    let user = s.flags.string("user");
    let values = [
        ("endpoints", s.settings.endpoints.join(",")),
        ("discovery-srv", s.flags.string("discovery-srv")),
        ("discovery-srv-name", s.flags.string("discovery-srv-name")),
        ("cacert", s.flags.string("cacert")),
        ("cert", s.flags.string("cert")),
        ("key", s.flags.string("key")),
        (
            "user",
            user.split(':').next().unwrap_or_default().to_owned(),
        ),
    ];
    for (name, value) in values {
        // The variable of the user holds for the next command too, and may have the password.
        let is_inherited =
            name == "user" && std::env::var(variable(name)).is_ok_and(|set| set == user);
        if s.flags.is_given(name) && !is_inherited {
            command += &format!(" --{name} {}", quote_word(&value));
        }
    }
    for name in [
        "insecure-discovery",
        "insecure-skip-tls-verify",
        "insecure-transport",
    ] {
        if s.flags.is_given(name) {
            command += &format!(" --{name}={}", s.flags.bool(name));
        }
    }
    for name in ["max-request-bytes", "max-recv-bytes"] {
        if s.flags.is_given(name) {
            command += &format!(" --{name} {}", s.flags.int(name));
        }
    }
    command
}
