//! The commands for the v2 API, with their flags and help texts.

use quorate_go_std::pflag::{Flag, Kind};

use super::command_tree::{Action, Command};
use super::commands::{CLUSTER, command_group, subcommand};

const PREFIX: Flag = Flag::new(
    "prefix",
    Kind::Text,
    quorate_v2::PREFIX_DEFAULT,
    "the members' --v2-prefix",
);

pub(super) const V2: Command = command_group(
    CLUSTER,
    "v2 <subcommand>",
    "Imports and exports v2 API data",
    &[
        subcommand(
            "export",
            "Prints all nodes, users and roles as JSON",
            &[PREFIX],
            Action::V2Export,
        ),
        subcommand(
            "import <URL, data directory or file>",
            "Imports an old cluster or an export (- for standard input) into an empty v2 store",
            &[
                Flag::text("from-cacert", "CA bundle for verifying the old cluster"),
                Flag::text("from-cert", "TLS client certificate for the old cluster"),
                Flag::text("from-key", "private key for --from-cert"),
                Flag::text("from-user", "v2 username[:password] for the old cluster"),
                Flag::new(
                    "hidden",
                    Kind::List,
                    "",
                    "paths of hidden nodes to read from a URL",
                ),
                PREFIX,
            ],
            Action::V2Import,
        ),
    ],
);
