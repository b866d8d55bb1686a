//! Checks of the final state, when no more faults happen and all members have caught up.
use std::collections::BTreeMap;

use quorate_proto::LeaseId;

use super::Violation;
use crate::World;
use crate::node::{Machine, RunningMember};

/// Maximum number of history rows that are read to count revisions.
const HISTORY_ROWS_MAX: usize = 1 << 20;
const HISTORY_BYTES_MAX: usize = 1 << 30;
/// Maximum number of log files that are no segments: one preallocated, one released, and one whose creation was overtaken.
const SPARE_FILES_MAX: usize = 3;

/// Maximum number of snapshot files: the largest number that any limits keep, and one that was just saved.
const SNAPSHOT_FILES_MAX: usize = 4;

/// Maximum number of files that an idle member holds open: the directory lock, the database, the newest log segment and the
/// preallocated one.
const OPEN_FILES_MAX: u64 = 4;

/// Maximum number of entries per request, including those of duplicated messages.
const ENTRIES_PER_REQUEST: u64 = 2;

/// Maximum number of entries per second that members propose themselves, for leases, elections and versions.
const OWN_ENTRIES_PER_S: u64 = 100;

/// Summary of a member's key-value data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KvSummary {
    /// Current revision.
    pub revision: i64,
    /// Compact revision.
    pub compact_revision: i64,
    /// Hash of all revisions. `None` if the member returned the hash of another compaction, which other members may have
    /// forgotten.
    pub hash: Option<u32>,
}

impl KvSummary {
    /// Returns true if two members with these summaries hold the same data.
    pub(crate) fn agrees(&self, other: &Self) -> bool {
        let hashes = self.hash.zip(other.hash);
        (self.revision, self.compact_revision) == (other.revision, other.compact_revision)
            && hashes.is_none_or(|(a, b)| a == b)
    }
}

/// Returns the summary of a member's data at a revision. 0 means the newest revision.
///
/// # Errors
/// The reason why the data cannot be read.
pub(crate) fn kv_summary(machine: &Machine, revision: i64) -> Result<KvSummary, String> {
    let running = machine.running.as_ref().ok_or("it does not run")?;
    let reader = running.current_stores.reader();
    // `hash_kv(0)` may return the hash of a compaction at revision 0, as in etcd.
    let at = if revision == 0 {
        reader.current_revision()
    } else {
        revision
    };
    let hash = reader.hash_kv(at).map_err(|e| e.to_string())?;
    let compact_revision = reader.compact_revision();
    Ok(KvSummary {
        revision: reader.current_revision(),
        compact_revision,
        hash: (hash.compact_revision == compact_revision).then_some(hash.hash),
    })
}

/// Returns true if the data of all undamaged members can be read.
pub(crate) fn can_be_read(world: &World) -> bool {
    let mut running = world.machines().filter(|m| m.running.is_some());
    running.all(|m| m.damage.is_some() || kv_summary(m, 0).is_ok())
}

/// Checks that the number of log entries is in proportion to the number of requests. It finds entries that cause ever more
/// entries.
pub(crate) fn check_log_growth(world: &World) -> Result<(), Violation> {
    let entries = world.committed().len() as u64;
    let asked = world.submission_count();
    let own = OWN_ENTRIES_PER_S * world.now_ms().max(1_000) / 1_000;
    if entries > ENTRIES_PER_REQUEST * asked + own {
        let text =
            format!("{entries} entries were committed, and members were asked {asked} times");
        return Err(Violation::new("log in proportion", text));
    }
    Ok(())
}

/// Checks that all running members hold the same data and that no revision is missing. Returns the summary of each
/// readable member, by machine.
pub(crate) fn check_agreement(world: &World) -> Result<BTreeMap<u64, KvSummary>, Violation> {
    let mut states: BTreeMap<u64, KvSummary> = BTreeMap::new();
    let mut leases = None;
    for machine in world.machines().filter(|m| m.running.is_some()) {
        let number = machine.number;
        let state = match kv_summary(machine, 0) {
            Ok(state) => state,
            Err(_) if machine.damage.is_some() => continue,
            Err(why) => {
                let text = format!("m{number} cannot read what it holds: {why}");
                return Err(Violation::new("state can be read", text));
            }
        };
        check_revision_gaps(machine, &state)?;
        check_digest(machine)?;
        check_leases(machine, &mut leases)?;
        let mut others = states.iter();
        if let Some((first, expected)) = others.find(|(_, other)| !other.agrees(&state)) {
            let text = format!("m{first} holds {expected:?}, m{number} holds {state:?}");
            return Err(Violation::new("members agree", text));
        }
        states.insert(number, state);
    }
    Ok(states)
}

/// Checks that a member's lease counters match its list of leases, and that this list equals `first`: the lease ids of
/// the first member checked. Sets `first` if it is `None`.
fn check_leases(machine: &Machine, first: &mut Option<Vec<i64>>) -> Result<(), Violation> {
    let Some(member) = machine.member() else {
        return Ok(());
    };
    let number = machine.number;
    let lessor = &member.stores().lessor;
    let mut ids: Vec<i64> = lessor.leases().iter().map(|id| id.0).collect();
    ids.sort_unstable();
    let keys = |id: &i64| lessor.keys(LeaseId(*id)).map_or(0, |keys| keys.len());
    let counted = (lessor.lease_count(), lessor.key_count());
    if counted != (ids.len(), ids.iter().map(keys).sum()) {
        let text =
            format!("m{number} counts {counted:?} leases and keys on them, and lists {ids:?}");
        return Err(Violation::new("resources return to their floor", text));
    }
    let others = first.get_or_insert_with(|| ids.clone());
    if *others != ids {
        let text = format!("m{number} has the leases {ids:?}, another member {others:?}");
        return Err(Violation::new("members agree", text));
    }
    Ok(())
}

/// Returns an error text if an idle member has not saved a snapshot in time, or keeps log segments from before its last
/// snapshot since the start. `names` are the files in its log directory.
fn log_length_error(
    machine: &Machine,
    running: &RunningMember,
    names: &[String],
) -> Option<String> {
    let durable = running.member.stores().backend.durable().index;
    let unsaved = durable.saturating_sub(running.saved_snapshot.max(running.snapshot_at_start));
    let count = machine.limits.snapshot_count;
    if unsaved > count {
        return Some(format!(
            "holds {unsaved} entries durably behind its last snapshot, and is to save one after {count}"
        ));
    }
    if running.released_index < running.saved_snapshot {
        return Some(format!(
            "has saved snapshot {}, and released its log up to {} only",
            running.saved_snapshot, running.released_index
        ));
    }
    if running.released_index < machine.overwritten {
        // The segments may contain entries that were overwritten later.
        return None;
    }
    let first = |name: &String| {
        let (_, first) = name.strip_suffix(".wal")?.split_once('-')?;
        u64::from_str_radix(first, 16).ok()
    };
    let mut firsts: Vec<u64> = names.iter().filter_map(first).collect();
    firsts.sort_unstable();
    needless_segments(&firsts, running.released_index).map(|needless| {
        format!(
            "has released its log up to {}, and keeps {needless} segments of before in {firsts:?}",
            running.released_index
        )
    })
}

/// Returns the number of segments from before the release of a log, if more are left than may be. `firsts` are the first indexes of all
/// segments, in order.
fn needless_segments(firsts: &[u64], released_index: u64) -> Option<usize> {
    // A segment ends where the next one begins. A segment that began after the release may hold only votes.
    let ends = || firsts.windows(2).map(|pair| (pair[0], pair[1]));
    let needless =
        ends().filter(|(first, next)| *first <= released_index && *next <= released_index + 1);
    let needless = needless.count();
    // The segment that was active during the release stays until the next release, if the next entry did not fit into it.
    let was_written_to = ends().any(|(_, next)| next == released_index + 1);
    (needless > usize::from(was_written_to)).then_some(needless)
}

/// Checks that a member knows the digest of its state at its applied index. Without it, the member cannot be compared
/// with others.
fn check_digest(machine: &Machine) -> Result<(), Violation> {
    let unknown = machine.member().and_then(|member| {
        let applied = member.status().applied();
        member.digest_at(applied).is_none().then_some(applied)
    });
    let Some(applied) = unknown else {
        return Ok(());
    };
    let text = format!(
        "m{} does not know its digest after entry {applied}",
        machine.number
    );
    Err(Violation::new("every member knows its digest", text))
}

fn check_revision_gaps(machine: &Machine, state: &KvSummary) -> Result<(), Violation> {
    let Some(running) = machine.running.as_ref() else {
        return Ok(());
    };
    let reader = running.current_stores.reader();
    let first = reader.compact_revision().max(1) + 1;
    let history = reader.history(
        first,
        state.revision + 1,
        HISTORY_ROWS_MAX,
        HISTORY_BYTES_MAX,
    );
    let seen: Vec<i64> = match history {
        Ok(history) => history.iter().map(|r| r.main).collect(),
        Err(_) if machine.damage.is_some() => return Ok(()),
        Err(e) => {
            let text = format!("m{} cannot read its history: {e}", machine.number);
            return Err(Violation::new("state can be read", text));
        }
    };
    let is_dense = seen.iter().copied().eq(first..=state.revision);
    if is_dense {
        return Ok(());
    }
    let gap = (first..=state.revision).zip(&seen).find(|(a, b)| a != *b);
    let text = format!(
        "m{} holds {} revisions from {first} to {}; the first gap is at {gap:?}",
        machine.number,
        seen.len(),
        state.revision
    );
    Err(Violation::new("revisions are dense", text))
}

/// Checks that nothing is left over: no waiting requests, no watchers and no unused files.
pub(crate) fn check_leaks(world: &World) -> Result<(), Violation> {
    for machine in world.machines() {
        let Some(running) = machine.running.as_ref() else {
            continue;
        };
        let number = machine.number;
        let leak = |text: String| Err(Violation::new("resources return to their floor", text));
        if let Some(what) = running.pending_queue() {
            return leak(format!("{what} still wait on m{number}"));
        }
        let stats = running.hub.stats();
        if stats.streams > 0 || stats.watchers > 0 || stats.pending_bytes > 0 {
            return leak(format!("m{number} still holds {stats:?}"));
        }
        let (snap, wal) = machine.files();
        let is_left = |name: &&String| {
            let is_snapshot = name.ends_with(".snap") && !name.contains(".tmp");
            // If the removal of a replaced file fails, only the next start repeats it.
            let may_be_stuck = machine.is_faulty && name.contains(".displaced.");
            !is_snapshot && !may_be_stuck && *name != "quorate.db"
        };
        if let Some(name) = snap.iter().find(is_left) {
            return leak(format!("{name} is left over on m{number}"));
        }
        let is_snapshot = |name: &&String| name.ends_with(".snap");
        let snapshots: Vec<_> = snap.iter().filter(is_snapshot).collect();
        // Each crash during a removal leaves one more snapshot until the next removal.
        if running.has_released && snapshots.len() > SNAPSHOT_FILES_MAX {
            return leak(format!("{snapshots:?} are left on m{number}"));
        }
        let spares = wal.iter().filter(|name| !name.ends_with(".wal")).count();
        if spares > SPARE_FILES_MAX {
            return leak(format!("{wal:?} are left in the log of m{number}"));
        }
        let handles = machine.disk.handles();
        if handles > OPEN_FILES_MAX {
            return leak(format!("m{number} holds {handles} files open"));
        }
        if let Some(text) = log_length_error(machine, running, &wal) {
            return leak(format!("m{number} {text}"));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn segment_with_only_votes_may_stay_after_a_release() {
        // The second segment has no entry, so the third one begins at the same index.
        assert_eq!(needless_segments(&[5, 11, 11], 10), None);
        assert_eq!(needless_segments(&[5, 8, 11], 10), Some(2));
        assert_eq!(needless_segments(&[5, 8, 12], 10), Some(1));
    }
}
