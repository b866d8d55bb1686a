//! The limits of one member, which its threads share.
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use quorate_core::Request;
use quorate_insight::limits::{GUARD_RULE, Limited};
use quorate_insight::space::Node;

use crate::branches::{is_likely, visit_branch};
use crate::decision::KeyRates;
use crate::guard::{Guard, GuardMode};
use crate::ledger::{Ledger, PutContext};
use crate::rules::Rules;
use crate::ticket::Ticket;
use crate::warnings::WARNINGS_MAX;
use crate::{Notice, RuleFigures, Stores};

/// Reason why a write is not admitted.
#[derive(Debug, PartialEq, Eq)]
pub enum Denial {
    /// It is refused with this text.
    Refused(String),
    /// The guard is about to decide, or the usage is about to be counted anew. Ask again in a moment.
    Undecided,
}

/// Decides about the writes that one member receives.
pub struct Limiter {
    guard: Guard,
    /// True while the ledger has a rule that refuses writes.
    has_rules: AtomicBool,
    /// Asks for a call of [`Self::maintain`].
    wake: Box<dyn Fn() + Send + Sync>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    ledger: Ledger,
    key_rates: KeyRates,
    /// Number of refused writes, by the name of the rule.
    refused: BTreeMap<String, u64>,
}

impl Limiter {
    /// Creates a limiter without rules. `wake` asks for a call of [`Self::maintain`], and must not block.
    pub fn new(mode: GuardMode, wake: impl Fn() + Send + Sync + 'static) -> Self {
        Self {
            guard: Guard::new(mode),
            has_rules: AtomicBool::new(false),
            wake: Box::new(wake),
            state: Mutex::default(),
        }
    }

    /// Returns false if it need not be told of writes.
    pub fn is_active(&self) -> bool {
        self.guard.mode == GuardMode::Enforce || self.has_rules.load(Ordering::Relaxed)
    }

    /// Admits or refuses a write: first by the quota guard, then by the rules. A transaction must pass with each of its
    /// branches. The returned ticket counts the write as pending until it is dropped.
    ///
    /// A caller for whom `is_permitted` returns false is admitted, so that it learns nothing about the limits. Its write fails when
    /// it is applied.
    ///
    /// # Errors
    /// The write must not be proposed. It is [`Denial::Undecided`] only if it `may_wait`.
    pub fn admit(
        &self,
        now_ms: u64,
        stores: Stores<'_>,
        request: &Request,
        may_wait: bool,
        is_permitted: impl FnOnce() -> bool,
    ) -> Result<Ticket, Denial> {
        if !is_permitted() {
            return Ok(Ticket::default());
        }
        let mut ticket = self.guard.admit(stores, request, may_wait, &self.wake)?;
        if !self.has_rules.load(Ordering::Relaxed) {
            return Ok(ticket);
        }
        let mut state = self.state.lock();
        let mut admit_branch = |succeeds| {
            let admitted = state.admit(now_ms, stores, request, succeeds, may_wait);
            if matches!(admitted, Err(Denial::Undecided)) {
                (self.wake)();
            }
            admitted
        };
        let mut success_ticket = admit_branch(true)?;
        if matches!(request, Request::Txn(_)) {
            // Only one branch runs, so the puts of the first must not count against the second.
            let failure_ticket = success_ticket.without(|| admit_branch(false))?;
            ticket.merge(failure_ticket);
        }
        success_ticket.merge(ticket);
        Ok(success_ticket)
    }

    /// Counts the usage under new rules, and then switches to them. It must not run at the same time as [`Self::maintain`].
    pub fn set_rules(&self, stores: Stores<'_>, rules: Rules) {
        let has_rules = rules.all().iter().any(|rule| !rule.only_warns);
        let known = self.state.lock().ledger.known_children();
        let mut ledger = Ledger::walk(rules, &known, stores);
        let mut state = self.state.lock();
        ledger.inherit(&state.ledger);
        // The old ledger is freed after the lock is released.
        std::mem::swap(&mut state.ledger, &mut ledger);
        self.has_rules.store(has_rules, Ordering::Relaxed);
    }

    /// Brings the counts and the guard up to date, and returns the notices for the log. Call it often while the store
    /// changes.
    pub fn maintain(&self, now_ms: u64, stores: Stores<'_>) -> Vec<Notice> {
        let mut notices = self.guard.maintain(now_ms, stores);
        self.update_counts(stores);
        notices.extend(self.state.lock().ledger.take_notices(now_ms));
        notices
    }

    /// Brings the counts up to date, and judges nothing.
    pub fn update_counts(&self, stores: Stores<'_>) {
        while !self.state.lock().ledger.catch_up(&stores.handles.reader) {}
        // After a compaction, a snapshot or skipped events, the usage is counted anew by setting the same rules again.
        if self.state.lock().ledger.needs_walk(stores) {
            let rules = self.state.lock().ledger.rules.clone();
            self.set_rules(stores, rules);
        }
    }

    /// Returns the prefixes with limits that overlap a prefix: those that the guard names, and then those of the file, the fullest first.
    pub fn report(&self, now_ms: u64, stores: Stores<'_>, prefix: &[u8]) -> Vec<Limited> {
        let mut rows = self.guard.rows(prefix);
        let ledger = &mut self.state.lock().ledger;
        while !ledger.catch_up(&stores.handles.reader) {}
        rows.extend(ledger.rows(now_ms, prefix));
        rows
    }

    /// Returns the warnings about the rules in use, including those that match no key.
    pub fn warnings(&self) -> Vec<String> {
        let state = self.state.lock();
        let accounts = state.ledger.accounts.iter();
        let with_keys = accounts.filter(|account| account.used.keys > 0);
        let used_rules = BTreeSet::from_iter(with_keys.map(|account| account.rule));
        let rules = state.ledger.rules.clone();
        drop(state);
        let mut warnings = Vec::new();
        for (index, rule) in rules.all().iter().enumerate() {
            if !used_rules.contains(&index) && warnings.len() < WARNINGS_MAX {
                warnings.push(format!("{} matches no key", rule.name));
            }
        }
        warnings.extend(rules.warnings());
        warnings
    }

    /// Returns the prefixes that the guard would name. `root` has the sizes of all keys.
    pub fn predict(&self, stores: Stores<'_>, root: &Node) -> Vec<Limited> {
        self.guard.predict(stores, root)
    }

    /// Returns the figures of the file's rules by their names, and those of the guard.
    pub fn figures(&self, now_ms: u64) -> BTreeMap<String, RuleFigures> {
        let state = self.state.lock();
        let mut by_rule = BTreeMap::new();
        state.ledger.add_figures(now_ms, &mut by_rule);
        for (name, figures) in &mut by_rule {
            figures.refused = state.refused.get(name).copied().unwrap_or(0);
        }
        if let Some(figures) = self.guard.figures() {
            by_rule.insert(GUARD_RULE.to_owned(), figures);
        }
        by_rule
    }
}

impl State {
    /// Checks the puts of one branch of a request against the rules: the success branch if `succeeds`. Counts a refusal.
    /// A write that `may_wait` is not refused by counts that need a walk, now or after a running compaction.
    fn admit(
        &mut self,
        now_ms: u64,
        stores: Stores<'_>,
        request: &Request,
        succeeds: bool,
        may_wait: bool,
    ) -> Result<Ticket, Denial> {
        let mut ticket = Ticket::default();
        let reader = &stores.handles.reader;
        let mut context = PutContext {
            now_ms,
            stores,
            is_likely: &|| is_likely(request, succeeds, reader),
            key_rates: &mut self.key_rates,
        };
        let admit = |put: &_| self.ledger.admit(put, &mut ticket, &mut context);
        if let Err(account_index) = visit_branch(request, succeeds, admit) {
            let is_compacting = reader.finished_compact_revision() < reader.compact_revision();
            if may_wait && (is_compacting || self.ledger.needs_walk(stores)) {
                return Err(Denial::Undecided);
            }
            let limited = self
                .ledger
                .describe(&self.ledger.accounts[account_index], now_ms);
            let text = limited.refusal();
            *self.refused.entry(limited.rule).or_default() += 1;
            return Err(Denial::Refused(text));
        }
        Ok(ticket)
    }
}
