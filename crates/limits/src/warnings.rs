//! Warnings about valid rules that may not mean what their author expects.
use std::collections::BTreeSet;

use quorate_insight::text::escape;

use crate::rules::{Rule, Rules};

/// Most pairs of rules that are compared, and most warnings of one kind.
const PAIRS_MAX: usize = 100_000;
pub(crate) const WARNINGS_MAX: usize = 20;

impl Rules {
    /// Returns the warnings that need no keys.
    #[must_use]
    pub fn warnings(&self) -> Vec<String> {
        let doubtful = self.all().iter().filter_map(|rule| {
            let prefix = escape(&rule.pattern());
            let is_doubtful = prefix.contains([',', '^', '$', '|']) || prefix.contains("/.*");
            is_doubtful.then(|| format!("the prefix \"{prefix}\" of {} is matched literally, not as a list or a regular expression", rule.name))
        });
        let starred = self.all().iter().filter(|rule| !rule.tails.is_empty());
        let pairs = starred.flat_map(|one| self.all().iter().map(move |other| (one, other)));
        let keys = pairs
            .take(PAIRS_MAX)
            .filter_map(|(one, other)| common_key(&one.pattern(), &other.pattern()));
        let changed = BTreeSet::from_iter(keys)
            .into_iter()
            .filter_map(|key| self.change_for(&key));
        doubtful
            .take(WARNINGS_MAX)
            .chain(changed.take(WARNINGS_MAX))
            .collect()
    }

    /// Returns a warning if release 0.1.2 chose another rule for a key: the one with the most text.
    fn change_for(&self, key: &[u8]) -> Option<String> {
        let rank = |rule: &&Rule| {
            (
                rule.pattern().len() - rule.tails.len(),
                rule.tails.is_empty(),
                rule.pattern(),
            )
        };
        let old = &self
            .matches(key)
            .map(|(at, _)| &self.all()[at])
            .max_by_key(rank)?
            .name;
        let new = &self.all()[self.find(key)?.0].name;
        let key = escape(key);
        (old != new).then(|| {
            format!(
                "keys such as \"{key}\" count toward {new}; up to release 0.1.2 they counted toward {old}"
            )
        })
    }
}

/// Returns a key that two patterns match, if there is one.
fn common_key<'a>(mut one: &'a [u8], mut other: &'a [u8]) -> Option<Vec<u8>> {
    let mut key = Vec::new();
    loop {
        (one, other) = match (one, other) {
            ([], rest) | (rest, []) => return Some([&key, rest].concat()),
            ([a, left @ ..], [b, right @ ..]) if a == b => {
                key.push(*a);
                (left, right)
            }
            ([b'*', end, ..], [next, ..]) if end == next => (&one[1..], other),
            ([b'*', ..], [next, rest @ ..]) => {
                key.push(*next);
                (one, rest)
            }
            (_, [b'*', ..]) => (other, one),
            _ => return None,
        };
    }
}
