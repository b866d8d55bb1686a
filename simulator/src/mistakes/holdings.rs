//! The writes that a person could get out of a disk, and the check that a member never destroys the last copy of one.
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_disk::{CrashPolicy, SimDisk};
use quorate_wal::Wal;

use super::{CheckResult, Run};
use crate::check::Violation;
use crate::node::{DATA_DIR, Machine};

const MARK: &str = "<write ";

/// The entries of a log that count.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Entries {
    All,
    /// Raft replaces the others. Nothing tells them from entries that were never acknowledged.
    KnownAsCommitted,
}

/// The writes on a disk.
#[derive(Default)]
pub(super) struct Holdings {
    all: BTreeSet<u64>,
    /// Those in files without the mark that lets a member remove them.
    kept: BTreeSet<u64>,
}

/// Returns the value of a write, by which it is found in any file.
pub(super) fn value_of(write: u64) -> String {
    format!("{MARK}{write:08}>")
}

fn writes_in(bytes: &[u8]) -> impl Iterator<Item = u64> {
    let starts = bytes.split(|byte| *byte == b'<');
    starts.filter_map(|rest| {
        let digits = rest.strip_prefix(&MARK.as_bytes()[1..])?.get(..8)?;
        str::from_utf8(digits).ok()?.parse().ok()
    })
}

fn paths_in(disk: &SimDisk, dir: &Path) -> Vec<PathBuf> {
    let names = disk.list(dir).unwrap_or_default();
    names.into_iter().map(|name| dir.join(name)).collect()
}

/// Returns the writes in all databases and logs of a machine, also in replaced and damaged ones.
fn holdings(machine: &Machine, entries: Entries) -> Holdings {
    let disk = machine.disk.crash(&CrashPolicy::KeepAll);
    disk.set_capacity(None);
    let is_named = |path: &PathBuf, part| {
        path.file_name()
            .is_some_and(|n| n.to_string_lossy().contains(part))
    };
    let mut files = paths_in(&disk, &Path::new(DATA_DIR).join("member"));
    files.extend(paths_in(&disk, &Machine::snap_dir()));
    files.retain(|path| is_named(path, "quorate.db") || is_named(path, "state.db"));
    let mut logs = paths_in(&disk, &Machine::wal_dir());
    logs.retain(|path| is_named(path, "replaced"));
    let mut holdings = Holdings::default();
    let mut add = |place: &Path, writes: Vec<u64>| {
        let is_marked = disk.peek(&place.with_added_extension("history")).is_ok();
        holdings.kept.extend(writes.iter().filter(|_| !is_marked));
        holdings.all.extend(writes);
    };
    let search = |path: &PathBuf| Vec::from_iter(writes_in(&disk.peek(path).unwrap_or_default()));
    files.iter().for_each(|path| add(path, search(path)));
    for dir in logs.into_iter().chain([Machine::wal_dir()]) {
        let Ok((_, log)) = Wal::open(Arc::new(disk.clone()), &dir, machine.limits.wal_options())
        else {
            let segments = paths_in(&disk, &dir)
                .into_iter()
                .filter(|path| is_named(path, ".wal"));
            add(&dir, segments.flat_map(|path| search(&path)).collect());
            continue;
        };
        let counts = |index| entries == Entries::All || index <= log.hard_state.commit;
        let counted = log.entries.iter().filter(|entry| counts(entry.index));
        add(
            &dir,
            counted.flat_map(|entry| writes_in(&entry.data)).collect(),
        );
    }
    holdings
}

impl Run {
    /// Returns the acknowledged writes on a host, before it replaces files.
    pub(super) fn held_by(&self, number: u64, entries: Entries) -> Holdings {
        let Holdings { all, kept } = holdings(&self.hosts[&number].machine, entries);
        Holdings {
            all: &all & &self.acknowledged,
            kept: &kept & &self.acknowledged,
        }
    }

    /// Checks that the writes which a host `held` before an action are still on some host. Those that it has removed or marked for
    /// removal must all be on one that runs.
    pub(super) fn check_kept(&self, number: u64, held: &Holdings, action: &str) -> CheckResult {
        let own = holdings(&self.hosts[&number].machine, Entries::All);
        let (mut gone, mut given_up) = (&held.all - &own.all, &held.kept - &own.kept);
        for host in self.hosts.values().filter(|host| host.address != number) {
            if gone.is_empty() && given_up.is_empty() {
                break;
            }
            let other = holdings(&host.machine, Entries::All).all;
            gone = &gone - &other;
            if host.member().is_some() && given_up.is_subset(&other) {
                given_up.clear();
            }
        }
        if gone.is_empty() && given_up.is_empty() {
            return Ok(());
        }
        let text =
            format!("m{number} destroys the writes {gone:?}, and gives up {given_up:?}: {action}");
        Err(Violation::new("acknowledged writes are kept", text))
    }
}
