//! The rules of a file, and the one that applies to a key.
use std::collections::{BTreeMap, BTreeSet};

use quorate_go_std::amounts;
use quorate_insight::limits::{Amounts, GUARD_RULE};
use quorate_insight::pattern::matched_len;
use quorate_insight::text::unescape;

/// Smallest amount that is rejected as too large.
const TOO_LARGE: i64 = 1 << 60;
const NAME_CHARS_MAX: usize = 63;
/// Characters that a line with a wrong indentation, or a word processor, brings into a prefix.
const SUSPECT: [char; 7] = [' ', '\n', '\u{a0}', '“', '”', '‘', '’'];

/// A setting of a rule in a file: its line, its name and its value.
pub type Field = (u64, String, String);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Rule {
    pub(crate) name: String,
    /// The prefix up to its first `*`.
    pub(crate) head: Vec<u8>,
    /// The text after each `*`. **Invariant:** none is empty.
    pub(crate) tails: Vec<Vec<u8>>,
    /// 0 stands for no limit.
    pub(crate) limits: Amounts,
    pub(crate) only_warns: bool,
}

/// Rules with different prefixes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rules {
    all: Vec<Rule>,
    /// Places of the rules without a `*` by their prefixes, and the lengths of these.
    plain: BTreeMap<Vec<u8>, usize>,
    lengths: Vec<usize>,
    /// Places of the others.
    starred: Vec<usize>,
}

impl Rule {
    /// Parses the rule at position `number` in its file, which is part of its default name. An error names the line.
    fn parse(number: usize, fields: &[Field]) -> Result<Self, String> {
        let mut rule = Self {
            name: format!("rule-{number}"),
            ..Self::default()
        };
        let mut seen = BTreeSet::new();
        for (line, name, value) in fields {
            let name = name.to_lowercase().replace('_', "-");
            rule.set(&name, value)
                .map_err(|why| format!("line {line}: {why}"))?;
            if !seen.insert(name.clone()) {
                return Err(format!(
                    "line {line}: the rule sets {name} twice; begin each rule with \"- \""
                ));
            }
        }
        if !seen.contains("prefix") {
            return Err(format!("line {}: the rule has no prefix", line_of(fields)));
        }
        Ok(rule)
    }

    /// Sets the field `name` of the rule. Returns the message for the operator if the name or the value is invalid.
    fn set(&mut self, name: &str, value: &str) -> Result<(), String> {
        let amount = |is_size| {
            parse_amount(value, is_size).map_err(|why| format!("{name}: {value:?} {why}"))
        };
        match name {
            "prefix" if value.contains(SUSPECT) || ["null", "~"].contains(&value) => {
                return Err(format!(
                    "the prefix {value:?} looks like a mistake; if it is intended, escape special characters as bytes, such as \\x20"
                ));
            }
            "prefix" => {
                let mut parts = value.split('*').map(unescape);
                self.head = parts.next().unwrap_or_default();
                self.tails = parts.collect();
                if self.tails.iter().any(Vec::is_empty) {
                    return Err(format!(
                        "in {value:?}, use \"*/\" to limit each child separately, or omit \"*\" to limit all keys together"
                    ));
                }
            }
            "live-bytes" => self.limits.live_bytes = amount(true)?,
            "history-bytes" => self.limits.history_bytes = amount(true)?,
            "keys" => self.limits.keys = amount(false)?,
            "mode" if value.eq_ignore_ascii_case("warn") => self.only_warns = true,
            "mode" if value.eq_ignore_ascii_case("enforce") => {}
            "mode" => return Err(format!("the mode must be warn or enforce, not {value:?}")),
            "name" if is_valid_name(value) => value.clone_into(&mut self.name),
            "name" => {
                return Err(format!(
                    "invalid name {value:?}; use up to {NAME_CHARS_MAX} letters, digits, '-', '_' and '.'"
                ));
            }
            _ => {
                return Err(format!(
                    "{name:?} is unknown; valid fields are prefix, live-bytes, keys, history-bytes, mode and name"
                ));
            }
        }
        Ok(())
    }

    /// Returns the length of the key's prefix that this rule matches, or `None` if it does not match. A `*` extends up
    /// to the first occurrence of the byte that follows it in the rule.
    fn matched(&self, key: &[u8]) -> Option<usize> {
        matched_len(&self.head, &self.tails, key)
    }

    /// Returns its prefix, with each `*`.
    pub(crate) fn pattern(&self) -> Vec<u8> {
        Vec::from_iter([&self.head].into_iter().chain(&self.tails).cloned()).join(&b'*')
    }
}

fn is_valid_name(name: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    (1..=NAME_CHARS_MAX).contains(&name.len()) && name.chars().all(is_allowed)
}

fn line_of(fields: &[Field]) -> u64 {
    fields.first().map_or(1, |field| field.0)
}

impl Rules {
    /// Reads the rules of a file, each from its fields.
    ///
    /// # Errors
    /// The line and the cause of the first mistake.
    pub fn parse(records: &[Vec<Field>]) -> Result<Self, String> {
        let mut all = Vec::new();
        let mut prefixes = BTreeMap::new();
        let mut names = BTreeSet::from([GUARD_RULE.to_owned()]);
        for (number, fields) in (1..).zip(records) {
            let rule = Rule::parse(number, fields)?;
            let line = line_of(fields);
            if let Some(earlier) = prefixes.insert((rule.head.clone(), rule.tails.clone()), line) {
                return Err(format!(
                    "line {line}: the rule on line {earlier} has the same prefix"
                ));
            } else if !names.insert(rule.name.clone()) {
                return Err(format!("line {line}: the name {} is taken", rule.name));
            }
            all.push(rule);
        }
        Ok(Self::of(all))
    }

    /// Indexes the rules for lookups by key.
    fn of(all: Vec<Rule>) -> Self {
        let mut plain = BTreeMap::new();
        let mut starred = Vec::new();
        for (index, rule) in all.iter().enumerate() {
            if rule.tails.is_empty() {
                plain.insert(rule.head.clone(), index);
            } else {
                starred.push(index);
            }
        }
        let lengths = BTreeSet::from_iter(plain.keys().map(Vec::len));
        Self {
            lengths: lengths.into_iter().rev().collect(),
            all,
            plain,
            starred,
        }
    }

    pub(crate) fn all(&self) -> &[Rule] {
        &self.all
    }

    /// Returns the index of the rule that matches the longest prefix of a key, and that length. In a tie, literal text beats a `*`,
    /// from the left.
    pub(crate) fn find(&self, key: &[u8]) -> Option<(usize, usize)> {
        self.matches(key)
            .max_by_key(|&(at, len)| (len, &self.all[at].head, &self.all[at].tails))
    }

    /// Returns the index and the matched length of each rule with a `*` that matches a key, and of the longest one without.
    fn matches(&self, key: &[u8]) -> impl Iterator<Item = (usize, usize)> {
        // The lengths descend, so the first match is the longest.
        let longest_plain = self.lengths.iter().find_map(|&len| {
            let prefix = key.get(..len)?;
            let index = *self.plain.get(prefix)?;
            Some((index, len))
        });
        let starred = self.starred.iter().filter_map(move |&index| {
            let len = self.all[index].matched(key)?;
            Some((index, len))
        });
        starred.chain(longest_plain)
    }

    /// Returns prefixes that do not overlap, and that have all keys with a rule.
    pub(crate) fn heads(&self) -> Vec<&[u8]> {
        let mut heads = Vec::from_iter(self.all.iter().map(|rule| &rule.head[..]));
        heads.sort_unstable();
        heads.dedup_by(|later, earlier| later.starts_with(earlier));
        heads
    }

    /// Returns a short text that is equal for rules with the same effect, whatever their names and their order are.
    #[must_use]
    pub fn digest(&self) -> String {
        let describe = |rule: &Rule| {
            let effect = (&rule.head, &rule.tails, rule.limits.all(), rule.only_warns);
            format!("{effect:?}")
        };
        let sorted = BTreeSet::from_iter(self.all.iter().map(describe));
        if sorted.is_empty() {
            return "none".to_owned();
        }
        let text = String::from_iter(sorted);
        format!("{:08x}", crc_fast::crc32_iscsi(text.as_bytes()))
    }
}

/// Parses a limit with [`amounts::parse`]. A limit of 0 is an error.
fn parse_amount(text: &str, is_size: bool) -> Result<i64, &'static str> {
    match amounts::parse(text, is_size)? {
        0 => Err("would reject every write; omit the line for no limit"),
        TOO_LARGE.. => Err("is too large"),
        amount => Ok(amount),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limit_is_neither_zero_nor_near_an_overflow() {
        for text in ["0", "0.0001kB", "2000000TiB"] {
            assert!(parse_amount(text, true).is_err(), "{text}");
        }
    }

    /// Parses rules with one line each, in which `;` separates fields.
    fn parse(lines: &[&str]) -> Result<Rules, String> {
        let record = |(line, text): (u64, &&str)| {
            let fields = text.split(';').filter_map(|field| field.split_once('='));
            Vec::from_iter(fields.map(|(name, value)| (line, name.to_owned(), value.to_owned())))
        };
        Rules::parse(&Vec::from_iter((1..).zip(lines).map(record)))
    }

    #[test]
    fn longest_match_wins() {
        let prefixes = [
            "prefix=/r/*/sys/",
            "prefix=/r/pods/",
            "prefix=/r/*/",
            "prefix=/r/*/*/",
            "prefix=/",
            "prefix=s:*:",
        ];
        let rules = parse(&prefixes).unwrap();
        for (key, found) in [
            ("/r/pods/p", Some((1, 8))),
            ("/r/jobs/j", Some((2, 8))),
            ("/r/jobs/ci/j", Some((3, 11))),
            ("/r/jobs/sys/j", Some((0, 12))),
            ("/r/pods/sys/p", Some((0, 12))),
            ("/r/jobs", Some((4, 1))),
            ("s:a/b:c", Some((5, 6))),
            ("other", None),
        ] {
            assert_eq!(rules.find(key.as_bytes()), found, "{key}");
        }
        assert_eq!(rules.heads(), [&b"/"[..], b"s:"]);
    }

    #[test]
    fn doubtful_rules_get_a_warning() {
        let warnings = |lines: &[&str]| parse(lines).unwrap().warnings();
        assert_eq!(
            warnings(&["prefix=/*/", "prefix=/platform/", "prefix=/team-b/events/"]),
            [""; 0]
        );
        assert_eq!(warnings(&["prefix=/a/,/b/", "prefix=^/a/.*/"]).len(), 2);
    }

    #[test]
    fn mistake_is_named_with_its_line() {
        for (second, cause) in [
            ("keys=1", "no prefix"),
            ("prefix=/a/", "line 1 has the same prefix"),
            ("prefix=/b/*", "to limit each child"),
            ("prefix=/b/ keys:1", "looks like a mistake"),
            ("prefix=/b/;bytes=1", "\"bytes\" is unknown"),
            ("prefix=/b/;keys=1;keys=2", "twice"),
            ("prefix=/b/;keys=many", "is not a count"),
            ("prefix=/b/;mode=on", "warn or enforce"),
            ("prefix=/b/;name=rule-1", "is taken"),
            ("prefix=/b/;name=a\"b", "letters"),
        ] {
            let error = parse(&["prefix=/a/", second]).unwrap_err();
            assert!(
                error.starts_with("line 2: ") && error.contains(cause),
                "{error}"
            );
        }
    }

    #[test]
    fn digest_follows_only_the_effect() {
        let digest = |lines: &[&str]| parse(lines).unwrap().digest();
        let first = digest(&["prefix=/a/;keys=1k", "prefix=/b/"]);
        assert_eq!(
            first,
            digest(&["prefix=/b/;name=b", "Prefix=/a/;keys=1000;mode=Enforce"])
        );
        assert_ne!(
            first,
            digest(&["prefix=/a/;keys=1k;mode=warn", "prefix=/b/"])
        );
    }
}
