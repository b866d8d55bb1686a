//! The rules that the guard makes for the prefixes that it holds.
use quorate_insight::limits::{Amounts, GUARD_RULE, Resource};

use crate::Stores;
use crate::blame::Culprit;
use crate::ledger::Ledger;
use crate::rules::{Rule, Rules};

/// Percentage of the quota by which a held prefix may still grow in history, and in live bytes if its history has run away.
const MARGIN_PERCENT: u64 = 1;
/// Most prefixes that the guard holds, beside all keys.
const HELD_MAX: usize = 64;

/// Gives a further prefix its present size as its limits. Returns `None` if it is held already.
pub(crate) fn with_culprit(
    held: &Rules,
    culprit: Culprit,
    only_warns: bool,
    stores: Stores<'_>,
) -> Option<Ledger> {
    let is_full = held.all().len() >= HELD_MAX && !culprit.prefix.is_empty();
    if is_full || held.find(&culprit.prefix).is_some() {
        return None;
    }
    let (at, mut rules) = (held.all().len(), held.all().to_vec());
    rules.push(Rule {
        name: GUARD_RULE.to_owned(),
        head: culprit.prefix,
        is_key: culprit.is_key,
        held_for: Some(culprit.cause),
        only_warns,
        ..Rule::default()
    });
    let mut ledger = Ledger::walk(Rules::of(rules), &[], stores);
    let (used, margin) = (
        ledger.accounts[at].used,
        stores.usage()?.share(MARGIN_PERCENT).cast_signed(),
    );
    let (live_bytes, keys) = match culprit.cause {
        Resource::HistoryBytes => (used.live_bytes + margin, 0),
        _ => (used.live_bytes.max(1), used.keys.max(1)),
    };
    let history_bytes = used.history_bytes + margin;
    ledger.rules.set_limits(
        at,
        Amounts {
            live_bytes,
            keys,
            history_bytes,
        },
    );
    Some(ledger)
}

/// Releases the prefixes that have lost half of what had run away. Returns `None` if there are none.
pub(crate) fn without_halved(held: &Ledger, stores: Stores<'_>) -> Option<Ledger> {
    let rules = held.rules.all().iter().zip(&held.accounts);
    let kept = rules.filter(|(rule, account)| {
        rule.held_for
            .is_some_and(|cause| 2 * account.used.of(cause) > rule.limits.of(cause))
    });
    let kept = Vec::from_iter(kept.map(|(rule, _)| rule.clone()));
    (kept.len() < held.accounts.len()).then(|| Ledger::walk(Rules::of(kept), &[], stores))
}
