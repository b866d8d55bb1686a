//! The limits of one member, which its threads share.
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;
use quorate_core::Request;
use quorate_insight::limits::{Amounts, LAST_STEP_RULE, Limited};

use crate::branches::{is_likely, put_bytes, visit_branch};
use crate::decision::{KeyRates, TINY_BYTES};
use crate::guard::{Guard, GuardMode, Verdict};
use crate::last_step::LastStep;
use crate::ledger::{Ledger, PutContext};
use crate::rules::Rules;
use crate::ticket::{Pending, Ticket};
use crate::usage::{LAST_PERCENT, RELEASE_PERCENT, Usage};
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
    /// Time at which a write last read the size in use. If the guard only warns, tiny ones do that once in a millisecond.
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
    last_step: LastStep,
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

    /// Returns true if it refuses the writes that do not fit into the quota, so that they need not raise the alarm.
    pub fn is_enforcing(&self) -> bool {
        self.mode == GuardMode::Enforce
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
        let bytes = put_bytes(request, &stores.handles.reader);
        let (mut ticket, mut last) = (Ticket::default(), None);
        if let Some(usage) = self.expected_usage(now_ms, stores, bytes) {
            let is_due = usage.bytes >= self.due_bytes.load(Ordering::Acquire);
            if is_due {
                (self.wake)();
            }
            if self.is_enforcing() && bytes > TINY_BYTES {
                if is_due && may_wait && usage.has_reached(RELEASE_PERCENT) {
                    return Err(Denial::Undecided);
                }
                ticket.add(
                    &self.pending,
                    Amounts {
                        live_bytes: bytes,
                        ..Amounts::default()
                    },
                );
            }
            last = Some(usage.plus(bytes))
                .filter(|after| self.is_enforcing() && after.has_reached(LAST_PERCENT));
        }
        if !(last.is_some() || self.has_rules.load(Ordering::Relaxed)) || !is_permitted() {
            return Ok(ticket);
        }
        let mut state = self.state.lock();
        let mut first = state.admit((now_ms, stores), request, true, last)?;
        if matches!(request, Request::Txn(_)) {
            ticket.merge(first.without(|| state.admit((now_ms, stores), request, false, last))?);
        }
        first.merge(ticket);
        Ok(first)
    }

    /// Returns the usage with the writes under way, if the guard needs it for a write of this size.
    fn expected_usage(&self, now_ms: u64, stores: Stores<'_>, bytes: i64) -> Option<Usage> {
        match self.mode {
            GuardMode::Off => return None,
            GuardMode::Warn
                if bytes <= TINY_BYTES && self.told_ms.load(Ordering::Relaxed) == now_ms =>
            {
                return None;
            }
            GuardMode::Warn => self.told_ms.store(now_ms, Ordering::Relaxed),
            GuardMode::Enforce => {}
        }
        Some(stores.usage()?.plus(self.pending.get().live_bytes))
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
            if held::is_cleaned_up(&ledger) {
                guard.clear();
            }
            self.install(HELD, held::without_shrunk(ledger, stores));
        }
        let mut notices = Vec::from_iter(self.run_guard(&mut guard, stores));
        let mut state = self.state.lock();
        if stores
            .usage()
            .is_some_and(|usage| state.last_step.observe(usage))
        {
            notices.push(Notice::LastStep);
        }
        notices.extend(state.held.take_notices(now_ms));
        notices.extend(state.file.take_notices(now_ms));
        notices
    }

    fn run_guard(&self, guard: &mut Guard, stores: Stores<'_>) -> Option<Notice> {
        let usage = stores.usage().filter(|_| self.mode != GuardMode::Off)?;
        let mut notice = None;
        match guard.examine(&stores.handles.reader, usage) {
            Verdict::Wait => {}
            Verdict::Hold(culprit) => {
                let rules = self.state.lock().held.rules.clone();
                if let Some(ledger) =
                    held::with_culprit(&rules, culprit, !self.is_enforcing(), stores)
                {
                    self.install(HELD, ledger);
                }
            }
            Verdict::NoCulprit => notice = Some(Notice::NoCulprit),
            Verdict::Release => {
                if held::is_cleaned_up(&self.state.lock().held) {
                    guard.clear();
                }
                self.install(HELD, Ledger::default());
                notice = Some(Notice::Released);
            }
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

    /// Returns the figures of the file's rules by their names, and those of the guard if it holds a prefix or has refused a write.
    pub fn figures(&self, now_ms: u64) -> BTreeMap<String, RuleFigures> {
        let (state, mut all) = (self.state.lock(), BTreeMap::new());
        state.file.add_figures(now_ms, &mut all);
        state.held.add_figures(now_ms, &mut all);
        for (name, own) in &mut all {
            own.refused = state.refused.get(name).copied().unwrap_or(0);
        }
        all.extend(
            state
                .last_step
                .figures()
                .map(|own| (LAST_STEP_RULE.to_owned(), own)),
        );
        all
    }
}

impl State {
    /// Decides about one branch. `last` has the usage after it, if that calls for the last step.
    fn admit(
        &mut self,
        (now_ms, stores): (u64, Stores<'_>),
        request: &Request,
        succeeds: bool,
        last: Option<Usage>,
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
        if let Some(usage) = last {
            self.last_step
                .admit(request, succeeds, usage, &mut context)
                .map_err(Denial::Refused)?;
        }
        Ok(ticket)
    }
}
