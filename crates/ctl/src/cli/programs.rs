//! The commands for each name of the program.
//!
//! `etcdctl` has no further commands, since they would make abbreviations in scripts ambiguous.

use super::command::{Chosen, Command};
use super::global_flags::{GLOBAL, TIMEOUT, WRITE_OUT};
use crate::commands::{
    alarm, auth, backup, check, compaction, completion, console, data, defrag, del, doctor,
    downgrade, du, elect, endpoint, events, export, get, hashkv, help, history, import, lease,
    lock, ls, make_mirror, member, migrate, move_leader, options, put, role, scrub, shadow, slow,
    snapshot, top, txn, undo, user, v2, version, watch,
};

/// Returns the root of the commands of the program with this name.
pub(crate) fn root(program: &str) -> &'static Command {
    match program {
        "etcdctl" => &ETCDCTL,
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

/// The commands of etcdctl.
const COMMON: &[Command] = &[
    get::COMMAND,
    put::COMMAND,
    del::COMMAND,
    txn::COMMAND,
    compaction::COMMAND,
    alarm::COMMAND,
    defrag::COMMAND,
    endpoint::COMMAND,
    move_leader::COMMAND,
    snapshot::COMMAND,
    watch::COMMAND,
    version::COMMAND,
    lease::COMMAND,
    lock::COMMAND,
    elect::COMMAND,
    member::COMMAND,
    auth::COMMAND,
    user::COMMAND,
    role::COMMAND,
    downgrade::COMMAND,
    options::COMMAND,
    make_mirror::COMMAND,
    check::COMMAND,
    completion::COMMAND,
    help::COMMAND,
];

/// The commands that only `quoratectl` has: Quorate's own, and those of etcdutl.
const ADDED: &[Command] = &[
    backup::COMMAND,
    console::COMMAND,
    data::COMMAND,
    doctor::COMMAND,
    du::COMMAND,
    events::COMMAND,
    export::COMMAND,
    hashkv::COMMAND,
    history::COMMAND,
    import::COMMAND,
    ls::COMMAND,
    migrate::COMMAND,
    undo::ALIAS,
    scrub::COMMAND,
    shadow::COMMAND,
    slow::COMMAND,
    top::COMMAND,
    undo::COMMAND,
    v2::COMMAND,
];

pub(super) static ETCDCTL: Command = Command::parent(
    "etcdctl",
    "A command line client for Quorate and etcd v3.",
    COMMON,
)
.persistent(&[&GLOBAL]);

static QUORATECTL: Command = Command {
    usage: "quoratectl",
    children: &ALL,
    ..ETCDCTL
};

static ALL: [Command; COMMON.len() + ADDED.len()] = {
    let mut all = [help::COMMAND; _];
    let (common, added) = all.split_at_mut(COMMON.len());
    common.copy_from_slice(COMMON);
    added.copy_from_slice(ADDED);
    all
};

static ETCDUTL: Command = Command::parent(
    "etcdutl",
    "Operates on snapshots and on the files of a stopped member.",
    &[
        completion::COMMAND,
        defrag::OF_ETCDUTL,
        hashkv::COMMAND,
        help::COMMAND,
        migrate::COMMAND,
        snapshot::OF_ETCDUTL,
        version::COMMAND,
    ],
)
.persistent(&[&TIMEOUT, &WRITE_OUT]);

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use quorate_go_std::pflag::Flags;

    use super::*;

    /// Checks the last command of a path, and all below it.
    fn check(path: &[&'static Command]) {
        let chosen = Chosen {
            path: path.to_vec(),
            args: Vec::new(),
        };
        let command = chosen.command();
        assert_eq!(
            command.run.is_some(),
            command.children.is_empty(),
            "{}",
            command.usage
        );
        let mut names = BTreeSet::new();
        for flag in chosen.flags() {
            assert!(
                names.insert(flag.name),
                "{} has --{} twice",
                command.usage,
                flag.name
            );
            let mut flags = Flags::new(vec![flag]);
            flags.set(flag.name, flag.default.as_bytes());
            assert!(
                flags.is_given(flag.name),
                "the default of --{} is invalid",
                flag.name
            );
        }
        for child in command.children {
            assert!(
                path.len() > 1 || child.heading.is_some() || is_etcdutl(&chosen),
                "{} needs a heading",
                child.usage
            );
            check(&[path, &[child]].concat());
        }
    }

    #[test]
    fn commands_are_well_formed() {
        check(&[&QUORATECTL]);
        check(&[&ETCDUTL]);
    }
}
