//! The commands for the v2 API, with their flags and help texts.

use super::command_tree::{Action, Command};
use super::commands::{CLUSTER, command_group, subcommand};
use super::flags::{Flag, Kind};

const PREFIX: Flag = Flag::new(
    "prefix",
    Kind::Text,
    quorate_v2::PREFIX_DEFAULT,
    "the --v2-prefix of the members",
);

pub(super) const V2: Command = command_group(
    CLUSTER,
    "v2 <subcommand>",
    "Imports and exports the tree of the v2 API",
    &[
        subcommand(
            "export",
            "Prints all nodes, users and roles as JSON",
            &[PREFIX],
            Action::V2Export,
        ),
        subcommand(
            "import <URL, data directory or file>",
            "Fills the empty tree from an old cluster or from an export; - is standard input",
            &[
                Flag::text("from-cacert", "authority of the old cluster's certificates"),
                Flag::text("from-cert", "certificate to show to the old cluster"),
                Flag::text("from-key", "private key of --from-cert"),
                Flag::text(
                    "from-user",
                    "name[:password] of a v2 user of the old cluster",
                ),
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
