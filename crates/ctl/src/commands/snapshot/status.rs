//! Command `snapshot status`: prints a summary of a backup.
//!
//! Source: etcd v3.7.1 `etcdutl/snapshot/v3_snapshot.go` `Status`.

use std::collections::BTreeSet;
use std::ops::Bound;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use prost::Message as _;
use quorate_backend::{Backend, Revision, Table, crc32c_append};
use quorate_core::{BboltEncoder, ImageError, check_image};
use quorate_disk::{CopyOnWriteDisk, RealDisk};
use quorate_proto::mvccpb::KeyValue;
use quorate_snap::{HashStatus, ImageHash, ImageReader};

use super::check_is_plain;
use crate::cli::command::Command;
use crate::cli::global_flags::{HEX, WRITE_OUT};
use crate::cli::invocation::Invocation;
use crate::commands::data::etcd_quota_bytes;
use crate::failure::{Failure, Outcome};
use crate::log;
use crate::print::{Backup, Printer};
use crate::terminal::print;

pub(crate) const COMMAND: Command =
    Command::new("status <filename>", "Summarizes a snapshot file", |call| {
        status(&call)
    });

/// Number of hash bytes that represent a key in memory. Long keys thus need no more memory than short ones.
const KEY_HASH_BYTES: usize = 16;
/// Each size of a page in etcd's format is a multiple of this, in bytes.
const PAGE_BYTES_MIN: u64 = 512;
/// Number of rows that are read from a database at once. Each may be as large as a request.
const STEP_ROWS: usize = 32;

/// Runs `snapshot status`: prints the summary of a backup, and logs the quota that etcd would need for it.
fn status(invocation: &Invocation) -> Outcome {
    let [path] = invocation.args.as_slice() else {
        return Err(Failure::bad_args(
            "snapshot status requires exactly one argument",
        ));
    };
    let printer = Printer::new(
        &invocation.flags.get(&WRITE_OUT),
        invocation.flags.get(&HEX),
    )?;
    let path = Path::new(std::ffi::OsStr::from_bytes(path));
    check_is_plain(path)?;
    let backup = read_status(path).map_err(|e| Failure::error(e.to_string()))?;
    print(&printer.backup_status(&backup)?);
    // The quota is logged instead of printed, so that standard output keeps the columns of etcdutl, which scripts read.
    let quota_bytes = etcd_quota_bytes(backup.total_bytes);
    log::write_values(
        "info",
        "etcd needs this --quota-backend-bytes or more",
        &[
            ("size-bytes", backup.total_bytes.into()),
            ("quota-backend-bytes", quota_bytes.into()),
        ],
    );
    Ok(())
}

/// Verifies a backup or a database file of Quorate, and returns its summary: the CRC of its content, its last revision,
/// the number of keys that are not deleted, its size in etcd's format and its storage version.
///
/// Differs from etcd, which ignores the hash at the end of a backup. A copy of etcd's database has none.
fn read_status(path: &Path) -> Result<Backup, ImageError> {
    // An image is a file in etcd's format. Any other file is tried as Quorate's database.
    let not_an_image = match ImageReader::open(&RealDisk, path) {
        Ok(image) if image.buckets().next().is_none() => {
            return Err(ImageError::NoTables(path.to_owned()));
        }
        Ok(image) => {
            check_hash(&image, path)?;
            return image_status(&image);
        }
        Err(error @ quorate_snap::Error::NotAnImage { .. }) => error,
        Err(error) => return Err(error.into()),
    };
    // Opening a database may write to it. This disk keeps such writes from reaching the file.
    let view = Arc::new(CopyOnWriteDisk::new(Arc::new(RealDisk)));
    match Backend::open(view, path, quorate_backend::Options::default()) {
        Err(quorate_backend::Error::ForeignFile { .. }) => Err(not_an_image.into()),
        // No entry was ever applied to this database, so it is empty.
        Ok(backend) if backend.durable().index == 0 => Err(ImageError::NoTables(path.to_owned())),
        opened => database_status(&opened?),
    }
}

/// Verifies the hash at the end of a file. A file without one must end with a whole page, as a copy of etcd's database does.
fn check_hash(image: &ImageReader, path: &Path) -> Result<(), ImageError> {
    let ends_with_page = path
        .metadata()
        .is_ok_and(|file| file.len().is_multiple_of(PAGE_BYTES_MIN));
    match image.check_hash()? {
        HashStatus::Whole => Ok(()),
        HashStatus::Absent if ends_with_page => {
            log::write_values(
                "warn",
                "the file has no hash, so its values are not verified, and a restore needs --skip-hash-check",
                &[],
            );
            Ok(())
        }
        HashStatus::Absent | HashStatus::Broken => Err(ImageError::BrokenSeal(path.to_owned())),
    }
}

/// Verifies a file in etcd's format, and returns the summary of the rows of all its buckets.
fn image_status(image: &ImageReader) -> Result<Backup, ImageError> {
    check_image(image)?;
    let mut summary = Summary::default();
    for name in image.buckets() {
        summary.add_bucket(name);
        for row in image.rows(name) {
            let (key, value) = row?;
            summary.add_row(name, &key, value);
        }
    }
    Ok(summary.finish(image.bytes()))
}

/// Returns the summary of a Quorate database, from the rows of all its tables.
fn database_status(backend: &Backend) -> Result<Backup, ImageError> {
    let txn = backend.read()?;
    let mut summary = Summary::default();
    for table in Table::ALL {
        let name = table.name().as_bytes();
        summary.add_bucket(name);
        let mut last: Option<Bytes> = None;
        loop {
            let from = last.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
            let rows = txn.scan(table, from, STEP_ROWS)?;
            let Some((key, _)) = rows.last() else { break };
            last = Some(key.clone());
            for (key, value) in rows {
                summary.add_row(name, &key, value);
            }
        }
    }
    Ok(summary.finish(BboltEncoder::open(txn)?.image_bytes()))
}

/// Summary of the rows that were read so far.
#[derive(Default)]
struct Summary {
    backup: Backup,
    live: BTreeSet<[u8; KEY_HASH_BYTES]>,
}

impl Summary {
    fn add_bucket(&mut self, name: &[u8]) {
        self.backup.hash = crc32c_append(self.backup.hash, name);
    }

    /// Adds a row to the CRC, and updates the revision, the live keys or the storage version. Rows must come in key
    /// order, which for the key bucket is the order of revisions.
    fn add_row(&mut self, bucket: &[u8], key: &[u8], value: Bytes) {
        let backup = &mut self.backup;
        backup.hash = crc32c_append(backup.hash, key);
        backup.hash = crc32c_append(backup.hash, &value);
        if bucket == Table::Key.name().as_bytes() {
            // The key and the value were checked, so decoding does not fail.
            let (revision, tombstone) = Revision::from_table_key(key).unwrap_or_default();
            let record = KeyValue::decode(value).unwrap_or_default();
            backup.revision = revision.main;
            let key = short_hash(&record.key);
            if tombstone {
                self.live.remove(&key);
            } else {
                self.live.insert(key);
            }
        } else if bucket == Table::Meta.name().as_bytes() && key == b"storageVersion" {
            backup.version = String::from_utf8_lossy(&value).into_owned();
        }
    }

    fn finish(self, total_bytes: u64) -> Backup {
        Backup {
            total_bytes,
            total_keys: self.live.len(),
            ..self.backup
        }
    }
}

fn short_hash(key: &[u8]) -> [u8; KEY_HASH_BYTES] {
    let mut hash = ImageHash::default();
    hash.update(key);
    let mut short = [0; KEY_HASH_BYTES];
    short.copy_from_slice(&hash.finish()[..KEY_HASH_BYTES]);
    short
}
