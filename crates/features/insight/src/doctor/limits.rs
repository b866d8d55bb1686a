//! The doctor's check of limits by prefix, and of the guard of the quota.
use std::collections::{BTreeMap, BTreeSet};

use super::{Examined, Report};
use crate::limits::GUARD_RULE;

/// Most prefixes that get a finding.
const PREFIXES_MAX: usize = 5;

impl Examined {
    /// Returns the digest of its rules and the mode of its guard; `None` for a member that knows no limits.
    fn limit_settings(&self) -> Option<(&str, &str)> {
        let metrics = self.metrics.as_ref()?;
        let (labels, _) = metrics.series("quorate_limits_info").next()?;
        match labels[..] {
            [guard, rules] => Some((rules, guard)),
            _ => None,
        }
    }
}

impl Report {
    /// Reports prefixes that are at a limit, limit files that cannot be loaded, and limits that differ between members.
    pub(super) fn check_limits(&mut self, members: &[Examined]) {
        let mut reported_prefixes = BTreeSet::new();
        for row in members.iter().flat_map(|examined| &examined.limits) {
            if reported_prefixes.len() == PREFIXES_MAX {
                break;
            }
            if !reported_prefixes.insert(&row.prefix) {
                continue;
            }
            let remedy = if row.rule != GUARD_RULE {
                "check the prefix for keys or history that you no longer need"
            } else if row.is_enforced {
                "stop the client that writes to this prefix; then delete unneeded keys in batches, compacting after each (this discards history)"
            } else {
                "stop the client that writes to this prefix (--quota-guard=enforce would block it automatically)"
            };
            self.add("limit", None, row.problem(), remedy).run("du");
        }
        let mut reached_rules = BTreeSet::new();
        for examined in members {
            let Some(metrics) = &examined.metrics else {
                continue;
            };
            for (labels, count) in metrics.series("quorate_limit_reached_prefixes") {
                if count > 0.0
                    && let Some(&rule) = labels.last()
                {
                    reached_rules.insert(rule);
                }
            }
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
        // Only root gets the prefixes. For other users, the metrics at least name the rules.
        if reported_prefixes.is_empty() {
            for rule in reached_rules.into_iter().take(PREFIXES_MAX) {
                let problem = format!("a prefix is at its limit ({rule})");
                let remedy = "find the prefix (requires the root role)";
                self.add("limit", None, problem, remedy).run("du");
            }
        }
        self.check_limit_settings(members);
    }

    /// Finds members whose rules or guard mode differ, and members that cannot enforce the limits of the others.
    fn check_limit_settings(&mut self, members: &[Examined]) {
        let mut labels_by_settings = BTreeMap::<_, Vec<String>>::new();
        let mut labels_without_limits = Vec::new();
        for examined in members {
            if examined.status.is_err() || examined.metrics.is_none() {
                continue;
            }
            let labels = match examined.limit_settings() {
                Some(settings) => labels_by_settings.entry(settings).or_default(),
                None => &mut labels_without_limits,
            };
            labels.push(examined.label());
        }
        if labels_by_settings.len() > 1 {
            let descriptions = labels_by_settings.iter().map(|((rules, guard), labels)| {
                format!(
                    "rules {rules} and --quota-guard={guard} on {}",
                    labels.join(", ")
                )
            });
            let problem = format!(
                "the limits differ: {}",
                Vec::from_iter(descriptions).join("; ")
            );
            self.add(
                "limit",
                None,
                problem,
                "set the same --limits-file and --quota-guard on all members",
            );
        }
        let has_limits = labels_by_settings
            .keys()
            .any(|(rules, guard)| *rules != "none" || *guard == "enforce");
        if has_limits && !labels_without_limits.is_empty() {
            let problem = format!(
                "limits are not enforced by members that run etcd: {}",
                labels_without_limits.join(", ")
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
        assert!(problems([&some, ""]).ends_with("run etcd: (2)"));
        let reached =
            some.clone() + "quorate_limit_reached_prefixes{mode=\"warn\",rule=\"teams\"} 2";
        assert_eq!(
            problems([&reached, &reached]),
            "a prefix is at its limit (teams)"
        );
    }
}
