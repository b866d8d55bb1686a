//! Command `snapshot status`: prints a summary of a backup.
//!
//! Source: etcd v3.7.1 `etcdutl/snapshot/v3_snapshot.go` `Status`.

use std::collections::BTreeSet;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

use prost::Message as _;
use quorate_backend::{Revision, Table};
use quorate_core::{ImageError, check_image};
use quorate_disk::RealDisk;
use quorate_proto::mvccpb::KeyValue;
use quorate_snap::{ImageHash, ImageReader};

use super::check_is_plain;
use crate::failure::{Failure, Outcome};
use crate::print::{Backup, Printer};
use crate::run::Invocation;
use crate::terminal::print;

/// Number of hash bytes that represent a key in memory. Long keys thus need no more memory than short ones.
const KEY_HASH_BYTES: usize = 16;

pub(in crate::run) fn status(invocation: &Invocation) -> Outcome {
    let [path] = invocation.args.as_slice() else {
        return Err(Failure::bad_args(
            "snapshot status requires exactly one argument",
        ));
    };
    let printer = Printer::new(
        &invocation.flags.string("write-out"),
        invocation.flags.bool("hex"),
    )?;
    let path = Path::new(std::ffi::OsStr::from_bytes(path));
    check_is_plain(path)?;
    let backup = read_status(path).map_err(|e| Failure::error(e.to_string()))?;
    print(&printer.backup_status(&backup)?);
    Ok(())
}

/// Verifies a backup, and returns its summary: the CRC of its content, its last revision, the number of keys that are
/// not deleted, its size and its storage version.
fn read_status(path: &Path) -> Result<Backup, ImageError> {
    let image = ImageReader::open(&RealDisk, path)?;
    check_image(&image)?;
    let mut backup = Backup {
        total_bytes: image.bytes(),
        ..Backup::default()
    };
    let mut live = BTreeSet::new();
    for name in image.buckets() {
        backup.hash = crc32c::crc32c_append(backup.hash, name);
        for row in image.rows(name) {
            let (key, value) = row?;
            backup.hash = crc32c::crc32c_append(backup.hash, &key);
            backup.hash = crc32c::crc32c_append(backup.hash, &value);
            if name == Table::Key.name().as_bytes() {
                // `check_image` has checked the key and the value, so decoding does not fail.
                let (revision, tombstone) = Revision::from_table_key(&key).unwrap_or_default();
                let record = KeyValue::decode(value).unwrap_or_default();
                backup.revision = revision.main;
                let key = short_hash(&record.key);
                if tombstone {
                    live.remove(&key);
                } else {
                    live.insert(key);
                }
            } else if name == Table::Meta.name().as_bytes() && key == "storageVersion" {
                backup.version = String::from_utf8_lossy(&value).into_owned();
            }
        }
    }
    backup.total_keys = live.len();
    Ok(backup)
}

fn short_hash(key: &[u8]) -> [u8; KEY_HASH_BYTES] {
    let mut hash = ImageHash::default();
    hash.update(key);
    let mut short = [0; KEY_HASH_BYTES];
    short.copy_from_slice(&hash.finish()[..KEY_HASH_BYTES]);
    short
}
