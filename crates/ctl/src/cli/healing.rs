//! The commands `doctor`, `scrub`, `member prune` and `member replace`, which etcdctl does not have.

use quorate_go_std::pflag::Flag;

use super::command_tree::{Action, Command};
use super::commands::{CLUSTER, PEER_URLS, subcommand, top_level_command};

pub(super) const DOCTOR: Command = top_level_command(
    CLUSTER,
    "doctor",
    "Diagnoses cluster problems and suggests the next step",
    &[
        Flag::text(
            "bug-report",
            "also write the versions, flags, status, events and metrics of all members to this .tar.gz file",
        ),
        Flag::boolean(
            "hashkv",
            "also compare HashKV across members (reads all their data)",
        ),
        Flag::boolean(
            "key-names",
            "include the names of keys and prefixes in the bug report",
        ),
    ],
    Action::Doctor,
);

pub(super) const SCRUB: Command = top_level_command(
    CLUSTER,
    "scrub [options]",
    "Checks members' files for corruption",
    &[Flag::boolean(
        "cluster",
        "scrub all members, not only the given endpoints",
    )],
    Action::Scrub,
);

pub(super) const MEMBER_PRUNE: Command = subcommand(
    "prune [options]",
    "Removes any members with the given peer URLs; safe to retry",
    &[
        Flag::int(
            "max-voters",
            "fail without removing any member if more than this many voters would remain",
        ),
        Flag::text(
            "metrics-urls",
            "metrics URLs, starting with the members to keep; do nothing if they report at most --max-voters members or the cluster is down",
        ),
        Flag::text("peer-urls", "comma-separated peer URLs of the members"),
    ],
    Action::MemberPrune,
);

pub(super) const MEMBER_REPLACE: Command = subcommand(
    "replace <memberID> [options]",
    "Replaces a member with a new one; safe to retry",
    &[
        Flag::boolean("dry-run", "print the steps without running them"),
        PEER_URLS,
        Flag::boolean("yes", "skip the confirmation prompt"),
    ],
    Action::MemberReplace,
);
