//! Commands that etcdctl lists as utilities.

use quorate_go_std::pflag::{Flag, Kind};

use super::command_tree::{Action, Command};
use super::commands::{UTILITY, command_group, subcommand, top_level_command};

pub(super) const VERSION: Command = top_level_command(
    UTILITY,
    "version",
    "Prints the version",
    &[],
    Action::Version,
);

pub(super) const HELP: Command = top_level_command(
    UTILITY,
    "help [command]",
    "Shows help for a command",
    &[],
    Action::Help,
);

pub(super) const COMPLETION: Command = Command {
    long: "Prints a shell completion script. Load it with:

bash:        source <(quoratectl completion bash)
zsh:         source <(quoratectl completion zsh)
fish:        quoratectl completion fish | source
PowerShell:  quoratectl completion powershell | Out-String | Invoke-Expression",
    ..top_level_command(
        UTILITY,
        "completion [bash|zsh|fish|powershell]",
        "Prints a shell completion script",
        &[],
        Action::Completion,
    )
};

pub(super) const MAKE_MIRROR: Command = top_level_command(
    UTILITY,
    "make-mirror [options] <destination>",
    "Continuously mirrors keys to another cluster",
    &[
        Flag::text("dest-cacert", "CA bundle for the destination"),
        Flag::text(
            "dest-cert",
            "TLS client certificate file for the destination",
        ),
        Flag::new(
            "dest-insecure-transport",
            Kind::Bool,
            "true",
            "connect to the destination without TLS unless a URL or flag requires it",
        ),
        Flag::text("dest-key", "TLS client key file for the destination"),
        Flag::text(
            "dest-password",
            "destination password; if set, --dest-user is only the username",
        ),
        Flag::text(
            "dest-prefix",
            "prefix that replaces --prefix in the destination",
        ),
        Flag::text("dest-user", "username[:password] for the destination"),
        Flag::new(
            "max-txn-ops",
            Kind::Int,
            "128",
            "maximum operations per transaction",
        ),
        Flag::boolean("no-dest-prefix", "remove --prefix from the keys"),
        Flag::text("prefix", "key prefix to mirror"),
        Flag::int("rev", "mirror only changes, starting at this revision"),
    ],
    Action::MakeMirror,
);

/// Returns the flags of a `check` command, with `prefix` as the default of `--prefix`.
const fn check_flags(prefix: &'static str) -> [Flag; 4] {
    [
        Flag::boolean("auto-compact", "compact the history at the end"),
        Flag::boolean("auto-defrag", "defragment the endpoints at the end"),
        Flag::new(
            "load",
            Kind::Text,
            "s",
            "workload size: s(small), m(medium), l(large) or xl(xLarge)",
        ),
        Flag::new("prefix", Kind::Text, prefix, "prefix for the test keys"),
    ]
}

pub(super) const CHECK: Command = command_group(
    UTILITY,
    "check <subcommand>",
    "Runs load tests against a cluster",
    &[
        subcommand(
            "datascale [options]",
            "Measures the first endpoint's memory usage for a workload",
            &check_flags("/etcdctl-check-datascale/"),
            Action::CheckDatascale,
        ),
        subcommand(
            "perf [options]",
            "Checks write throughput and latency for one minute",
            &check_flags("/etcdctl-check-perf/"),
            Action::CheckPerf,
        ),
    ],
);
