//! The rounds that copy users and roles: the auth revision, the listing if that has changed, and then the writes.
//!
//! A snapshot supplies only passwords, to the next round. So a slow one neither delays a revocation nor undoes it. A revision is
//! written only after a round that began when it had arrived, so that it overtakes neither a revocation nor the first `auth enable`.
use quorate_core::Request;

use super::{Follower, Options};
use crate::pace::{Pace, backoff};
use crate::scheduler::CostlyRead;
use crate::{Accounts, Action, AuthState, Call, DENIED, Listing, Now, Purpose, Record};

/// Time between two rounds in milliseconds, and the same for a source that has never had users. etcd passes these reads through its log.
const INTERVAL_MS: u64 = 4_000;
const UNUSED_INTERVAL_MS: u64 = 3_600_000;
/// Least pause before a round for which revisions wait, in milliseconds.
const CLEARANCE_PAUSE_MS: u64 = 100;
/// First and longest pause after a snapshot, in milliseconds.
const FIRST_RETRY_MS: u64 = 5_000;
const RETRY_MS_MAX: u64 = 3_600_000;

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
    /// Start of the last round, and the last revision that had arrived then.
    begun: (u64, i64),
    /// Last revision whose permissions the copy has.
    cleared_revision: i64,
    /// Time from which later revisions make a round due.
    next_clearance_ms: u64,
}

impl Auth {
    /// Creates the state, and schedules the first round.
    pub(super) fn new(options: &Options, record: &Record, now: Now) -> Self {
        // A snapshot that was just installed has brought the accounts, so the first round can wait for a write.
        let wait_ms = if record.is_fresh(now) {
            interval_ms(options, record) - INTERVAL_MS
        } else {
            0
        };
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

    /// Lets the revisions that wait make a round due at once.
    pub(super) fn hurry_clearance(&mut self) {
        self.next_clearance_ms = 0;
    }

    /// Records that the copy has the permissions that the source had at the start of the last round.
    fn clear(&mut self, now_ms: u64, pause_ms: u64) {
        (_, self.cleared_revision) = self.begun;
        self.next_clearance_ms = now_ms + pause_ms;
    }

    fn end_snapshot(&mut self, now_ms: u64) {
        let pause_ms = backoff(FIRST_RETRY_MS, self.attempts, RETRY_MS_MAX);
        self.snapshots.end(now_ms, pause_ms);
    }
}

/// Returns the time between two rounds. It is long for a source that has never had users.
fn interval_ms(options: &Options, record: &Record) -> u64 {
    if options.logs_in || options.has_certificate || record.auth.revision > 1 {
        INTERVAL_MS
    } else {
        UNUSED_INTERVAL_MS
    }
}

impl Follower {
    /// Records that the source protects its keys, if it has denied a call. The next round checks that again, after a probe has passed.
    pub(super) fn note_denial(&mut self, error: &str) {
        if error.contains(DENIED) {
            self.record.source_needs_login = true;
            self.record.is_denied = true;
            self.auth.rounds.hurry();
        }
    }

    /// Returns true if a revision must wait for a round. A forced promotion keeps all that has arrived, with the users as they are.
    pub(super) fn awaits_clearance(&self, revision: i64) -> bool {
        !self.is_forced() && revision > self.auth.cleared_revision
    }

    pub(super) fn begin_auth_round(&mut self) {
        let received = self.queue.received();
        let has_waiting = self.queue.front().is_some() && self.awaits_clearance(received);
        if has_waiting && self.now.ms >= self.auth.next_clearance_ms {
            self.auth.rounds.hurry();
        }
        if self.auth.target.is_none() && self.auth.rounds.begin(self.now.ms) {
            self.auth.begun = (self.now.ms, received);
            self.call(Call::Auth);
        }
    }

    /// Downloads a snapshot if the copy lacks passwords, no earlier snapshot or write of accounts is in progress, and it is due.
    pub(super) fn begin_password_snapshot(&mut self) {
        let auth = &mut self.auth;
        let now_ms = self.now.ms;
        let is_busy = auth.arrived.is_some() || auth.used.is_some() || auth.target.is_some();
        if !self.record.lacks_passwords || is_busy {
            return;
        }
        let begin_if_due = || auth.snapshots.begin(now_ms);
        if self
            .scheduler
            .begin(now_ms, CostlyRead::Passwords, begin_if_due)
        {
            auth.attempts += 1;
            self.actions.push(Action::Download(Purpose::Accounts));
        }
    }

    /// Handles the source's auth state, which begins a round. Lists the accounts if the state has changed or a snapshot has brought
    /// passwords. Otherwise ends the round, which counts as a success only if the copy lacks no passwords.
    pub(super) fn handle_auth(&mut self, state: AuthState) {
        self.record.source_needs_login = state.is_enabled;
        let auth = &mut self.auth;
        let now_ms = self.now.ms;
        auth.used = auth.arrived.take();
        if state != self.record.auth || auth.used.is_some() {
            return self.actions.push(Action::ListAccounts);
        }
        auth.clear(now_ms, CLEARANCE_PAUSE_MS);
        if self.record.lacks_passwords {
            auth.rounds.end(now_ms, INTERVAL_MS);
        } else {
            self.record.is_denied = false;
            auth.rounds
                .finish(now_ms, interval_ms(&self.options, &self.record));
        }
    }

    /// Compares the source's listing with the accounts of the copy, and queues the writes that make them equal. A
    /// listing has no passwords, so these come from the round's snapshot if there is one, and otherwise from the copy.
    pub(super) fn handle_listing(&mut self, listing: Listing, mut copy_accounts: Accounts) {
        let snapshot = self.auth.used.take();
        let state = listing.state;
        let had_passwords = snapshot.is_some() || !self.record.lacks_passwords;
        // The copy counts its own auth revisions. The comparison needs the revision of the source that it reflects.
        copy_accounts.state.revision = self.record.auth.revision;
        let with_passwords = snapshot.unwrap_or_else(|| copy_accounts.clone());
        let (target, is_complete) = with_passwords.updated(listing, had_passwords);
        // Missing passwords are recorded now, because the record is stored before the writes, which a crash may
        // interrupt.
        self.record.lacks_passwords |= !is_complete;
        let changes = copy_accounts.changes_to(&target);
        let sets_password = |request: &Request| {
            matches!(
                request,
                Request::AuthUserAdd(_) | Request::AuthUserChangePassword(_)
            )
        };
        // A snapshot that has brought a password was useful, so the backoff starts over.
        if changes.iter().any(sets_password) {
            self.auth.attempts = 0;
            self.auth.snapshots = Pace::due_at(self.now.ms + FIRST_RETRY_MS);
        }
        self.auth.changes = Some(changes);
        self.auth.target = Some((state, is_complete));
        // Only a later round can confirm that the accounts are equal. A promotion waits for that, so it gets no pause.
        let pause_ms = if self.promotion.is_some() {
            0
        } else {
            INTERVAL_MS
        };
        self.auth.rounds.end(self.now.ms, pause_ms);
    }

    /// Handles the end of any write to the copy. If it contained the changes of accounts and succeeded, records their new state.
    pub(super) fn handle_auth_written(&mut self, has_succeeded: bool) {
        // Changes that still wait were not part of this write.
        if self.auth.changes.is_some() {
            return;
        }
        let target = self.auth.target.take();
        if has_succeeded && let Some((state, is_complete)) = target {
            // A listing is work for the source, so a long one gets as long a pause.
            let (begun_ms, _) = self.auth.begun;
            let pause_ms = CLEARANCE_PAUSE_MS.max(self.now.ms - begun_ms);
            self.auth.clear(self.now.ms, pause_ms);
            self.record.auth = state;
            self.record.lacks_passwords = !is_complete;
        }
    }

    /// Keeps the accounts of a snapshot for the next round. A failed download refuses a planned promotion, but the copy keeps
    /// following.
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
