//! Validation of images: checks that etcd's buckets contain valid rows.
use bytes::Bytes;
use prost::Message as _;
use quorate_backend::{CONSISTENT_INDEX_KEY, Revision, TERM_KEY, Table, TableRow};
use quorate_proto::etcdserverpb::AlarmMember;
use quorate_proto::{Version, authpb, decode, leasepb, mvccpb};
use quorate_snap::ImageReader;

use super::ImageError;
use super::row_source::RowSource;
use crate::{CONF_STATE_KEY, ClusterMember};

pub(super) const STORAGE_VERSION_KEY: &[u8] = b"storageVersion";
/// Newest storage version that this version can read.
const STORAGE_VERSION_MAX: Version = Version { major: 3, minor: 8 };

/// Summary of an image.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SnapshotInfo {
    /// Index of the last applied entry; 0 if there is none.
    pub consistent_index: u64,
    /// Term of that entry.
    pub term: u64,
    /// Newest revision in the revision table.
    pub revision: Revision,
    /// Number of rows in all tables.
    pub rows: u64,
}

/// Reads a whole image, and checks its pages and rows.
///
/// # Errors
/// Returns the first fault that it finds.
pub fn check_image(image: &ImageReader) -> Result<SnapshotInfo, ImageError> {
    check_rows(image, &mut |_| {})
}

/// Does the same as [`check_image`], and shows each checked row to `visit`.
///
/// # Errors
/// Returns the first fault that it finds.
pub fn check_image_with(
    image: &ImageReader,
    visit: &mut dyn FnMut(&TableRow),
) -> Result<SnapshotInfo, ImageError> {
    check_rows(image, visit)
}

/// Reads and checks all pages and rows in one pass, and returns their summary.
pub(super) fn check_rows(
    source: &dyn RowSource,
    visit: &mut dyn FnMut(&TableRow),
) -> Result<SnapshotInfo, ImageError> {
    let mut info = SnapshotInfo::default();
    for row in source.table_rows()? {
        let row = row?;
        let (table, key, value) = &row;
        info.add_row(*table, key, value)?;
        visit(&row);
    }
    Ok(info)
}

impl SnapshotInfo {
    /// Checks that a row can be decoded as its table requires, and adds it to the summary. Rows must come in key order.
    pub(super) fn add_row(
        &mut self,
        table: Table,
        key: &Bytes,
        value: &Bytes,
    ) -> Result<(), ImageError> {
        let damaged = |what| ImageError::Row {
            bucket: table.name().to_owned(),
            what,
        };
        self.rows += 1;
        let is_valid = match table {
            Table::Key => {
                let (revision, _) =
                    Revision::from_table_key(key).ok_or_else(|| damaged("not a revision"))?;
                // Revisions must strictly ascend. The order of keys does not ensure that, because a revision with and
                // without the tombstone mark has two different keys.
                if self.revision >= revision && self.revision != Revision::default() {
                    return Err(damaged("out of order"));
                }
                self.revision = revision;
                mvccpb::KeyValue::decode(value.clone()).is_ok()
            }
            Table::Meta => return self.check_meta(key, value),
            Table::Alarm => AlarmMember::decode(key.clone()).is_ok(),
            Table::AuthRoles => decode::<authpb::Role>(value).is_ok(),
            Table::AuthUsers => decode::<authpb::User>(value).is_ok(),
            Table::Lease => key.len() == 8 && leasepb::Lease::decode(value.clone()).is_ok(),
            Table::Members => serde_json::from_slice::<ClusterMember>(value).is_ok(),
            Table::MembersRemoved => {
                std::str::from_utf8(key).is_ok_and(|key| u64::from_str_radix(key, 16).is_ok())
            }
            _ => true,
        };
        if is_valid {
            Ok(())
        } else {
            Err(damaged("not readable"))
        }
    }

    /// Checks a row of the `meta` table, and rejects a storage version that is newer than this release supports. Puts
    /// the consistent index and the term into the summary.
    fn check_meta(&mut self, key: &[u8], value: &[u8]) -> Result<(), ImageError> {
        let damaged = |what| ImageError::Row {
            bucket: Table::Meta.name().to_owned(),
            what,
        };
        match key {
            CONSISTENT_INDEX_KEY | TERM_KEY => {
                let number: [u8; 8] = value.try_into().map_err(|_| damaged("not a number"))?;
                let number = u64::from_be_bytes(number);
                if key == TERM_KEY {
                    self.term = number;
                } else {
                    self.consistent_index = number;
                }
            }
            STORAGE_VERSION_KEY => {
                let version = std::str::from_utf8(value).map_err(|_| damaged("not a version"))?;
                let parsed = Version::parse(version).ok_or_else(|| damaged("not a version"))?;
                if parsed > STORAGE_VERSION_MAX {
                    return Err(ImageError::NewerStorage(version.to_owned()));
                }
            }
            CONF_STATE_KEY => {
                let read = serde_json::from_slice::<serde::de::IgnoredAny>(value);
                read.map_err(|_| damaged("not a configuration"))?;
            }
            _ => {}
        }
        Ok(())
    }
}
