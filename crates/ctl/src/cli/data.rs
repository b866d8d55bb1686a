//! The command `data`, which etcdctl does not have.

use super::command_tree::{Action, Command};
use super::commands::{CLUSTER, command_group, subcommand};
use super::flags::Flag;

const FLAGS: &[Flag] = &[Flag::text(
    "wal-dir",
    "the directory of the log, if the member has that flag",
)];

pub(super) const DATA: Command = command_group(
    CLUSTER,
    "data <subcommand>",
    "Examines and converts the data directory of a member",
    &[
        subcommand(
            "drop-etcd <data-dir>",
            "Removes the files of etcd that were kept when the directory was taken over",
            FLAGS,
            Action::DataDropEtcd,
        ),
        subcommand(
            "inspect <data-dir>",
            "Describes a data directory of etcd or Quorate, and the action of a start",
            FLAGS,
            Action::DataInspect,
        ),
        subcommand(
            "to-etcd <data-dir>",
            "Converts the data directory of a stopped member to the format of etcd",
            FLAGS,
            Action::DataToEtcd,
        ),
    ],
);
