//! The checks of one member's status.

use super::{Examined, Report};
use crate::status_error::StatusError;

/// Number of entries by which a healthy member may be behind the others. Source: etcd v3.7.1 `maxGapBetweenApplyAndCommitIndex`.
const LAG_ENTRIES_MAX: u64 = 5_000;

/// Start of the advice in a member's warning, which the remedy replaces.
const SEE_LOG: &str = "; see the member's log";

impl Report {
    /// Reports the errors in a member's status, and its lag behind the cluster's commit index `committed`. Returns true
    /// if the member follows a leader and keeps up.
    pub(super) fn check_status(&mut self, examined: &Examined, committed: u64) -> bool {
        let who = Some(examined);
        let status = match &examined.status {
            Ok(status) => status,
            Err(error) => return self.check_unseen(examined, error),
        };
        for error in &status.errors {
            let kind = StatusError::of(error);
            // These errors get their own critical findings elsewhere.
            if kind.is_alarm() || matches!(kind, StatusError::NoLeader | StatusError::LostFiles) {
                continue;
            }
            let problem = error.trim_start_matches("warning: ").trim_end().to_owned();
            if kind == StatusError::Quota {
                // All members have the same data, so the warning is reported once, for the cluster.
                if !self.findings.iter().any(|known| known.problem == problem) {
                    let remedy = "find the prefixes that use the most space";
                    self.add("status", None, problem, remedy).run("du");
                }
            } else if kind == StatusError::Disk {
                self.add(
                    "status",
                    who,
                    problem,
                    "free up disk space, or enlarge the volume",
                );
            } else if kind == StatusError::Backup {
                let remedy = "make the archive at --backup-url usable again";
                self.add("status", who, problem, remedy);
            } else {
                let (problem, _) = problem.split_once(SEE_LOG).unwrap_or((&problem, ""));
                let remedy = "check the member's log for the cause";
                self.add("status", who, problem.to_owned(), remedy);
            }
        }
        let lag = committed.saturating_sub(status.raft_applied_index);
        if lag > LAG_ENTRIES_MAX && status.leader != 0 {
            let problem = format!("lagging {lag} entries behind the cluster");
            self.add("lag", who, problem, "check whether the lag is shrinking")
                .run("top");
        }
        let is_behind = StatusError::Behind.is_in(status);
        let has_files = !StatusError::LostFiles.is_in(status);
        status.leader != 0 && lag <= LAG_ENTRIES_MAX && !is_behind && has_files
    }

    /// Reports a member whose status could not be fetched because of `error`. Returns true if it still counts as healthy,
    /// because it is connected to a cluster that has a quorum.
    fn check_unseen(&mut self, examined: &Examined, error: &str) -> bool {
        let who = Some(examined);
        let has_quorum = self.has_quorum == Some(true);
        let member = &examined.member;
        // A peer with a different lineage already has a finding that explains its silence.
        // So has a learner that joins a survivor.
        if self.foreign_peers.contains(&member.id) || (member.is_learner && self.is_recovering()) {
            return false;
        }
        if let Some(waiting) = examined.waiting {
            let problem = match waiting.revision {
                0 => "is running, but serves no clients yet, and has no readable data".to_owned(),
                revision => format!("is running at revision {revision}, but serves no clients yet"),
            };
            let remedy = "restore the quorum; if the cluster has one, see this member's log";
            self.add("member", who, problem, remedy);
            return false;
        }
        if examined.is_only_connected {
            let note = format!(
                "{} is unreachable from here but is connected to its peers.",
                examined.label()
            );
            self.notes.push(note);
            return has_quorum;
        }
        // A member publishes its client URLs when it first starts.
        if member.client_ur_ls.is_empty() && !member.peer_ur_ls.is_empty() {
            let remedy = match has_quorum {
                true => format!(
                    "start it; if it was added by mistake, run: quoratectl member remove {:x}",
                    member.id
                ),
                false => "start it; it cannot be removed without a quorum".to_owned(),
            };
            self.add(
                "member",
                who,
                "was added but has never started".to_owned(),
                &remedy,
            );
            return false;
        }
        // Replacement is suggested only if a quorum works without this member, which shows that the fault lies with it.
        let replacement = self.replacement(examined);
        let remedy = if replacement.is_empty() {
            "check that it is running and reachable from this machine".to_owned()
        } else {
            format!("check that it is running{replacement}")
        };
        self.add("member", who, format!("unreachable: {error}"), &remedy);
        false
    }
}
