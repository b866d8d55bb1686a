//! Commands that etcdctl lists as utilities.

use super::command_tree::{Action, Command};
use super::commands::{UTILITY, command_group, subcommand, top_level_command};
use super::flags::{Flag, Kind};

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
    "Explains a command",
    &[],
    Action::Help,
);

pub(super) const COMPLETION: Command = Command {
    long: "Prints a script that completes commands and flags in a shell. Load it with:

bash:        source <(quoratectl completion bash)
zsh:         source <(quoratectl completion zsh)
fish:        quoratectl completion fish | source
PowerShell:  quoratectl completion powershell | Out-String | Invoke-Expression",
    ..top_level_command(
        UTILITY,
        "completion [bash|zsh|fish|powershell]",
        "Prints a completion script for a shell",
        &[],
        Action::Completion,
    )
};

pub(super) const MAKE_MIRROR: Command = top_level_command(
    UTILITY,
    "make-mirror [options] <destination>",
    "Copies keys to another cluster, and then all their changes",
    &[
        Flag::text("dest-cacert", "the CA bundle for the destination"),
        Flag::text("dest-cert", "the TLS certificate file for the destination"),
        Flag::new(
            "dest-insecure-transport",
            Kind::Bool,
            "true",
            "do without TLS to the destination where nothing asks for it",
        ),
        Flag::text("dest-key", "the TLS key file for the destination"),
        Flag::text(
            "dest-password",
            "the password for the destination, --dest-user is then only the name",
        ),
        Flag::text(
            "dest-prefix",
            "the prefix that replaces --prefix in the destination",
        ),
        Flag::text("dest-user", "username[:password] for the destination"),
        Flag::new(
            "max-txn-ops",
            Kind::Int,
            "128",
            "the most operations in one transaction",
        ),
        Flag::boolean("no-dest-prefix", "remove --prefix from the keys"),
        Flag::text("prefix", "the prefix of the keys to mirror"),
        Flag::int("rev", "copy only the changes from this revision on"),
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
            "the load: s(small), m(medium), l(large) or xl(xLarge)",
        ),
        Flag::new(
            "prefix",
            Kind::Text,
            prefix,
            "the prefix of the keys that are written",
        ),
    ]
}

pub(super) const CHECK: Command = command_group(
    UTILITY,
    "check <subcommand>",
    "Checks a cluster under load",
    &[
        subcommand(
            "datascale [options]",
            "Measures the memory that the first endpoint needs for keys",
            &check_flags("/etcdctl-check-datascale/"),
            Action::CheckDatascale,
        ),
        subcommand(
            "perf [options]",
            "Checks the rate and the latency of writes for a minute",
            &check_flags("/etcdctl-check-perf/"),
            Action::CheckPerf,
        ),
    ],
);
