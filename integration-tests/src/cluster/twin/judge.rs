//! The comparison of Quorate's plays with those of etcd.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use super::faults::Fault;
use super::meter::Meter;
use super::play::{CallResults, Play};
use super::runbooks::Runbook;
use super::scenario::{Scenario, Step};
use crate::Failure;
use crate::cluster::probe::{LEASE_TTL, Observed, Sample};
use crate::cluster::turns::{TURN_CPU_MAX_S, busiest_turn};

/// Interval between two calls of a client.
pub(super) const CALL_INTERVAL: Duration = Duration::from_millis(200);

/// A figure is worse if it exceeds etcd's times this, plus its noise floor.
const RATIO_MAX: f64 = 1.2;
/// Noise floor of all that an election can delay, in seconds. Each takes a random time of up to two seconds.
const ELECTION_NOISE_S: f64 = 2.5;
const WORKLOAD_NOISE_S: f64 = 0.3;
const CPU_NOISE_S: f64 = 0.2;
const MEMORY_NOISE_MIB: f64 = 32.0;
const DATABASE_NOISE_MIB: f64 = 16.0;
/// One WAL segment.
const DIRECTORY_NOISE_MIB: f64 = 64.0;

/// A kind of step in which Quorate may do worse, because serving would return wrong data or destroy some.
struct Intended {
    applies: fn(&Scenario, &Step) -> bool,
    /// Seconds by which clients may pause longer; `None` if the step is not compared.
    pause_s: Option<f64>,
    reason: &'static str,
    /// Its words in `docs/reference/differences.md`.
    entry: &'static str,
}

const INTENDED: [Intended; 4] = [
    Intended {
        applies: |scenario, step| {
            // A member of etcd is no source for a repair.
            matches!(step, Step::Faults(faults, _) if faults.contains(&(Fault::FlippedBit, 0)))
                && (scenario.members == 1 || scenario.migration.is_some())
        },
        pause_s: None,
        reason: "any key on a damaged page may be wrong, and no member can replace it",
        entry: "A member verifies the checksums of what it reads",
    },
    Intended {
        applies: |scenario, step| {
            let is_flip = |(fault, _): &(Fault, _)| *fault == Fault::FlippedBit;
            scenario.members == 3
                && matches!(step, Step::Faults(faults, _) if faults.len() > 1 && faults.iter().any(is_flip))
        },
        pause_s: Some(5.0),
        reason: "a member with a damaged page could apply entries wrongly, so it is repaired before it votes",
        entry: "the cluster pauses until that repair is done",
    },
    Intended {
        applies: |_, step| matches!(step, Step::Runbook(Runbook::RestoreOneLate)),
        pause_s: Some(10.0),
        reason: "in etcd the member that is not restored yet can become the leader, and serve the discarded data",
        entry: "In etcd such members panic, or serve different data",
    },
    Intended {
        applies: |_, step| matches!(step, Step::Runbook(Runbook::LoseDirectory(_))),
        pause_s: Some(10.0),
        reason: "etcd goes on acknowledging writes to files that its next start would not find",
        entry: "no longer leads to",
    },
];

/// A way in which Quorate is worse than etcd.
#[derive(Debug, Clone)]
pub struct Finding {
    pub(super) step: usize,
    /// True if one run proves it.
    pub(super) is_certain: bool,
    subject: String,
    detail: String,
}

/// Measurements of one step.
#[derive(Debug, Default)]
pub(super) struct Phase {
    /// Reason why the step has failed, or why the cluster does not serve after it.
    pub(super) failure: Option<Failure>,
    pub(super) calls: CallResults,
    /// Hash of each member's keys after the step.
    pub(super) hashes: Vec<u64>,
    /// Number of the data set's keys after the step.
    pub(super) keys: i64,
    /// Hash of their names and values, if the scenario has no workloads.
    pub(super) values: Option<u64>,
    figures: Vec<Figure>,
    /// Seconds by which a pause may be longer, besides the ratio.
    slack_s: f64,
    /// Number of watches that may end although they go on with etcd.
    slack_watches: u32,
}

/// A measurement in which less is better.
#[derive(Debug)]
struct Figure {
    name: String,
    value: f64,
    /// Largest value that would not be worse than this one.
    tolerated: f64,
    remark: String,
}

impl Finding {
    pub(super) fn is_among(&self, findings: &[Finding]) -> bool {
        findings
            .iter()
            .any(|other| (other.step, &other.subject) == (self.step, &self.subject))
    }
}

impl Phase {
    pub(super) fn of_costs(
        scenario: &Scenario,
        step: &Step,
        time: Duration,
        meter: &Meter,
    ) -> Phase {
        let intended = INTENDED
            .iter()
            .filter(|intended| (intended.applies)(scenario, step));
        let slack_s = ELECTION_NOISE_S
            + intended
                .filter_map(|intended| intended.pause_s)
                .sum::<f64>();
        let noise_s = if matches!(step, Step::Workload(_)) {
            WORKLOAD_NOISE_S
        } else {
            slack_s
        };
        let exits = if matches!(step, Step::Runbook(runbook) if runbook.ends_a_member()) {
            0
        } else {
            meter.exits
        };
        let figures = vec![
            Figure::new("exits of members", exits.into(), 0.0),
            Figure::new("time in s", time.as_secs_f64(), noise_s),
            Figure::new("CPU time in s", meter.cpu().as_secs_f64(), CPU_NOISE_S),
            Figure::new(
                "peak memory in MiB",
                meter.peak_mib.into(),
                MEMORY_NOISE_MIB,
            ),
            Figure::new(
                "database file in MiB",
                meter.database_mib as f64,
                DATABASE_NOISE_MIB,
            ),
            Figure::new(
                "data directory in MiB",
                meter.directory_mib as f64,
                DIRECTORY_NOISE_MIB,
            ),
        ];
        // A member without its directory exits, which ends its watch.
        let slack_watches = matches!(step, Step::Runbook(Runbook::LoseDirectory(_))).into();
        Phase {
            figures,
            slack_s,
            slack_watches,
            ..Phase::default()
        }
    }

    /// Adds the busiest turn in the members' log lines of this step. etcd logs none, so the noise floor is the limit.
    pub(super) fn add_turns(&mut self, log: &str) {
        let turn = busiest_turn(log);
        let cpu_s = turn.map_or(0.0, |(cpu_s, _)| cpu_s);
        self.figures.push(Figure {
            remark: turn
                .map(|(_, line)| format!(" ({line})"))
                .unwrap_or_default(),
            ..Figure::new("CPU time of a long turn in s", cpu_s, TURN_CPU_MAX_S)
        });
    }

    pub(super) fn add_clients(&mut self, observed: &Observed) {
        for client in BTreeSet::from_iter(observed.samples.iter().map(|sample| &sample.client)) {
            let samples = Vec::from_iter(
                observed
                    .samples
                    .iter()
                    .filter(|sample| sample.client == *client),
            );
            let errors = Vec::from_iter(
                samples
                    .iter()
                    .filter_map(|sample| sample.result.as_ref().err()),
            );
            let noise = self.slack_s / CALL_INTERVAL.as_secs_f64();
            self.figures.push(Figure {
                remark: errors
                    .get(errors.len() / 2)
                    .map(|error| format!(" ({error})"))
                    .unwrap_or_default(),
                ..Figure::new(
                    &format!("failed calls of {client}"),
                    errors.len() as f64,
                    noise,
                )
            });
            self.figures.push(Figure::new(
                &format!("longest pause of {client} in s"),
                longest_pause(&samples).as_secs_f64(),
                self.slack_s,
            ));
        }
        self.figures.push(Figure::new(
            "ended watches",
            observed.ended_watches.into(),
            self.slack_watches.into(),
        ));
        // Any server may let the lease expire if nobody could renew it. The pause is a figure of its own.
        if longest_pause(&Vec::from_iter(&observed.samples)) < LEASE_TTL {
            self.figures
                .push(Figure::new("lost leases", observed.lost_leases.into(), 0.0));
        }
    }

    /// Returns the reason why the cluster is not correct after this phase, if there is one.
    pub(super) fn fault(&self) -> Option<String> {
        let differ = self.hashes.iter().any(|hash| *hash != self.hashes[0]);
        self.failure
            .as_ref()
            .map(first_line)
            .or(differ.then(|| "its members have different data".to_owned()))
    }

    /// Returns the ways in which this phase is worse than that of etcd. There is none if etcd has failed.
    fn findings(&self, step: usize, etcd: &Phase) -> Vec<Finding> {
        let finding = |subject: &str, detail| Finding {
            step,
            subject: subject.to_owned(),
            is_certain: false,
            detail,
        };
        if etcd.fault().is_some() {
            return Vec::new();
        }
        if let Some(failure) = &self.failure {
            return vec![finding("only Quorate fails", first_line(failure))];
        }
        if self.fault().is_some() || (self.keys, self.values) != (etcd.keys, etcd.values) {
            let detail = format!(
                "{} keys with the hash {:x?}, and {} with {:x?} in etcd; the members have {:x?}",
                self.keys, self.values, etcd.keys, etcd.values, self.hashes
            );
            return vec![Finding {
                is_certain: true,
                ..finding("wrong data", detail)
            }];
        }
        // After the first difference, the two plays no longer make the same calls.
        let mut pairs = self.calls.iter().zip(&etcd.calls);
        let difference = pairs.find_map(|pair| match pair {
            ((name, Ok(own)), (_, Ok(other))) if own != other => {
                Some(format!("{name}: {own}, and {other} with etcd"))
            }
            _ => None,
        });
        if let Some(detail) = difference {
            return vec![Finding {
                is_certain: true,
                ..finding("different contents", detail)
            }];
        }
        let calls = self
            .calls
            .iter()
            .zip(&etcd.calls)
            .filter_map(|((name, own), (_, other))| {
                let failure = own.as_ref().err().filter(|_| other.is_ok())?;
                Some(finding(
                    name,
                    format!("only Quorate refuses it ({failure})"),
                ))
            });
        let figures = self
            .figures
            .iter()
            .filter_map(|own| {
                Some((
                    own,
                    etcd.figures.iter().find(|other| other.name == own.name)?,
                ))
            })
            .filter(|(own, other)| own.value > other.tolerated);
        let figures = figures.map(|(own, other)| {
            finding(
                &own.name,
                format!(
                    "{:.2}, and {:.2} with etcd{}",
                    own.value, other.value, own.remark
                ),
            )
        });
        calls.chain(figures).collect()
    }
}

impl Figure {
    fn new(name: &str, value: f64, noise: f64) -> Figure {
        Figure {
            name: name.to_owned(),
            value,
            tolerated: value * RATIO_MAX + noise,
            remark: String::new(),
        }
    }
}

/// Returns the ways in which each play of Quorate is worse than each play of etcd, in the order of the steps.
pub(super) fn judge(runs: &[[Play; 2]]) -> Vec<Finding> {
    let pairs = runs
        .iter()
        .flat_map(|[etcd, _]| runs.iter().map(move |[_, quorate]| (etcd, quorate)));
    let found = pairs.map(|(etcd, quorate)| {
        let findings = quorate
            .phases
            .iter()
            .filter_map(|(number, phase)| Some(phase.findings(*number, etcd.phases.get(number)?)));
        Vec::from_iter(findings.flatten())
    });
    let common = found.reduce(|mut common, next| {
        common.retain(|finding| finding.is_among(&next));
        common
    });
    common.unwrap_or_default()
}

/// Returns the number of steps that a run compares, and the reason if it has ended early.
pub(super) fn compared_steps([etcd, quorate]: &[Play; 2]) -> (usize, Option<String>) {
    let mut played = etcd.phases.iter().zip(quorate.phases.values());
    let compared = played
        .clone()
        .filter(|((_, etcd), _)| etcd.fault().is_none())
        .count();
    let note = played.find_map(|((number, etcd), quorate)| {
        let faults = [("etcd", etcd), ("Quorate", quorate)]
            .into_iter()
            .filter_map(|(name, phase)| Some(format!("{name} fails: {}", phase.fault()?)));
        let faults = Vec::from_iter(faults).join("; ");
        (!faults.is_empty())
            .then(|| format!("the comparison ends at step {number}, because {faults}"))
    });
    (compared, note)
}

/// Returns a scenario without the steps that have an intended difference, and a note for each of them.
pub(super) fn without_intended(scenario: &Scenario) -> (Scenario, Vec<String>) {
    let mut rest = scenario.clone();
    let mut notes = Vec::new();
    for (number, step) in &scenario.steps {
        for Intended { reason, entry, .. } in INTENDED
            .iter()
            .filter(|intended| intended.pause_s.is_none() && (intended.applies)(scenario, step))
        {
            rest.steps.remove(number);
            notes.push(format!(
                "step {number} is not compared: {reason} (\"{entry}\")"
            ));
        }
    }
    (rest, notes)
}

/// Returns the longest time without a success between the ends of the first and the last call.
fn longest_pause(samples: &[&Sample]) -> Duration {
    let served = samples.iter().filter(|sample| sample.result.is_ok());
    let bounded = samples
        .first()
        .into_iter()
        .chain(served)
        .chain(samples.last());
    let times = Vec::from_iter(bounded.map(|sample| sample.ended));
    let pauses = times.windows(2).map(|pair| pair[1] - pair[0]);
    pauses.max().unwrap_or_default()
}

fn first_line(failure: &Failure) -> String {
    failure.to_string().lines().take(1).collect()
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "step {}: {}: {}", self.step, self.subject, self.detail)
    }
}

impl fmt::Display for Phase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for Figure {
            name,
            value,
            remark,
            ..
        } in &self.figures
        {
            writeln!(f, "  {name}: {value:.2}{remark}")?;
        }
        let served = self.calls.iter().filter(|(_, result)| result.is_ok());
        writeln!(
            f,
            "  own calls: {} of {} succeed",
            served.count(),
            self.calls.len()
        )?;
        self.failure
            .iter()
            .try_for_each(|failure| writeln!(f, "  failure: {failure}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the number of findings in runs of one step, each with a time of etcd and of Quorate, or a failure.
    fn findings(runs: &[[Option<u64>; 2]]) -> usize {
        let play = |seconds: Option<u64>| {
            let mut phase = Phase::of_costs(
                &Scenario::draw(1, &[], 1.0),
                &Step::Fill,
                Duration::from_secs(seconds.unwrap_or(0)),
                &Meter::default(),
            );
            phase.failure = seconds.is_none().then(|| Failure::new("down"));
            Play {
                phases: [(0, phase)].into(),
                ..Play::default()
            }
        };
        judge(&Vec::from_iter(runs.iter().map(|run| run.map(play)))).len()
    }

    #[test]
    fn figure_must_exceed_ratio_and_noise_in_all_runs() {
        assert_eq!(findings(&[[Some(10), Some(14)]]), 0);
        assert_eq!(findings(&[[Some(10), Some(15)], [Some(9), Some(16)]]), 1);
        assert_eq!(findings(&[[Some(10), Some(15)], [Some(15), Some(30)]]), 0);
    }

    #[test]
    fn failure_counts_only_where_etcd_is_correct() {
        assert_eq!(findings(&[[Some(1), None]]), 1);
        assert_eq!(findings(&[[None, None]]), 0);
        assert_eq!(findings(&[[None, Some(100)]]), 0);
    }

    #[test]
    fn missing_keys_and_different_members_are_certain_findings() {
        let phase = |keys, hashes| Phase {
            keys,
            hashes,
            ..Phase::default()
        };
        let etcd = phase(5, vec![1, 1]);
        assert!(phase(5, vec![2, 2]).findings(0, &etcd).is_empty());
        assert!(phase(0, vec![2, 2]).findings(0, &etcd)[0].is_certain);
        assert!(phase(5, vec![2, 3]).findings(0, &etcd)[0].is_certain);
    }

    #[test]
    fn first_call_with_other_contents_is_a_certain_finding() {
        let phase = |contents: [&str; 3]| Phase {
            calls: Vec::from(contents.map(|content| ("get".to_owned(), Ok(content.to_owned())))),
            ..Phase::default()
        };
        let etcd = phase(["a", "b", "c"]);
        assert!(phase(["a", "b", "c"]).findings(0, &etcd).is_empty());
        let findings = phase(["a", "x", "y"]).findings(0, &etcd);
        assert!(findings.len() == 1 && findings[0].is_certain);
        assert_eq!(findings[0].detail, "get: x, and b with etcd");
    }

    #[test]
    fn lost_lease_counts_unless_nobody_was_served_for_its_ttl() {
        let begun = std::time::Instant::now();
        let phase = |pause_s, lost_leases| {
            let sample = |second| Sample {
                client: "Lease".to_owned(),
                begun,
                ended: begun + Duration::from_secs(second),
                result: Ok(()),
            };
            let mut phase = Phase::default();
            phase.add_clients(&Observed {
                samples: vec![sample(0), sample(pause_s)],
                lost_leases,
                ..Observed::default()
            });
            phase
        };
        assert_eq!(phase(3, 1).findings(0, &phase(3, 0)).len(), 1);
        assert!(phase(12, 1).findings(0, &phase(12, 0)).is_empty());
    }

    #[test]
    fn each_intended_difference_is_in_the_manual() {
        let page = std::fs::read_to_string(concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/../docs/reference/differences.md"
        ))
        .unwrap();
        assert!(
            INTENDED
                .iter()
                .all(|intended| page.contains(intended.entry))
        );
    }
}
