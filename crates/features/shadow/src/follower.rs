//! The follower: its state, and the order of its work. Each file in `follower/` adds one job.
mod auth;
mod link;
mod maintenance;
mod promotion;
mod writes;

use quorate_mvcc::Reader;
use quorate_proto::{Version, etcdserverpb as pb};

use self::auth::Auth;
use self::link::{Link, Phase};
use self::maintenance::Maintenance;
use self::promotion::Promoting;
use self::writes::Local;
use crate::leases::Leases;
use crate::polls::Polls;
use crate::queue::Queue;
use crate::scheduler::{CostlyRead, Scheduler};
use crate::{Action, Event, Now, Record, Reply};

/// Longest time for which the stored record is not current, in milliseconds.
const STORE_INTERVAL_MS: u64 = 60_000;

/// Options of a [`Follower`].
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// Largest size of the revisions that wait to be written, in bytes. A larger revision comes by a new snapshot.
    pub queue_bytes: usize,
    /// Number of missing revisions beyond which a snapshot takes the place of a replay.
    pub replay_revisions_max: i64,
    /// Time between two comparisons of hashes, in milliseconds; `None` to compare only for a promotion.
    pub compare_interval_ms: Option<u64>,
    /// True if a large source is hashed only for a promotion while its member leads.
    pub spares_leader: bool,
    /// True if the shadow has a user for the source.
    pub logs_in: bool,
    /// True if it has a client certificate for the source, which may name a user too.
    pub has_certificate: bool,
    /// Least TTL that the copy grants, in seconds.
    pub min_ttl_s: i64,
}

/// State of a shadow, as an operator sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// It has a connection to its source, and takes its revisions.
    Following,
    /// It has none.
    Disconnected,
    /// It needs a new snapshot.
    Copying,
    /// The source has other data. It keeps its own.
    Stopped,
    /// It becomes an ordinary member.
    Promoting,
}

/// Knowledge of how current the copy is. A read is linearizable once `reached` is above the `sent` that it has found at its arrival.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// Number of polls of the source's revision.
    pub sent: u64,
    /// Number of the newest one whose revision the copy has reached.
    pub reached: u64,
    /// Time at which that one was sent, on the clock of [`Now::ms`].
    pub complete_ms: u64,
    /// True if no poll is expected to succeed soon.
    pub is_cut_off: bool,
    /// See [`Record::source_needs_login`].
    pub source_needs_login: bool,
    /// See [`Record::is_denied`].
    pub is_denied: bool,
    /// True if the shadow has a client certificate, or see [`Record::source_needs_certificate`].
    pub source_needs_certificate: bool,
}

/// All that the source has told of itself.
#[derive(Clone, Debug, Default)]
pub struct SourceStatus {
    /// Its newest revision.
    pub revision: i64,
    /// Its last status.
    pub status: pb::StatusResponse,
    /// Highest rate of its revisions between two statuses.
    pub peak_revisions_per_second: u64,
}

/// The only writer of a shadow.
#[derive(Debug)]
pub struct Follower {
    options: Options,
    record: Record,
    /// The record as it is stored, and the time of that.
    stored: (Record, u64),
    now: Now,
    link: Link,
    local: Local,
    queue: Queue,
    leases: Leases,
    polls: Polls,
    maintenance: Maintenance,
    auth: Auth,
    scheduler: Scheduler,
    source: SourceStatus,
    /// Cluster version that was written since the copy was last settled.
    written_version: Option<Version>,
    promotion: Option<Promoting>,
    actions: Vec<Action>,
}

impl Options {
    /// Returns the size of the largest response that the driver accepts, in bytes.
    #[must_use]
    pub fn message_bytes(&self) -> usize {
        self.queue_bytes / 2
    }
}

impl State {
    /// All states.
    pub const ALL: [Self; 5] = [
        Self::Following,
        Self::Disconnected,
        Self::Copying,
        Self::Stopped,
        Self::Promoting,
    ];

    /// Returns its name in metrics and in the status.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Following => "following",
            Self::Disconnected => "disconnected",
            Self::Copying => "copying",
            Self::Stopped => "stopped",
            Self::Promoting => "promoting",
        }
    }
}

impl Follower {
    /// Creates the follower of a member that has just started with this record.
    #[must_use]
    pub fn new(options: Options, record: Record, now: Now) -> Self {
        Self {
            maintenance: Maintenance::new(&options, &record, now),
            auth: Auth::new(&options, &record, now),
            scheduler: Scheduler::default(),
            queue: Queue::new(options.queue_bytes),
            link: Link::new(&record),
            stored: (record.clone(), now.ms),
            options,
            record,
            now,
            local: Local::Unsettled { due_ms: 0 },
            leases: Leases::default(),
            polls: Polls::default(),
            source: SourceStatus::default(),
            written_version: None,
            promotion: None,
            actions: Vec::new(),
        }
    }

    /// Handles an event, starts all work that is due, and returns the actions for the driver. `copy` reads the member's
    /// keys. The driver must publish the [`Progress`] before it performs the actions, and pass an [`Event::Tick`]
    /// several times a second.
    pub fn handle(&mut self, now: Now, event: Event, copy: &Reader) -> Vec<Action> {
        if self.link.phase == Phase::Ended {
            return Vec::new();
        }
        self.now = now;
        match event {
            Event::Tick => {}
            // A linearizable read waits for the next poll of the source's revision, and for the writes up to that revision.
            Event::Read => {
                self.polls.hurry();
                self.auth.hurry_clearance();
            }
            Event::Promote { is_forced } => self.begin_promotion(is_forced),
            Event::CancelPromotion => self.promotion = None,
            Event::Replied(reply) => self.handle_reply(reply),
            Event::Watched(message) => self.handle_watched(message),
            Event::Oversized => self.handle_oversized(),
            Event::Failed(error) => {
                self.note_denial(&error);
                self.fail(error);
            }
            Event::Listed(listing, own) => self.handle_listing(listing, own),
            Event::Downloaded(purpose, result) => self.handle_download(purpose, result),
            Event::Settled(result) => self.handle_settled(result, copy),
            Event::Written(results) => self.handle_written(results),
            Event::Unused(ids) => self.handle_unused(ids),
            Event::Hashed(hash) => self.handle_own_hash(hash),
        }
        self.scheduler.is_hurried = self.promotion.is_some();
        self.advance_writes(copy);
        self.advance_link(copy);
        self.advance_promotion(copy);
        // The recurring calls need a connection on which the source has proven to have the copy's history.
        if self.link.is_verified() {
            self.advance_maintenance(copy);
        }
        if self.options.has_certificate || self.link.is_verified() {
            self.record.source_needs_certificate = self.options.has_certificate;
        }
        self.store_when_due();
        std::mem::take(&mut self.actions)
    }

    /// Returns its state.
    #[must_use]
    pub fn state(&self) -> State {
        match self.link.phase {
            Phase::Ended if self.promotion.is_some() => State::Promoting,
            Phase::Halted => State::Stopped,
            Phase::Behind | Phase::Ended => State::Copying,
            _ if self.link.is_verified() => State::Following,
            _ => State::Disconnected,
        }
    }

    /// Returns the reason why it has stopped, or else its last failure. It is empty if there was none.
    #[must_use]
    pub fn reason(&self) -> &str {
        self.record.halt.as_deref().unwrap_or(&self.link.failure)
    }

    /// Returns how current the copy is.
    #[must_use]
    pub fn progress(&self) -> Progress {
        Progress {
            sent: self.polls.sent,
            reached: self.polls.reached.number,
            complete_ms: self.polls.reached.sent.ms,
            is_cut_off: !self.link.is_verified() && !self.reason().is_empty(),
            source_needs_login: self.record.source_needs_login,
            is_denied: self.record.is_denied,
            source_needs_certificate: self.options.has_certificate
                || self.record.source_needs_certificate,
        }
    }

    /// Returns the record, which may be newer than the stored one.
    #[must_use]
    pub fn record(&self) -> &Record {
        &self.record
    }

    /// Returns what the source has told since the start.
    #[must_use]
    pub fn source(&self) -> &SourceStatus {
        &self.source
    }

    /// Passes the response to a call to the job that made the call.
    fn handle_reply(&mut self, reply: Reply) {
        let now_ms = self.now.ms;
        match reply {
            Reply::Probe(probe) => self.handle_probe(*probe),
            Reply::Revision(header) => self.handle_revision(header),
            Reply::Status(status) => self.handle_status(*status),
            Reply::IsCompacted(is_compacted) => self.handle_compacted(is_compacted),
            Reply::Lease(id, ttl_s) => {
                // No request can change the TTL of a lease with keys, so a copy with another TTL needs a new snapshot.
                if !self.leases.handle_ttl(id, ttl_s, self.options.min_ttl_s) {
                    self.fall_behind(format!("lease {id:x} has a different TTL on the source"));
                }
            }
            Reply::Leases(ids) => self.handle_lease_list(ids),
            Reply::Auth(state) => self.handle_auth(state),
            Reply::Hash(hash) => {
                self.scheduler.end(now_ms, CostlyRead::Hash);
                self.maintenance.comparison.handle_reply(now_ms, hash);
            }
        }
    }

    /// Stores the record, before all other actions, if it has changed. A change of only `complete_unix_ms` is stored once in
    /// [`STORE_INTERVAL_MS`].
    fn store_when_due(&mut self) {
        let (stored, stored_ms) = &self.stored;
        let complete_unix_ms = self.record.complete_unix_ms;
        let is_time_due = self.now.ms >= *stored_ms + STORE_INTERVAL_MS
            && stored.complete_unix_ms != complete_unix_ms;
        let with_new_time = || Record {
            complete_unix_ms,
            ..stored.clone()
        };
        if is_time_due || self.record != with_new_time() {
            self.stored = (self.record.clone(), self.now.ms);
            self.actions.insert(0, Action::Store(self.record.clone()));
        }
    }
}
