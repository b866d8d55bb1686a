//! A cluster with its clients, its service manager and its faults, on which the operator works.

use std::fmt::{Display, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use std::{fs, thread};

use rustix::process::Signal;
use tempfile::TempDir;
use test_kit::Authority;

use super::archive::new_key;
use super::faults::Faults;
use super::settings::{ARCHIVE, FOREIGN, KEY_FILE, LIMITS_FILE, Settings};
use super::shadow::Shadow;
use super::supervisor::Supervisor;
use crate::cluster::endpoint::ClientSetup;
use crate::cluster::operations::enable_auth;
use crate::cluster::{Cluster, ClusterSetup, Load, LoadOptions, Place};
use crate::failure::{Failure, Outcome};
use crate::ports::free_port;
use crate::random::Random;

/// Places of the voters, and of the read replica.
pub(super) const VOTERS: [Place; 3] = [0, 1, 2];
pub(super) const REPLICA: Place = 3;
/// Time limit of a step that must succeed. It covers a storm of faults, and a rejoin after it.
pub(super) const STEP_TIMEOUT: Duration = Duration::from_secs(90);
/// Time after SIGTERM from which a member is killed.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
/// Interval of the service manager and the faults, and of the checks of a condition.
const TICK: Duration = Duration::from_millis(25);
const RETRY: Duration = Duration::from_millis(200);

/// A check that has failed.
#[derive(Debug, Clone)]
pub struct Finding {
    /// Name of the check.
    pub check: &'static str,
    /// Description of the failure.
    pub text: String,
}

/// State of a run. Time passes only in [`Site::sleep`], which keeps the service manager and the faults going.
#[derive(Debug)]
pub(super) struct Site {
    pub(super) cluster: Cluster,
    pub(super) load: Load,
    pub(super) settings: Settings,
    pub(super) clients: ClientSetup,
    pub(super) supervisor: Supervisor,
    pub(super) faults: Faults,
    pub(super) shadow: Option<Shadow>,
    /// Source of the operator's choices.
    pub(super) random: Random,
    /// Ports for health checks and metrics, by place.
    pub(super) metrics_ports: Vec<u16>,
    /// Time of the recording up to which the operator has taken moments from the archive, or the log of which it is made.
    pub(super) lost_until: Duration,
    /// True if the archive may have a timeline of another history than the one that the clients saw.
    pub(super) has_forked: bool,
    /// Members whose databases were damaged.
    pub(super) damaged: Vec<Place>,
    pub(super) findings: Vec<Finding>,
    interrupt: Arc<AtomicBool>,
    journal: String,
    dir: TempDir,
}

impl Site {
    /// Founds the cluster, and starts its clients.
    pub(super) fn start(
        settings: &Settings,
        seed: u64,
        interrupt: Arc<AtomicBool>,
    ) -> Outcome<Site> {
        let dir = tempfile::Builder::new().prefix("quorate-it-").tempdir()?;
        let mut random = Random::new(seed);
        fs::create_dir(dir.path().join(ARCHIVE))?;
        fs::write(dir.path().join(KEY_FILE), new_key(&mut random))?;
        fs::write(dir.path().join(LIMITS_FILE), super::limits::rules())?;
        let issue = || Authority::create(dir.path())?.issue("member");
        let clients = ClientSetup {
            tls: settings.has_tls.then(issue).transpose()?,
            password: settings.has_auth.then_some("secret"),
            proxy: settings.proxy,
        };
        let mut binaries = vec![settings.tested.clone(); REPLICA + 1];
        binaries[FOREIGN] = settings.other.as_ref().unwrap_or(&settings.tested).clone();
        if let Some(files) = &clients.tls {
            binaries = binaries.into_iter().map(|b| b.with_tls(files)).collect();
        }
        let setup = ClusterSetup {
            disk: settings.disk,
            seed,
            ..ClusterSetup::three_members(binaries, &[])
        };
        let mut cluster = Cluster::new(&setup, &clients)?;
        let metrics_ports = Vec::from_iter((0..=REPLICA).map(|_| free_port()));
        for (place, port) in metrics_ports.iter().enumerate() {
            let mut args = settings.args(place, place == REPLICA, dir.path());
            args.push(format!("--listen-metrics-urls=http://127.0.0.1:{port}"));
            cluster.member_mut(place).args = args;
        }
        cluster.found()?;
        if let Some(password) = clients.password {
            enable_auth(&cluster, password)?;
        }
        let mut supervisor = Supervisor::default();
        VOTERS
            .into_iter()
            .for_each(|place| supervisor.enable(place));
        let load = LoadOptions {
            clients: 5,
            pause: Duration::from_millis(40),
            ..LoadOptions::new(seed)
        };
        Ok(Site {
            load: Load::start(&cluster.endpoints(), &load)?,
            cluster,
            settings: settings.clone(),
            clients,
            supervisor,
            faults: Faults::new(settings.disk, random.number()),
            shadow: None,
            random,
            metrics_ports,
            lost_until: Duration::ZERO,
            has_forked: false,
            damaged: Vec::new(),
            findings: Vec::new(),
            interrupt,
            journal: format!("{settings}\n"),
            dir,
        })
    }

    /// Returns the directory with the archive and the operator's files.
    pub(super) fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Returns a path in that directory that has not been used.
    pub(super) fn new_path(&mut self) -> PathBuf {
        self.dir.path().join(format!("{:x}", self.random.number()))
    }

    /// Returns the places whose members run the server under test.
    pub(super) fn tested_places(&self) -> Vec<Place> {
        let places = self.cluster.places().into_iter();
        places
            .filter(|place| self.settings.is_tested(*place))
            .collect()
    }

    /// Adds a line to the journal. It begins with the time of day in UTC, as the logs have it, and the time of the recording.
    pub(super) fn note(&mut self, text: impl Display) {
        let ms = std::time::UNIX_EPOCH
            .elapsed()
            .unwrap_or_default()
            .as_millis();
        let hour = ms / 3_600_000 % 24;
        let minute = ms / 60_000 % 60;
        let second = ms / 1_000 % 60;
        let ms = ms % 1_000;
        let since = self.load.begin().elapsed();
        let _ = writeln!(
            self.journal,
            "{hour:02}:{minute:02}:{second:02}.{ms:03} {since:.1?} {text}"
        );
    }

    /// Records that a check has failed.
    pub(super) fn find(&mut self, check: &'static str, text: String) {
        self.note(format_args!("FOUND {check}: {text}"));
        self.findings.push(Finding { check, text });
    }

    /// Returns the journal, and the log of each member.
    pub(super) fn journal_and_logs(&self) -> String {
        let log = |place| format!("\n== m{place}\n{}", self.cluster.member(place).log());
        let shadow = self
            .shadow
            .iter()
            .map(|shadow| format!("\n== shadow\n{}", shadow.setup.log()));
        self.journal.clone()
            + &String::from_iter(self.cluster.places().into_iter().map(log).chain(shadow))
    }

    /// Fails if the run is interrupted.
    pub(super) fn check_interrupt(&self) -> Outcome {
        match self.interrupt.load(Ordering::Relaxed) {
            true => Err(Failure::new("the run is interrupted")),
            false => Ok(()),
        }
    }

    /// Waits for a time.
    pub(super) fn sleep(&mut self, time: Duration) -> Outcome {
        let until = Instant::now() + time;
        loop {
            self.check_interrupt()?;
            self.supervisor.tick(&mut self.cluster)?;
            self.shadow.as_mut().map_or(Ok(()), Shadow::tick)?;
            if let Some(fault) = self.faults.tick(&mut self.cluster, &mut self.supervisor)? {
                self.note(format_args!("  fault: {fault}"));
            }
            if Instant::now() >= until {
                return Ok(());
            }
            thread::sleep(TICK);
        }
    }

    /// Waits for a drawn time between these, in milliseconds.
    pub(super) fn linger(&mut self, from_ms: u64, to_ms: u64) -> Outcome {
        let [from, to] = [from_ms, to_ms].map(Duration::from_millis);
        let time = self.random.between(from, to);
        self.sleep(time)
    }

    /// Repeats a step until it succeeds. After `limit` it returns the last failure.
    pub(super) fn retry<T>(
        &mut self,
        limit: Duration,
        mut step: impl FnMut(&mut Site) -> Outcome<T>,
    ) -> Outcome<T> {
        let deadline = Instant::now() + limit;
        loop {
            self.sleep(Duration::ZERO)?;
            match step(self) {
                Err(_) if Instant::now() < deadline => self.sleep(RETRY)?,
                outcome => return outcome,
            }
        }
    }

    /// Waits until a condition holds, which `what` describes.
    pub(super) fn wait_until(&mut self, what: &str, holds: impl Fn(&Site) -> bool) -> Outcome {
        let late = || Failure::new(format!("waited in vain until {what}"));
        self.retry(STEP_TIMEOUT, |site| {
            holds(site).then_some(()).ok_or_else(late)
        })
    }

    /// Stops members, in order or by SIGKILL, and keeps them down.
    pub(super) fn stop(&mut self, places: &[Place]) -> Outcome {
        let first = self.random.pick(&[Signal::TERM, Signal::KILL]);
        self.note(format_args!("stop {places:?} with {first:?}"));
        places
            .iter()
            .for_each(|place| self.supervisor.disable(*place));
        let begun = Instant::now();
        let mut signal = Some(first);
        loop {
            let is_running = |place: &Place| self.cluster.member(*place).is_running();
            let running = Vec::from_iter(places.iter().copied().filter(is_running));
            if running.is_empty() {
                return Ok(());
            }
            if let Some(signal) = signal
                .take()
                .or((begun.elapsed() > STOP_TIMEOUT).then_some(Signal::KILL))
            {
                for place in running {
                    self.cluster.member_mut(place).signal(signal)?;
                }
            }
            self.sleep(TICK)?;
        }
    }

    /// Starts members, without waiting until they serve.
    pub(super) fn start_members(&mut self, places: &[Place]) -> Outcome {
        self.note(format_args!("start {places:?}"));
        places
            .iter()
            .for_each(|place| self.supervisor.enable(*place));
        self.sleep(Duration::ZERO)
    }
}
