//! The command `shadow`, which etcdctl does not have.

use quorate_go_std::pflag::Flag;

use super::command_tree::{Action, Command};
use super::commands::{CLUSTER, command_group, subcommand};

pub(super) const SHADOW: Command = command_group(
    CLUSTER,
    "shadow <subcommand>",
    "Manages a shadow, a read-only live copy of another cluster",
    &[
        subcommand(
            "promote [options]",
            "Promotes the shadow to a regular member after verifying that it matches its source",
            &[Flag::boolean(
                "force",
                "promote without contacting the source; its latest writes may be lost",
            )],
            Action::ShadowPromote,
        ),
        subcommand(
            "status",
            "Shows lag, hash comparisons and sizes; fails unless the shadow is following its source",
            &[],
            Action::ShadowStatus,
        ),
    ],
);
