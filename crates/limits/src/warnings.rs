//! Warnings about valid rules that may not mean what their author expects.
use std::collections::BTreeSet;

use quorate_insight::text::escape;

use crate::rules::{Rule, Rules};

/// Most pairs of rules that are compared, and most warnings of one kind.
const PAIRS_MAX: usize = 100_000;
pub(crate) const WARNINGS_MAX: usize = 20;

impl Rules {
    /// Returns the warnings that follow from the rules alone, without a look at the stored keys.
    #[must_use]
    pub fn warnings(&self) -> Vec<String> {
        let syntax_warnings = self.all().iter().filter_map(syntax_warning);
        let overlaps = self.overlapping_keys().into_iter();
        let precedence_warnings = overlaps.filter_map(|key| self.change_for(&key));
        syntax_warnings
            .take(WARNINGS_MAX)
            .chain(precedence_warnings.take(WARNINGS_MAX))
            .collect()
    }

    /// Returns a sample key for each pair of rules that overlap, of which at least one has a `*`.
    fn overlapping_keys(&self) -> BTreeSet<Vec<u8>> {
        let starred = self.all().iter().filter(|rule| !rule.tails.is_empty());
        let pairs = starred.flat_map(|rule| self.all().iter().map(move |other| (rule, other)));
        pairs
            .take(PAIRS_MAX)
            .filter_map(|(rule, other)| common_key(&rule.pattern(), &other.pattern()))
            .collect()
    }

    /// Returns a warning if release 0.1.2 chose another rule for a key than `find` does now. That release chose the
    /// rule with the most literal text.
    fn change_for(&self, key: &[u8]) -> Option<String> {
        let old_rank = |rule: &&Rule| {
            let wildcards = rule.tails.len();
            let literal_len = rule.pattern().len() - wildcards;
            (literal_len, wildcards == 0, rule.pattern())
        };
        let matching = self.matches(key).map(|(index, _)| &self.all()[index]);
        let old = &matching.max_by_key(old_rank)?.name;
        let (new_index, _) = self.find(key)?;
        let new = &self.all()[new_index].name;
        if old == new {
            return None;
        }
        let key = escape(key);
        Some(format!(
            "keys such as \"{key}\" count toward {new}; up to release 0.1.2 they counted toward {old}"
        ))
    }
}

/// Returns a warning if the prefix of a rule looks like a list or a regular expression.
fn syntax_warning(rule: &Rule) -> Option<String> {
    let prefix = escape(&rule.pattern());
    if !prefix.contains([',', '^', '$', '|']) && !prefix.contains("/.*") {
        return None;
    }
    Some(format!(
        "the prefix \"{prefix}\" of {} is matched literally, not as a list or a regular expression",
        rule.name
    ))
}

/// Returns a key that two patterns match, if there is one.
fn common_key<'a>(mut one: &'a [u8], mut other: &'a [u8]) -> Option<Vec<u8>> {
    let mut key = Vec::new();
    loop {
        // Each step consumes the front of the patterns, and appends the byte that both accept to the key.
        (one, other) = match (one, other) {
            // Patterns are prefixes, so one that has ended accepts the rest of the other.
            ([], rest) | (rest, []) => return Some([&key, rest].concat()),
            ([byte, one_rest @ ..], [other_byte, other_rest @ ..]) if byte == other_byte => {
                key.push(*byte);
                (one_rest, other_rest)
            }
            // A `*` ends at the first byte of the text after it, and accepts any other byte.
            ([b'*', end, ..], [next, ..]) if end == next => (&one[1..], other),
            ([b'*', ..], [next, rest @ ..]) => {
                key.push(*next);
                (one, rest)
            }
            // Swapping lets the two arms above handle a `*` in the other pattern.
            (_, [b'*', ..]) => (other, one),
            _ => return None,
        };
    }
}
