//! The command `shadow`, which etcdctl does not have.

use super::command_tree::{Action, Command};
use super::commands::{CLUSTER, command_group, subcommand};
use super::flags::Flag;

pub(super) const SHADOW: Command = command_group(
    CLUSTER,
    "shadow <subcommand>",
    "Examines and promotes a member that follows another cluster",
    &[
        subcommand(
            "promote [options]",
            "Makes the shadow an ordinary member, once it is proven to have all that its source has",
            &[Flag::boolean(
                "force",
                "do not ask the source; its newest writes may be lost",
            )],
            Action::ShadowPromote,
        ),
        subcommand(
            "status",
            "Shows lag, comparisons and sizes; fails unless the shadow follows its source",
            &[],
            Action::ShadowStatus,
        ),
    ],
);
