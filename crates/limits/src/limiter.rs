//! The limits of one member, which its threads share.
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;
use quorate_core::{Request, StoreHandles};
use quorate_insight::limits::{Amounts, GUARD_RULE, Limited, Resource};
use quorate_proto::etcdserverpb::request_op::Request as Operation;
use quorate_proto::etcdserverpb::{PutRequest, RequestOp, TxnRequest};

use crate::decision::{KeyRates, TINY_BYTES, is_exempt, record_bytes};
use crate::guard::{Guard, GuardMode, Verdict, share};
use crate::ledger::{Ledger, PutContext};
use crate::rules::{Rule, Rules};
use crate::ticket::{Pending, Ticket};

/// Places of the two ledgers: that of the file's rules, and that of the prefixes which the guard holds.
const FILE: usize = 0;
const HELD: usize = 1;
/// Percentage of the quota by which the history of a held prefix may still grow.
const HELD_HISTORY_PERCENT: u64 = 1;
/// Most prefixes that the guard holds.
const HELD_MAX: usize = 64;
/// Least time between two notices about one prefix in milliseconds, and the most notices of one round.
const NOTICE_INTERVAL_MS: u64 = 600_000;
const NOTICES_MAX: usize = 3;
/// Most prefixes in a report.
const ROWS_MAX: usize = 200;

/// The current stores of a member.
#[derive(Clone, Copy)]
pub struct Stores<'a> {
    /// Number of times that they were replaced.
    pub generation: u64,
    /// Their handles.
    pub handles: &'a StoreHandles,
}

/// Reason why a write is not admitted.
#[derive(Debug, PartialEq, Eq)]
pub enum Denial {
    /// It is refused with this text.
    Refused(String),
    /// The guard is about to decide. Ask again in a moment.
    Undecided,
}

/// News for the log.
#[derive(Debug)]
pub enum Notice {
    /// A prefix is at a limit, or the guard has named it.
    Reached(Limited),
    /// The database is near its quota, and no prefix has grown more than the others.
    NoCulprit,
    /// It has room again.
    Released,
}

/// Figures of one rule, for the metrics.
#[derive(Debug, Default)]
pub struct RuleFigures {
    /// False if it only warns.
    pub is_enforced: bool,
    /// Highest usage among its prefixes.
    pub used: Amounts,
    /// Its limits.
    pub limits: Amounts,
    /// Number of its prefixes that are at a limit.
    pub reached: u64,
    /// Number of the writes that it has refused.
    pub refused: u64,
}

/// Decides about the writes that one member receives.
pub struct Limiter {
    mode: GuardMode,
    /// True while a ledger has a rule that refuses writes.
    has_rules: AtomicBool,
    /// Size in use from which writes wait for the guard; 0 before its first look.
    due_bytes: AtomicU64,
    /// All admitted writes that are not tiny, while the guard enforces.
    pending: Arc<Pending>,
    /// Asks for a call of [`Self::maintain`].
    wake: Box<dyn Fn() + Send + Sync>,
    /// Held during [`Self::maintain`], which takes `state` only for moments.
    guard: Mutex<Guard>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    ledgers: [Ledger; 2],
    key_rates: KeyRates,
    /// Number of refused writes, by the name of the rule.
    refused: BTreeMap<String, u64>,
}

impl Stores<'_> {
    /// Returns a value that changes whenever the index has changed without events.
    pub(crate) fn index_state(self) -> (u64, i64) {
        (
            self.generation,
            self.handles.reader.finished_compact_revision(),
        )
    }

    /// Returns the bytes in use and the quota, if there is one.
    fn usage(self) -> Option<(u64, u64)> {
        let quota_bytes = self.handles.quota.limit_bytes()?.unsigned_abs();
        Some((self.handles.backend.sizes().in_use_bytes, quota_bytes))
    }
}

/// Visits the puts of a branch. Those of both branches of a nested transaction count.
fn visit_puts<E>(
    operations: &[RequestOp],
    visit: &mut impl FnMut(&PutRequest) -> Result<(), E>,
) -> Result<(), E> {
    operations
        .iter()
        .try_for_each(|operation| match &operation.request {
            Some(Operation::RequestPut(put)) => visit(put),
            Some(Operation::RequestTxn(txn)) => {
                visit_puts(&txn.success, visit).and_then(|()| visit_puts(&txn.failure, visit))
            }
            _ => Ok(()),
        })
}

/// Visits the puts that a request makes if its compares succeed, or else if they fail.
fn visit_branch<E>(
    request: &Request,
    succeeds: bool,
    mut visit: impl FnMut(&PutRequest) -> Result<(), E>,
) -> Result<(), E> {
    let mut visit = |put: &PutRequest| if is_exempt(put) { Ok(()) } else { visit(put) };
    match request {
        Request::Put(put) if succeeds => visit(put),
        Request::Txn(txn) => visit_puts(
            if succeeds { &txn.success } else { &txn.failure },
            &mut visit,
        ),
        _ => Ok(()),
    }
}

/// Releases the prefixes that are held only for a history of which a compaction has freed half.
fn without_compacted(held: Ledger, stores: Stores<'_>) -> Ledger {
    let rules = held.rules.all().iter().zip(&held.accounts);
    let kept = rules.filter(|(rule, account)| {
        rule.limits.live_bytes > 0 || 2 * account.used.history_bytes > rule.limits.history_bytes
    });
    match Vec::from_iter(kept.map(|(rule, _)| rule.clone())) {
        kept if kept.len() == held.accounts.len() => held,
        kept => Ledger::walk(Rules::of(kept), &[], stores),
    }
}

impl Limiter {
    /// Creates a limiter without rules. `wake` asks for a call of [`Self::maintain`], and must not block.
    pub fn new(mode: GuardMode, wake: impl Fn() + Send + Sync + 'static) -> Self {
        Self {
            mode,
            has_rules: AtomicBool::new(false),
            due_bytes: AtomicU64::new(0),
            pending: Arc::default(),
            wake: Box::new(wake),
            guard: Mutex::default(),
            state: Mutex::default(),
        }
    }

    /// Returns false if it admits all writes, so that it need not be asked.
    pub fn is_active(&self) -> bool {
        self.mode == GuardMode::Enforce || self.has_rules.load(Ordering::Relaxed)
    }

    /// Decides about a write, which must pass with each of its branches. A caller for whom `is_permitted` returns false is admitted,
    /// and so learns nothing: that write fails when it is applied.
    ///
    /// # Errors
    /// The write must not be proposed. It is [`Denial::Undecided`] only if it `may_wait`.
    pub fn admit(
        &self,
        (now_ms, stores): (u64, Stores<'_>),
        request: &Request,
        may_wait: bool,
        is_permitted: impl FnOnce() -> bool,
    ) -> Result<Ticket, Denial> {
        let mut ticket = Ticket::default();
        let must_wait =
            self.mode == GuardMode::Enforce && !self.passes_guard(stores, request, &mut ticket);
        if must_wait && may_wait {
            return Err(Denial::Undecided);
        }
        if !self.has_rules.load(Ordering::Relaxed) || !is_permitted() {
            return Ok(ticket);
        }
        let mut state = self.state.lock();
        let mut first = state.admit(now_ms, stores, request, true)?;
        if matches!(request, Request::Txn(_)) {
            ticket.merge(first.without(|| state.admit(now_ms, stores, request, false))?);
        }
        first.merge(ticket);
        Ok(first)
    }

    /// Returns false if the writes under way reach the next look of the guard, and this one is not tiny.
    fn passes_guard(&self, stores: Stores<'_>, request: &Request, ticket: &mut Ticket) -> bool {
        let (due_bytes, mut live_bytes) = (self.due_bytes.load(Ordering::Acquire), 0);
        let Some((used_bytes, _)) = stores.usage() else {
            return true;
        };
        for succeeds in [true, false] {
            let _: Result<(), ()> = visit_branch(request, succeeds, |put| {
                live_bytes += record_bytes(put);
                Ok(())
            });
        }
        let is_due = used_bytes + self.pending.get().live_bytes.unsigned_abs() >= due_bytes;
        if is_due {
            (self.wake)();
        }
        if live_bytes > TINY_BYTES {
            ticket.add(
                &self.pending,
                Amounts {
                    live_bytes,
                    ..Amounts::default()
                },
            );
        }
        !is_due || live_bytes <= TINY_BYTES
    }

    /// Counts the prefixes of other rules, and then uses them.
    pub fn set_rules(&self, stores: Stores<'_>, rules: Rules) {
        let _turn = self.guard.lock();
        let known = self.state.lock().ledgers[FILE].known_children();
        self.install(FILE, Ledger::walk(rules, &known, stores));
    }

    fn install(&self, place: usize, mut ledger: Ledger) {
        let mut state = self.state.lock();
        ledger.inherit(&state.ledgers[place]);
        let old = std::mem::replace(&mut state.ledgers[place], ledger);
        let mut rules = state.ledgers.iter().flat_map(|ledger| ledger.rules.all());
        self.has_rules
            .store(rules.any(|rule| !rule.only_warns), Ordering::Relaxed);
        drop(state);
        drop(old);
    }

    /// Brings the counts up to date, and lets the guard look. It may walk the index. Call it often while the store changes.
    pub fn maintain(&self, now_ms: u64, stores: Stores<'_>) -> Vec<Notice> {
        let (mut guard, mut notices) = (self.guard.lock(), Vec::new());
        if let Some((used_bytes, quota_bytes)) =
            stores.usage().filter(|_| self.mode != GuardMode::Off)
        {
            let held = self.state.lock().ledgers[HELD].rules.all().to_vec();
            let prefixes = Vec::from_iter(held.iter().map(|rule| rule.head.clone()));
            match guard.examine(&stores.handles.reader, used_bytes, quota_bytes, &prefixes) {
                Verdict::Wait => {}
                Verdict::Hold(prefix, resource) => {
                    self.hold(stores, held, (prefix, resource), quota_bytes)
                }
                Verdict::NoCulprit => notices.push(Notice::NoCulprit),
                Verdict::Release => {
                    self.install(HELD, Ledger::default());
                    notices.push(Notice::Released);
                }
            }
            self.due_bytes
                .store(guard.due_bytes(quota_bytes), Ordering::Release);
        }
        for place in [FILE, HELD] {
            while !self.state.lock().ledgers[place].catch_up(&stores.handles.reader) {}
            let state = self.state.lock();
            let ledger = &state.ledgers[place];
            if ledger.needs_walk(stores) {
                let (rules, known) = (ledger.rules.clone(), ledger.known_children());
                drop(state);
                let ledger = Ledger::walk(rules, &known, stores);
                self.install(
                    place,
                    if place == HELD {
                        without_compacted(ledger, stores)
                    } else {
                        ledger
                    },
                );
            }
        }
        notices.extend(self.state.lock().take_notices(now_ms));
        notices
    }

    /// Gives a prefix its present size as its limits: all of them if its live bytes have grown, and else that of its history.
    fn hold(
        &self,
        stores: Stores<'_>,
        mut held: Vec<Rule>,
        (head, resource): (Vec<u8>, Resource),
        quota_bytes: u64,
    ) {
        let is_live = resource == Resource::LiveBytes;
        let is_as_strict = |rule: &Rule| rule.limits.live_bytes > 0 || !is_live;
        if held
            .iter()
            .any(|rule| head.starts_with(&rule.head) && is_as_strict(rule))
            || held.len() >= HELD_MAX
        {
            return;
        }
        held.retain(|rule| !rule.head.starts_with(&head) || rule.limits.live_bytes > 0 && !is_live);
        let (at, only_warns) = (held.len(), self.mode != GuardMode::Enforce);
        held.push(Rule {
            name: GUARD_RULE.to_owned(),
            head,
            only_warns,
            ..Rule::default()
        });
        let mut ledger = Ledger::walk(Rules::of(held), &[], stores);
        let (used, margin) = (
            ledger.accounts[at].used,
            share(quota_bytes, HELD_HISTORY_PERCENT).cast_signed(),
        );
        let limits = Amounts {
            live_bytes: used.live_bytes.max(1) * i64::from(is_live),
            keys: used.keys.max(1) * i64::from(is_live),
            history_bytes: used.history_bytes + margin,
        };
        ledger.rules.set_limits(at, limits);
        self.install(HELD, ledger);
    }

    /// Returns the prefixes with limits that overlap a prefix, the fullest first.
    pub fn report(&self, now_ms: u64, stores: Stores<'_>, prefix: &[u8]) -> Vec<Limited> {
        let (mut state, mut rows) = (self.state.lock(), Vec::new());
        for ledger in state.ledgers.iter_mut().rev() {
            while !ledger.catch_up(&stores.handles.reader) {}
            let mut accounts = Vec::from_iter(ledger.listed(prefix));
            accounts.sort_by_cached_key(|account| {
                let per_mille = account
                    .used
                    .per_mille_of(ledger.rules.all()[account.rule].limits);
                std::cmp::Reverse((ledger.reached(account, now_ms).is_some(), per_mille))
            });
            rows.extend(
                accounts
                    .into_iter()
                    .take(ROWS_MAX)
                    .map(|account| ledger.describe(account, now_ms)),
            );
        }
        rows
    }

    /// Returns the figures of the file's rules by their names, and those of the guard while it holds a prefix.
    pub fn figures(&self, now_ms: u64) -> BTreeMap<String, RuleFigures> {
        let (state, mut all) = (self.state.lock(), BTreeMap::<String, RuleFigures>::new());
        for (place, ledger) in state.ledgers.iter().enumerate() {
            let mut figures = Vec::from_iter(ledger.rules.all().iter().map(|rule| RuleFigures {
                is_enforced: !rule.only_warns,
                limits: if place == FILE {
                    rule.limits
                } else {
                    Amounts::default()
                },
                refused: state.refused.get(&rule.name).copied().unwrap_or(0),
                ..RuleFigures::default()
            }));
            for account in &ledger.accounts {
                let own = &mut figures[account.rule];
                own.used = Amounts::from(
                    Resource::ALL
                        .map(|resource| own.used.of(resource).max(account.used.of(resource))),
                );
                own.reached +=
                    u64::from(place == HELD || ledger.reached(account, now_ms).is_some());
            }
            for (rule, mut own) in ledger.rules.all().iter().zip(figures) {
                own.reached += all.get(&rule.name).map_or(0, |other| other.reached);
                all.insert(rule.name.clone(), own);
            }
        }
        all
    }
}

impl State {
    fn admit(
        &mut self,
        now_ms: u64,
        stores: Stores<'_>,
        request: &Request,
        succeeds: bool,
    ) -> Result<Ticket, Denial> {
        let (mut ticket, reader) = (Ticket::default(), &stores.handles.reader);
        let is_likely = || {
            let Request::Txn(TxnRequest { compare, .. }) = request else {
                return true;
            };
            let compares = TxnRequest {
                compare: compare.clone(),
                ..TxnRequest::default()
            };
            // A compare of a range may take long.
            let is_quick = compare.iter().all(|compare| compare.range_end.is_empty());
            !(is_quick
                && reader
                    .txn_read_only(&compares)
                    .is_ok_and(|result| result.succeeded != succeeds))
        };
        for (place, ledger) in self
            .ledgers
            .iter_mut()
            .enumerate()
            .filter(|(_, ledger)| !ledger.accounts.is_empty())
        {
            let mut context = PutContext {
                now_ms,
                reader,
                quota_has_room: (place == HELD).then(|| !stores.handles.quota.is_nearly_full()),
                is_likely: &is_likely,
                key_rates: &mut self.key_rates,
            };
            if let Err(at) = visit_branch(request, succeeds, |put| {
                ledger.admit(put, &mut ticket, &mut context)
            }) {
                let limited = ledger.describe(&ledger.accounts[at], now_ms);
                let text = limited.refusal();
                *self.refused.entry(limited.rule).or_default() += 1;
                return Err(Denial::Refused(text));
            }
        }
        Ok(ticket)
    }

    fn take_notices(&mut self, now_ms: u64) -> Vec<Notice> {
        let mut notices = Vec::new();
        for (place, ledger) in self.ledgers.iter_mut().enumerate().rev() {
            for at in 0..ledger.accounts.len() {
                let account = &ledger.accounts[at];
                let is_due = account
                    .activity
                    .logged_ms
                    .is_none_or(|ms| now_ms >= ms + NOTICE_INTERVAL_MS);
                if is_due
                    && notices.len() < NOTICES_MAX
                    && (place == HELD || ledger.reached(account, now_ms).is_some())
                {
                    notices.push(Notice::Reached(ledger.describe(account, now_ms)));
                    ledger.accounts[at].activity.logged_ms = Some(now_ms);
                }
            }
        }
        notices
    }
}
