//! The reports of a ledger: for the log, `du` and the metrics.
use std::cmp::Reverse;
use std::collections::BTreeMap;

use quorate_insight::limits::{Amounts, Limited, Resource};

use crate::ledger::{Account, Ledger};

/// Least time between two notices about one prefix in milliseconds, and the most notices of one round.
const NOTICE_INTERVAL_MS: u64 = 600_000;
const NOTICES_MAX: usize = 3;
/// Most prefixes in a report.
const ROWS_MAX: usize = 200;

/// News for the log.
#[derive(Debug)]
pub enum Notice {
    /// A prefix is at a limit, or the guard has named it.
    Reached(Limited),
    /// The database is near its quota, and no prefix stands out.
    NoDominantPrefix,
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
    /// The first of these, escaped.
    pub prefix: Option<String>,
    /// Number of the writes that it has refused.
    pub refused: u64,
}

impl Ledger {
    /// Returns the report rows of up to `ROWS_MAX` prefixes that overlap `prefix`: those at a limit first, then the
    /// fullest. Accounts of a rule with a `*` are left out while they are empty.
    pub(crate) fn rows(&self, now_ms: u64, prefix: &[u8]) -> Vec<Limited> {
        let is_listed = |account: &&Account| {
            let rule = self.rule_of(account);
            let is_unused_wildcard = !rule.tails.is_empty() && account.used == Amounts::default();
            let account_prefix = account.child.as_ref().unwrap_or(&rule.head);
            let overlaps = account_prefix.starts_with(prefix) || prefix.starts_with(account_prefix);
            overlaps && !is_unused_wildcard
        };
        let mut accounts = Vec::from_iter(self.accounts.iter().filter(is_listed));
        accounts.sort_by_cached_key(|account| {
            let is_at_limit = self.reached(account, now_ms).is_some();
            let per_mille = account.used.per_mille_of(self.rule_of(account).limits);
            Reverse((is_at_limit, per_mille))
        });
        let fullest = accounts.into_iter().take(ROWS_MAX);
        fullest
            .map(|account| self.describe(account, now_ms))
            .collect()
    }

    /// Adds the metrics of each rule to `by_rule`, under its name: its limits, the highest usage among its prefixes,
    /// and how many of them are at a limit.
    pub(crate) fn add_figures(&self, now_ms: u64, by_rule: &mut BTreeMap<String, RuleFigures>) {
        for rule in self.rules.all() {
            by_rule.entry(rule.name.clone()).or_default().is_enforced = !rule.only_warns;
        }
        for account in &self.accounts {
            let rule = self.rule_of(account);
            let Some(figures) = by_rule.get_mut(&rule.name) else {
                continue;
            };
            let highest_usage = |resource| figures.used.of(resource).max(account.used.of(resource));
            figures.used = Amounts::from(Resource::ALL.map(highest_usage));
            figures.limits = rule.limits;
            if self.reached(account, now_ms).is_some() {
                figures.reached += 1;
                figures
                    .prefix
                    .get_or_insert_with(|| self.describe(account, now_ms).prefix);
            }
        }
    }

    /// Returns notices about a few prefixes that are at a limit, and that the log has not named lately.
    pub(crate) fn take_notices(&mut self, now_ms: u64) -> Vec<Notice> {
        let mut notices = Vec::new();
        for index in 0..self.accounts.len() {
            let account = &self.accounts[index];
            let logged_ms = account.activity.logged_ms;
            let was_logged_lately =
                logged_ms.is_some_and(|logged_ms| now_ms < logged_ms + NOTICE_INTERVAL_MS);
            if !was_logged_lately
                && notices.len() < NOTICES_MAX
                && self.reached(account, now_ms).is_some()
            {
                notices.push(Notice::Reached(self.describe(account, now_ms)));
                self.accounts[index].activity.logged_ms = Some(now_ms);
            }
        }
        notices
    }
}
