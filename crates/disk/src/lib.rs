//! The file system interface: real files, and a simulated disk that can crash.
//!
//! **This crate is offered** for other programs.
//!
//! All durable data of the project goes through two small traits: [`Disk`] (one directory tree) and [`File`] (one open file with
//! explicit positions). There are two implementations:
//!
//! - [`RealDisk`] calls the operating system;
//! - [`SimDisk`] keeps everything in memory. It knows for every 512-byte sector and every directory entry whether it has been
//!   synced. It can lose power, fail, corrupt data, or run out of space at any operation. The same seed gives the same run.
//!
//! # Durability
//!
//! | change | durable after |
//! |---|---|
//! | bytes written, file extended or truncated | [`File::sync_data`] or [`File::sync_all`] on that file |
//! | file or directory created, renamed, removed | [`Disk::sync_dir`] on the directory that holds the name |
//!
//! Until then a power loss keeps or loses each 512-byte sector and each directory change independently, in any order. Never retry
//! a failed sync: the kernel may already have dropped the data that it could not write, and the next sync then succeeds without
//! that data. [`SimDisk`] does the same.
//!
//! # Direct I/O
//!
//! [`Disk::open_direct`] opens a file whose writes bypass the page cache. They are durable only after a sync, too. But they use
//! no page of the cache, and to allocate and write back such a page takes ten times as long as the copy.
//!
//! # Example
//!
//! ```
//! use quorate_disk::{CrashPolicy, Disk, OpenMode, SimDisk, read_exact_at};
//! use std::path::Path;
//!
//! let disk = SimDisk::new(7);
//! let path = Path::new("/data/log");
//! disk.create_dir_all(Path::new("/data"))?;
//! disk.sync_dir(Path::new("/"))?;
//! let file = disk.open(path, OpenMode::Create)?;
//! file.write_all_at(b"kept", 0)?;
//! file.sync_data()?;
//! disk.sync_dir(Path::new("/data"))?;
//! file.write_all_at(b"lost", 0)?;
//!
//! let after = disk.crash(&CrashPolicy::KeepNone);
//! let mut found = [0; 4];
//! read_exact_at(&*after.open(path, OpenMode::Read)?, &mut found, 0)?;
//! assert_eq!(&found, b"kept");
//! # Ok::<(), std::io::Error>(())
//! ```

mod atomic;
mod copy_on_write;
mod direct;
mod directory;
mod error_hints;
mod location;
mod locks;
mod mapped;
pub mod mounts;
mod no_sync;
mod open_misses;
mod pinned;
mod read_ahead;
mod real;
pub mod removed_file;
pub mod replace;
mod sim;
mod spare;
mod system;
mod traits;

pub use atomic::replace_atomic;
pub use copy_on_write::CopyOnWriteDisk;
pub use directory::{create_dir_durable, is_volume_metadata, remove_tree};
pub use error_hints::{explain, is_refusal, is_unreadable};
pub use mapped::Mapped;
pub use no_sync::NoSyncDisk;
pub use pinned::PinnedDisk;
pub use read_ahead::ReadAhead;
pub use real::RealDisk;
pub use sim::{
    CrashPolicy, FailureEffect, Fault, FaultEvent, Operation, OperationKind, SECTOR_BYTES, SimDisk,
    Unsynced,
};
pub use spare::check_spare_space;
pub use traits::{Disk, File, FreeSpace, OpenMode, read_exact_at};
