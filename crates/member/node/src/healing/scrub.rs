//! The thread `scrub`: reads the database and the synced part of the log past all caches, so that damage is found early.
//!
//! | finding | reaction |
//! |---|---|
//! | a damaged segment | a snapshot, after which the segment is released |
//! | a page that differs from its checksum | none if it is unused, as after a power loss. Otherwise a search for the affected keys, and a defragmentation, which finds the page unless memory has a copy |
//! | a file cannot be opened, or a read is refused | a warning |
//! | none | a leader compares the states of all members |
use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::time::{Duration, Instant};

use quorate_backend::{Finding, Pass};
use quorate_background::{Throttle, lower_thread_priority};
use quorate_core::{MemberStatus, backend_path};
use quorate_disk::{Disk as _, OpenMode, is_refusal};
use quorate_metrics::TextEncoder;
use quorate_net::{ms, unix_time_ms};
use quorate_wal::LogReader;

use crate::config::Config;
use crate::data_dir::notes;
use crate::peers::ClusterClient;
use crate::queue::Event;
use crate::tasks::{self, Workers};

/// Shortest time from the start to a round that is due. Members add up to as much again, so that they do not read together.
const START_DELAY: Duration = Duration::from_secs(600);
/// Bytes of the log after which a pause may follow.
const LOG_STEP_BYTES: usize = 256 << 10;

/// Most keys that a finding names, and most bytes of each.
const NAMED_KEYS_MAX: usize = 32;
const NAMED_KEY_BYTES_MAX: usize = 256;

const REMEDY: &str = "follow \"A file is corrupt\" in the manual";

struct Scrubber {
    cluster: ClusterClient,
    interval: Option<Duration>,
    data_dir: PathBuf,
    wal_dir: PathBuf,
    stop: Receiver<()>,
    throttle: Throttle,
    step_begun: Instant,
    /// Progress of the running round.
    pass: Option<Pass>,
}

/// Result of a round.
#[derive(Default)]
struct Report {
    /// Descriptions of damage.
    findings: Vec<String>,
    /// Reasons why a file was not checked.
    errors: Vec<String>,
}

/// The member has stopped.
struct Stopped;

/// Starts the thread. It ends when the result is dropped.
pub(crate) fn start(
    config: &Config,
    cluster: &ClusterClient,
    workers: &Workers,
) -> io::Result<SyncSender<()>> {
    let (guard, stop) = sync_channel(0);
    cluster.view.driver().scrub().ended_ms =
        notes::read(&*cluster.disk, &config.data_dir, notes::SCRUBBED);
    let mut scrubber = Scrubber {
        cluster: cluster.clone(),
        interval: config.healing.scrub_interval,
        data_dir: config.data_dir.clone(),
        wal_dir: config.wal_dir(),
        stop,
        throttle: Throttle::new(cluster.view.clone()),
        step_begun: Instant::now(),
        pass: None,
    };
    workers.spawn(tasks::SCRUB, move || {
        lower_thread_priority();
        let _ = scrubber.run();
    })?;
    Ok(guard)
}

impl Scrubber {
    /// Runs a scrub whenever one is due or an operator has requested one, until the member stops. After each scrub, it
    /// publishes the findings, and a leader requests a comparison of all members' states.
    fn run(&mut self) -> Result<(), Stopped> {
        let view = self.cluster.view.clone();
        let interval = self.interval;
        let delay = interval.map_or(START_DELAY, |interval| interval.min(START_DELAY));
        let delay_ms = ms(delay).max(1);
        let jitter_ms = view.member_id().0 % delay_ms;
        let earliest_start = Instant::now() + Duration::from_millis(delay_ms + jitter_ms);
        loop {
            self.sleep(tasks::SCRUB.period)?;
            let mut status = view.driver().scrub();
            let is_due = |interval| unix_time_ms().abs_diff(status.ended_ms) >= ms(interval);
            // An operator's request sets `is_busy` too.
            if Instant::now() >= earliest_start && interval.is_some_and(is_due) {
                status.is_busy = true;
            }
            if !status.is_busy {
                continue;
            }
            drop(status);
            let Report { findings, errors } = self.round()?;
            let ended_ms = unix_time_ms();
            // A failure is harmless: the next start then only scrubs earlier than necessary.
            let _ = notes::write(
                &*self.cluster.disk,
                &self.data_dir,
                notes::SCRUBBED,
                &ended_ms,
            );
            if self.cluster.leads() {
                view.driver().request_comparison();
            }
            let mut status = view.driver().scrub();
            tracing::info!(
                "read-bytes" = status.read_bytes,
                findings = findings.len(),
                "scrubbed all files"
            );
            status.is_busy = false;
            status.ended_ms = ended_ms;
            status.findings = findings;
            status.errors = errors;
        }
    }

    /// Reads all files, and reacts to damage.
    fn round(&mut self) -> Result<Report, Stopped> {
        let total_bytes = self.total_bytes();
        let mut status = self.cluster.view.driver().scrub();
        status.read_bytes = 0;
        status.total_bytes = total_bytes;
        drop(status);
        self.step_begun = Instant::now();
        self.pass = Some(
            self.cluster
                .live
                .backend()
                .passes()
                .begin("scrub", total_bytes),
        );
        let mut report = Report::default();
        self.scrub_log(&mut report);
        if !report.findings.is_empty() {
            // The raft loop then takes a snapshot, after which the damaged segment can be released.
            self.cluster.queue.push(Event::LogDamaged);
        }
        self.scrub_database(&mut report)?;
        self.pass = None;
        for finding in &report.findings {
            tracing::error!(finding, "the scrub found damage");
        }
        for error in &report.errors {
            tracing::warn!(error, "the scrub cannot check a file");
        }
        Ok(report)
    }

    /// Returns the size of the database and of the files in the WAL's directory.
    fn total_bytes(&self) -> u64 {
        let disk = &self.cluster.disk;
        let names = disk.read_dir(&self.wal_dir).unwrap_or_default();
        let paths = names.iter().map(|name| self.wal_dir.join(name));
        let paths = paths.chain([backend_path(&self.data_dir)]);
        let len = |path: PathBuf| disk.open(&path, OpenMode::Read).ok()?.len().ok();
        paths.filter_map(len).sum()
    }

    /// Reads the WAL up to the applied index, and reports each damaged segment.
    fn scrub_log(&mut self, report: &mut Report) {
        let reader = LogReader::new(self.cluster.disk.clone(), &self.wal_dir);
        let mut step_bytes = 0;
        let synced = self.cluster.view.applied();
        // The callback returns false to end the scrub.
        let damage = reader.scrub(synced, &mut |bytes| {
            step_bytes += bytes;
            if step_bytes < LOG_STEP_BYTES {
                return true;
            }
            let read_bytes = std::mem::take(&mut step_bytes) as u64;
            self.pause(read_bytes).is_ok()
        });
        for error in damage.unwrap_or_else(|error| vec![error]) {
            match &error {
                quorate_wal::Error::Io { source, .. } if is_refusal(source) => {
                    report.errors.push(error.to_string());
                }
                _ => report.findings.push(format!(
                    "{error}; the segment will be removed after the next Raft snapshot"
                )),
            }
        }
    }

    /// Verifies the checksums of the database's pages, and reports the damage if a page in use may be affected.
    /// Mismatches in unused pages are ignored. Damage in use is also reported to the backend.
    fn scrub_database(&mut self, report: &mut Report) -> Result<(), Stopped> {
        let mut position = Some(0);
        let mut first_suspect = None;
        let mut suspect_count = 0;
        while let Some(from) = position {
            let step = self
                .cluster
                .live
                .backend()
                .scrub_step(&*self.cluster.disk, from);
            let step = match step {
                Ok(step) => step,
                Err(error) => {
                    report.errors.push(error.to_string());
                    return Ok(());
                }
            };
            first_suspect = first_suspect.or(step.suspects.first().copied());
            suspect_count += step.suspects.len();
            position = step.next;
            self.pause(step.next.map_or(0, |next| next - from))?;
        }
        let Some(first_suspect) = first_suspect else {
            return Ok(());
        };
        let backend = self.cluster.live.backend();
        let find_damage = || backend.find_damage(&*self.cluster.disk).transpose();
        // The first search has no result if the file is replaced meanwhile.
        let effect = match find_damage().or_else(find_damage) {
            Some(Ok(findings)) if findings.is_empty() => return Ok(()),
            Some(Ok(findings)) => {
                backend.suspect_damage();
                describe_effect(&findings)
            }
            Some(Err(error @ quorate_backend::Error::Io { .. })) => {
                report.errors.push(error.to_string());
                return Ok(());
            }
            Some(Err(error)) => {
                backend.suspect_damage();
                error.to_string()
            }
            None => "their use could not be checked; scrub this member again".to_owned(),
        };
        report.findings.push(format!(
            "{} has pages with checksum mismatches ({suspect_count}, the first at byte {first_suspect}); {effect}",
            backend_path(&self.data_dir).display()
        ));
        Ok(())
    }

    /// Adds `read_bytes` to the scrub's progress, and sleeps at least as long as the last step took, so that the scrub
    /// uses the disk for at most half of the time.
    fn pause(&mut self, read_bytes: u64) -> Result<(), Stopped> {
        self.cluster.view.driver().scrub().read_bytes += read_bytes;
        if let Some(pass) = &self.pass {
            pass.advance(read_bytes);
        }
        let worked = self.step_begun.elapsed();
        let pause = self.throttle.delay_after(worked).max(worked);
        self.sleep(pause)?;
        self.step_begun = Instant::now();
        Ok(())
    }

    fn sleep(&self, time: Duration) -> Result<(), Stopped> {
        match self.stop.recv_timeout(time) {
            Err(RecvTimeoutError::Timeout) => Ok(()),
            _ => Err(Stopped),
        }
    }
}

/// Says which keys the damage of a database affects, and what to do.
fn describe_effect(findings: &[Finding]) -> String {
    let keys = BTreeSet::from_iter(findings.iter().flat_map(|finding| &finding.keys));
    let quote = |key: &[u8]| {
        let shown = key.get(..NAMED_KEY_BYTES_MAX).unwrap_or(key);
        let ellipsis = if shown.len() < key.len() { "..." } else { "" };
        format!("\"{}{ellipsis}\"", shown.escape_ascii())
    };
    let names = Vec::from_iter(keys.iter().take(NAMED_KEYS_MAX).map(|key| quote(key)));
    let more = keys.len() - names.len();
    let names = names.join(", ");
    if keys.is_empty() {
        format!("they are in use; {REMEDY}")
    } else if more == 0 {
        format!("the affected keys include {names}; {REMEDY}")
    } else {
        format!("the affected keys include {names} and {more} more; {REMEDY}")
    }
}

pub(crate) fn render_metrics(view: &MemberStatus, text: &mut TextEncoder) {
    let status = view.driver().scrub().clone();
    for (name, value) in [
        ("quorate_scrub_findings", status.findings.len() as u64),
        ("quorate_scrub_last_time_seconds", status.ended_ms / 1_000),
    ] {
        text.own_metric(name).sample(&[], value);
    }
}
