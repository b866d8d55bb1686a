//! The rules that the guard makes for the prefixes that it holds.
use quorate_insight::limits::{Amounts, GUARD_RULE, Resource};

use crate::Stores;
use crate::guard::share;
use crate::ledger::Ledger;
use crate::rules::{Rule, Rules};

/// Percentage of the quota by which the history of a held prefix may still grow.
const HISTORY_PERCENT: u64 = 1;
/// Most prefixes that the guard holds.
const HELD_MAX: usize = 64;

/// Gives a further prefix its present size as its limits: all of them if its live bytes have grown, and else that of its history.
/// Returns `None` if that changes nothing.
pub(crate) fn with_prefix(
    mut held: Vec<Rule>,
    (head, resource): (Vec<u8>, Resource),
    only_warns: bool,
    stores: Stores<'_>,
) -> Option<Ledger> {
    let ((_, quota_bytes), is_live) = (stores.usage()?, resource == Resource::LiveBytes);
    let is_as_strict = |rule: &Rule| rule.limits.live_bytes > 0 || !is_live;
    if held
        .iter()
        .any(|rule| head.starts_with(&rule.head) && is_as_strict(rule))
        || held.len() >= HELD_MAX
    {
        return None;
    }
    held.retain(|rule| !rule.head.starts_with(&head) || rule.limits.live_bytes > 0 && !is_live);
    let at = held.len();
    held.push(Rule {
        name: GUARD_RULE.to_owned(),
        head,
        only_warns,
        ..Rule::default()
    });
    let mut ledger = Ledger::walk(Rules::of(held), &[], stores);
    let used = ledger.accounts[at].used;
    let limits = Amounts {
        live_bytes: used.live_bytes.max(1) * i64::from(is_live),
        keys: used.keys.max(1) * i64::from(is_live),
        history_bytes: used.history_bytes + share(quota_bytes, HISTORY_PERCENT).cast_signed(),
    };
    ledger.rules.set_limits(at, limits);
    Some(ledger)
}

/// Releases the prefixes that are held only for a history of which a compaction has freed half.
pub(crate) fn without_compacted(held: Ledger, stores: Stores<'_>) -> Ledger {
    let rules = held.rules.all().iter().zip(&held.accounts);
    let kept = rules.filter(|(rule, account)| {
        rule.limits.live_bytes > 0 || 2 * account.used.history_bytes > rule.limits.history_bytes
    });
    match Vec::from_iter(kept.map(|(rule, _)| rule.clone())) {
        kept if kept.len() == held.accounts.len() => held,
        kept => Ledger::walk(Rules::of(kept), &[], stores),
    }
}
