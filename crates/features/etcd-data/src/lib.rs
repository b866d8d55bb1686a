//! Conversion of a data directory from etcd's format to Quorate's, and back.
//!
//! **This crate is not offered**, and may change with any release.
//!
//! [`take_over`] and [`to_etcd`] convert the directory of a stopped member in place, and [`inspect`] describes it. The member
//! keeps its ids, its term and vote, its database, and the bytes of its log entries. The old files are moved to subdirectories
//! ([`kept_files`]).
//!
//! # Decisions for a directory of etcd
//!
//! A snapshot record of etcd's log counts once a hard state has committed its index.
//!
//! | state found | cause | action |
//! |---|---|---|
//! | consistent index between the newest snapshot record and the end of the log | normal stop or crash | taken over; later entries are applied as usual |
//! | commit index below the consistent index | etcd does not sync a new commit index | the commit index is raised |
//! | entry with the index of an earlier one | a new leader replaced entries | it replaces that entry and all later ones |
//! | consistent index below the snapshot record, with `INDEX.snap.db` | crash while a received snapshot was installed | that file is the database |
//! | the same without that file | lost or old database | [`Error::MissingSnapshot`] |
//! | consistent index after the end of the log, or with a newer term than its uncommitted entry | received database that is newer than its snapshot; crash between applying and saving | the new log begins after the consistent index |
//! | the same by more than 65,536 entries, and the snapshot was not received | lost segment, or an old copy of the log | [`Error::MissingEntries`] |
//! | database ahead of a log that ends with a torn write, or ahead and without a term | crash of a follower that catches up; etcd 3.4 | [`Error::StartFirst`] |
//! | last segment ends with an incomplete record, or one with a sector of zeros, or has data after a zero length | torn write | the log ends before it |
//! | any other invalid record, a missing segment, a gap in the entries | damage | [`Error::Corrupt`], [`Error::MissingEntries`] |
//! | no storage version, a cluster version before 3.6, or a snapshot record without members | etcd before 3.6, whose members are those of the v2 store | the members are read from the newest snapshot file and the log |
//! | the same, and a database that is ahead of the log has other members | stale rows, or a change that was not saved | [`Error::StartFirst`] |
//! | keys in the v2 store | the v2 API was used | imported for a sole member with [`Options::v2_prefix`]; else [`Error::V2Keys`], unless [`Options::drop_v2_keys`] |
//! | database and log have no member in common | files of two clusters | [`Error::ForeignDatabase`] |
//! | storage or cluster version above 3.7 | newer etcd | [`Error::NewerVersion`] |
//! | term 1 after a snapshot | `etcdutl snapshot restore` | taken over, and marked as a new history |
//! | no log, empty database | first start that failed; start of etcd on Quorate's files | the database is removed |
//! | no log, database with data | lost log, or a backup copied by hand | a new cluster if that was requested ([`Options::new_cluster`]), else [`Error::LogMissing`] |
//! | `db.tmp.*`, other `*.snap.db` | interrupted defragmentation or transfer | moved with the other files |
//! | locked database or log | etcd is running | [`Error::InUse`] |
//!
//! # Crashes
//!
//! Both directions take the same steps. The directories of the log and of the database may be mount points, so each file stays
//! inside its directory.
//!
//! | step | after a crash |
//! |---|---|
//! | write and sync the new files in subdirectories `staging` | the old files are in place; the next conversion starts again |
//! | create the journal in the directory of the log | the conversion is committed: the next call completes it, and etcd does not start |
//! | move the old files to `etcd.N` or `quorate.N`, and record this in the journal | the same |
//! | move the new files into place, and remove the journal | the same, or the new files are in place |
#![cfg_attr(not(test), deny(clippy::indexing_slicing))]

mod database;
mod database_names;
mod defragment;
mod directories;
mod error;
mod export_log;
mod from_etcd;
#[doc(hidden)]
pub mod fuzz;
mod inspect;
mod journal;
mod kept_files;
mod log_reader;
mod log_writer;
mod membership;
mod plan;
mod record;
pub mod remedy;
mod salvage;
mod simulated_etcd;
mod snapshot_file;
mod space;
mod state;
mod to_etcd;
mod v2_store;

// Re-exported because their types appear in public signatures.
pub use {quorate_core, quorate_disk, quorate_proto, quorate_wal};

pub use database_names::{link_database, restore_link};
pub use defragment::defragment_etcd;
pub use directories::{Directories, Format};
pub use error::Error;
pub use export_log::export_log;
pub use from_etcd::{
    MemberCheck, NewCluster, Options, Progress, TakeOver, check_take_over, is_in_use,
    needs_take_over, take_over,
};
pub use inspect::{Inspection, StartAction, inspect};
pub use kept_files::{KeptFiles, drop_etcd_files, kept_files};
pub use log_reader::TornWrite;
pub use salvage::{Salvaged, check_wal, lacks_wal, salvage, salvage_mark, salvage_to_snapshot};
pub use state::MemberState;
pub use to_etcd::to_etcd;
pub use v2_store::{StoredV2Store, read_v2_store};
