//! The commands for each name of the program.
//!
//! `etcdctl` has no further commands, since they would make abbreviations in scripts ambiguous.

use quorate_go_std::pflag::{Flag, Kind};

use super::backup::{BACKUP, HISTORY, ROLLBACK, UNDO};
use super::command_tree::{Action, Chosen, Command};
use super::commands::{
    CLUSTER, EMPTY_COMMAND, ROOT, SNAPSHOT, WRITE_OUT, command_group, subcommand, top_level_command,
};
use super::data::DATA;
use super::healing::{DOCTOR, SCRUB};
use super::insight::{CONSOLE, DU, EVENTS, LS, SLOW};
use super::shadow::SHADOW;
use super::transfer::{EXPORT, IMPORT};
use super::utility::{COMPLETION, HELP, VERSION};
use super::v2::V2;

/// Returns the root of the commands of the program with this name.
pub(crate) fn root(program: &str) -> &'static Command {
    match program {
        "etcdctl" => &ROOT,
        "etcdutl" => &ETCDUTL,
        _ => &QUORATECTL,
    }
}

pub(crate) fn is_quoratectl(chosen: &Chosen) -> bool {
    chosen.path[0].usage == QUORATECTL.usage
}

pub(crate) fn is_etcdutl(chosen: &Chosen) -> bool {
    chosen.path[0].usage == ETCDUTL.usage
}

/// The commands of both programs of etcd, and Quorate's own.
pub(super) static QUORATECTL: Command = Command {
    usage: "quoratectl",
    children: &ALL,
    ..ROOT
};

const ADDED: [Command; 19] = [
    BACKUP, CONSOLE, DATA, DOCTOR, DU, EVENTS, EXPORT, HASH_KV, HISTORY, IMPORT, LS, MIGRATE,
    ROLLBACK, SCRUB, SHADOW, SLOW, TOP, UNDO, V2,
];

static ALL: [Command; ROOT.children.len() + ADDED.len()] = {
    let mut all = [EMPTY_COMMAND; _];
    let (common, added) = all.split_at_mut(ROOT.children.len());
    common.copy_from_slice(ROOT.children);
    added.copy_from_slice(&ADDED);
    all
};

pub(super) static ETCDUTL: Command = Command {
    usage: "etcdutl",
    short: "Operates on snapshots and on the files of a stopped member.",
    persistent: &[
        Flag::new(
            "timeout",
            Kind::Duration,
            "10s",
            "how long to wait for a database that is in use (0 for no limit)",
        ),
        WRITE_OUT,
    ],
    children: &[
        without_group(COMPLETION),
        subcommand(
            "defrag",
            "Defragments the storage of a stopped member",
            &[DATA_DIR],
            Action::DefragOffline,
        ),
        without_group(HASH_KV),
        without_group(HELP),
        without_group(MIGRATE),
        command_group(
            None,
            "snapshot <subcommand>",
            "Inspects and restores snapshots",
            RESTORE_AND_STATUS,
        ),
        without_group(VERSION),
    ],
    ..EMPTY_COMMAND
};

const RESTORE_AND_STATUS: &[Command] = &[SNAPSHOT[0], SNAPSHOT[2]];

/// Returns the command without its heading in help, since etcdutl lists its commands in one section.
const fn without_group(command: Command) -> Command {
    Command {
        group: None,
        ..command
    }
}

const DATA_DIR: Flag = Flag::text("data-dir", "data directory of a stopped member");

const HASH_KV: Command = top_level_command(
    CLUSTER,
    "hashkv <filename>",
    "Prints the hash of the key history in a snapshot or data directory",
    &[Flag::int(
        "rev",
        "last revision to hash (default: the latest)",
    )],
    Action::HashKv,
);

const MIGRATE: Command = top_level_command(
    CLUSTER,
    "migrate",
    "Sets the storage version of a stopped member",
    &[
        DATA_DIR,
        Flag::boolean("force", "allow an unsupported version"),
        Flag::text("target-version", "target version as X.Y (3.5 or later)"),
    ],
    Action::Migrate,
);

const TOP: Command = top_level_command(
    CLUSTER,
    "top [options] [members|keys|clients]",
    "Shows a live view of members, or of the busiest keys or clients",
    &[
        Flag::new(
            "cluster",
            Kind::Bool,
            "true",
            "show all members, not only the given endpoints",
        ),
        Flag::new("interval", Kind::Duration, "1s", "time between updates"),
        Flag::int("iterations", "number of updates (0 for no limit)").short(b'n'),
        Flag::boolean("once", "print one update and exit"),
        Flag::new(
            "sort-by",
            Kind::Text,
            "ops",
            "sort keys and clients by ops, bytes, scanned or events",
        ),
    ],
    Action::Top,
);
