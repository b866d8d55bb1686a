//! The quota guard. Its decisions depend only on the present contents of the database.
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;
use quorate_core::Request;
use quorate_insight::limits::{Amounts, GUARD_PERCENT, Limited, Resource};
use quorate_insight::space::Node;
use quorate_proto::etcdserverpb::PutRequest;

use crate::branches::{current_state, put_bytes, visit_branch};
use crate::decision::Put;
use crate::dominant::Dominant;
use crate::ticket::{Pending, Ticket};
use crate::{Denial, Notice, RuleFigures, Stores};

/// Percentage of the quota up to which keys of the dominant prefix can be updated. Kubernetes updates an object to delete it.
const UPDATE_PERCENT: u64 = 95;
/// The index is scanned again when the size in use has changed by the quota, divided by this number.
const RESCAN_DIVISOR: u64 = 200;
/// Time after which any write leads to a new scan, in milliseconds.
const RESCAN_MS: u64 = 10_000;

/// Value of `--quota-guard`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GuardMode {
    /// It does nothing.
    Off,
    /// It names the dominant prefix.
    Warn,
    /// It also blocks writes to that prefix.
    Enforce,
}

pub(crate) struct Guard {
    pub(crate) mode: GuardMode,
    /// `None` unless the database is near its quota.
    scan: Mutex<Option<Arc<Scan>>>,
    /// True if a write has asked for a scan.
    is_wanted: AtomicBool,
    /// The admitted puts that are not applied yet.
    pending: Arc<Pending>,
    refused: AtomicU64,
}

/// The cached result of a scan of the index, with the state of the store at that time.
struct Scan {
    dominant: Vec<Dominant>,
    time_ms: u64,
    revision: i64,
    used_bytes: u64,
    index_state: (u64, i64),
}

impl GuardMode {
    /// Returns it as the flag has it.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Off => "off",
            Self::Warn => "warn",
            Self::Enforce => "enforce",
        }
    }
}

impl Guard {
    pub(crate) fn new(mode: GuardMode) -> Self {
        Self {
            mode,
            scan: Mutex::default(),
            is_wanted: false.into(),
            pending: Arc::default(),
            refused: 0.into(),
        }
    }

    /// Refuses a request if the database is near its quota, and either branch has a put to a dominant prefix, which is
    /// one with more than a third of the database. Otherwise returns the ticket that counts its puts as pending.
    ///
    /// Renewals of Kubernetes leases always pass, and updates that grow little pass up to `UPDATE_PERCENT`. Before the
    /// first scan for dominant prefixes, a request that `may_wait` is `Undecided`, and any other passes. `wake` asks
    /// for a call of [`Self::maintain`], which scans.
    pub(crate) fn admit(
        &self,
        stores: Stores<'_>,
        request: &Request,
        may_wait: bool,
        wake: &dyn Fn(),
    ) -> Result<Ticket, Denial> {
        let mut ticket = Ticket::default();
        let reader = &stores.handles.reader;
        if self.mode != GuardMode::Enforce {
            return Ok(ticket);
        }
        let live_bytes = put_bytes(request, reader);
        let pending_bytes = self.pending.get().live_bytes;
        if live_bytes > 0
            && stores.reaches(GUARD_PERCENT, pending_bytes)
            && let Some(scan) = self.request_scan(stores, may_wait, wake)?
        {
            let allows_updates = !stores.reaches(UPDATE_PERCENT, pending_bytes + live_bytes);
            let check_put = |request: &PutRequest| {
                let Some(dominant) = scan
                    .dominant
                    .iter()
                    .find(|dominant| dominant.contains(&request.key))
                else {
                    return Ok(());
                };
                let put = Put::new(request, current_state(request, reader));
                if put.is_lease() || (allows_updates && put.is_plain_update()) {
                    return Ok(());
                }
                self.refused.fetch_add(1, Ordering::Relaxed);
                Err(Denial::Refused(self.describe(dominant, true).refusal()))
            };
            for succeeds in [true, false] {
                visit_branch(request, succeeds, check_put)?;
            }
        }
        ticket.add(
            &self.pending,
            Amounts {
                live_bytes,
                ..Amounts::default()
            },
        );
        Ok(ticket)
    }

    /// Returns the last scan, and asks for a new one through `wake` if it is missing or outdated. An outdated scan is
    /// still used. Without any, returns `Undecided` if the write `may_wait`, and otherwise `None`.
    fn request_scan(
        &self,
        stores: Stores<'_>,
        may_wait: bool,
        wake: &dyn Fn(),
    ) -> Result<Option<Arc<Scan>>, Denial> {
        let scan = self.scan.lock().clone();
        self.is_wanted.store(true, Ordering::Release);
        if !scan.as_ref().is_some_and(|scan| scan.is_current(stores)) {
            wake();
        }
        if scan.is_none() && may_wait {
            Err(Denial::Undecided)
        } else {
            Ok(scan)
        }
    }

    /// Scans the index while the database is near its quota and the last scan is outdated. Returns notices if the dominant
    /// prefixes have changed, or if the database has free space again.
    pub(crate) fn maintain(&self, time_ms: u64, stores: Stores<'_>) -> Vec<Notice> {
        let was_requested = self.is_wanted.swap(false, Ordering::AcqRel);
        let is_near = was_requested || stores.reaches(GUARD_PERCENT, self.pending.get().live_bytes);
        if !is_near || self.mode == GuardMode::Off {
            let was_near = self.scan.lock().take().is_some();
            return if was_near {
                vec![Notice::Released]
            } else {
                Vec::new()
            };
        }
        let old = self.scan.lock().clone();
        let revision = stores.handles.reader.current_revision();
        // The last scan is kept if the size has changed little, and it is either recent or no write has followed it.
        if let Some(old) = &old
            && old.is_current(stores)
            && (old.revision == revision || time_ms < old.time_ms + RESCAN_MS)
        {
            return Vec::new();
        }
        let new = Arc::new(Scan {
            time_ms,
            revision,
            used_bytes: stores.used_bytes(),
            index_state: stores.index_state(),
            dominant: Dominant::scan(stores),
        });
        *self.scan.lock() = Some(new.clone());
        match old {
            Some(old) if old.prefixes().eq(new.prefixes()) => Vec::new(),
            _ if new.dominant.is_empty() => vec![Notice::NoDominantPrefix],
            _ => self.rows(&[]).into_iter().map(Notice::Reached).collect(),
        }
    }

    /// Returns the dominant prefixes that overlap `prefix`, while the database is near its quota.
    pub(crate) fn rows(&self, prefix: &[u8]) -> Vec<Limited> {
        let scan = self.scan.lock().clone();
        let all = scan.iter().flat_map(|scan| &scan.dominant);
        all.filter(|dominant| dominant.prefix.starts_with(prefix) || dominant.contains(prefix))
            .map(|dominant| self.describe(dominant, true))
            .collect()
    }

    /// Returns the dominant prefixes in the size tree of all keys, even if the database is not near its quota. Returns none if
    /// the guard is off or there is no quota.
    pub(crate) fn predict(&self, stores: Stores<'_>, root: &Node) -> Vec<Limited> {
        let prefixes = Dominant::find(root, stores);
        let is_near = stores.reaches(GUARD_PERCENT, 0);
        if stores.quota_bytes().is_none() || self.mode == GuardMode::Off {
            return Vec::new();
        }
        prefixes
            .iter()
            .map(|dominant| self.describe(dominant, is_near))
            .collect()
    }

    /// Returns the guard's figures for the metrics, or `None` if it has no dominant prefix and has refused no write.
    pub(crate) fn figures(&self) -> Option<RuleFigures> {
        let rows = self.rows(&[]);
        let refused = self.refused.load(Ordering::Relaxed);
        (!rows.is_empty() || refused > 0).then(|| RuleFigures {
            is_enforced: self.mode == GuardMode::Enforce,
            reached: rows.len() as u64,
            prefix: rows.first().map(|row| row.prefix.clone()),
            refused,
            ..RuleFigures::default()
        })
    }

    /// Returns the report row of a dominant prefix. If the database `is_near` its quota, the row names the larger of history and
    /// live bytes as the limit that is reached.
    fn describe(&self, dominant: &Dominant, is_near: bool) -> Limited {
        let used = dominant.row.used;
        let larger = if used.history_bytes > used.live_bytes {
            Resource::HistoryBytes
        } else {
            Resource::LiveBytes
        };
        Limited {
            is_enforced: self.mode == GuardMode::Enforce,
            reached: is_near.then_some(larger),
            ..dominant.row.clone()
        }
    }
}

impl Scan {
    /// Returns true if no compaction or snapshot has changed the index since the scan, and the size in use has changed
    /// little.
    fn is_current(&self, stores: Stores<'_>) -> bool {
        let step_bytes = stores.quota_bytes().unwrap_or(0) / RESCAN_DIVISOR;
        self.index_state == stores.index_state()
            && self.used_bytes.abs_diff(stores.used_bytes()) <= step_bytes
    }

    fn prefixes(&self) -> impl Iterator<Item = &Vec<u8>> {
        self.dominant.iter().map(|one| &one.prefix)
    }
}
