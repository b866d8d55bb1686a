//! Backups. The snapshot of a member is read in chunks, each in an event of its own, and then restored. Backups use their own
//! random numbers.
use std::collections::BTreeMap;
use std::io::Read as _;

use quorate_auth::Operation;
use quorate_core::{BboltEncoder, BboltSizer, ImageError, ImageHash};

use super::{CheckResult, FIRST_BACKUP_ALARM, MixedWorkload};
use crate::check::{Violation, check_backup};
use crate::plan::Plan;
use crate::{Random, World};

/// Settings of backups, and the backups in progress.
#[derive(Debug)]
pub(super) struct Backups {
    random: Random,
    clients: u64,
    /// A backup begins in 1 of this many periodic checks. 0 disables backups.
    one_in: u64,
    piece_bytes: usize,
    /// Maximum time between two chunks, in milliseconds.
    pause_ms: u64,
    /// Backups in progress, by machine. Each machine has at most one.
    running: BTreeMap<u64, Backup>,
}

/// Backup in progress.
#[derive(Debug)]
struct Backup {
    /// Start number of the member that sends it.
    epoch: u64,
    /// Generation of the stores that it is read from.
    generation: u64,
    /// Index of the last entry in it.
    applied_index: u64,
    phase: BackupPhase,
    concurrent: ConcurrentWork,
}

/// Other work that the member did during the backup.
#[derive(Clone, Copy, Debug, Default)]
struct ConcurrentWork {
    compacts: bool,
    defragments: bool,
    installs: bool,
}

/// Phase of a backup.
#[derive(Debug)]
enum BackupPhase {
    /// The data is read for the first time to compute its size.
    Sizing(Box<BboltSizer>),
    /// The data is read for the client, which has received these bytes.
    Reading(Box<BboltEncoder>, Vec<u8>),
}

impl Backups {
    pub(super) fn draw(plan: &Plan) -> Self {
        let mut random = Random::for_purpose(plan.seed, "backups");
        let piece_bytes = random.choose(&[2 << 10, 8 << 10, 32 << 10]);
        Self {
            one_in: random.choose(&[0, 0, 10, 40]),
            piece_bytes: usize::try_from(piece_bytes).unwrap_or(usize::MAX),
            pause_ms: random.choose(&[1, 10, 60]),
            clients: plan.clients,
            running: BTreeMap::new(),
            random,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.running.is_empty()
    }
}

impl MixedWorkload {
    /// Begins a backup of a member if one is due and the client has permission.
    pub(super) fn begin_backup(&mut self, world: &mut World) -> CheckResult {
        let Backups {
            random,
            clients,
            one_in,
            running,
            ..
        } = &mut self.backups;
        if *one_in == 0 {
            return Ok(());
        }
        let mut among = world.ready();
        if random.one_in(*one_in) {
            // Any member can be chosen.
        } else if random.one_in(2) {
            among.retain(|number| world.awaits_snapshot(*number));
        } else {
            return Ok(());
        }
        let client = random.below(*clients);
        let Some(machine) = random.pick(&among) else {
            return Ok(());
        };
        if running.contains_key(&machine) {
            return Ok(());
        }
        let Some(identity) = self.identity(world, machine, client)? else {
            return Ok(());
        };
        if !self.authorize(world, machine, &identity, &Operation::Maintenance, &[])? {
            return Ok(());
        }
        let (Some(current_stores), Some(index)) = (
            world.current_stores(machine),
            Self::applied_index(world, machine),
        ) else {
            return Ok(());
        };
        let txn = match current_stores.backend().read() {
            Ok(txn) => txn,
            Err(error) => return report_failed_backup(world, machine, &error.to_string()),
        };
        if txn.applied().index != index {
            let text = format!(
                "m{machine}, which has applied entry {index}, gives a state of entry {}",
                txn.applied().index
            );
            return Err(Violation::new("backups hold what the log says", text));
        }
        world.write_trace(|| format!("m{machine} begins to give a backup of entry {index}"));
        let backup = Backup {
            epoch: world.epoch(machine),
            generation: current_stores.generation(),
            applied_index: index,
            phase: BackupPhase::Sizing(Box::new(BboltSizer::new(txn))),
            concurrent: ConcurrentWork::default(),
        };
        self.schedule_next_chunk(world, machine, backup);
        Ok(())
    }

    fn schedule_next_chunk(&mut self, world: &mut World, machine: u64, backup: Backup) {
        // Once the clients have stopped, the remaining backups end quickly.
        let pause_ms = if self.is_stopped {
            1
        } else {
            self.backups.pause_ms
        };
        let ms = 1 + self.backups.random.below(pause_ms);
        world.set_alarm(ms, FIRST_BACKUP_ALARM + machine);
        self.backups.running.insert(machine, backup);
    }

    /// Reads the next chunk of a member's backup.
    pub(super) fn read_backup(&mut self, world: &mut World, machine: u64) -> CheckResult {
        let Some(mut backup) = self.backups.running.remove(&machine) else {
            return Ok(());
        };
        if backup.epoch != world.epoch(machine) {
            world.hit("backup given up");
            return Ok(());
        }
        let is_paused = world
            .machine(machine)
            .is_some_and(|m| m.is_paused(world.now_ms()));
        if is_paused {
            self.schedule_next_chunk(world, machine, backup);
            return Ok(());
        }
        backup.record_concurrent_work(world, machine);
        let applied_index = backup.applied_index;
        match backup.read_chunk(self.backups.piece_bytes) {
            Ok((backup, true)) => {
                self.schedule_next_chunk(world, machine, backup);
                Ok(())
            }
            Ok((backup, false)) => self.check_backup(world, machine, backup),
            Err(why) => {
                report_failed_backup(world, machine, &format!("of entry {applied_index}: {why}"))
            }
        }
    }

    /// Restores a backup as a new cluster and compares its data with the model.
    fn check_backup(&self, world: &mut World, machine: u64, backup: Backup) -> CheckResult {
        let Backup {
            applied_index: place,
            phase,
            concurrent,
            ..
        } = backup;
        let BackupPhase::Reading(image, mut bytes) = phase else {
            return Ok(());
        };
        if bytes.len() as u64 != image.image_bytes() {
            let text = format!(
                "m{machine} gives {} bytes, and announced {}",
                bytes.len(),
                image.image_bytes()
            );
            return Err(Violation::new("backups hold what the log says", text));
        }
        drop(image);
        let mut hash = ImageHash::default();
        hash.update(&bytes);
        bytes.extend_from_slice(&hash.finish());
        world.write_trace(|| {
            format!("m{machine} has given a backup of entry {place}: {concurrent:?}")
        });
        let now_ms = world.now_ms();
        let restored = world
            .machine(machine)
            .map(|m| m.open_backup(now_ms, bytes, None));
        let opened = match restored {
            None => return Ok(()),
            Some(Ok(opened)) => opened,
            Some(Err(why)) => {
                return report_failed_backup(
                    world,
                    machine,
                    &format!("that can be restored: {why}"),
                );
            }
        };
        check_backup(&self.model, machine, place, &opened.stores)?;
        for (is, name) in [
            (true, "backup taken"),
            (concurrent.compacts, "backup taken while compacting"),
            (concurrent.defragments, "backup taken while defragmenting"),
            (
                concurrent.installs,
                "backup taken while a snapshot was installed",
            ),
        ] {
            if is {
                world.hit(name);
            }
        }
        Ok(())
    }

    /// Aborts the backup of a member that has stopped.
    pub(super) fn abort_backup(&mut self, world: &mut World, machine: u64) {
        if self.backups.running.remove(&machine).is_some() {
            world.hit("backup given up");
        }
    }
}

impl Backup {
    /// Records which other work the member is doing.
    fn record_concurrent_work(&mut self, world: &World, machine: u64) {
        let running = world.machine(machine).and_then(|m| m.running.as_ref());
        if let Some(running) = running {
            self.concurrent.compacts |= running.compaction.is_some();
            self.concurrent.defragments |= running.defragmentation.is_some();
            self.concurrent.installs |= running.current_stores.generation() != self.generation;
        }
    }

    /// Runs the next step of a backup: measures more of it, or reads up to `bytes` of it. Returns the backup, and true
    /// if it is not finished yet.
    fn read_chunk(mut self, bytes: usize) -> Result<(Self, bool), String> {
        let why = |e: ImageError| e.to_string();
        let (phase, more) = match self.phase {
            BackupPhase::Sizing(mut sizer) => {
                if sizer.step().map_err(why)? {
                    (BackupPhase::Sizing(sizer), true)
                } else {
                    let image = sizer.finish().map_err(why)?;
                    (BackupPhase::Reading(Box::new(image), Vec::new()), true)
                }
            }
            BackupPhase::Reading(mut image, mut all) => {
                let mut piece = vec![0; bytes];
                let count = image.read(&mut piece).map_err(|e| e.to_string())?;
                all.extend(piece.iter().take(count));
                (BackupPhase::Reading(image, all), count > 0)
            }
        };
        self.phase = phase;
        Ok((self, more))
    }
}

/// Returns a violation for a failed backup, unless the member's disk has a fault.
fn report_failed_backup(world: &mut World, machine: u64, why: &str) -> CheckResult {
    let text = format!("m{machine} gives no backup {why}");
    if !world.may_fail(machine) {
        return Err(Violation::new("backups hold what the log says", text));
    }
    world.hit("damaged member could not give a backup");
    world.write_trace(|| text);
    Ok(())
}
