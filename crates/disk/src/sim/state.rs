//! State of a simulated disk, protected by one lock.

use super::fault::{FailureEffect, Fault, FaultEvent, FaultPlan, Operation, OperationKind};
use super::file::{Content, SECTOR_BYTES};
use super::tree::{NodeId, Tree};
use quorate_random::SplitMix64;
use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};

/// Most fault events kept until they are read. Further ones are dropped.
const FAULT_EVENTS_MAX: usize = 1 << 10;
/// Most operations in a trace. Further ones are not recorded.
const TRACE_OPERATIONS_MAX: usize = 1 << 20;

/// Choice of the unsynced data that survives a power loss.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CrashPolicy {
    /// Keeps nothing: every sector, size and name is as after its last sync.
    KeepNone,
    /// Keeps everything. This is also the state after a process was killed, since the operating system still has all data.
    KeepAll,
    /// Keeps or loses each sector, size and name at random, derived from this seed. A sector may also get an older version that
    /// was overwritten since the last sync.
    Seeded(u64),
    /// Keeps an item of [`SimDisk::unsynced`](crate::SimDisk::unsynced) if the value at the same position is true. Items without
    /// a value are lost.
    Keep(Vec<bool>),
}

/// An item that a power loss keeps or loses independently.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Unsynced {
    /// A name that was created, removed or renamed.
    Name(OsString),
    /// The size of a file.
    Length {
        /// Number of the file.
        file: u64,
    },
    /// A sector of a file.
    Sector {
        /// Number of the file.
        file: u64,
        /// Number of the sector, from 0.
        sector: usize,
    },
}

#[derive(Debug)]
pub(super) struct State {
    pub(super) tree: Tree,
    pub(super) random: SplitMix64,
    pub(super) plan: FaultPlan,
    pub(super) operations: u64,
    pub(super) power_off_at: Option<u64>,
    /// Kind of the operation before which the power fails, and the number of such operations that still succeed.
    pub(super) power_off_before: Option<(OperationKind, u64)>,
    pub(super) capacity_bytes: Option<u64>,
    pub(super) stalled_ms: u64,
    pub(super) trace: Option<Vec<Operation>>,
    pub(super) fault_events: Vec<FaultEvent>,
    pub(super) next_handle: u64,
    pub(super) block_bytes: u64,
    pub(super) failure_effect: FailureEffect,
    pub(super) replaces_open_files: bool,
    /// Number of reads after which all further ones are refused.
    pub(super) reads_until_refusal: Option<u64>,
}

impl State {
    pub(super) fn new(seed: u64, tree: Tree) -> State {
        State {
            tree,
            random: SplitMix64::new(seed),
            plan: FaultPlan::default(),
            operations: 0,
            power_off_at: None,
            power_off_before: None,
            capacity_bytes: None,
            stalled_ms: 0,
            trace: None,
            fault_events: Vec::new(),
            next_handle: 0,
            block_bytes: 1,
            failure_effect: FailureEffect::Nothing,
            replaces_open_files: true,
            reads_until_refusal: None,
        }
    }

    /// Returns the state of a new disk that has the properties of this one.
    fn successor(&self, seed: u64, tree: Tree) -> State {
        State {
            block_bytes: self.block_bytes,
            capacity_bytes: self.capacity_bytes,
            replaces_open_files: self.replaces_open_files,
            ..State::new(seed, tree)
        }
    }

    /// Counts an operation and draws its fault. Fails if the power is off or the fault rejects the whole operation;
    /// returns a fault that the caller must simulate, such as a flipped bit.
    pub(super) fn begin(&mut self, kind: OperationKind, path: &Path) -> io::Result<Option<Fault>> {
        let index = self.operations;
        // Count down to a power loss that is planned before the n-th operation of a kind.
        if let Some((counted_kind, spared)) = &mut self.power_off_before
            && *counted_kind == kind
        {
            if *spared == 0 {
                self.power_off_at = Some(index);
            } else {
                *spared -= 1;
            }
        }
        if self.power_off_at.is_some_and(|at| at <= index) {
            return Err(io::Error::other("simulated power loss"));
        }
        self.operations += 1;
        self.record(index, kind, path);
        let fault = self.plan.draw(index, kind, path, &mut self.random);
        if let Some(fault) = fault {
            self.record_fault_event(FaultEvent::Fault(kind, fault));
        }
        match fault {
            Some(Fault::Stall { ms }) => {
                self.stalled_ms = self.stalled_ms.saturating_add(ms);
                Ok(None)
            }
            Some(Fault::Fail) if !can_fail_partially(kind) => Err(io_error()),
            Some(Fault::NoSpace) => Err(no_space_error()),
            fault => Ok(fault),
        }
    }

    /// Records a fault that happened.
    pub(super) fn record_fault_event(&mut self, event: FaultEvent) {
        if self.fault_events.len() < FAULT_EVENTS_MAX {
            self.fault_events.push(event);
        }
    }

    /// Adds an operation to the trace, if one is being recorded and has room.
    fn record(&mut self, index: u64, kind: OperationKind, path: &Path) {
        if let Some(trace) = &mut self.trace
            && trace.len() < TRACE_OPERATIONS_MAX
        {
            trace.push(Operation {
                index,
                kind,
                path: PathBuf::from(path),
            });
        }
    }

    /// Writes bytes to the file `id` and simulates `fault`. `Fault::Fail` writes a random prefix and then fails. If the
    /// disk is full, writes the part that fits and fails.
    pub(super) fn write(
        &mut self,
        id: NodeId,
        bytes: &[u8],
        offset: usize,
        fault: Option<Fault>,
    ) -> io::Result<()> {
        let mut bytes = bytes.to_vec();
        let mut offset = offset;
        let mut result = Ok(());
        match fault {
            Some(Fault::Fail) => {
                bytes.truncate(self.random.index(bytes.len() + 1));
                result = Err(io_error());
            }
            Some(Fault::FlipBit) => flip_bit(&mut bytes, &mut self.random),
            Some(Fault::LoseWrite) => return Ok(()),
            Some(Fault::MisdirectWrite { sectors }) => match misdirect(offset, sectors) {
                Some(moved) => offset = moved,
                None => return Ok(()),
            },
            _ => {}
        }
        let fitting = self.writable_bytes(id, offset, bytes.len())?;
        if fitting < bytes.len() {
            self.record_fault_event(FaultEvent::NoSpace);
            bytes.truncate(fitting);
            result = Err(no_space_error());
        }
        self.tree.file_mut(id)?.content.write(&bytes, offset);
        result
    }

    /// Reserves space for the first `len` bytes, or nothing if the disk has too little.
    pub(super) fn reserve(&mut self, id: NodeId, len: usize) -> io::Result<()> {
        if self.writable_bytes(id, 0, len)? < len {
            self.record_fault_event(FaultEvent::NoSpace);
            return Err(no_space_error());
        }
        self.tree.file_mut(id)?.content.reserve(0, len);
        Ok(())
    }

    /// Renames a file or directory. With `Fault::Fail`, it has the disk's [`FailureEffect`] and fails.
    pub(super) fn rename(
        &mut self,
        from: &Path,
        to: &Path,
        fault: Option<Fault>,
    ) -> io::Result<()> {
        if fault == Some(Fault::Fail) {
            // The injected error takes the place of any other one.
            let _ = match self.failure_effect {
                FailureEffect::Nothing => Ok(()),
                FailureEffect::Half => self.tree.remove_file(to),
                FailureEffect::Whole => self.tree.rename(from, to),
            };
            return Err(io_error());
        }
        if !self.replaces_open_files && self.tree.exists(from) && self.tree.is_open(to) {
            self.tree.remove_file(to)?;
            return Err(rustix::io::Errno::ACCESS.into());
        }
        self.tree.rename(from, to)
    }

    /// Runs a removal or a directory sync. With `Fault::Fail`, it has the disk's [`FailureEffect`] and fails.
    pub(super) fn change_names(
        &mut self,
        fault: Option<Fault>,
        change: impl FnOnce(&mut Tree) -> io::Result<()>,
    ) -> io::Result<()> {
        if fault != Some(Fault::Fail) {
            return change(&mut self.tree);
        }
        if self.failure_effect != FailureEffect::Nothing {
            // The injected error takes the place of any other one.
            let _ = change(&mut self.tree);
        }
        Err(io_error())
    }

    /// Makes a file durable. With `Fault::Fail`, it drops a random part of the unsynced sectors and fails.
    pub(super) fn sync(&mut self, id: NodeId, fault: Option<Fault>) -> io::Result<()> {
        let content = &mut self.tree.file_mut(id)?.content;
        if fault == Some(Fault::Fail) {
            content.fail_sync(&mut self.random);
            return Err(io_error());
        }
        content.sync();
        Ok(())
    }

    /// Returns how many of the `len` bytes at `offset` in the file `id` fit on the disk. Sectors that the file has
    /// already reserved need no further space.
    fn writable_bytes(&self, id: NodeId, offset: usize, len: usize) -> io::Result<usize> {
        let Some(capacity) = self.capacity_bytes else {
            return Ok(len);
        };
        let used_sectors: usize = self
            .tree
            .files()
            .map(|(_, file)| file.content.reserved_sectors())
            .sum();
        let total_sectors = usize::try_from(capacity).unwrap_or(usize::MAX) / SECTOR_BYTES;
        let free_sectors = total_sectors.saturating_sub(used_sectors);
        let content = &self.tree.file(id)?.content;
        let end = offset.saturating_add(len);
        if content.unreserved_sectors(offset, end) <= free_sectors {
            return Ok(len);
        }
        // Extend the range one sector at a time, as long as it fits.
        let mut fitting_bytes = 0;
        while fitting_bytes < len {
            let next_sector_end = (offset + fitting_bytes + 1).next_multiple_of(SECTOR_BYTES);
            let candidate_end = next_sector_end.min(end);
            if content.unreserved_sectors(offset, candidate_end) > free_sectors {
                break;
            }
            fitting_bytes = candidate_end - offset;
        }
        Ok(fitting_bytes)
    }

    /// Lists the items that are not durable: the names first, then the size and the sectors of each file.
    pub(super) fn unsynced(&self) -> Vec<Unsynced> {
        let names = (0..self.tree.pending_changes())
            .map(|position| Unsynced::Name(self.tree.pending_name(position)));
        let mut all: Vec<Unsynced> = names.collect();
        for (file, node) in self.tree.files() {
            if node.content.length_is_unsynced() {
                all.push(Unsynced::Length { file });
            }
            let sectors = node.content.unsynced_sectors();
            all.extend(sectors.map(|sector| Unsynced::Sector { file, sector }));
        }
        all
    }

    /// Returns the state after the process was killed: the same files, synced or not, without handles, locks and planned
    /// faults.
    pub(super) fn after_kill(&self) -> State {
        self.successor(0, self.tree.with_closed_files())
    }

    /// Returns the state after a power loss in which `policy` chooses the unsynced items that survive.
    pub(super) fn after_power_loss(&self, policy: &CrashPolicy) -> State {
        // `choices` is an item's number of versions: 0 is the durable one, and the last is the newest. `seed` seeds the
        // new disk.
        let (tree, seed) = match policy {
            CrashPolicy::KeepNone => (self.tree_after(|_, _| 0), 0),
            CrashPolicy::KeepAll => (self.tree_after(|_, choices| choices - 1), 0),
            CrashPolicy::Seeded(seed) => {
                let mut random = SplitMix64::new(*seed);
                let mut sampler = CrashSampler::new(&mut random);
                let tree = self.tree_after(|item, choices| sampler.choose(item, choices));
                (tree, random.next_u64())
            }
            CrashPolicy::Keep(kept) => {
                let mut kept = kept.iter();
                let tree = self.tree_after(|_, choices| {
                    if kept.next() == Some(&true) {
                        choices - 1
                    } else {
                        0
                    }
                });
                (tree, 0)
            }
        };
        self.successor(seed, tree)
    }

    /// Returns the tree after a power loss. `choose` gets each item of `unsynced`, in that order, with its number of
    /// versions, and returns the version that survives; 0 is the durable one.
    fn tree_after(&self, choose: impl FnMut(Item, usize) -> usize) -> Tree {
        // Several callbacks share `choose`.
        let choose = std::cell::RefCell::new(choose);
        let choose = |item, choices| choose.borrow_mut()(item, choices);
        // The tree asks for the names last, but `unsynced` lists them first, so they are chosen in advance. A change of
        // a name has two versions: 0 if it is lost, and 1 if it is kept.
        let is_name_kept: Vec<bool> = (0..self.tree.pending_changes())
            .map(|_| choose(Item::Name, 2) == 1)
            .collect();
        // A size with only one version is durable, and so is not an item.
        let choose_length = |choices| match choices {
            1 => 0,
            _ => choose(Item::Length, choices),
        };
        let choose_sector = |sector, choices| choose(Item::Sector(sector), choices);
        self.tree.after_power_loss(
            |position| is_name_kept.get(position) == Some(&true),
            |_, content: &Content| content.after_power_loss(choose_length, choose_sector),
        )
    }
}

/// Kind of the item that is chosen.
#[derive(Debug, Clone, Copy)]
enum Item {
    Name,
    Length,
    Sector(usize),
}

/// Random choices for one crash. The share of kept items differs from crash to crash, and sectors survive alone or in groups of
/// eight.
struct CrashSampler<'a> {
    random: &'a mut SplitMix64,
    /// Probability that an item is kept, in eighths.
    keep_of_eight: u64,
    /// Number of adjacent sectors that are kept or lost together.
    unit_sectors: usize,
    /// The unit of the previous item if that was a sector, and true if it is kept.
    last: Option<(usize, bool)>,
}

impl CrashSampler<'_> {
    /// Draws the share of kept items and the size of sector groups for one crash.
    fn new(random: &mut SplitMix64) -> CrashSampler<'_> {
        let keep_of_eight = [0, 1, 4, 4, 7, 8][random.index(6)];
        let unit_sectors = [1, 8][random.index(2)];
        CrashSampler {
            random,
            keep_of_eight,
            unit_sectors,
            last: None,
        }
    }

    /// Draws which of an item's `choices` versions survives the crash; 0 is the durable one. Consecutive sectors of one
    /// group are kept or lost together.
    fn choose(&mut self, item: Item, choices: usize) -> usize {
        let keep = match item {
            Item::Sector(sector) => {
                let unit = sector / self.unit_sectors;
                match self.last {
                    Some((last_unit, keep)) if last_unit == unit => keep,
                    _ => {
                        let keep = self.random.below(8) < self.keep_of_eight;
                        self.last = Some((unit, keep));
                        keep
                    }
                }
            }
            Item::Name | Item::Length => {
                self.last = None;
                self.random.below(8) < self.keep_of_eight
            }
        };
        if !keep {
            return 0;
        }
        // Mostly the newest version is kept, sometimes one that was overwritten since the last sync.
        if choices > 2 && self.random.below(4) == 0 {
            return 1 + self.random.index(choices - 1);
        }
        choices.saturating_sub(1)
    }
}

/// Returns true if a failed operation of this kind may have done a part of its work, which the operation itself simulates.
fn can_fail_partially(kind: OperationKind) -> bool {
    use OperationKind::{Remove, Rename, Sync, SyncDir, Write};
    matches!(kind, Write | Sync | Rename | Remove | SyncDir)
}

/// Returns the offset moved by a number of sectors, or `None` if it would be negative or overflow.
fn misdirect(offset: usize, sectors: i64) -> Option<usize> {
    let distance = sectors.checked_mul(i64::try_from(SECTOR_BYTES).ok()?)?;
    offset.checked_add_signed(isize::try_from(distance).ok()?)
}

/// Flips one random bit, if there are any bytes.
pub(super) fn flip_bit(bytes: &mut [u8], random: &mut SplitMix64) {
    let position = random.index(bytes.len());
    let bit = random.below(8);
    if let Some(byte) = bytes.get_mut(position) {
        *byte ^= 1 << bit;
    }
}

pub(super) fn io_error() -> io::Error {
    rustix::io::Errno::IO.into()
}

pub(super) fn no_space_error() -> io::Error {
    rustix::io::Errno::NOSPC.into()
}
