//! The database in either format: its summary, and the copy from etcd's to Quorate's.
use std::ops::Bound;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use quorate_backend::{
    Applied, Backend, CONSISTENT_INDEX_KEY, Revision, TERM_KEY, Table, TableRow,
};
use quorate_core::{
    CONF_STATE_KEY, Cluster, ClusterMember, DIGEST_KEY, ImageError, check_image_with,
};
use quorate_disk::Disk;
use quorate_proto::Version;
use quorate_snap::{HashStatus, ImageReader};
use quorate_wal::Identity;

use crate::directories::{exists, file_bytes};
use crate::error::{Error, database_error};
use crate::log_reader::NUMBER_MAX;
use crate::membership::Membership;
use crate::space;

/// Newest version of etcd whose data Quorate knows.
const VERSION_MAX: Version = Version { major: 3, minor: 8 };
/// Source of the keys: etcd v3.7.1 server/storage/schema/bucket.go.
const CLUSTER_VERSION_KEY: &[u8] = b"clusterVersion";
const STORAGE_VERSION_KEY: &[u8] = b"storageVersion";
pub(crate) const COMPACTION_KEYS: [&[u8]; 2] = [b"scheduledCompactRev", b"finishedCompactRev"];
const REMOVED_VALUE: &[u8] = b"removed";
/// Tables that a [`Summary`] is made of.
const SUMMARY_TABLES: [Table; 4] = [
    Table::Cluster,
    Table::Members,
    Table::MembersRemoved,
    Table::Meta,
];
/// Size of the rows at which a batch ends, in bytes. Each batch is written in one transaction.
const BATCH_BYTES: usize = 8 << 20;
/// Number of rows at which a batch ends.
const BATCH_ROWS: usize = 50_000;

/// Content of the tables that describe a database.
#[derive(Clone, Debug, Default)]
pub(crate) struct Summary {
    pub(crate) index: u64,
    /// Term of the entry at `index`. etcd 3.4 does not store it.
    pub(crate) term: Option<u64>,
    pub(crate) revision: i64,
    pub(crate) storage_version: String,
    pub(crate) membership: Membership,
}

impl Summary {
    /// Reads the summary of Quorate's database.
    pub(crate) fn of_backend(backend: &Backend) -> Result<Self, ImageError> {
        let mut summary = Self {
            revision: backend.flushed_revision().unwrap_or_default().main,
            ..Self::default()
        };
        let txn = backend.read()?;
        for table in SUMMARY_TABLES {
            let mut last_key: Option<Bytes> = None;
            loop {
                let from = last_key
                    .as_deref()
                    .map_or(Bound::Unbounded, Bound::Excluded);
                let rows = txn.scan(table, from, BATCH_ROWS)?;
                let Some((key, _)) = rows.last() else { break };
                last_key = Some(key.clone());
                for (key, value) in &rows {
                    summary.add_row(table, key, value)?;
                }
            }
        }
        Ok(summary)
    }

    /// Reads the summary of etcd's database.
    fn of_image(image: &ImageReader) -> Result<Self, ImageError> {
        let mut summary = Self::default();
        for table in SUMMARY_TABLES {
            for row in image.rows(table.name().as_bytes()) {
                let (key, value) = row?;
                summary.add_row(table, &key, &value)?;
            }
        }
        // etcd 3.4 does not update the term, so the stored one is stale after a downgrade.
        if summary.membership.version.starts_with("3.4.") {
            summary.term = None;
        }
        Ok(summary)
    }

    /// Records a row in the summary if it is an index, a term, a compaction, a version or a member. Ignores other rows.
    fn add_row(&mut self, table: Table, key: &[u8], value: &[u8]) -> Result<(), ImageError> {
        let unreadable = || unreadable_row(table);
        let number = || {
            let number = value.try_into().ok().map(u64::from_be_bytes);
            number.filter(|n| *n <= NUMBER_MAX).ok_or_else(unreadable)
        };
        let text = || String::from_utf8(value.to_vec()).map_err(|_| unreadable());
        match (table, key) {
            (Table::Meta, CONSISTENT_INDEX_KEY) => self.index = number()?,
            (Table::Meta, TERM_KEY) => self.term = Some(number()?).filter(|term| *term > 0),
            (Table::Meta, STORAGE_VERSION_KEY) => self.storage_version = text()?,
            // Compaction may have removed the newest rows, so its revision is a lower bound of the current one.
            (Table::Meta, _) if COMPACTION_KEYS.contains(&key) => {
                let (compacted, _) = Revision::from_table_key(value).ok_or_else(unreadable)?;
                self.revision = self.revision.max(compacted.main);
            }
            (Table::Cluster, CLUSTER_VERSION_KEY) => self.membership.version = text()?,
            (Table::Members, _) => {
                let member: ClusterMember =
                    serde_json::from_slice(value).map_err(|_| unreadable())?;
                self.membership.members.insert(member.id, member);
            }
            (Table::MembersRemoved, _) => {
                let id = u64::from_str_radix(&String::from_utf8_lossy(key), 16);
                let id = id.map_err(|_| unreadable())?;
                self.membership.removed.insert(id);
            }
            _ => {}
        }
        Ok(())
    }
}

fn unreadable_row(table: Table) -> ImageError {
    ImageError::Row {
        bucket: table.name().to_owned(),
        what: "not readable",
    }
}

/// Fails if `version` is newer than etcd 3.8. A text that is not a version passes. `path` is only for the error.
pub(crate) fn check_version(path: &Path, version: &str) -> Result<(), Error> {
    if Version::parse(version) > Some(VERSION_MAX) {
        return Err(Error::NewerVersion {
            path: path.to_owned(),
            version: version.to_owned(),
        });
    }
    Ok(())
}

/// A database of etcd.
#[derive(Debug)]
pub(crate) struct Database {
    pub(crate) path: PathBuf,
    pub(crate) summary: Summary,
    /// Number of rows; 0 before [`Self::check`].
    pub(crate) rows: u64,
    /// Estimated size of the rows in Quorate's format, in bytes; 0 before [`Self::check`].
    pub(crate) backend_bytes: u64,
    /// `None` if etcd has not created the database yet.
    image: Option<ImageReader>,
}

impl Database {
    /// Opens a database and reads its summary. A missing or empty file counts as an empty database. Fails if its storage or
    /// cluster version is newer than 3.8.
    pub(crate) fn open(disk: &dyn Disk, path: PathBuf) -> Result<Self, Error> {
        let has_content = exists(disk, &path)? && file_bytes(disk, &path)? > 0;
        let mut image = None;
        let mut summary = Summary::default();
        if has_content {
            let reader = ImageReader::open(disk, &path).map_err(database_error(&path))?;
            summary = Summary::of_image(&reader).map_err(database_error(&path))?;
            image = Some(reader);
        }
        check_version(&path, &summary.storage_version)?;
        check_version(&path, &summary.membership.version)?;
        Ok(Self {
            path,
            summary,
            rows: 0,
            backend_bytes: 0,
            image,
        })
    }

    /// Returns true if the consistent index is 0 and there are no keys, leases, members or users.
    pub(crate) fn is_empty(&self) -> bool {
        let tables = [Table::Key, Table::Lease, Table::Members, Table::AuthUsers];
        self.summary.index == 0 && tables.iter().all(|t| self.rows_of(*t).next().is_none())
    }

    /// Returns true if the file is a snapshot from `etcdctl snapshot save`, recognized by the hash at its end. Reads
    /// the whole file then, and fails if the hash is wrong.
    pub(crate) fn is_backup(&self) -> Result<bool, Error> {
        let Some(image) = &self.image else {
            return Ok(false);
        };
        let status = image.check_hash().map_err(database_error(&self.path))?;
        if status == HashStatus::Broken {
            let error = ImageError::BrokenSeal(self.path.clone());
            return Err(database_error(&self.path)(error));
        }
        Ok(status == HashStatus::Whole)
    }

    /// Checks all pages and rows, and sets the row count, the estimated size and the revision.
    pub(crate) fn check(&mut self) -> Result<(), Error> {
        let Some(image) = &self.image else {
            return Ok(());
        };
        let mut bytes = 0;
        let mut count_bytes = |(table, key, value): &TableRow| {
            bytes += space::backend_row_bytes(*table, key.len() + value.len());
        };
        let info = check_image_with(image, &mut count_bytes).map_err(database_error(&self.path))?;
        self.summary.revision = self.summary.revision.max(info.revision.main);
        self.rows = info.rows;
        self.backend_bytes = bytes;
        Ok(())
    }

    /// Returns the rows of a table. There are none if etcd has not created the database yet.
    fn rows_of(&self, table: Table) -> impl Iterator<Item = Result<TableRow, Error>> {
        let name = table.name().as_bytes();
        let rows = self.image.iter().flat_map(move |image| image.rows(name));
        rows.map(move |row| match row {
            Ok((key, value)) => Ok((table, key, value)),
            Err(error) => Err(database_error(&self.path)(error)),
        })
    }

    /// Copies the rows to a new database of Quorate at `path`, owned by `identity`. `applied` replaces the stored
    /// index, term and digest, and `membership`, if given, the stored members and version. After each full batch,
    /// `progress` gets the number of rows read so far.
    ///
    /// # Durability
    /// The file is durable when this returns.
    pub(crate) fn copy_to(
        &self,
        disk: &Arc<dyn Disk>,
        path: &Path,
        identity: Identity,
        applied: Applied,
        membership: Option<&Membership>,
        progress: &mut dyn FnMut(u64),
    ) -> Result<(), Error> {
        let options = backend_options(identity, true);
        let backend = Backend::open(disk.clone(), path, options).map_err(database_error(path))?;
        backend.begin_bulk_load();
        let mut batch = Vec::new();
        let mut batch_bytes = 0;
        let rows = Table::ALL.into_iter().flat_map(|table| self.rows_of(table));
        for (count, row) in (1..).zip(rows) {
            let (table, key, value) = row?;
            // The final transaction writes the new values of these rows.
            let is_replaced = match table {
                Table::Members | Table::MembersRemoved => membership.is_some(),
                Table::Meta => [CONSISTENT_INDEX_KEY, TERM_KEY, DIGEST_KEY].contains(&key.as_ref()),
                _ => false,
            };
            if is_replaced {
                continue;
            }
            // `check` has seen only valid keys, but this second read of the file may return other bytes.
            if table == Table::Key && Revision::from_table_key(&key).is_none() {
                return Err(database_error(&self.path)(unreadable_row(table)));
            }
            batch_bytes += key.len() + value.len();
            batch.push((table, key, value));
            if batch_bytes >= BATCH_BYTES || batch.len() >= BATCH_ROWS {
                backend.append_rows(&batch).map_err(database_error(path))?;
                batch.clear();
                batch_bytes = 0;
                progress(count);
            }
        }
        backend.append_rows(&batch).map_err(database_error(path))?;
        let mut txn = backend.begin_apply(applied.index, applied.term);
        for (table, key, value) in membership.map(membership_rows).unwrap_or_default() {
            txn.put(table, &key, value);
        }
        txn.commit(applied.digest);
        let flush = backend
            .freeze()
            .expect("a committed transaction is flushed");
        flush.run().map(drop).map_err(database_error(path))
    }
}

/// Returns the options to open the database of the member `identity`. With `create`, a missing file is created.
pub(crate) fn backend_options(identity: Identity, create: bool) -> quorate_backend::Options {
    quorate_backend::Options {
        create,
        identity: Some(quorate_backend::Identity {
            cluster_id: identity.cluster_id,
            member_id: identity.member_id,
        }),
        ..quorate_backend::Options::default()
    }
}

/// Returns the rows that store the members, the removed ids, raft's `ConfState` and the cluster version.
fn membership_rows(membership: &Membership) -> Vec<TableRow> {
    let key = |id: &u64| Bytes::from(format!("{id:x}"));
    let mut rows = Vec::new();
    for (id, member) in &membership.members {
        rows.push((Table::Members, key(id), Cluster::member_context(member)));
    }
    for id in &membership.removed {
        rows.push((Table::MembersRemoved, key(id), REMOVED_VALUE.into()));
    }
    let conf_state = Cluster::conf_state_row(&Cluster::conf_state_of(membership.members.values()));
    rows.push((Table::Meta, CONF_STATE_KEY.into(), conf_state.into()));
    if !membership.version.is_empty() {
        let version = membership.version.clone().into();
        rows.push((Table::Cluster, CLUSTER_VERSION_KEY.into(), version));
    }
    rows
}
