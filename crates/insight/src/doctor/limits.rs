//! The doctor's check of limits by prefix, and of the guard of the quota.
use std::collections::{BTreeMap, BTreeSet};

use super::{Examined, Report};
use crate::limits::GUARD_RULE;

/// Most prefixes that get a finding.
const PREFIXES_MAX: usize = 5;

impl Examined {
    /// Returns the digest of its rules and the mode of its guard; `None` for a member that knows no limits.
    fn limit_settings(&self) -> Option<(&str, &str)> {
        match self
            .metrics
            .as_ref()?
            .series("quorate_limits_info")
            .next()?
            .0[..]
        {
            [guard, rules] => Some((rules, guard)),
            _ => None,
        }
    }
}

impl Report {
    pub(super) fn check_limits(&mut self, members: &[Examined]) {
        let mut named = BTreeSet::new();
        let rows = members.iter().flat_map(|examined| &examined.limits);
        for row in rows
            .filter(|row| named.insert(&row.prefix))
            .take(PREFIXES_MAX)
        {
            let remedy = match (row.rule == GUARD_RULE, row.is_enforced) {
                (true, true) => {
                    "stop the client that writes to this prefix; then delete unneeded keys in batches, compacting after each (this discards history)"
                }
                (true, false) => {
                    "stop the client that writes to this prefix (--quota-guard=enforce would block it automatically)"
                }
                (false, _) => "check the prefix for keys or history that you no longer need",
            };
            self.add("limit", None, row.problem(), remedy).run("du");
        }
        let has_names = members.iter().any(|examined| !examined.limits.is_empty());
        let mut rules = BTreeSet::new();
        for (examined, metrics) in members
            .iter()
            .filter_map(|examined| Some((examined, examined.metrics.as_ref()?)))
        {
            let reached = metrics
                .series("quorate_limit_reached_prefixes")
                .filter(|(_, count)| *count > 0.0);
            rules.extend(reached.filter_map(|(labels, _)| labels.last().copied()));
            if metrics.value("quorate_limits_file_failing") > Some(0.0) {
                let problem =
                    "could not load --limits-file and is still using the previous rules".to_owned();
                self.add(
                    "limit",
                    Some(examined),
                    problem,
                    "fix the error reported in the member's log",
                );
            }
        }
        // Only root is told the prefixes.
        for rule in rules.into_iter().filter(|_| !has_names).take(PREFIXES_MAX) {
            let problem = format!("a prefix is at its limit ({rule})");
            self.add(
                "limit",
                None,
                problem,
                "find the prefix (requires the root role)",
            )
            .run("du");
        }
        self.check_limit_settings(members);
    }

    fn check_limit_settings(&mut self, members: &[Examined]) {
        let mut settings = BTreeMap::<_, Vec<String>>::new();
        for examined in members
            .iter()
            .filter(|examined| examined.status.is_ok() && examined.metrics.is_some())
        {
            settings
                .entry(examined.limit_settings())
                .or_default()
                .push(examined.label());
        }
        let unable = settings.remove(&None);
        if settings.len() > 1 {
            let describe = |(settings, labels): (&Option<(&str, &str)>, &Vec<String>)| {
                settings.map(|(rules, guard)| {
                    format!(
                        "rules {rules} and --quota-guard={guard} on {}",
                        labels.join(", ")
                    )
                })
            };
            let problem = format!(
                "the limits differ: {}",
                Vec::from_iter(settings.iter().filter_map(describe)).join("; ")
            );
            self.add(
                "limit",
                None,
                problem,
                "set the same --limits-file and --quota-guard on all members",
            );
        }
        let has_limits = settings
            .keys()
            .flatten()
            .any(|(rules, guard)| *rules != "none" || *guard == "enforce");
        if let Some(labels) = unable.filter(|_| has_limits) {
            let problem = format!(
                "limits are not enforced by members that run etcd or an earlier release: {}",
                labels.join(", ")
            );
            self.add(
                "limit",
                None,
                problem,
                "upgrade these members to the current Quorate release",
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{NOW_S, member};
    use super::*;

    fn problems(metrics: [&str; 2]) -> String {
        let report = Report::of(&[member(1, metrics[0]), member(2, metrics[1])], NOW_S);
        let found = report
            .findings
            .iter()
            .filter(|found| found.check == "limit");
        found.map(|found| &found.problem[..]).collect()
    }

    #[test]
    fn members_with_other_limits_or_without_any_are_named() {
        let [none, some] = ["none", "ab"]
            .map(|rules| format!("quorate_limits_info{{guard=\"warn\",rules=\"{rules}\"}} 1\n"));
        assert_eq!(problems([&none, ""]) + &problems([&some, &some]), "");
        assert!(problems([&none, &some]).contains("the limits differ"));
        assert!(problems([&some, ""]).ends_with("earlier release: (2)"));
        let reached =
            some.clone() + "quorate_limit_reached_prefixes{mode=\"warn\",rule=\"teams\"} 2";
        assert_eq!(
            problems([&reached, &reached]),
            "a prefix is at its limit (teams)"
        );
    }
}
