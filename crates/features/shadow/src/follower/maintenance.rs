//! The recurring questions to the source, about all that its watch does not show.
use quorate_mvcc::{HashKv, Reader};
use quorate_proto::etcdserverpb::StatusResponse;

use super::{Follower, Options};
use crate::compactions::Compactions;
use crate::comparison::{Comparison, Outcome};
use crate::pace::Pace;
use crate::scheduler::CostlyRead;
use crate::{Action, Call, Compared, Download, Now, Origin, Purpose, Record, check_version};

/// Time between two requests for the status, and for the list of leases, in milliseconds.
const STATUS_INTERVAL_MS: u64 = 5_000;
const LEASES_INTERVAL_MS: u64 = 10_000;
/// Size in bytes up to which a new copy is compared at once. A hash blocks the writes of its member while it reads all data.
const QUICK_HASH_BYTES: i64 = 32 << 20;

#[derive(Debug)]
pub(super) struct Maintenance {
    pub(super) comparison: Comparison,
    compactions: Compactions,
    status: Pace,
    /// Time and revision of the last status.
    last_status: Option<(u64, i64)>,
    leases: Pace,
}

impl Maintenance {
    /// Creates the schedules. The first comparison of hashes is due one interval after the last comparison or snapshot.
    pub(super) fn new(options: &Options, record: &Record, now: Now) -> Self {
        let interval_ms = options.compare_interval_ms.unwrap_or(u64::MAX);
        // A restart is no reason to compare again.
        let last_ms = record.compared.unix_ms.max(record.copied_unix_ms);
        let wait_ms = interval_ms.saturating_sub(now.unix_ms.abs_diff(last_ms));
        Self {
            comparison: Comparison::new(now.ms.saturating_add(wait_ms), interval_ms),
            compactions: Compactions::default(),
            status: Pace::default(),
            last_status: None,
            leases: Pace::default(),
        }
    }

    /// Ends the rounds whose connection has ended.
    pub(super) fn abort(&mut self, now_ms: u64) {
        self.comparison.abort(now_ms);
        self.compactions.abort(now_ms);
        self.status.end(now_ms, STATUS_INTERVAL_MS);
        self.leases.end(now_ms, LEASES_INTERVAL_MS);
    }

    /// Returns the revision at which the copy should be compacted.
    pub(super) fn compaction(&self) -> Option<i64> {
        self.comparison.compaction(self.compactions.found())
    }

    /// Returns true if leases and hashes were compared since a time. Otherwise makes that due.
    pub(super) fn demand_since(&mut self, since_ms: u64) -> bool {
        self.leases.demand_since(since_ms) & self.comparison.pace.demand_since(since_ms)
    }
}

impl Follower {
    /// Starts the recurring calls to the source that are due, and hashes the copy if a comparison waits for that.
    pub(super) fn advance_maintenance(&mut self, copy: &Reader) {
        let now_ms = self.now.ms;
        if self.polls.begin(self.now, self.queue.received()) {
            self.call(Call::Revision);
        }
        if self.maintenance.status.begin(now_ms) {
            self.call(Call::Status);
        }
        let compactions = &mut self.maintenance.compactions;
        if let Some(revision) =
            compactions.begin(now_ms, copy.compact_revision(), self.source.revision)
        {
            self.call(Call::IsCompacted(revision));
        }
        if self.leases.is_reconciled() && self.maintenance.leases.begin(now_ms) {
            self.call(Call::Leases);
        }
        while let Some(id) = self.leases.next_question() {
            self.call(Call::Lease(id));
        }
        if let Some(revision) = self.maintenance.comparison.begin_own(copy) {
            self.actions.push(Action::Hash(revision));
        }
        self.begin_auth_round();
        // Password snapshots and comparisons take turns if both are due.
        if self.scheduler.last == Some(CostlyRead::Passwords) {
            self.begin_comparison(copy);
        }
        self.begin_password_snapshot();
        self.begin_comparison(copy);
    }

    /// Asks the source for its hash if a comparison is due and the scheduler allows it. A new, small copy is compared
    /// at once. With `spares_leader`, a large source member that leads is hashed only for a promotion, because a hash
    /// blocks its writes.
    fn begin_comparison(&mut self, copy: &Reader) {
        if self.options.spares_leader
            && self.promotion.is_none()
            && is_large_leader(&self.source.status)
        {
            return;
        }
        let comparison = &mut self.maintenance.comparison;
        let now_ms = self.now.ms;
        let is_first =
            self.record.compared.unix_ms == 0 && self.options.compare_interval_ms.is_some();
        if is_first && self.source.status.db_size_in_use <= QUICK_HASH_BYTES {
            // Makes the comparison due now, unless one has already begun.
            comparison.pace.demand_since(0);
        }
        let has_caught_up_once = self.polls.reached.number > 0;
        let begin_if_due = || comparison.begin(now_ms, copy);
        if has_caught_up_once && self.scheduler.begin(now_ms, CostlyRead::Hash, begin_if_due) {
            self.call(Call::Hash);
        }
    }

    /// Handles the source's status: records its size while the copy is current, and the peak rate of its revisions.
    pub(super) fn handle_status(&mut self, status: StatusResponse) {
        let now_ms = self.now.ms;
        let header = status.header.unwrap_or_default();
        self.maintenance.status.end(now_ms, STATUS_INTERVAL_MS);
        if !self.check_status(&status) {
            return;
        }
        if self.queue.received() >= self.source.revision {
            self.record.source_bytes = status.db_size_in_use;
        }
        let previous = self
            .maintenance
            .last_status
            .replace((now_ms, header.revision));
        if let Some((previous_ms, previous_revision)) = previous {
            let revisions =
                u64::try_from(header.revision.saturating_sub(previous_revision)).unwrap_or(0);
            let elapsed_ms = (now_ms - previous_ms).max(1);
            let per_second = revisions.saturating_mul(1_000).div_ceil(elapsed_ms);
            let peak = &mut self.source.peak_revisions_per_second;
            *peak = per_second.max(*peak);
        }
    }

    /// Records a status, and returns true, if it is from a supported source with the history of the copy. Otherwise
    /// disconnects, and stops following for good if the source's Raft log is too short for its revision, which shows a
    /// restore.
    pub(super) fn check_status(&mut self, status: &StatusResponse) -> bool {
        let header = status.header.unwrap_or_default();
        if !self.check_cluster(header) {
            return false;
        }
        if let Err(reason) = check_version(status) {
            self.fail(reason);
            return false;
        }
        self.source.status.clone_from(status);
        let position = Origin {
            revision: header.revision,
            index: status.raft_index,
        };
        if let Err(reason) = self.record.origin.check_leads_to(position) {
            self.halt(reason);
            return false;
        }
        // The next status is checked against this newer position.
        if header.revision > self.record.origin.revision {
            self.record.origin = Origin {
                revision: header.revision,
                index: status.raft_applied_index,
            };
        }
        true
    }

    /// Continues the search for the source's compact revision with the result of a read.
    pub(super) fn handle_compacted(&mut self, is_compacted: bool) {
        if let Some(revision) = self
            .maintenance
            .compactions
            .handle_reply(self.now.ms, is_compacted)
        {
            self.call(Call::IsCompacted(revision));
        }
    }

    pub(super) fn handle_lease_list(&mut self, ids: Vec<i64>) {
        self.maintenance
            .leases
            .finish(self.now.ms, LEASES_INTERVAL_MS);
        self.leases.handle_list(ids);
    }

    /// Ends the costly read of a snapshot, and passes its result to the job that requested it.
    pub(super) fn handle_download(&mut self, purpose: Purpose, result: Result<Download, String>) {
        self.scheduler.abort(self.now.ms);
        match (purpose, result) {
            (_, Ok(Download::Data(verdict))) => self.handle_copy(Ok(verdict)),
            (_, Ok(Download::Accounts(accounts))) => self.handle_passwords(Ok(accounts)),
            (Purpose::Data, Err(error)) => self.handle_copy(Err(error)),
            (Purpose::Accounts, Err(error)) => self.handle_passwords(Err(error)),
        }
    }

    /// Completes a comparison with the hash of the copy. Records equal hashes, and halts if they differ.
    pub(super) fn handle_own_hash(&mut self, hash: Option<HashKv>) {
        match self.maintenance.comparison.handle_own(self.now.ms, hash) {
            Some(Outcome::Equal(revision)) => {
                let count = self.record.compared.count + 1;
                let unix_ms = self.now.unix_ms;
                self.record.compared = Compared {
                    count,
                    revision,
                    unix_ms,
                };
            }
            Some(Outcome::Different(revision)) => {
                self.halt(format!(
                    "the hashes of the shadow and its source differ at revision {revision}"
                ));
            }
            None => {}
        }
    }
}

/// Returns true if a hash would block the writes of a leader for long.
fn is_large_leader(status: &StatusResponse) -> bool {
    status.db_size_in_use > QUICK_HASH_BYTES
        && status
            .header
            .is_some_and(|header| header.member_id == status.leader)
}
