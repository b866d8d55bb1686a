//! Disk faults, and the atlas: the record of damaged members, which never exceed the minority that the cluster can lose.
use std::path::{Path, PathBuf};

use quorate_core::BACKEND_FILE;
use quorate_disk::{Disk as _, Fault, OperationKind, SECTOR_BYTES};

use super::{Event, World};
use crate::Random;
use crate::node::{Machine, Status};
use crate::plan::FaultKind;

/// Maximum distance of a misdirected write, in sectors.
const STRAY_SECTORS: u64 = 64;
/// Maximum time until a member with damaged data is killed, if it is, in milliseconds.
const KILLED_WITHIN_MS: u64 = 1_000;
/// Number of bits that flip in a database at once. Most pages are free or not read again.
const DATABASE_BITS: u64 = 40;
/// Last byte of each record in the log.
const RECORD_END: u8 = 0xa5;
/// Number of disk operations of a start within which one fails.
const START_OPERATIONS: u64 = 80;
/// Disk operations that a start uses to read.
const START_READS: [OperationKind; 6] = [
    OperationKind::Map,
    OperationKind::Read,
    OperationKind::Open,
    OperationKind::Len,
    OperationKind::ReadDir,
    OperationKind::Exists,
];
/// Maximum number of short reads.
const SHORT_READS: u64 = 20;
/// Maximum free space on a full disk, in bytes.
const FREE_BYTES_MAX: u64 = 16 << 10;

impl World {
    /// Returns true if the member on a machine may fail, because of a fault on its disk.
    pub fn may_fail(&self, number: u64) -> bool {
        let machine = self.machines.get(&number);
        machine.is_some_and(|m| m.is_faulty || m.damage.is_some() || !m.has_power())
            || self.nemesis.is_disk_full(number)
    }

    /// Returns true if a machine may be damaged now: the cluster keeps its quorum without it, and no membership change
    /// is in progress. In a run that may damage a majority, any undamaged machine that is still in use may be.
    ///
    /// Beyond the atlas, any machine with data may be damaged.
    pub(super) fn may_be_damaged(&self, number: u64) -> bool {
        let Some(machine) = self.machines.get(&number) else {
            return false;
        };
        if machine.damage.is_some() || matches!(machine.status, Status::Removed | Status::Failed(_))
        {
            return false;
        }
        if self.plan.is_beyond {
            return true;
        }
        self.can_spare(1, None) && self.is_settled() && self.committed.len() > self.voters().len()
    }

    /// Marks all disks as damaged although they are not. This is a planted bug.
    pub(crate) fn mark_all_damaged(&mut self) {
        for machine in self.machines.values_mut() {
            machine.damage = Some("said to be damaged");
        }
    }

    /// Makes the next operation of a kind fail.
    pub(super) fn fail_next_operation(&mut self, number: u64, kind: OperationKind) {
        let Some(machine) = self.machines.get_mut(&number) else {
            return;
        };
        machine.is_faulty = true;
        machine.disk.inject_next(kind, Fault::Fail);
        self.write_trace(|| format!("the next {kind:?} of m{number}'s disk will fail"));
    }

    /// Injects disk damage of `kind` into `victim`. In a run that may damage a majority, often hits many or all
    /// machines instead, each in its own way or all alike.
    pub(super) fn damage_some_machines(
        &mut self,
        victim: u64,
        kind: FaultKind,
        random: &mut Random,
    ) {
        if !self.plan.is_beyond || random.one_in(3) {
            self.damage(victim, kind, random);
            return;
        }
        let machines = self.unremoved_machines();
        let is_all = random.one_in(3);
        let is_same = random.one_in(2);
        let mut struck = 0;
        for number in &machines {
            if is_all || random.one_in(2) {
                let mut same_random = random.clone();
                let random = if is_same {
                    &mut same_random
                } else {
                    &mut *random
                };
                struck += usize::from(self.damage(*number, kind, random));
            }
        }
        // Identical damage uses copies of the generator, so the generator itself must advance.
        random.number();
        if machines.len() > 1 && struck == machines.len() {
            self.hit("all members damaged at once");
        } else if 2 * struck > machines.len() {
            self.hit("majority damaged at once");
        }
    }

    /// Damages a machine in a way that shows only later. Returns true if it did.
    fn damage(&mut self, number: u64, kind: FaultKind, random: &mut Random) -> bool {
        if !self.may_be_damaged(number) {
            return false;
        }
        if matches!(
            kind,
            FaultKind::Rot | FaultKind::Latent | FaultKind::ReadRot
        ) && random.one_in(4)
        {
            self.kill_if_running(number);
        }
        let done = match kind {
            FaultKind::Rot => self.flip_bits(number, random),
            FaultKind::Latent => self.corrupt_sector(number, random),
            FaultKind::ReadRot => self.corrupt_next_read(number),
            FaultKind::WriteRot => self.corrupt_next_write(number, Fault::FlipBit, random),
            FaultKind::LostWrite => self.corrupt_next_write(number, Fault::LoseWrite, random),
            _ => {
                let sectors = 1 + i64::try_from(random.below(STRAY_SECTORS)).unwrap_or(0);
                let sectors = if random.one_in(2) { -sectors } else { sectors };
                self.corrupt_next_write(number, Fault::MisdirectWrite { sectors }, random)
            }
        };
        let Some(what) = done else {
            return false;
        };
        let is_down = self.machines.get_mut(&number).is_some_and(|machine| {
            machine.damage = Some(what);
            machine.running.is_none()
        });
        if matches!(kind, FaultKind::Rot | FaultKind::Latent) {
            self.hit(what);
        }
        if is_down {
            self.hit("damaged while it was down");
        }
        self.write_trace(|| format!("m{number}: {what}"));
        if matches!(kind, FaultKind::Rot | FaultKind::Latent) && random.one_in(2) {
            // Most data is only read at a start.
            let ms = 1 + random.below(KILLED_WITHIN_MS);
            self.after(ms, number, Event::Kill);
        }
        true
    }

    /// Kills a running member, unless the crash would hide damage to its log.
    fn kill_if_running(&mut self, number: u64) {
        let goes = |m: &Machine| m.running.is_some() && m.appends_until_damage_shows == 0;
        if self.machines.get(&number).is_some_and(goes) {
            self.kill(number);
        }
    }

    /// Makes a disk operation of a member's next start fail. The start is then repeated.
    pub(super) fn fail_start(&mut self, number: u64, random: &mut Random) {
        self.kill_if_running(number);
        let Some(machine) = self.machines.get_mut(&number) else {
            return;
        };
        if machine.status != Status::Down {
            return;
        }
        machine.is_faulty = true;
        let operations = random.below(START_OPERATIONS);
        let kind = random.pick(&START_READS).filter(|_| random.one_in(2));
        match kind {
            Some(kind) => machine.disk.inject_next(kind, Fault::Fail),
            None => machine.disk.inject(operations, Fault::Fail),
        }
        self.hit("operation of a start failed");
        self.write_trace(|| match kind {
            Some(kind) => format!("the next {kind:?} of m{number}'s disk will fail"),
            None => format!("m{number}'s disk will fail after {operations} operations"),
        });
    }

    /// Makes the next reads of a member return fewer bytes than requested.
    pub(super) fn shorten_reads(&mut self, number: u64, random: &mut Random) {
        let reads = 1 + random.below(SHORT_READS);
        let Some(machine) = self.machines.get_mut(&number) else {
            return;
        };
        for _ in 0..reads {
            machine
                .disk
                .inject_next(OperationKind::Read, Fault::ShortRead);
        }
        self.write_trace(|| format!("the next {reads} reads of m{number}'s disk come short"));
    }

    /// Makes a read return a wrong bit. For a running member it is the next read, otherwise the next one in the
    /// snapshot directory. Returns the name of the damage, or `None` for an unknown machine.
    fn corrupt_next_read(&mut self, number: u64) -> Option<&'static str> {
        let machine = self.machines.get_mut(&number)?;
        let kind = OperationKind::Read;
        let fault = Fault::FlipBit;
        match machine.running {
            Some(_) => machine.disk.inject_next(kind, fault),
            // A wrong bit at the end of the log would look like an unwritten record, so a start must read the log correctly.
            None => machine
                .disk
                .inject_next_in(&Machine::snap_dir(), kind, fault),
        }
        machine.is_faulty = true;
        Some("read was damaged")
    }

    /// Damages the next write of a running member, either any write or one in the snapshot directory. Returns the name
    /// of the damage, or `None` if the member is down.
    fn corrupt_next_write(
        &mut self,
        number: u64,
        fault: Fault,
        random: &mut Random,
    ) -> Option<&'static str> {
        let machine = self.machines.get_mut(&number)?;
        machine.running.as_ref()?;
        let kind = OperationKind::Write;
        if random.one_in(3) {
            let dir = Machine::snap_dir();
            machine.disk.inject_next_in(&dir, kind, fault);
        } else {
            machine.disk.inject_next(kind, fault);
            machine.appends_until_damage_shows = 2;
        }
        machine.is_faulty = true;
        Some(match fault {
            Fault::FlipBit => "write was done with a wrong bit",
            Fault::LoseWrite => "write was lost",
            _ => "write went astray",
        })
    }

    /// Flips bits in a random file of a machine. Returns the name of the damage, or `None` if nothing was changed.
    fn flip_bits(&mut self, number: u64, random: &mut Random) -> Option<&'static str> {
        let machine = self.machines.get_mut(&number)?;
        let (path, what) = pick_file(machine, random)?;
        let mut bytes = machine.disk.peek(&path).ok()?;
        // The file is unused after its last byte that is not zero. A preallocated segment contains only zeros.
        let used = bytes.iter().rposition(|byte| *byte != 0);
        let used = used.map_or(bytes.len(), |last| last + 1);
        let is_any = what == "bit rotted in the log" && random.one_in(8);
        let reach = if is_any { bytes.len() } else { used };
        let bits = match what {
            "bit rotted in the database" => DATABASE_BITS,
            _ => 1,
        };
        for _ in 0..bits {
            let position = usize::try_from(random.below(reach as u64)).ok()?;
            let byte = bytes.get_mut(position)?;
            if machine.running.is_none() && *byte == RECORD_END && is_log_segment(&path) {
                // Without this byte, the last record looks like an incomplete write.
                return None;
            }
            *byte ^= 1 << random.below(8);
        }
        machine.disk.poke(&path, bytes).ok()?;
        machine.is_faulty = true;
        machine.appends_until_damage_shows =
            u8::from(is_log_segment(&path) && machine.running.is_some());
        Some(what)
    }

    /// Makes a random sector of a file unreadable. Returns the name of the damage, or `None` if nothing was changed.
    fn corrupt_sector(&mut self, number: u64, random: &mut Random) -> Option<&'static str> {
        let machine = self.machines.get_mut(&number)?;
        let (path, _) = pick_file(machine, random)?;
        let len = machine.disk.peek(&path).ok()?.len();
        let sectors = len.div_ceil(SECTOR_BYTES) as u64;
        let sector = usize::try_from(random.below(sectors)).ok()?;
        machine.disk.make_sector_unreadable(&path, sector).ok()?;
        machine.is_faulty = true;
        Some("sector became unreadable")
    }

    /// Leaves only a little free space on a machine's disk if `is_full`, otherwise removes that limit.
    pub(super) fn fill_disk(&mut self, number: u64, is_full: bool, random: &mut Random) {
        let Some(machine) = self.machines.get_mut(&number) else {
            return;
        };
        if !is_full {
            machine.disk.set_capacity(None);
            self.write_trace(|| format!("m{number} has space again"));
            return;
        }
        // Operations that do not extend a file may also find no space.
        let mut others = Random::for_purpose(random.clone().number(), "space");
        let kinds = [OperationKind::Open, OperationKind::Rename];
        if let Some(kind) = others.pick(&kinds).filter(|_| others.one_in(3)) {
            machine.is_faulty = true;
            machine.disk.inject_next(kind, Fault::NoSpace);
        }
        let used = machine.disk_bytes();
        machine
            .disk
            .set_capacity(Some(used + random.below(FREE_BYTES_MAX)));
        self.write_trace(|| format!("m{number}'s disk is nearly full"));
    }
}

/// Draws a file of a machine: a log segment, a snapshot, the database, or any other file, such as a received or
/// incomplete one. Also returns the name of the coverage counter for bit rot in that file.
fn pick_file(machine: &Machine, random: &mut Random) -> Option<(PathBuf, &'static str)> {
    let (snap, wal) = machine.files();
    let in_snap = snap.into_iter().map(|name| Machine::snap_dir().join(name));
    let in_wal = wal.into_iter().map(|name| Machine::wal_dir().join(name));
    let database = Machine::snap_dir().join(BACKEND_FILE);
    let ends_in = |path: &Path, end: &str| path.extension().is_some_and(|e| e == end);
    let mut segments = Vec::new();
    let mut marks = Vec::new();
    let mut others = Vec::new();
    for path in in_snap.chain(in_wal).filter(|path| *path != database) {
        if is_log_segment(&path) {
            segments.push(path);
        } else if ends_in(&path, "snap") {
            marks.push(path);
        } else {
            others.push(path);
        }
    }
    let any = |paths: &[PathBuf], random: &mut Random| {
        let at = usize::try_from(random.below(paths.len() as u64)).ok()?;
        paths.get(at).cloned()
    };
    if let Some(other) = any(&others, random).filter(|_| random.one_in(3)) {
        return Some((other, "bit rotted in another file"));
    }
    match random.below(5) {
        0 | 1 => Some((any(&segments, random)?, "bit rotted in the log")),
        2 => Some((any(&marks, random)?, "bit rotted in a snapshot")),
        _ => Some((database, "bit rotted in the database")),
    }
}

/// Returns true if a file is a log segment.
fn is_log_segment(path: &Path) -> bool {
    path.extension().is_some_and(|end| end == "wal")
}

impl Machine {
    /// Returns the total size of the machine's files in bytes.
    pub(crate) fn disk_bytes(&self) -> u64 {
        let (snap, wal) = self.files();
        let size = |dir: PathBuf, names: Vec<String>| {
            let sizes = names.into_iter().filter_map(|name| {
                let path = dir.join(name);
                self.disk
                    .exists(&path)
                    .ok()?
                    .then(|| self.disk.peek(&path).map_or(0, |b| b.len() as u64))
            });
            sizes.sum::<u64>()
        };
        size(Self::snap_dir(), snap) + size(Self::wal_dir(), wal)
    }
}
