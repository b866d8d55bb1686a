//! A series of power cuts on the same data, with the checks after each.

use std::fmt::{Display, Write as _};
use std::fs;
use std::path::{self, Path};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use rustix::process::Signal;
use tokio::runtime::Runtime;

use super::cache::{CacheLoss, Granularity};
use super::machine::{CachedVolume, DISK_BYTES, Machine};
use super::supply::{PowerSupply, Trigger};
use super::{PowerOptions, PowerReport};
use crate::binary::Binary;
use crate::cluster::disk::run;
use crate::cluster::endpoint::ClientSetup;
use crate::cluster::{Cluster, ClusterSetup, DiskKind, Place};
use crate::failure::{Failure, Outcome};
use crate::panics::find_panic;
use crate::random::Random;
use crate::runtime::runtime;
use crate::workload::{LoadResult, RunningLoad, Workload, WorkloadOptions};

/// Arguments of all members: short elections, and a Raft snapshot for a follower that is only a little behind.
const ARGS: [&str; 3] = [
    "--heartbeat-interval=50",
    "--election-timeout=500",
    "--snapshot-catchup-entries=10",
];
const WRITERS: u64 = 8;
/// One value in this number is large, so that few writes fill a WAL segment.
const LARGE_VALUE_ONE_IN: u64 = 8;
/// Largest number of writes before a trigger is armed, and of those while a member is down.
const WRITES_MAX: u64 = 300;
/// Time limit of these writes.
const WRITES_TIMEOUT: Duration = Duration::from_secs(10);
/// Longest time until the power fails without its trigger.
const TRIGGER_TIMEOUT: Duration = Duration::from_millis(800);
/// Smallest flush that is more than a few WAL records, in bytes.
const LARGE_FLUSH_BYTES: usize = 512 << 10;
/// Time limit until restarted members serve, and of the checks.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(2);

/// Work of the victims when the power fails.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Activity {
    Writes,
    /// Writes on a directory that was copied just before the start, and that nobody has synced.
    WritesAfterCopy,
    Defragmentation,
    Shutdown,
    Start,
}

/// Plan of a cut.
#[derive(Debug)]
struct Cut {
    victims: Vec<Place>,
    activity: Activity,
    trigger: Trigger,
    /// Time after which the power fails if the trigger has not fired.
    timeout: Duration,
    loss: CacheLoss,
    /// Seed of the choice of the surviving pieces.
    seed: u64,
}

/// State of a series.
pub(super) struct Series<'a> {
    options: &'a PowerOptions,
    interrupt: &'a AtomicBool,
    /// It comes before the machines, so that the members are killed before their namespaces end.
    cluster: Cluster,
    /// The machines that have power, by place.
    machines: Vec<Option<Machine>>,
    volumes: Vec<Vec<CachedVolume>>,
    supply: PowerSupply,
    /// Runtime of the workload, which advances only in [`Series::wait`] and in the checks.
    runtime: Runtime,
    workload: Workload,
    random: Random,
    report: PowerReport,
    journal: String,
}

impl<'a> Series<'a> {
    /// Creates the members and their disks, without starting them.
    pub(super) fn new(options: &'a PowerOptions, interrupt: &'a AtomicBool) -> Outcome<Self> {
        let mut args = ARGS.map(str::to_owned).to_vec();
        args.extend_from_slice(&options.args);
        if options.is_control {
            args.push("--unsafe-no-fsync".to_owned());
        }
        let setup = ClusterSetup {
            binaries: vec![Binary::at(&path::absolute(options.binary.path())?)?],
            members: options.members,
            disk: DiskKind::Plain,
            args,
            seed: options.seed,
            is_direct: true,
        };
        let mut cluster = Cluster::new(&setup, &ClientSetup::default())?;
        let initial_cluster = cluster.initial_cluster(0..options.members);
        let supply = PowerSupply::default();
        let mut volumes = Vec::new();
        for place in 0..options.members {
            let member = cluster.member_mut(place);
            member.initial_cluster.clone_from(&initial_cluster);
            let mut dirs = vec![member.mount_point()];
            if options.has_wal_volume {
                let dir = member.mount_point().with_file_name("wal-volume");
                member.args.push(format!("--wal-dir={}/wal", dir.display()));
                dirs.push(dir);
            }
            let volume = |dir| {
                CachedVolume::new(dir, supply.add_disk(place, DISK_BYTES), options.file_system)
            };
            volumes.push(dirs.into_iter().map(volume).collect());
        }
        let mut random = Random::new(options.seed);
        let workload = Workload::new(&WorkloadOptions {
            seed: random.number(),
            writers: WRITERS,
            large_value_one_in: LARGE_VALUE_ONE_IN,
            has_elections: options.members > 1,
        });
        Ok(Series {
            options,
            interrupt,
            cluster,
            machines: (0..options.members).map(|_| None).collect(),
            volumes,
            supply,
            runtime: runtime()?,
            workload,
            random,
            report: PowerReport::default(),
            journal: format!("{options}\n"),
        })
    }

    /// Cuts the power until the number of cuts is reached, or a check fails.
    pub(super) fn run(mut self) -> Outcome<PowerReport> {
        let outcome = self.cut_repeatedly();
        self.supply.release();
        let mut report = std::mem::take(&mut self.report);
        report.acknowledged = self.workload.verified.acknowledged;
        if let Err(failure) = outcome {
            self.note(&failure);
            if let Some(dir) = &self.options.keep_in
                && !self.interrupt.load(Ordering::Relaxed)
            {
                self.keep_files(dir)?;
            }
            report.failure = Some(failure.during(&format!("after {} cuts", report.cuts)));
        }
        Ok(report)
    }

    fn cut_repeatedly(&mut self) -> Outcome {
        let all = Vec::from_iter(0..self.options.members);
        self.recover(&all)?;
        if self.options.is_control {
            // Otherwise the cut would leave no member at all, or one that cannot start.
            self.sync_volumes(&all)?;
        }
        while self.report.cuts < self.options.cuts {
            let one = self.random.pick(&all);
            let spares_others = self.random.one_in(3) && !self.options.is_control;
            let victims = if spares_others {
                vec![one]
            } else {
                all.clone()
            };
            let activity = self.random.pick(&[
                Activity::Writes,
                Activity::Writes,
                Activity::Writes,
                Activity::WritesAfterCopy,
                Activity::Defragmentation,
                Activity::Shutdown,
            ]);
            let cut = Cut::draw(victims, activity, &mut self.random);
            if activity == Activity::WritesAfterCopy {
                self.restart_on_copy(&cut.victims)?;
            }
            let load = self.cut_under_load(&cut)?;
            let installed_before = self.installed_snapshots(one);
            self.recover(&cut.victims)?;
            self.check(one, load)?;
            if self.installed_snapshots(one) > installed_before {
                self.count("recovery: by a Raft snapshot");
            }
        }
        Ok(())
    }

    fn cut_under_load(&mut self, cut: &Cut) -> Outcome<LoadResult> {
        let has_survivors = cut.victims.len() < self.options.members;
        // A surviving follower could forward a failed write after the checks have begun.
        let written = match has_survivors {
            true => vec![self.cluster.wait_leader()?],
            false => cut.victims.clone(),
        };
        let endpoint = |place: &Place| self.cluster.member(*place).endpoint();
        let endpoints = Vec::from_iter(written.iter().map(endpoint));
        let watched = endpoint(&cut.victims[0]);
        let load = self
            .runtime
            .block_on(self.workload.begin(&endpoints, &watched))?;
        self.wait_for_writes(&load)?;

        self.supply.arm(&cut.victims, cut.trigger);
        for place in &cut.victims {
            match cut.activity {
                Activity::Defragmentation => drop(self.cluster.begin_defragment(*place)?),
                Activity::Shutdown => {
                    load.expect_outage();
                    self.cluster.begin_stop(*place)?;
                }
                Activity::Writes | Activity::WritesAfterCopy | Activity::Start => {}
            }
        }
        self.wait(cut.timeout, || self.supply.has_failed())?;
        load.expect_outage();
        self.cut(cut)?;

        if has_survivors {
            self.wait_for_writes(&load)?;
        }
        self.runtime.block_on(self.workload.finish(load))
    }

    /// Starts members whose machines have no power, and waits until all members serve. Further cuts may interrupt the start.
    fn recover(&mut self, places: &[Place]) -> Outcome {
        while self.random.one_in(4)
            && self.report.cuts < self.options.cuts
            && !self.options.is_control
        {
            let cut = Cut::draw(places.to_vec(), Activity::Start, &mut self.random);
            self.boot(places)?;
            self.supply.arm(places, cut.trigger);
            for place in places {
                self.cluster.begin_start(*place)?;
            }
            self.wait(cut.timeout, || self.supply.has_failed())?;
            self.cut(&cut)?;
        }
        self.boot(places)?;
        self.start(places)
    }

    fn boot(&mut self, places: &[Place]) -> Outcome {
        for &place in places {
            let machine = Machine::boot(&mut self.volumes[place])?;
            self.cluster.member_mut(place).wrapper = machine.wrapper();
            self.machines[place] = Some(machine);
        }
        Ok(())
    }

    fn start(&mut self, places: &[Place]) -> Outcome {
        for place in places {
            self.cluster.begin_start(*place)?;
        }
        let deadline = Instant::now() + RECOVERY_TIMEOUT;
        while let Some(&late) = places
            .iter()
            .find(|place| !self.cluster.member(**place).is_ready())
        {
            self.check_running(places)?;
            if Instant::now() > deadline {
                return Err(self.cluster.member(late).failure("does not serve"));
            }
            self.wait(10 * POLL, || false)?;
        }
        self.cluster.time_to_serve(RECOVERY_TIMEOUT).map(drop)
    }

    /// Cuts the power unless the trigger has done so, ends the machines, and leaves their disks as the next boot finds them.
    fn cut(&mut self, cut: &Cut) -> Outcome {
        let is_triggered = self.supply.has_failed();
        self.supply.cut(&cut.victims);
        if cut.activity != Activity::Shutdown {
            self.check_running(&cut.victims)?;
        }
        for place in &cut.victims {
            self.cluster.member_mut(*place).signal(Signal::KILL)?;
        }
        self.supply.release();
        for place in &cut.victims {
            self.cluster.end_stop(*place)?;
            let machine = self.machines[*place].take();
            machine.expect("the victim had power").shut_down()?;
        }
        let lost_bytes = self.supply.restore(cut.loss, &mut Random::new(cut.seed));
        self.note(format_args!(
            "{cut:?}, triggered: {is_triggered}, {lost_bytes} cached bytes lost"
        ));

        let mut kinds = cut.kinds(self.options);
        kinds.extend(is_triggered.then_some("moment: in a flush"));
        kinds.extend((lost_bytes > 0).then_some("cache: has lost writes"));
        for kind in kinds {
            self.count(kind);
        }
        self.report.cuts += 1;
        Ok(())
    }

    /// Stops members, replaces their directories by copies that are only in the page cache, and starts them.
    fn restart_on_copy(&mut self, places: &[Place]) -> Outcome {
        const COPY: &str = r#"cd "$0" && name=$(ls | grep -v lost+found) && mv "$name" original && sync -f . &&
            cp -a --reflink=never original "$name" && rm -r original"#;
        self.note(format_args!("copy the directories of {places:?}"));
        for &place in places {
            self.cluster.begin_stop(place)?;
            self.cluster.end_stop(place)?;
            for volume in &self.volumes[place] {
                let mut shell = self.machine(place).command("sh");
                run(shell.args(["-c", COPY]).arg(&volume.dir))?;
            }
        }
        self.start(places)
    }

    fn sync_volumes(&self, places: &[Place]) -> Outcome {
        for &place in places {
            let dirs = self.volumes[place].iter().map(|volume| &volume.dir);
            run(self.machine(place).command("sync").arg("-f").args(dirs))?;
        }
        Ok(())
    }

    /// Checks the writes on one member, that all members have the same history, and that none has panicked.
    fn check(&mut self, place: Place, load: LoadResult) -> Outcome {
        let endpoint = self.cluster.member(place).endpoint();
        let check = self.workload.check(&endpoint, load);
        let checked = self
            .runtime
            .block_on(async { tokio::time::timeout(RECOVERY_TIMEOUT, check).await });
        checked.map_err(|_| Failure::new("the check of the writes does not end"))??;
        let hashes = self.cluster.hashes()?;
        if hashes.iter().any(|other| other.hash != hashes[0].hash) {
            return Err(Failure::new(format!("the members differ: {hashes:?}")));
        }
        for place in self.cluster.places() {
            if let Some(panic) = find_panic(&self.cluster.member(place).log()) {
                return Err(Failure::new(format!("m{place} has panicked: {panic:.300}")));
            }
        }
        Ok(())
    }

    fn check_running(&mut self, places: &[Place]) -> Outcome {
        for place in places {
            if self.cluster.has_ended(*place)? {
                return Err(self.cluster.member(*place).failure("has exited"));
            }
        }
        Ok(())
    }

    /// Waits for a drawn number of further writes, or until the writers have ended.
    fn wait_for_writes(&mut self, load: &RunningLoad) -> Outcome {
        let goal = load.acknowledged() + 1 + self.random.below(WRITES_MAX);
        self.wait(WRITES_TIMEOUT, || {
            load.acknowledged() >= goal || load.has_ended()
        })
    }

    /// Runs the workload until a condition holds or the time is over. Fails if the series is interrupted.
    fn wait(&self, limit: Duration, holds: impl Fn() -> bool) -> Outcome {
        let deadline = Instant::now() + limit;
        self.runtime.block_on(async {
            while !holds() && Instant::now() < deadline {
                tokio::time::sleep(POLL).await;
            }
        });
        match self.interrupt.load(Ordering::Relaxed) {
            true => Err(Failure::new("the series is interrupted")),
            false => Ok(()),
        }
    }

    fn installed_snapshots(&self, place: Place) -> usize {
        let log = self.cluster.member(place).log();
        log.matches(r#""msg":"applied snapshot""#).count()
    }

    fn count(&mut self, kind: &'static str) {
        *self.report.kinds.entry(kind).or_default() += 1;
    }

    fn machine(&self, place: Place) -> &Machine {
        self.machines[place].as_ref().expect("it has power")
    }

    /// Adds a line to the journal. It begins with the Unix time.
    fn note(&mut self, text: impl Display) {
        let time = std::time::UNIX_EPOCH.elapsed().unwrap_or_default();
        let _ = writeln!(self.journal, "{:.3} {text}", time.as_secs_f64());
    }

    /// Saves the journal, the logs and the files of the mounted volumes.
    fn keep_files(&mut self, dir: &Path) -> Outcome {
        let dir = path::absolute(dir)?;
        fs::create_dir_all(&dir)?;
        fs::write(dir.join("journal"), &self.journal)?;
        for place in 0..self.options.members {
            let member = self.cluster.member_mut(place);
            // It may have exited already.
            let _ = member.kill();
            fs::write(dir.join(format!("m{place}.log")), member.log())?;
            if let Some(machine) = &self.machines[place] {
                let copy = tempfile::Builder::new()
                    .prefix(&format!("m{place}-"))
                    .tempdir_in(&dir)?;
                let volumes = self.volumes[place].iter().map(|volume| &volume.dir);
                // A damaged file system must not hide the failure.
                let _ = run(machine
                    .command("cp")
                    .arg("-a")
                    .args(volumes)
                    .arg(copy.keep()));
            }
        }
        Ok(())
    }
}

impl Drop for Series<'_> {
    fn drop(&mut self) {
        // A member cannot exit while its flush is held.
        self.supply.release();
    }
}

impl Cut {
    fn draw(victims: Vec<Place>, activity: Activity, random: &mut Random) -> Cut {
        let any_flush = Trigger {
            flushes: random.below(16),
            cached_bytes_min: 1,
        };
        let large_flush = Trigger {
            flushes: random.below(2),
            cached_bytes_min: LARGE_FLUSH_BYTES,
        };
        let any_time = random.between(Duration::ZERO, TRIGGER_TIMEOUT / 4);
        Cut {
            victims,
            activity,
            trigger: random.pick(&[any_flush, large_flush]),
            timeout: random.pick(&[any_time, TRIGGER_TIMEOUT, TRIGGER_TIMEOUT]),
            loss: CacheLoss::draw(random),
            seed: random.number(),
        }
    }

    /// Returns the names under which a report counts this cut.
    fn kinds(&self, options: &PowerOptions) -> Vec<&'static str> {
        let victims = match options.members {
            1 => "victims: the only member",
            members if self.victims.len() == members => "victims: all members at once",
            _ => "victims: one of the members",
        };
        let activity = match self.activity {
            Activity::Writes => "during: writes",
            Activity::WritesAfterCopy => "during: writes on a fresh copy",
            Activity::Defragmentation => "during: a defragmentation",
            Activity::Shutdown => "during: a shutdown",
            Activity::Start => "during: a start",
        };
        let granularity = match self.loss.granularity {
            Granularity::Request => "granularity: requests",
            Granularity::Page => "granularity: pages",
            Granularity::Sector => "granularity: sectors",
        };
        let wal = match options.has_wal_volume {
            true => "WAL: on its own volume",
            false => "WAL: on the data volume",
        };
        vec![
            options.file_system.name(),
            victims,
            activity,
            granularity,
            wal,
        ]
    }
}
