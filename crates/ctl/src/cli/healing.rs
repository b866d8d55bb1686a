//! The commands `doctor`, `scrub`, `member prune` and `member replace`, which etcdctl does not have.

use super::command_tree::{Action, Command};
use super::commands::{CLUSTER, PEER_URLS, subcommand, top_level_command};
use super::flags::Flag;

pub(super) const DOCTOR: Command = top_level_command(
    CLUSTER,
    "doctor",
    "Reports what is wrong with the cluster, and how to mend it",
    &[Flag::boolean(
        "hashkv",
        "also compare the HashKV of all members, which reads all their data",
    )],
    Action::Doctor,
);

pub(super) const SCRUB: Command = top_level_command(
    CLUSTER,
    "scrub [options]",
    "Makes members read all their files, and shows what they find",
    &[Flag::boolean(
        "cluster",
        "scrub all members, not only the given endpoints",
    )],
    Action::Scrub,
);

pub(super) const MEMBER_PRUNE: Command = subcommand(
    "prune [options]",
    "Removes the members at these peer URLs, if there are any; can be repeated",
    &[
        Flag::int(
            "max-voters",
            "remove nobody, and fail, if more voters would remain",
        ),
        Flag::text(
            "metrics-urls",
            "URLs of the staying members, then of the others; do nothing if they show at most --max-voters members, or that the cluster is down",
        ),
        Flag::text("peer-urls", "comma separated peer URLs of the members"),
    ],
    Action::MemberPrune,
);

pub(super) const MEMBER_REPLACE: Command = subcommand(
    "replace <memberID> [options]",
    "Replaces a member with a new one; can be repeated",
    &[
        Flag::boolean("dry-run", "print the steps, and change nothing"),
        PEER_URLS,
        Flag::boolean("yes", "do not ask"),
    ],
    Action::MemberReplace,
);
