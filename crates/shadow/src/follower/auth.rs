//! The rounds that copy users and roles: the auth revision, the listing if that has changed, and then the writes.
//!
//! A snapshot supplies only passwords, to the next round. So a slow one neither delays a revocation nor undoes it.
use quorate_core::Request;

use super::{Follower, Options};
use crate::pace::{Pace, backoff};
use crate::scheduler::CostlyRead;
use crate::{Accounts, Action, AuthState, Call, Listing, Now, Purpose, Record};

/// Time between two rounds in milliseconds, and the same for a source that has never had users. etcd passes these reads through its log.
const INTERVAL_MS: u64 = 4_000;
const UNUSED_INTERVAL_MS: u64 = 3_600_000;
/// First and longest pause after a snapshot, in milliseconds.
const RETRY_MS: (u64, u64) = (5_000, 3_600_000);

#[derive(Debug, Default)]
pub(super) struct Auth {
    /// A round succeeds if it finds the state that the copy has, with all passwords.
    rounds: Pace,
    snapshots: Pace,
    /// Number of snapshots since one has brought a password. A tool that repeats its grants raises the auth revision too.
    attempts: u32,
    /// Accounts of a snapshot that has arrived, and of the one that the running round uses.
    arrived: Option<Accounts>,
    used: Option<Accounts>,
    /// Requests that wait to be written.
    pub(super) changes: Option<Vec<Request>>,
    /// The state after them, and true if it has all passwords. It stays until they are written.
    target: Option<(AuthState, bool)>,
}

impl Auth {
    pub(super) fn new(options: &Options, record: &Record, now: Now) -> Self {
        // A snapshot has just brought the accounts.
        let wait_ms =
            (interval_ms(options, record) - INTERVAL_MS) * u64::from(record.is_fresh(now));
        Self {
            rounds: Pace::due_at(now.ms + wait_ms),
            ..Self::default()
        }
    }

    /// Ends the work whose connection has ended.
    pub(super) fn abort(&mut self, now_ms: u64) {
        self.rounds.end(now_ms, INTERVAL_MS);
        self.end_snapshot(now_ms);
        self.arrived = None;
        self.used = None;
    }

    /// Returns true if the accounts were found equal since a time. Otherwise makes that due.
    pub(super) fn demand_since(&mut self, since_ms: u64) -> bool {
        self.snapshots.demand_since(since_ms);
        self.rounds.demand_since(since_ms)
    }

    fn end_snapshot(&mut self, now_ms: u64) {
        self.snapshots
            .end(now_ms, backoff(RETRY_MS.0, self.attempts, RETRY_MS.1));
    }
}

fn interval_ms(options: &Options, record: &Record) -> u64 {
    if options.logs_in || record.auth.revision > 1 {
        INTERVAL_MS
    } else {
        UNUSED_INTERVAL_MS
    }
}

impl Follower {
    pub(super) fn begin_auth_round(&mut self) {
        if self.auth.target.is_none() && self.auth.rounds.begin(self.now.ms) {
            self.call(Call::Auth);
        }
    }

    pub(super) fn begin_password_snapshot(&mut self) {
        let auth = &mut self.auth;
        let now_ms = self.now.ms;
        let is_waiting = auth.arrived.is_some() || auth.used.is_some() || auth.target.is_some();
        if self.record.lacks_passwords
            && !is_waiting
            && self.scheduler.begin(now_ms, CostlyRead::Passwords, || {
                auth.snapshots.begin(now_ms)
            })
        {
            auth.attempts += 1;
            self.actions.push(Action::Download(Purpose::Accounts));
        }
    }

    pub(super) fn handle_auth(&mut self, state: AuthState) {
        let auth = &mut self.auth;
        let now_ms = self.now.ms;
        auth.used = auth.arrived.take();
        if state != self.record.auth || auth.used.is_some() {
            self.actions.push(Action::ListAccounts);
        } else if self.record.lacks_passwords {
            auth.rounds.end(now_ms, INTERVAL_MS);
        } else {
            auth.rounds
                .finish(now_ms, interval_ms(&self.options, &self.record));
        }
    }

    pub(super) fn handle_listing(&mut self, listing: Listing, mut own: Accounts) {
        let snapshot = self.auth.used.take();
        let state = listing.state;
        let had_passwords = snapshot.is_some() || !self.record.lacks_passwords;
        own.state.revision = self.record.auth.revision;
        let (target, is_complete) = snapshot
            .unwrap_or_else(|| own.clone())
            .updated(listing, had_passwords);
        // The record is stored before the writes, which a crash may interrupt.
        self.record.lacks_passwords |= !is_complete;
        let changes = own.changes_to(&target);
        if changes.iter().any(|request| {
            matches!(
                request,
                Request::AuthUserAdd(_) | Request::AuthUserChangePassword(_)
            )
        }) {
            self.auth.attempts = 0;
            self.auth.snapshots = Pace::due_at(self.now.ms + RETRY_MS.0);
        }
        self.auth.changes = Some(changes);
        self.auth.target = Some((state, is_complete));
        self.auth.rounds.end(
            self.now.ms,
            if self.promotion.is_some() {
                0
            } else {
                INTERVAL_MS
            },
        );
    }

    /// Takes the result of a write, which had the changes if none wait any more.
    pub(super) fn handle_auth_written(&mut self, has_succeeded: bool) {
        let written = self.auth.target.take_if(|_| self.auth.changes.is_none());
        if let Some((state, is_complete)) = written.filter(|_| has_succeeded) {
            self.record.auth = state;
            self.record.lacks_passwords = !is_complete;
        }
    }

    /// Takes the accounts of a snapshot. Without them, the copy goes on following.
    pub(super) fn handle_passwords(&mut self, snapshot: Result<Accounts, String>) {
        match snapshot {
            Ok(accounts) => {
                self.auth.arrived = Some(accounts);
                self.auth.rounds.hurry();
            }
            Err(error) => {
                let reason = format!("cannot copy the passwords: {error}");
                self.refuse_planned(|| reason.clone());
                self.link.failure = reason;
            }
        }
        self.auth.end_snapshot(self.now.ms);
    }
}
