//! Twin runs: one drawn scenario is played on etcd and on Quorate, and the experiences of the clients are compared.
//!
//! `scenario` draws the steps. `play` runs them on one cluster, with `faults`, `runbooks`, `calls` and `contents`. `judge`
//! compares two plays. [`Twin::examine`] confirms a finding, and shrinks its scenario.

mod calls;
mod contents;
mod faults;
mod judge;
mod meter;
mod play;
mod runbooks;
mod scenario;

use std::path::PathBuf;
use std::thread;

pub use self::judge::Finding;
use self::judge::{compared_steps, judge, without_intended};
use self::play::{Play, play};
pub use self::scenario::{Dataset, Scenario};
use crate::{Binary, Client, Failure, Outcome};

/// Number of runs that must all show a finding.
const CONFIRMING_RUNS: usize = 3;

/// The two servers, and all that their plays share.
#[derive(Debug)]
pub struct Twin {
    /// etcd 3.7. Its directory has `etcdutl`, and may have `3.5/etcd` and `3.6/etcd`.
    pub etcd: Binary,
    /// The server under test, with `quoratectl` or `etcdutl` in its directory.
    pub quorate: Binary,
    /// Runs the workload with a name. Without a name, it writes the data of the workloads.
    pub run_workload: fn(&Connect<'_>, &Dataset, Option<&str>) -> Outcome,
    /// Returns true if the run must end.
    pub is_interrupted: fn() -> bool,
    /// Directory for the measurements and the members' logs of each finding.
    pub logs: PathBuf,
}

/// Creates a client inside a runtime.
pub type Connect<'a> = dyn Fn() -> Outcome<Client> + 'a;

/// Result of a scenario.
#[derive(Debug)]
pub struct Verdict {
    /// Number of steps that were compared.
    pub compared: usize,
    /// Reasons why steps were not compared, and differences that were intended or not confirmed.
    pub notes: Vec<String>,
    /// The confirmed findings.
    pub findings: Vec<Finding>,
    /// The shortest scenario that was found to show the first of them.
    pub shrunk: Scenario,
}

impl Twin {
    /// Checks that both servers have their programs for a restore.
    ///
    /// # Errors
    /// One is missing.
    pub fn check_tools(&self) -> Outcome {
        runbooks::restore_tool(&self.etcd)
            .and(runbooks::restore_tool(&self.quorate))
            .map(drop)
    }

    /// Plays a scenario on both servers, and again for as long as it takes to confirm and shrink a finding.
    ///
    /// # Errors
    /// The run is interrupted, or this machine cannot set up the cluster.
    pub fn examine(&self, scenario: &Scenario) -> Outcome<Verdict> {
        std::fs::create_dir_all(&self.logs)?;
        let (mut shrunk, mut notes) = without_intended(scenario);
        let mut runs = vec![self.play_both(&shrunk)?];
        let (compared, early_end) = compared_steps(&runs[0]);
        notes.extend(early_end);
        let mut findings = judge(&runs);
        while let Some(last) = findings.last().filter(|_| runs.len() < CONFIRMING_RUNS) {
            shrunk.steps.retain(|number, _| *number <= last.step);
            runs.push(self.play_both(&shrunk)?);
            let repeated = judge(&runs);
            let mut certain = judge(&runs[runs.len() - 1..]);
            certain.retain(|finding| finding.is_certain && !finding.is_among(&findings));
            findings.append(&mut certain);
            findings.sort_by_key(|finding| finding.step);
            let passing = findings.extract_if(.., |finding| {
                !finding.is_certain && !finding.is_among(&repeated)
            });
            notes.extend(passing.map(|finding| format!("not confirmed: {finding}")));
        }
        if runs.len() > 1 || compared < shrunk.steps.len() {
            for (name, play) in ["etcd", "quorate"].iter().zip(&runs[0]) {
                std::fs::write(
                    self.logs.join(format!("{}-{name}.log", scenario.seed)),
                    &play.log,
                )?;
            }
        }
        if let Some(first) = findings.first() {
            shrunk = shrunk.shrink(first.step, |shorter| {
                Ok(first.is_among(&judge(&[self.play_both(shorter)?])))
            })?;
        }
        Ok(Verdict {
            compared,
            notes,
            findings,
            shrunk,
        })
    }

    /// Returns the plays of etcd and of Quorate. They run at the same time if they mostly wait.
    fn play_both(&self, scenario: &Scenario) -> Outcome<[Play; 2]> {
        let older = scenario.migration.map(|version| {
            self.older_etcd(version)
                .unwrap_or_else(|| self.etcd.clone())
        });
        let on_etcd = || {
            play(
                self,
                scenario,
                older.as_ref().unwrap_or(&self.etcd),
                older.as_ref(),
            )
        };
        // etcd 3.7 is no peer for 3.5, so a comparison of etcd with itself stays with the older one.
        let tested = older
            .as_ref()
            .filter(|_| self.quorate.path() == self.etcd.path());
        let on_quorate = || {
            play(
                self,
                scenario,
                tested.unwrap_or(&self.quorate),
                older.as_ref(),
            )
        };
        if scenario.has_workloads() {
            return Ok([on_etcd()?, on_quorate()?]);
        }
        thread::scope(|scope| {
            let etcd = scope.spawn(on_etcd);
            let quorate = on_quorate();
            Ok([
                etcd.join().map_err(|_| Failure::new("a play panicked"))??,
                quorate?,
            ])
        })
    }

    /// Returns the server of an older etcd, such as `3.5`, if it is there. Otherwise 3.7 takes its place.
    #[must_use]
    pub fn older_etcd(&self, version: &str) -> Option<Binary> {
        Binary::at(&self.etcd.path().with_file_name(version).join("etcd")).ok()
    }
}
