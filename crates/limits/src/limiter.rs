//! The limits of one member, which its threads share.
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;
use quorate_core::Request;
use quorate_insight::limits::{Amounts, Limited};

use crate::branches::{is_likely, put_bytes, visit_branch};
use crate::decision::{KeyRates, TINY_BYTES};
use crate::guard::{Guard, GuardMode, RELEASE_PERCENT, Verdict};
use crate::ledger::{Ledger, PutContext};
use crate::rules::Rules;
use crate::ticket::{Pending, Ticket};
use crate::{Notice, RuleFigures, Stores, held};

/// Reason why a write is not admitted.
#[derive(Debug, PartialEq, Eq)]
pub enum Denial {
    /// It is refused with this text.
    Refused(String),
    /// The guard is about to decide. Ask again in a moment.
    Undecided,
}

/// Decides about the writes that one member receives.
pub struct Limiter {
    mode: GuardMode,
    /// True while a ledger has a rule that refuses writes.
    has_rules: AtomicBool,
    /// Size in use of the next look of the guard; 0 before its first.
    due_bytes: AtomicU64,
    /// Time at which a write last read the size in use. Tiny ones do that only once in a millisecond.
    told_ms: AtomicU64,
    /// All admitted writes that are not tiny, while the guard enforces.
    pending: Arc<Pending>,
    /// Asks for a call of [`Self::maintain`].
    wake: Box<dyn Fn() + Send + Sync>,
    /// Held during [`Self::maintain`], which takes `state` only for moments.
    guard: Mutex<Guard>,
    state: Mutex<State>,
}

/// Picks one of the two ledgers.
type Which = fn(&mut State) -> &mut Ledger;
const FILE: Which = |state| &mut state.file;
const HELD: Which = |state| &mut state.held;

#[derive(Default)]
struct State {
    /// The prefixes of the file's rules.
    file: Ledger,
    /// The prefixes that the guard has named.
    held: Ledger,
    key_rates: KeyRates,
    /// Number of refused writes, by the name of the rule.
    refused: BTreeMap<String, u64>,
}

impl Limiter {
    /// Creates a limiter without rules. `wake` asks for a call of [`Self::maintain`], and must not block.
    pub fn new(mode: GuardMode, wake: impl Fn() + Send + Sync + 'static) -> Self {
        Self {
            mode,
            has_rules: AtomicBool::new(false),
            due_bytes: AtomicU64::new(0),
            told_ms: AtomicU64::new(0),
            pending: Arc::default(),
            wake: Box::new(wake),
            guard: Mutex::default(),
            state: Mutex::default(),
        }
    }

    /// Returns false if it need not be told of writes.
    pub fn is_active(&self) -> bool {
        self.mode != GuardMode::Off || self.has_rules.load(Ordering::Relaxed)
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
        if self.tell_guard((now_ms, stores), request, &mut ticket) && may_wait {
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

    /// Wakes the guard if the writes under way reach its next look. Returns true if this one must wait for that.
    fn tell_guard(
        &self,
        (now_ms, stores): (u64, Stores<'_>),
        request: &Request,
        ticket: &mut Ticket,
    ) -> bool {
        let live_bytes = put_bytes(request);
        let is_tiny = live_bytes <= TINY_BYTES;
        if self.mode == GuardMode::Off || is_tiny && self.told_ms.load(Ordering::Relaxed) == now_ms
        {
            return false;
        }
        self.told_ms.store(now_ms, Ordering::Relaxed);
        let Some(usage) = stores.usage() else {
            return false;
        };
        let expected = usage.plus(self.pending.get().live_bytes);
        let is_due = expected.bytes >= self.due_bytes.load(Ordering::Acquire);
        if is_due {
            (self.wake)();
        }
        if is_tiny || self.mode != GuardMode::Enforce {
            return false;
        }
        ticket.add(
            &self.pending,
            Amounts {
                live_bytes,
                ..Amounts::default()
            },
        );
        is_due && expected.has_reached(RELEASE_PERCENT)
    }

    /// Counts the prefixes of other rules, and then uses them.
    pub fn set_rules(&self, stores: Stores<'_>, rules: Rules) {
        let _turn = self.guard.lock();
        let known = self.state.lock().file.known_children();
        self.install(FILE, Ledger::walk(rules, &known, stores));
    }

    fn install(&self, which: Which, mut ledger: Ledger) {
        let mut state = self.state.lock();
        ledger.inherit(which(&mut state));
        let old = std::mem::replace(which(&mut state), ledger);
        let mut rules = state.file.rules.all().iter().chain(state.held.rules.all());
        self.has_rules
            .store(rules.any(|rule| !rule.only_warns), Ordering::Relaxed);
        drop(state);
        drop(old);
    }

    /// Brings the counts up to date, and lets the guard look. It may walk the index. Call it often while the store changes.
    pub fn maintain(&self, now_ms: u64, stores: Stores<'_>) -> Vec<Notice> {
        let mut guard = self.guard.lock();
        if let Some(ledger) = self.recount(FILE, stores) {
            self.install(FILE, ledger);
        }
        if let Some(ledger) = self.recount(HELD, stores) {
            let fewer = held::without_halved(&ledger, stores).inspect(|_| guard.note_release());
            self.install(HELD, fewer.unwrap_or(ledger));
        }
        let mut notices = Vec::from_iter(self.run_guard(&mut guard, stores));
        let mut state = self.state.lock();
        notices.extend(state.held.take_notices(now_ms));
        notices.extend(state.file.take_notices(now_ms));
        notices
    }

    fn run_guard(&self, guard: &mut Guard, stores: Stores<'_>) -> Option<Notice> {
        let usage = stores.usage().filter(|_| self.mode != GuardMode::Off)?;
        let (ledger, notice) = match guard.examine(&stores.handles.reader, usage, self.mode) {
            Verdict::Wait => (None, None),
            Verdict::Hold(culprit) => {
                let (rules, only_warns) = (
                    self.state.lock().held.rules.clone(),
                    self.mode != GuardMode::Enforce,
                );
                (
                    held::with_culprit(&rules, culprit, only_warns, stores),
                    None,
                )
            }
            Verdict::NoCulprit => (None, Some(Notice::NoCulprit)),
            Verdict::Release => (Some(Ledger::default()), Some(Notice::Released)),
        };
        if let Some(ledger) = ledger {
            self.install(HELD, ledger);
        }
        self.due_bytes
            .store(guard.due_bytes(usage), Ordering::Release);
        notice
    }

    /// Counts the new events of a ledger. Returns one in its place if events do not suffice.
    fn recount(&self, which: Which, stores: Stores<'_>) -> Option<Ledger> {
        while !which(&mut self.state.lock()).catch_up(&stores.handles.reader) {}
        let mut state = self.state.lock();
        let ledger = Some(which(&mut state)).filter(|ledger| ledger.needs_walk(stores))?;
        let (rules, known) = (ledger.rules.clone(), ledger.known_children());
        drop(state);
        Some(Ledger::walk(rules, &known, stores))
    }

    /// Returns the prefixes with limits that overlap a prefix: those of the guard, and then those of the file, the fullest first.
    pub fn report(&self, now_ms: u64, stores: Stores<'_>, prefix: &[u8]) -> Vec<Limited> {
        let rows = |which: Which| {
            let mut state = self.state.lock();
            let ledger = which(&mut state);
            while !ledger.catch_up(&stores.handles.reader) {}
            ledger.rows(now_ms, prefix)
        };
        [HELD, FILE].into_iter().flat_map(rows).collect()
    }

    /// Returns the figures of the file's rules by their names, and those of the guard while it holds a prefix.
    pub fn figures(&self, now_ms: u64) -> BTreeMap<String, RuleFigures> {
        let (state, mut all) = (self.state.lock(), BTreeMap::new());
        state.file.add_figures(now_ms, &mut all);
        state.held.add_figures(now_ms, &mut all);
        for (name, own) in &mut all {
            own.refused = state.refused.get(name).copied().unwrap_or(0);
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
        let mut context = PutContext {
            now_ms,
            stores,
            is_likely: &|| is_likely(request, succeeds, reader),
            key_rates: &mut self.key_rates,
        };
        let ledgers = [&mut self.file, &mut self.held].into_iter();
        for ledger in ledgers.filter(|ledger| !ledger.accounts.is_empty()) {
            let admit = |put: &_| ledger.admit(put, &mut ticket, &mut context);
            if let Err(at) = visit_branch(request, succeeds, admit) {
                let limited = ledger.describe(&ledger.accounts[at], now_ms);
                let text = limited.refusal();
                *self.refused.entry(limited.rule).or_default() += 1;
                return Err(Denial::Refused(text));
            }
        }
        Ok(ticket)
    }
}
