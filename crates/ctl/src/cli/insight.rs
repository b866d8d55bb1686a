//! The commands `du`, `slow`, `events`, `history` and `console`, which etcdctl does not have.

use super::command_tree::{Action, Command};
use super::commands::{CLUSTER, KV, top_level_command};
use super::flags::{Flag, Kind};

const LIMIT: Flag = Flag::new("limit", Kind::Int, "20", "the most results to show");

pub(super) const SHOW_MANAGED_FIELDS: Flag = Flag::boolean(
    "show-managed-fields",
    "keep the managedFields of objects of Kubernetes",
);
pub(super) const SHOW_SECRETS: Flag =
    Flag::boolean("show-secrets", "show the data of decoded Secrets");

pub(super) const DU: Command = top_level_command(
    KV,
    "du [options] [prefix]",
    "Shows which prefixes fill the database",
    &[
        LIMIT,
        Flag::boolean(
            "scan",
            "read all keys, as against etcd, instead of asking the index",
        ),
    ],
    Action::Du,
);

pub(super) const HISTORY: Command = top_level_command(
    KV,
    "history [options] <key>",
    "Shows the versions of a key, and their differences",
    &[LIMIT, SHOW_MANAGED_FIELDS, SHOW_SECRETS],
    Action::History,
);

pub(super) const SLOW: Command = top_level_command(
    CLUSTER,
    "slow [options]",
    "Shows the slowest recent calls, with their time by stage",
    &[
        LIMIT,
        Flag::new("since", Kind::Duration, "15m0s", "leave out older calls"),
    ],
    Action::Slow,
);

pub(super) const EVENTS: Command = top_level_command(
    CLUSTER,
    "events [options]",
    "Shows elections, restarts, alarms, repairs, changes of members and large deletions",
    &[
        Flag::new("limit", Kind::Int, "200", "the most events to show"),
        Flag::new("since", Kind::Duration, "24h0m0s", "leave out older events"),
    ],
    Action::Events,
);

pub(super) const CONSOLE: Command = top_level_command(
    CLUSTER,
    "console [options]",
    "Serves the console on this machine, with the rights of this command",
    &[
        Flag::boolean("allow-edits", "let the console put and delete keys"),
        Flag::new(
            "listen",
            Kind::Text,
            "127.0.0.1:0",
            "a loopback address and a port (0 for a free one)",
        ),
    ],
    Action::Console,
);
