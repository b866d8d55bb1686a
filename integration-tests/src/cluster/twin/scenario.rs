//! The cluster, the data and the steps that a seed draws.

use std::collections::BTreeMap;
use std::fmt;

use super::contents::TXN_OPS_MAX;
use super::faults::{Fault, QUOTA_BYTES};
use super::runbooks::Runbook;
use crate::cluster::{DiskKind, Place};
use crate::{Outcome, Random};

/// Number of actions in a step that compares contents, at scale 1.
const CONTENTS_ACTIONS: f64 = 400.0;

/// A cluster, and the steps that are played on it.
#[derive(Debug, Clone)]
pub struct Scenario {
    pub(super) seed: u64,
    pub(super) members: usize,
    pub(super) has_tls: bool,
    pub(super) has_auth: bool,
    /// Version of etcd that all members but the first one run, until they are restarted.
    pub(super) migration: Option<&'static str>,
    pub(super) disk: DiskKind,
    /// Flags and variables of etcd.
    pub(super) args: Vec<String>,
    pub(super) data: Dataset,
    /// The steps by their number. Each begins on a healthy cluster that the first member leads, so any but the first can be dropped.
    pub(super) steps: BTreeMap<usize, Step>,
}

/// Shape of the data of the workloads: many small keys, and fewer pods.
#[derive(Debug, Clone, Copy)]
pub struct Dataset {
    /// Factor for the numbers of keys and of calls.
    pub scale: f64,
    /// Size of a pod.
    pub pod_bytes: usize,
    /// Size of the value of a small key.
    pub item_bytes: usize,
    /// Number of digits at the end of a small key.
    pub key_digits: usize,
    /// Distance of two small keys that are written one after the other: 1, or a large prime.
    pub stride: u64,
    /// Number of puts in a transaction.
    pub puts_per_txn: u64,
    /// True if half of the keys have an earlier version.
    pub has_churn: bool,
    /// True if deleted keys lie between the small keys.
    pub has_tombstones: bool,
    /// True if the pods have a lease.
    pub has_lease: bool,
}

#[derive(Debug, Clone)]
pub(super) enum Step {
    /// Starts the cluster, and writes the data.
    Fill,
    Workload(&'static str),
    /// Calls of all methods, drawn from this seed.
    Calls(u64),
    /// A number of actions, drawn from a seed, whose results must equal those of etcd.
    Contents {
        seed: u64,
        actions: u64,
    },
    /// Faults at the same time, for a number of seconds.
    Faults(Vec<(Fault, Place)>, u64),
    /// Writes until the quota is exceeded, and then follows etcd's runbook.
    ExceedQuota,
    Runbook(Runbook),
    /// Kills the leader, and waits until the others serve.
    LoseLeader,
}

impl Scenario {
    /// Draws a scenario. One in three has much data and some of the `workloads`, in their order. `scale` multiplies that data.
    /// One in four of the others compares contents, and the rest have incidents.
    #[must_use]
    pub fn draw(seed: u64, workloads: &[&'static str], scale: f64) -> Scenario {
        let random = &mut Random::new(seed);
        let has_workloads = random.one_in(3);
        let members = random.pick(if has_workloads {
            &[1, 1, 1, 3]
        } else {
            &[1, 3, 3, 3, 3, 5]
        });
        let mut scenario = Scenario {
            seed,
            members,
            has_tls: random.one_in(4),
            has_auth: random.one_in(4),
            migration: None,
            disk: DiskKind::Plain,
            args: vec!["--bcrypt-cost=4".to_owned()],
            data: Dataset::draw(random),
            steps: BTreeMap::new(),
        };
        let mut steps = vec![Step::Fill];
        if has_workloads {
            scenario.data.scale = scale
                * random.pick(if members == 1 {
                    &[0.1, 0.3]
                } else {
                    &[0.03, 0.1]
                });
            // The data is then several times as large as each budget but the value cache.
            scenario
                .args
                .extend(random.one_in(4).then(|| "GOMEMLIMIT=256MiB".to_owned()));
            steps.extend(
                random
                    .one_in(2)
                    .then_some(Step::Runbook(Runbook::RollingRestart)),
            );
            steps.extend(
                workloads
                    .iter()
                    .filter(|_| random.one_in(5))
                    .map(|name| Step::Workload(name)),
            );
            if let Some(Step::Runbook(restart)) = steps.get_mut(1).filter(|_| random.one_in(2)) {
                *restart = Runbook::RollingReboot;
                scenario.disk = DiskKind::Limited;
            }
        } else if random.one_in(4) {
            steps.push(scenario.draw_contents(random, scale));
        } else {
            steps.extend(scenario.draw_incidents(random));
        }
        steps.extend((members > 1).then_some(Step::LoseLeader));
        scenario.steps = steps.into_iter().enumerate().collect();
        scenario
    }

    /// Keeps the first step, and those with these numbers.
    pub fn keep_steps(&mut self, numbers: &[usize]) {
        self.steps
            .retain(|number, _| *number == 0 || numbers.contains(number));
    }

    /// Returns the numbers of the steps.
    #[must_use]
    pub fn step_numbers(&self) -> Vec<usize> {
        self.steps.keys().copied().collect()
    }

    /// Returns the reason why this machine cannot play it, if there is one.
    #[must_use]
    pub fn missing_requirement(&self) -> Option<&'static str> {
        let of_steps = self.steps.values().find_map(|step| match step {
            Step::Runbook(Runbook::LoseDirectory(loss)) => loss.missing_requirement(),
            _ => None,
        });
        self.disk.missing_requirement().or(of_steps)
    }

    /// Returns true if it has steps that keep the processors busy.
    pub(super) fn has_workloads(&self) -> bool {
        self.steps
            .values()
            .any(|step| matches!(step, Step::Workload(_) | Step::Contents { .. }))
    }

    /// Drops the steps without which step `last` still shows its finding.
    pub(super) fn shrink(
        mut self,
        last: usize,
        mut shows: impl FnMut(&Scenario) -> Outcome<bool>,
    ) -> Outcome<Scenario> {
        self.steps.retain(|number, _| *number <= last);
        let between = Vec::from_iter(
            self.steps
                .keys()
                .copied()
                .filter(|n| ![0, last].contains(n)),
        );
        // Most findings need none of the other steps.
        let all = (between.len() > 1).then_some(&between[..]);
        for dropped in all.into_iter().chain(between.chunks(1)) {
            let mut shorter = self.clone();
            shorter.steps.retain(|number, _| !dropped.contains(number));
            if shorter.steps.len() < self.steps.len() && shows(&shorter)? {
                self = shorter;
            }
        }
        Ok(self)
    }

    fn draw_contents(&mut self, random: &mut Random, scale: f64) -> Step {
        self.members = self.members.min(3);
        self.args.push(format!("--max-txn-ops={TXN_OPS_MAX}"));
        #[expect(
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            reason = "it saturates"
        )]
        let actions = (CONTENTS_ACTIONS * scale) as u64;
        Step::Contents {
            seed: random.number(),
            actions,
        }
    }

    fn draw_incidents(&mut self, random: &mut Random) -> Vec<Step> {
        self.migration =
            (self.members > 1 && random.one_in(4)).then(|| random.pick(&["3.5", "3.6", "3.7"]));
        self.disk = random.pick(&[DiskKind::Plain, DiskKind::Small, DiskKind::Slow]);
        let runbooks = Runbook::all(self.members, self.migration.is_some());
        let mut steps = vec![
            Step::Calls(random.number()),
            self.draw_faults(random),
            Step::Runbook(random.pick(&runbooks)),
        ];
        steps.push(match random.below(6) {
            0 => {
                self.args
                    .push(format!("--quota-backend-bytes={QUOTA_BYTES}"));
                Step::ExceedQuota
            }
            1 | 2 => Step::Runbook(random.pick(&runbooks)),
            _ => self.draw_faults(random),
        });
        random.shuffled(steps)
    }

    fn draw_faults(&self, random: &mut Random) -> Step {
        let kinds = Fault::all(self.members, self.disk);
        let mut places = random.shuffled(Vec::from_iter(0..self.members));
        places.truncate(random.pick(&[1, 2]));
        let faults = places
            .into_iter()
            .map(|place| (random.pick(&kinds), place))
            .collect();
        Step::Faults(faults, random.pick(&[3, 12]))
    }
}

impl Dataset {
    fn draw(random: &mut Random) -> Dataset {
        Dataset {
            scale: 0.001,
            pod_bytes: random.pick(&[600, 2_500, 6_000, 12_000]),
            item_bytes: random.pick(&[10, 100, 400]),
            key_digits: random.pick(&[8, 8, 120]),
            stride: random.pick(&[1, 7_919, 7_919]),
            puts_per_txn: random.pick(&[1, 10, 50, 128]),
            has_churn: random.one_in(2),
            has_tombstones: random.one_in(3),
            has_lease: random.one_in(3),
        }
    }
}

impl fmt::Display for Scenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut facts = vec![
            format!("{} members", self.members),
            format!("{:?} disks", self.disk),
        ];
        facts.extend(self.has_tls.then(|| "TLS".to_owned()));
        facts.extend(self.has_auth.then(|| "auth".to_owned()));
        facts.extend(
            self.migration
                .map(|version| format!("migration from {version}")),
        );
        write!(
            f,
            "seed {}: {}, {}",
            self.seed,
            facts.join(", "),
            self.args.join(" ")
        )?;
        self.steps.iter().try_for_each(|(number, step)| match step {
            Step::Fill => write!(f, "\n  {number} {:?}", self.data),
            _ => write!(f, "\n  {number} {step:?}"),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shrinking_keeps_only_the_steps_that_a_finding_needs() {
        let mut scenario = Scenario::draw(1, &[], 1.0);
        scenario.steps = (0..7).map(|number| (number, Step::LoseLeader)).collect();
        let shrunk = |needed| {
            let shows = |shorter: &Scenario| Ok(shorter.steps.contains_key(&needed));
            scenario.clone().shrink(5, shows).unwrap().step_numbers()
        };
        assert_eq!(shrunk(2), [0, 2, 5]);
        assert_eq!(shrunk(5), [0, 5]);
    }

    #[test]
    fn seeds_draw_each_fault_and_each_runbook() {
        let drawn =
            String::from_iter((0..300).map(|seed| Scenario::draw(seed, &[], 1.0).to_string()));
        assert!(drawn.contains("Limited disks") && drawn.contains("Contents"));
        let faults = [DiskKind::Small, DiskKind::Slow]
            .map(|disk| Fault::all(3, disk))
            .concat();
        assert!(
            faults
                .iter()
                .all(|fault| drawn.contains(&format!("({fault:?}, ")))
        );
        assert!(
            Runbook::all(3, false)
                .iter()
                .all(|runbook| drawn.contains(&format!("({runbook:?})")))
        );
    }
}
