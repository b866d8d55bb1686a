//! The commands `du`, `ls`, `slow`, `events` and `console`, which etcdctl does not have.

use quorate_go_std::pflag::{Flag, Kind};

use super::command_tree::{Action, Command};
use super::commands::{CLUSTER, KV, top_level_command};

pub(super) const LIMIT: Flag = Flag::new("limit", Kind::Int, "20", "maximum number of results");

pub(super) const SHOW_MANAGED_FIELDS: Flag = Flag::boolean(
    "show-managed-fields",
    "show managedFields in Kubernetes objects",
);
pub(super) const SHOW_SECRETS: Flag =
    Flag::boolean("show-secrets", "show the data of decoded Secrets");

pub(super) const DU: Command = top_level_command(
    KV,
    "du [options] [prefix]",
    "Shows database usage by prefix",
    &[
        LIMIT,
        Flag::boolean(
            "scan",
            "scan all keys instead of using the index (always done for etcd)",
        ),
    ],
    Action::Du,
);

pub(super) const LS: Command = top_level_command(
    KV,
    "ls [prefix]",
    "Lists one level of keys",
    &[],
    Action::Ls,
);

pub(super) const SLOW: Command = top_level_command(
    CLUSTER,
    "slow [options]",
    "Shows the slowest recent requests and the time spent in each stage",
    &[
        LIMIT,
        Flag::new(
            "since",
            Kind::Duration,
            "15m0s",
            "omit requests older than this",
        ),
    ],
    Action::Slow,
);

pub(super) const EVENTS: Command = top_level_command(
    CLUSTER,
    "events [options]",
    "Shows elections, restarts, alarms, repairs, membership changes, large deletions and mass changes",
    &[
        Flag::new("limit", Kind::Int, "200", "maximum number of events"),
        Flag::new(
            "since",
            Kind::Duration,
            "24h0m0s",
            "omit events older than this",
        ),
    ],
    Action::Events,
);

pub(super) const CONSOLE: Command = top_level_command(
    CLUSTER,
    "console [options]",
    "Serves the web console locally, using this command's credentials",
    &[
        Flag::boolean("allow-edits", "let the console put and delete keys"),
        Flag::new(
            "listen",
            Kind::Text,
            "127.0.0.1:0",
            "loopback address and port to listen on (port 0 picks a free one)",
        ),
    ],
    Action::Console,
);
