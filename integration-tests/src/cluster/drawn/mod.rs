//! Runs whose settings, faults and procedures are drawn from a seed.
//!
//! An operator works through a list of [`Procedure`]s on a cluster of three, under load. Faults that destroy nothing begin and end
//! by their own clock meanwhile, so they overlap with each other and with any step. A service manager restarts members that end.
//! After each procedure the cluster must become whole, with no more help than the manual asks for.
//!
//! | check | finds |
//! |---|---|
//! | `promises` | a violation of a rule of [`crate::checker`] |
//! | `archive` | a moment that is restored with other keys than clients saw, or is refused although no member has said so |
//! | `histories` | ready members that have other keys at one entry of one leader |
//! | `loss` | a cluster that is whole again, and lacks acknowledged writes |
//! | `memory` | a member above its memory limit |
//! | `doctor` | a member that takes no write while `doctor` is content; a planted fault that it does not name, or one that is over |
//! | `directory` | a member that stays ready or silent without its data directory, or writes into the one that is now at its path |
//! | `burst` | concurrent large calls that get no response from a sound member, or all fail |
//! | `undo` | a rollback that succeeds with other keys |
//! | `limits` | a member that takes more keys than its limit allows, or whose counts differ from `du` |
//! | `shadow` | a shadow that does not find equal hashes in the end, or has stopped without a mistake of the operator |
//! | `survivor` | a cluster that does not become whole by the flags that the manual or its members name |
//! | `panic` | a panic or a crash of a member, or of a command |
//! | `progress` | a step that fails or does not end |

mod archive;
mod bursts;
mod ctl;
mod directories;
mod faults;
mod health;
mod limits;
mod membership;
mod mistakes;
mod procedures;
mod restores;
mod settings;
mod shadow;
mod site;
mod supervisor;
#[cfg(test)]
mod tests;

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

pub use mistakes::Mistake;
pub use procedures::Procedure;
pub use settings::{Programs, Settings};
pub use site::Finding;

use super::chaos::{save_recording, wait_leases};
use crate::checker::{Recording, check, check_watch_responses};
use crate::failure::Outcome;
use crate::random::Random;
use site::Site;

/// Plan of a run.
#[derive(Debug, Clone)]
pub struct DrawnOptions {
    /// Settings of the cluster.
    pub settings: Settings,
    /// Work of the operator, in order.
    pub procedures: Vec<Procedure>,
    /// Seed of all further choices. It repeats them, but not the timing.
    pub seed: u64,
}

impl DrawnOptions {
    /// Draws settings that these programs allow, and procedures that apply to them.
    #[must_use]
    pub fn draw(programs: &Programs, seed: u64) -> DrawnOptions {
        let mut random = Random::new(seed);
        let settings = Settings::draw(programs, &mut random);
        DrawnOptions {
            procedures: Procedure::draw_list(&settings, &mut random),
            settings,
            seed: random.number(),
        }
    }
}

/// Result of a run.
#[derive(Debug, Default)]
pub struct DrawnReport {
    /// Failed checks. Empty if the run is clean.
    pub findings: Vec<Finding>,
    /// Place of the journal, the recording and the logs, if there are findings.
    pub kept: Option<String>,
    /// Duration of the run.
    pub time: Duration,
    /// Number of faults.
    pub faults: usize,
    /// Number of acknowledged writes.
    pub acknowledged: usize,
    /// Number of moments that were restored and compared.
    pub restores: usize,
}

impl fmt::Display for DrawnReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seconds = self.time.as_secs();
        let faults = self.faults;
        let writes = self.acknowledged;
        write!(
            f,
            "{seconds} s, {faults} faults, {writes} writes acknowledged, {} restores",
            self.restores
        )?;
        for Finding { check, text } in &self.findings {
            write!(f, "\n  FOUND {check}: {text}")?;
        }
        let mut kept = self.kept.iter();
        kept.try_for_each(|dir| write!(f, "\n  the journal and the logs are kept in {dir}"))
    }
}

/// Runs a new cluster, and checks it. It ends early, and leaves nothing behind, once `interrupt` is true.
///
/// # Errors
/// The cluster does not start, or the run is interrupted.
pub fn run_drawn(options: &DrawnOptions, interrupt: &Arc<AtomicBool>) -> Outcome<DrawnReport> {
    let begun = Instant::now();
    let mut site = Site::start(&options.settings, options.seed, Arc::clone(interrupt))?;
    let mut report = DrawnReport::default();
    let mut recording = Recording::default();
    let outcome = operate(&mut site, options).and_then(|archived_from| {
        recording = finish_load(&mut site, options)?;
        report.acknowledged = check_recording(&mut site, &recording);
        report.restores = restores::check(&mut site, &recording, archived_from)?;
        Ok(())
    });
    site.check_interrupt()?;
    if let Err(failure) = outcome {
        site.find("progress", failure.to_string());
    }
    health::check_logs(&mut site);
    if !site.findings.is_empty() {
        report.kept = Some(save_recording(&recording, &site.journal_and_logs())?);
    }
    report.time = begun.elapsed();
    report.faults = site.faults.times.len();
    report.findings = site.findings;
    Ok(report)
}

/// Runs the procedures. Returns the time of the recording from which on there is an archive.
fn operate(site: &mut Site, options: &DrawnOptions) -> Outcome<Duration> {
    archive::wait_until_current(site, 1)?;
    let archived_from = site.load.begin().elapsed();
    health::wait_for_doctor(site)?;
    if site.settings.has_replica {
        membership::enrol(site, site::REPLICA)?;
    }
    if site.settings.has_shadow {
        site.shadow = Some(shadow::Shadow::new(site)?);
    }
    // The choices of a procedure do not depend on how many the ones before it have made.
    let mut seeds = Random::new(options.seed);
    for procedure in &options.procedures {
        site.random = Random::new(seeds.number());
        let outcome = procedure.run(site);
        outcome.map_err(|failure| failure.during(&format!("{procedure:?}")))?;
    }
    Ok(archived_from)
}

fn finish_load(site: &mut Site, options: &DrawnOptions) -> Outcome<Recording> {
    site.load.rest();
    wait_leases(&site.cluster)?;
    health::check_nothing_named(site);
    health::check_doctor(site)?;
    health::compare_all_histories(site)?;
    let revision = site.cluster.converge()?;
    let mut recording = site.load.finish(revision)?;
    recording.hashes = site.cluster.hashes()?;
    recording.has_unrecorded_writes = true;
    if site.settings.has_limits {
        limits::check_counts(site);
    }
    let is_mistake = |procedure| matches!(procedure, &Procedure::Mistake(_));
    shadow::check(site, revision, options.procedures.iter().any(is_mistake))?;
    for watch in &mut recording.watches {
        watch.may_lack_previous = site.damaged.contains(&watch.member);
    }
    Ok(recording)
}

/// Returns the number of acknowledged writes.
fn check_recording(site: &mut Site, recording: &Recording) -> usize {
    let verdict = check(recording);
    let mut violations = verdict.violations;
    violations.extend(check_watch_responses(recording, &site.tested_places()));
    violations.sort_by_key(|violation| violation.rule);
    violations.dedup_by_key(|violation| violation.rule);
    for violation in violations {
        site.find("promises", violation.to_string());
    }
    verdict.acknowledged
}
