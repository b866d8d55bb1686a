//! WAL snapshot files, and etcd's database image.
//!
//! **This crate is offered** for other programs.
//!
//! A snapshot file contains the data that a member needs besides its database to start from an index: the metadata of the
//! snapshot and the membership. This crate does not interpret these bytes. [`Snapshotter::save`] writes a snapshot atomically,
//! [`Snapshotter::load_newest`] loads the newest intact one and renames damaged ones, and [`Snapshotter::release`] removes old
//! ones. [`ImageWriter`] and [`ImageReader`] write and read database images.
//!
//! # Example
//!
//! ```
//! use quorate_snap::quorate_disk::SimDisk;
//! use quorate_snap::{Identity, Snapshot, SnapshotId, Snapshotter};
//! use std::{path::Path, sync::Arc};
//!
//! let disk = Arc::new(SimDisk::new(1)); // `RealDisk` in production
//! let identity = Identity { cluster_id: 1, member_id: 2 };
//! let snapshotter = Snapshotter::open(disk, Path::new("/snap"), identity)?;
//! let id = SnapshotId { term: 3, index: 100 };
//! snapshotter.save(&Snapshot { id, body: "metadata and members".into() })?;
//!
//! let loaded = snapshotter.load_newest()?;
//! assert_eq!(loaded.snapshot.map(|snapshot| snapshot.id), Some(id));
//! assert_eq!(snapshotter.release(5)?, []);
//! # Ok::<(), quorate_snap::Error>(())
//! ```
//!
//! # Files
//!
//! Snapshot files are named `<term>-<index>.snap`, each number with 16 hexadecimal digits, as in etcd. **Shape**: little-endian.
//! The first three fields keep their offsets in all future versions.
//!
//! | offset | size | field |
//! |---|---|---|
//! | 0 | 8 | magic `QRTESNP\n` |
//! | 8 | 4 | format version |
//! | 12 | 4 | crc32 (IEEE) of the whole file without this field |
//! | 16 | 8 | cluster id |
//! | 24 | 8 | member id |
//! | 32 | 8 | term |
//! | 40 | 8 | index |
//! | 48 | 8 | size of the body in bytes |
//! | 56 | 8 | zeros |
//! | 64 | body | body |
//!
//! # Decisions when loading a snapshot
//!
//! | state found | cause | action |
//! |---|---|---|
//! | no file | no snapshot was saved | nothing is loaded |
//! | intact file | | loaded if it is the newest |
//! | wrong checksum, length, name or magic; too short or too long | damage | renamed to `<name>.broken` (`.broken.1`, … if that exists); the next older file is tried |
//! | intact file, newer version | a newer release wrote it | [`Error::NewerFormat`], nothing is changed |
//! | intact file, another cluster or member | file of another member | [`Error::ForeignIdentity`], nothing is changed |
//! | file in etcd's format | directory of etcd | [`Error::NotASnapshot`], nothing is changed |
//! | `<name>.snap.tmp` | crash during a save | removed when the directory is opened |
//! | any other name | no file of this crate | ignored |
#![cfg_attr(not(test), deny(clippy::indexing_slicing))]

mod error;
mod format;
#[doc(hidden)]
pub mod fuzz;
mod image;
mod snapshotter;

// Re-exported because their types appear in public signatures.
pub use bytes;
pub use quorate_disk;

pub use error::{Damage, Error};
pub use format::{Identity, Snapshot, SnapshotId};
pub use image::{HashStatus, IMAGE_HASH_BYTES, ImageHash, ImageReader, ImageWriter, Layout};
pub use snapshotter::{Loaded, Quarantined, Snapshotter};
