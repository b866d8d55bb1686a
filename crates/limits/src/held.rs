//! The rules that the guard makes for the prefixes that it holds.
use quorate_insight::limits::{Amounts, GUARD_RULE, Resource};

use crate::Stores;
use crate::blame::Culprit;
use crate::ledger::Ledger;
use crate::rules::{Rule, Rules};
use crate::usage::RATE_PERCENT;

/// Percentage of the quota by which a held prefix may still grow.
pub(crate) const MARGIN_PERCENT: u64 = 1;
/// Most prefixes that the guard holds.
const HELD_MAX: usize = 64;

/// The part of a rule that only those of the guard have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Hold {
    /// The resource that has run away.
    pub(crate) cause: Resource,
    /// Amount of that at which the prefix is released.
    release_bytes: i64,
    /// Size in use up to which its keys can be cleaned up without a rate.
    pub(crate) free_bytes: u64,
    /// True if it is only for the key that is the prefix.
    pub(crate) is_key: bool,
}

/// Gives a further prefix its present size as its limits. Returns `None` if it is held already, or need not be.
pub(crate) fn with_culprit(
    held: &Rules,
    culprit: Culprit,
    only_warns: bool,
    stores: Stores<'_>,
) -> Option<Ledger> {
    let (usage, cause) = (stores.usage()?, culprit.cause);
    // The usual history of others comes on top of a runaway's live data.
    let is_usual = cause == Resource::HistoryBytes
        && held.all().iter().any(is_live)
        && !usage.has_reached(RATE_PERCENT);
    if is_usual || held.all().len() >= HELD_MAX || held.find(&culprit.prefix).is_some() {
        return None;
    }
    let margin = usage.share(MARGIN_PERCENT);
    let mut hold = Hold {
        cause,
        release_bytes: 0,
        free_bytes: usage.share(RATE_PERCENT).max(usage.bytes + 2 * margin),
        is_key: culprit.is_key,
    };
    let (at, mut rules) = (held.all().len(), held.all().to_vec());
    rules.push(Rule {
        name: GUARD_RULE.to_owned(),
        head: culprit.prefix,
        hold: Some(hold),
        only_warns,
        ..Rule::default()
    });
    let mut ledger = Ledger::walk(Rules::of(rules), &[], stores);
    let (used, margin) = (ledger.accounts[at].used, margin.cast_signed());
    let (live_bytes, keys) = match cause {
        Resource::HistoryBytes => (used.live_bytes + margin, 0),
        _ => (used.live_bytes.max(1), used.keys.max(1)),
    };
    let history_bytes = used.history_bytes + margin;
    hold.release_bytes = (used.of(cause) - culprit.grown_bytes / 2).max(0);
    ledger.rules.set_limits(
        at,
        Amounts {
            live_bytes,
            keys,
            history_bytes,
        },
        hold,
    );
    Some(ledger)
}

fn is_live(rule: &Rule) -> bool {
    rule.hold
        .is_some_and(|hold| hold.cause == Resource::LiveBytes)
}

/// Returns each rule, and true if its prefix has lost half of the growth for which it is held.
fn with_shrinkage(held: &Ledger) -> impl Iterator<Item = (&Rule, bool)> {
    let rules = held.rules.all().iter().zip(&held.accounts);
    rules.map(|(rule, account)| {
        (
            rule,
            rule.hold
                .is_some_and(|hold| account.used.of(hold.cause) <= hold.release_bytes),
        )
    })
}

/// Returns true if the live data of a runaway was deleted.
pub(crate) fn is_cleaned_up(held: &Ledger) -> bool {
    with_shrinkage(held).any(|(rule, has_shrunk)| has_shrunk && is_live(rule))
}

/// Releases the prefixes that have shrunk.
pub(crate) fn without_shrunk(held: Ledger, stores: Stores<'_>) -> Ledger {
    let kept = with_shrinkage(&held).filter(|(_, has_shrunk)| !has_shrunk);
    match Vec::from_iter(kept.map(|(rule, _)| rule.clone())) {
        kept if kept.len() == held.accounts.len() => held,
        kept => Ledger::walk(Rules::of(kept), &[], stores),
    }
}
