//! The simulated disk.

mod disk;
mod fault;
mod file;
mod state;
mod tree;

pub use disk::SimDisk;
pub use fault::{FailureEffect, Fault, FaultEvent, Operation, OperationKind};
pub use file::SECTOR_BYTES;
pub use state::{CrashPolicy, Unsynced};
