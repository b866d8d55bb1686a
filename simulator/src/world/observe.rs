//! Checks of a member after every step, and collection of the committed log.
use super::{CommittedEntry, Origin, WorkloadEvent, World};
use crate::check::Violation;
use crate::node::{EMPTY_DISK, STATE_DIVERGED};

impl World {
    /// Checks the invariants of a member and records newly committed entries.
    pub(super) fn check_member_step(&mut self, number: u64) {
        let Some(machine) = self.machines.get_mut(&number) else {
            return;
        };
        if machine.damage == Some(EMPTY_DISK) {
            // The actions of this member do not count for the cluster.
            return;
        }
        let Some(running) = machine.running.as_mut() else {
            return;
        };
        let status = running.member.status();
        let leads = running.member.leads();
        let began = leads && !running.was_leader;
        let ended = !leads && running.was_leader;
        let is_far_behind = running.member.is_flush_far_behind();
        let committed = status.committed();
        let in_flight = status.proposals_pending() > 0 && status.appended() > committed;
        self.configuration.update(&status);
        running.was_leader = leads;
        running.last_applied = status.applied();
        let has_diverged = machine.damage == Some(STATE_DIVERGED);
        let mut violation = self.invariants.check_step(number, running, has_diverged);
        // A member may learn late that it won an old term. It need not have the entries of later terms.
        if began && self.invariants.is_newest_term(status.term()) {
            violation = violation.or_else(|| {
                check_leader_completeness(
                    number,
                    &machine.log,
                    &self.committed,
                    running.member.status().applied(),
                )
            });
        }
        let mut fresh = Vec::new();
        while violation.is_none()
            && let Some(first) = machine.log.first_entry()
            && *first.key() <= committed
        {
            let known = usize::try_from(*first.key() - 1)
                .ok()
                .and_then(|at| self.committed.get(at));
            match known {
                Some(known) if *known == *first.get() => {
                    first.remove();
                }
                Some(known) => violation = Some(log_matching_violation(number, known, first.get())),
                None if *first.key() == self.committed.len() as u64 + 1 => {
                    let entry = first.remove();
                    fresh.push(entry.clone());
                    self.committed.push(entry);
                }
                // The entries before this one came with a snapshot, and no other member has shown them yet.
                None => break,
            }
        }
        if ended && in_flight {
            self.hit("leader deposed with writes in flight");
        }
        if is_far_behind {
            self.hit(match leads {
                true => "leader's flush was far behind",
                false => "follower's flush was far behind",
            });
        }
        self.publish_committed(number, fresh);
        if let Some(violation) = violation {
            self.fail(violation);
        }
    }

    /// Reports newly committed entries to the workload.
    fn publish_committed(&mut self, number: u64, fresh: Vec<CommittedEntry>) {
        let term = self.running(number).map_or(0, |r| r.member.status().term());
        for entry in fresh {
            let origin = self.uncommitted_origins.get(&(entry.index, entry.term));
            let unknown = Origin {
                applied: entry.index - 1,
                at_ms: self.now_ms,
                ..Origin::default()
            };
            self.origins.push(origin.copied().unwrap_or(unknown));
            if entry.term < term {
                self.hit("log entry committed by another leader");
            }
            self.fold_entry(&entry);
            self.workload_events
                .push_back(WorkloadEvent::Committed(entry));
        }
        let newest = self.committed.len() as u64;
        while let Some(first) = self.uncommitted_origins.first_entry()
            && first.key().0 <= newest
        {
            first.remove();
        }
    }
}

fn log_matching_violation(
    number: u64,
    known: &CommittedEntry,
    found: &CommittedEntry,
) -> Violation {
    let text = format!(
        "entry {} of term {} was committed, but m{number} commits one of term {} ({} and {} bytes)",
        known.index,
        known.term,
        found.term,
        known.data.len(),
        found.data.len()
    );
    Violation::new("log matching", text)
}

/// Checks that a leader has all committed entries.
fn check_leader_completeness(
    number: u64,
    log: &std::collections::BTreeMap<u64, CommittedEntry>,
    committed: &[CommittedEntry],
    applied: u64,
) -> Option<Violation> {
    let newest = committed.last()?;
    let is_known = applied >= newest.index || log.get(&newest.index).is_none_or(|e| e == newest);
    let last = log.last_key_value().map_or(u64::MAX, |(index, _)| *index);
    let is_there = is_known && last >= newest.index;
    (!is_there).then(|| {
        let text = format!(
            "m{number} leads, but entry {} of term {} is committed and not in its log, which ends at {last}",
            newest.index, newest.term
        );
        Violation::new("leader completeness", text)
    })
}
