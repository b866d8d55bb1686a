//! The command `data`, which etcdctl does not have.

use quorate_go_std::pflag::Flag;

use super::command_tree::{Action, Command};
use super::commands::{CLUSTER, command_group, subcommand};

const WAL_DIR: Flag = Flag::text("wal-dir", "WAL directory, if the member uses --wal-dir");
const FLAGS: &[Flag] = &[WAL_DIR];

pub(super) const DATA: Command = command_group(
    CLUSTER,
    "data <subcommand>",
    "Inspects and converts a member's data directory",
    &[
        subcommand(
            "drop-etcd <data-dir>",
            "Removes the etcd files that were kept after migration",
            FLAGS,
            Action::DataDropEtcd,
        ),
        subcommand(
            "export-log <data-dir>",
            "Exports the WAL in etcd's format, for use with etcd tools",
            &[Flag::text("to", "output directory for member/wal"), WAL_DIR],
            Action::DataExportLog,
        ),
        subcommand(
            "inspect <data-dir>",
            "Shows a data directory's contents, any corruption, and what startup would do",
            FLAGS,
            Action::DataInspect,
        ),
        subcommand(
            "salvage <data-dir>",
            "Repairs a corrupt database as far as possible and lists what is lost",
            &[
                Flag::boolean(
                    "force",
                    "accept a loss even if the cluster has other members",
                ),
                Flag::text(
                    "snapshot",
                    "write the keys to a new snapshot file and leave the database unchanged",
                ),
                WAL_DIR,
            ],
            Action::DataSalvage,
        ),
        subcommand(
            "to-etcd <data-dir>",
            "Converts a stopped member's data directory to etcd's format",
            FLAGS,
            Action::DataToEtcd,
        ),
    ],
);
