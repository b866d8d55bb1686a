//! The command `data`, which etcdctl does not have.

use super::command_tree::{Action, Command};
use super::commands::{CLUSTER, command_group, subcommand};
use super::flags::Flag;

const WAL_DIR: Flag = Flag::text(
    "wal-dir",
    "the directory of the log, if the member has that flag",
);
const FLAGS: &[Flag] = &[WAL_DIR];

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
            "export-log <data-dir>",
            "Copies the log in the format of etcd, for tools that read it",
            &[
                Flag::text("to", "the directory that gets member/wal"),
                WAL_DIR,
            ],
            Action::DataExportLog,
        ),
        subcommand(
            "inspect <data-dir>",
            "Describes a data directory of etcd or Quorate, its damage, and the action of a start",
            FLAGS,
            Action::DataInspect,
        ),
        subcommand(
            "salvage <data-dir>",
            "Replaces a damaged database with its readable keys, and lists the lost ones",
            &[
                Flag::boolean("force", "do it although the cluster has other members"),
                Flag::text(
                    "snapshot",
                    "write the keys to this new snapshot file, and change nothing",
                ),
                WAL_DIR,
            ],
            Action::DataSalvage,
        ),
        subcommand(
            "to-etcd <data-dir>",
            "Converts the data directory of a stopped member to the format of etcd",
            FLAGS,
            Action::DataToEtcd,
        ),
    ],
);
