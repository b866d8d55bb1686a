//! Faults of the simulated disk, and the plan of when they happen.

use quorate_random::SplitMix64;
use std::path::{Path, PathBuf};

/// Number of operations that a rate of [`SimDisk::set_rate`](crate::SimDisk::set_rate) refers to.
pub(super) const RATE_SCALE: u32 = 1_000_000;

/// Kind of an operation on the disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum OperationKind {
    /// [`Disk::open`](crate::Disk::open).
    Open,
    /// [`Disk::create_dir_all`](crate::Disk::create_dir_all).
    CreateDir,
    /// [`Disk::read_dir`](crate::Disk::read_dir).
    ReadDir,
    /// [`Disk::exists`](crate::Disk::exists) and [`Disk::free_space`](crate::Disk::free_space).
    Exists,
    /// [`Disk::rename`](crate::Disk::rename).
    Rename,
    /// [`Disk::remove_file`](crate::Disk::remove_file) and [`Disk::remove_dir`](crate::Disk::remove_dir).
    Remove,
    /// [`Disk::sync_dir`](crate::Disk::sync_dir).
    SyncDir,
    /// [`File::len`](crate::File::len).
    Len,
    /// [`File::set_len`](crate::File::set_len).
    SetLen,
    /// [`File::read_at`](crate::File::read_at).
    Read,
    /// [`File::write_all_at`](crate::File::write_all_at) and [`File::write_all_vectored_at`](crate::File::write_all_vectored_at).
    Write,
    /// [`File::sync_data`](crate::File::sync_data) and [`File::sync_all`](crate::File::sync_all).
    Sync,
    /// [`File::allocate`](crate::File::allocate).
    Allocate,
    /// [`File::map`](crate::File::map).
    Map,
    /// [`File::try_lock`](crate::File::try_lock).
    Lock,
}

/// An operation on the disk, as [`SimDisk::take_trace`](crate::SimDisk::take_trace) reports it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Operation {
    /// Number of the operation, counted from 0 since the disk was created.
    pub index: u64,
    /// Kind of the operation.
    pub kind: OperationKind,
    /// Path that was passed to the operation, or under which its file was opened.
    pub path: PathBuf,
}

/// A fault of one operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// The operation fails with an input/output error. A write may have written some of its bytes. A sync may have made some
    /// sectors durable and drops the others, so that a second sync succeeds without them.
    Fail,
    /// The operation fails because the disk is full: opening for creation, writing, growing, reserving, creating a directory,
    /// renaming.
    NoSpace,
    /// One bit of the data that is read, mapped or written is flipped, without an error.
    FlipBit,
    /// A read returns fewer bytes than it could.
    ShortRead,
    /// A write succeeds but writes nothing.
    LoseWrite,
    /// A write goes to the wrong position.
    MisdirectWrite {
        /// Distance from the right position, in sectors. A write that would begin before the start of the file is lost.
        sectors: i64,
    },
    /// The operation succeeds after a delay; see [`SimDisk::take_stalled_ms`](crate::SimDisk::take_stalled_ms).
    Stall {
        /// Delay in milliseconds.
        ms: u64,
    },
}

impl Fault {
    /// Returns true if this fault can happen to an operation of this kind.
    fn fits(self, kind: OperationKind) -> bool {
        use OperationKind as K;
        match self {
            Fault::Fail | Fault::Stall { .. } => true,
            Fault::NoSpace => matches!(
                kind,
                K::Open | K::CreateDir | K::Rename | K::SetLen | K::Write | K::Allocate
            ),
            Fault::FlipBit => matches!(kind, K::Read | K::Map | K::Write),
            Fault::ShortRead => kind == K::Read,
            Fault::LoseWrite | Fault::MisdirectWrite { .. } => kind == K::Write,
        }
    }
}

/// Effect that a rename, a removal or a directory sync has although [`Fault::Fail`] hits it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum FailureEffect {
    /// Nothing changes.
    #[default]
    Nothing,
    /// A rename removes the file that it would replace, and keeps its source, as on SMB. Other operations have their whole effect.
    Half,
    /// The operation has its whole effect, as when an NFS client has missed the response.
    Whole,
}

impl FailureEffect {
    /// All effects.
    pub const ALL: [FailureEffect; 3] = [Self::Nothing, Self::Half, Self::Whole];
}

/// A fault that happened to an operation, a full disk, or a read of an unreadable sector.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FaultEvent {
    /// A planned or random fault happened to an operation of this kind.
    Fault(OperationKind, Fault),
    /// The disk had no space for the data to write or the space to reserve.
    NoSpace,
    /// A read touched an unreadable sector.
    Unreadable,
}

#[derive(Debug, Clone)]
struct PlannedFault {
    at: u64,
    kind: Option<OperationKind>,
    /// Directory that must contain the path of the operation; empty for any path.
    under: PathBuf,
    fault: Fault,
}

#[derive(Debug, Clone)]
struct FaultRate {
    kind: OperationKind,
    fault: Fault,
    per_million: u32,
}

/// All planned faults and rates.
#[derive(Debug, Clone, Default)]
pub(super) struct FaultPlan {
    planned: Vec<PlannedFault>,
    rates: Vec<FaultRate>,
}

impl FaultPlan {
    /// Plans a fault for the first fitting operation from number `at` on whose path is in `under`. With `kind`, only
    /// operations of that kind count.
    pub(super) fn add(&mut self, at: u64, kind: Option<OperationKind>, under: &Path, fault: Fault) {
        let under = under.to_owned();
        self.planned.push(PlannedFault {
            at,
            kind,
            under,
            fault,
        });
    }

    /// Replaces the rate of a fault for a kind of operation. A rate of 0 removes it.
    pub(super) fn set_rate(&mut self, kind: OperationKind, fault: Fault, per_million: u32) {
        self.rates
            .retain(|rate| rate.kind != kind || rate.fault != fault);
        if per_million > 0 {
            self.rates.push(FaultRate {
                kind,
                fault,
                per_million,
            });
        }
    }

    pub(super) fn clear(&mut self) {
        *self = FaultPlan::default();
    }

    /// Removes and returns the first planned fault that fits the operation with number `index`. If there is none, draws one at
    /// random by the rates. `None` means no fault.
    pub(super) fn draw(
        &mut self,
        index: u64,
        kind: OperationKind,
        path: &Path,
        random: &mut SplitMix64,
    ) -> Option<Fault> {
        let planned = self.planned.iter().position(|planned| {
            planned.at <= index
                && planned.kind.is_none_or(|wanted| wanted == kind)
                && path.starts_with(&planned.under)
                && planned.fault.fits(kind)
        });
        if let Some(position) = planned {
            return Some(self.planned.remove(position).fault);
        }
        for rate in &self.rates {
            if rate.kind != kind || !rate.fault.fits(kind) {
                continue;
            }
            let roll = random.below(u64::from(RATE_SCALE));
            if roll < u64::from(rate.per_million) {
                return Some(rate.fault);
            }
        }
        None
    }
}
