//! The recurring questions to the source, about all that its watch does not show.
use quorate_core::Request;
use quorate_mvcc::{HashKv, Reader};
use quorate_proto::etcdserverpb::StatusResponse;

use super::{Follower, Local, Options};
use crate::compactions::Compactions;
use crate::comparison::{Comparison, Outcome};
use crate::pace::{Pace, backoff};
use crate::{
    Action, AuthState, Call, Compared, Download, Now, Origin, Purpose, Record, check_version,
};

/// Time between two requests for the status, and for the list of leases, in milliseconds.
const STATUS_INTERVAL_MS: u64 = 5_000;
const LEASES_INTERVAL_MS: u64 = 10_000;
/// Time between two requests for the auth revision in milliseconds, and the same for a source that has never had users. etcd
/// passes this read through its log.
const AUTH_INTERVAL_MS: u64 = 10_000;
const UNUSED_AUTH_INTERVAL_MS: u64 = 3_600_000;
/// First and longest pause after a snapshot for the accounts, in milliseconds.
const ACCOUNTS_PAUSE_MS: (u64, u64) = (5_000, 3_600_000);

#[derive(Debug)]
pub(super) struct Maintenance {
    pub(super) comparison: Comparison,
    compactions: Compactions,
    status: Pace,
    /// Time and revision of the last status.
    last_status: Option<(u64, i64)>,
    leases: Pace,
    /// A round succeeds if it finds the state that the copy has.
    auth: Pace,
    accounts: Pace,
    /// Number of snapshots for the accounts since they were last found to be current.
    downloads: u32,
    account_changes: Option<(Vec<Request>, AuthState)>,
}

impl Maintenance {
    pub(super) fn new(options: &Options, record: &Record, now: Now) -> Self {
        let interval_ms = options.compare_interval_ms.unwrap_or(u64::MAX);
        // A restart is no reason to compare again.
        let wait_ms = match (options.compare_interval_ms, record.compared.unix_ms) {
            (Some(_), 0) => 0,
            _ => interval_ms.saturating_sub(now.unix_ms.abs_diff(record.compared.unix_ms)),
        };
        // A snapshot has just brought the accounts.
        let is_fresh = record.compared.unix_ms == 0;
        let auth_ms = (auth_interval_ms(options, record) - AUTH_INTERVAL_MS) * u64::from(is_fresh);
        Self {
            comparison: Comparison::new(now.ms.saturating_add(wait_ms), interval_ms),
            compactions: Compactions::default(),
            status: Pace::default(),
            last_status: None,
            leases: Pace::default(),
            auth: Pace::due_at(now.ms + auth_ms),
            accounts: Pace::default(),
            downloads: 0,
            account_changes: None,
        }
    }

    /// Ends the rounds whose connection has ended.
    pub(super) fn abort(&mut self, now_ms: u64) {
        self.comparison.abort(now_ms);
        self.compactions.abort(now_ms);
        self.status.end(now_ms, STATUS_INTERVAL_MS);
        self.leases.end(now_ms, LEASES_INTERVAL_MS);
        self.auth.end(now_ms, AUTH_INTERVAL_MS);
    }

    /// Returns the revision at which the copy should be compacted.
    pub(super) fn compaction(&self) -> Option<i64> {
        self.comparison.compaction(self.compactions.found())
    }

    pub(super) fn take_account_changes(&mut self) -> Option<(Vec<Request>, AuthState)> {
        self.account_changes.take().inspect(|_| self.auth.hurry())
    }

    /// Returns true if leases, accounts and hashes were compared since a time. Otherwise makes that due.
    pub(super) fn demand_since(&mut self, since_ms: u64) -> bool {
        // The round of `auth` tells whether the accounts are current.
        self.accounts.demand_since(since_ms);
        let paces = [&mut self.leases, &mut self.auth, &mut self.comparison.pace];
        paces.map(|pace| pace.demand_since(since_ms)) == [true; 3]
    }
}

fn auth_interval_ms(options: &Options, record: &Record) -> u64 {
    match options.logs_in || record.auth.revision > 1 {
        true => AUTH_INTERVAL_MS,
        false => UNUSED_AUTH_INTERVAL_MS,
    }
}

impl Follower {
    pub(super) fn advance_maintenance(&mut self, copy: &Reader) {
        let (maintenance, now_ms) = (&mut self.maintenance, self.now.ms);
        let is_current = self.polls.reached.number > 0;
        let copies_accounts = maintenance.accounts.is_running()
            || maintenance.account_changes.is_some()
            || matches!(self.local, Local::Writing { auth: Some(_), .. });
        let calls = [
            self.polls
                .begin(self.now, self.queue.received())
                .then_some(Call::Revision),
            maintenance.status.begin(now_ms).then_some(Call::Status),
            (maintenance
                .compactions
                .begin(now_ms, copy.compact_revision(), self.source.revision))
            .map(Call::IsCompacted),
            (self.leases.is_reconciled() && maintenance.leases.begin(now_ms))
                .then_some(Call::Leases),
            (!copies_accounts && maintenance.auth.begin(now_ms)).then_some(Call::Auth),
            (is_current && maintenance.comparison.begin(now_ms, copy)).then_some(Call::Hash),
        ];
        let questions = std::iter::from_fn(|| self.leases.next_question()).map(Call::Lease);
        self.actions.extend(
            calls
                .into_iter()
                .flatten()
                .chain(questions)
                .map(Action::Call),
        );
        self.actions
            .extend(maintenance.comparison.begin_own(copy).map(Action::Hash));
    }

    pub(super) fn handle_status(&mut self, status: StatusResponse) {
        let (now_ms, header) = (self.now.ms, status.header.unwrap_or_default());
        self.maintenance.status.end(now_ms, STATUS_INTERVAL_MS);
        if !self.check_status(&status) {
            return;
        }
        if let Some((ms, revision)) = self
            .maintenance
            .last_status
            .replace((now_ms, header.revision))
        {
            let count = u64::try_from(header.revision.saturating_sub(revision)).unwrap_or(0);
            let peak = &mut self.source.peak_revisions_per_second;
            *peak = (*peak).max(count.saturating_mul(1_000).div_ceil((now_ms - ms).max(1)));
        }
    }

    /// Keeps a status, and returns true, if it is from the history of the copy. Otherwise disconnects.
    pub(super) fn check_status(&mut self, status: &StatusResponse) -> bool {
        let header = status.header.unwrap_or_default();
        if !self.check_cluster(header)
            || check_version(status)
                .map_err(|reason| self.fail(reason))
                .is_err()
        {
            return false;
        }
        let place = Origin {
            revision: header.revision,
            index: status.raft_index,
        };
        self.source.status.clone_from(status);
        let checked = self.record.origin.check_leads_to(place);
        if checked.is_ok() && place.revision > self.record.origin.revision {
            self.record.origin = Origin {
                index: status.raft_applied_index,
                ..place
            };
        }
        checked.map_err(|reason| self.halt(reason)).is_ok()
    }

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

    pub(super) fn handle_auth(&mut self, state: AuthState) {
        let (maintenance, now_ms) = (&mut self.maintenance, self.now.ms);
        if (AuthState {
            revision: state.revision.max(1),
            ..state
        }) == self.record.auth
        {
            maintenance.downloads = 0;
            return maintenance
                .auth
                .finish(now_ms, auth_interval_ms(&self.options, &self.record));
        }
        maintenance.auth.end(now_ms, AUTH_INTERVAL_MS);
        if maintenance.accounts.begin(now_ms) {
            self.actions.push(Action::Download(Purpose::Accounts));
        }
    }

    pub(super) fn handle_download(&mut self, purpose: Purpose, result: Result<Download, String>) {
        if purpose == Purpose::Accounts {
            let maintenance = &mut self.maintenance;
            let pause_ms = backoff(
                ACCOUNTS_PAUSE_MS.0,
                maintenance.downloads,
                ACCOUNTS_PAUSE_MS.1,
            );
            maintenance.accounts.end_after_work(self.now.ms, pause_ms);
            maintenance.downloads += 1;
        }
        match (purpose, result) {
            (_, Ok(Download::Data(verdict))) => self.handle_copy(Ok(verdict)),
            // The snapshot has had a connection of its own, which no probe has checked.
            (_, Ok(Download::Accounts { own, source })) if self.link.is_verified() => {
                self.maintenance.account_changes = Some((own.changes_to(&source), source.state));
            }
            (_, Ok(Download::Accounts { .. })) => {}
            (Purpose::Data, Err(error)) => self.handle_copy(Err(error)),
            (Purpose::Accounts, Err(error)) => self.fail(format!("cannot copy the users: {error}")),
        }
    }

    pub(super) fn handle_own_hash(&mut self, hash: Option<HashKv>) {
        match self.maintenance.comparison.handle_own(self.now.ms, hash) {
            Some(Outcome::Equal(revision)) => {
                let (count, unix_ms) = (self.record.compared.count + 1, self.now.unix_ms);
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
