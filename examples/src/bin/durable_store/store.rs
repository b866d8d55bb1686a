//! The store. A write goes into the log, is synced, and is then applied in memory.
//!
//! A checkpoint flushes the database, saves a snapshot that says how far it reaches, and shortens the log. A start applies the
//! entries of the log that the database does not have.

use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use prost::Message as _;
use quorate_backend::{ApplyTxn, Backend};
use quorate_disk::{RealDisk, create_dir_durable};
use quorate_lease::Lessor;
use quorate_mvcc::Store;
use quorate_proto::etcdserverpb::{
    InternalRaftRequest, LeaseGrantRequest, LeaseRevokeRequest, PutRequest, RangeRequest,
};
use quorate_proto::{LeaseId, mvccpb::KeyValue};
use quorate_snap::{Snapshot, SnapshotId, Snapshotter};
use quorate_wal::{Batch, Entry, SnapshotMark, Wal};

/// After an error, drop the store and open it again.
pub(crate) type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

/// Without raft there are no elections, so all entries have the same term.
const TERM: u64 = 1;
/// Number of entries between two checkpoints.
const CHECKPOINT_ENTRIES: u64 = 100;

pub(crate) struct DurableStore {
    wal: Wal,
    snapshotter: Snapshotter,
    backend: Backend,
    keys: Store,
    lessor: Lessor,
    /// Start of the lessor's clock.
    opened: Instant,
}

impl DurableStore {
    /// Opens the store in a directory, or creates it.
    pub(crate) fn open(dir: &Path) -> Result<Self> {
        let disk = Arc::new(RealDisk);
        let cluster_id = 1;
        let member_id = 1;
        create_dir_durable(&*disk, dir)?;
        if dir.join("db").exists() && !Wal::exists(&*disk, &dir.join("wal"))? {
            return Err("the log is lost, and with it the newest writes".into());
        }
        // The log comes first, because it locks out a second process.
        let identity = quorate_wal::Identity {
            cluster_id,
            member_id,
        };
        let (wal, log) =
            Wal::open_or_create(disk.clone(), &dir.join("wal"), identity, Default::default())?;
        let identity = quorate_snap::Identity {
            cluster_id,
            member_id,
        };
        let snapshotter = Snapshotter::open(disk.clone(), &dir.join("snap"), identity)?;
        let backend = Backend::open(disk, &dir.join("db"), Default::default())?;
        let applied = backend.applied().index;
        let snapshot = snapshotter.load_newest()?.snapshot;
        if snapshot.is_some_and(|snapshot| snapshot.id.index > applied) {
            return Err("the database is older than the last checkpoint".into());
        }
        let logged = log.snapshot.unwrap_or_default().index + log.entries.len() as u64;
        if logged < applied {
            return Err("the log is older than the database".into());
        }

        let mut lessor = Lessor::restore(&backend, Default::default())?;
        let (keys, attachments) = Store::restore(&backend, Default::default())?;
        lessor.attach_restored(attachments);
        let opened = Instant::now();
        let mut store = Self {
            wal,
            snapshotter,
            backend,
            keys,
            lessor,
            opened,
        };
        for entry in log.entries.iter().filter(|entry| entry.index > applied) {
            store.apply(entry)?;
        }
        // Leases expire from now on. Each begins with its whole time again.
        store.lessor.promote(store.now_ms(), 0);
        Ok(store)
    }

    /// Returns the value of a key.
    pub(crate) fn get(&self, key: &str) -> Result<Option<String>> {
        let range = RangeRequest {
            key: key.to_owned().into(),
            ..Default::default()
        };
        let Some(record) = self.keys.reader().range(&range)?.kvs.pop() else {
            return Ok(None);
        };
        Ok(Some(String::from_utf8(
            KeyValue::decode(record)?.value.into(),
        )?))
    }

    /// Writes a key durably, and returns its revision. With `ttl_s`, the key expires after so many seconds.
    pub(crate) fn put(&mut self, key: &str, value: &str, ttl_s: Option<u32>) -> Result<i64> {
        // The index of the entry is an id that no other lease has.
        let lease = ttl_s.map_or(0, |_| self.next_index().cast_signed());
        let grant = |ttl_s: u32| LeaseGrantRequest {
            id: lease,
            ttl: ttl_s.into(),
        };
        let key = key.to_owned().into();
        let value = value.to_owned().into();
        self.write(&InternalRaftRequest {
            lease_grant: ttl_s.map(grant),
            put: Some(PutRequest {
                key,
                value,
                lease,
                ..Default::default()
            }),
            ..Default::default()
        })?;
        Ok(self.keys.current_revision())
    }

    /// Deletes the keys whose time is over. That is a write too, so they stay deleted after a restart.
    pub(crate) fn expire_leases(&mut self) -> Result<()> {
        for LeaseId(id) in self.lessor.expired(self.now_ms(), usize::MAX) {
            self.write(&InternalRaftRequest {
                lease_revoke: Some(LeaseRevokeRequest { id }),
                ..Default::default()
            })?;
        }
        Ok(())
    }

    fn write(&mut self, request: &InternalRaftRequest) -> Result<()> {
        let index = self.next_index();
        let data = request.encode_to_vec().into();
        let entry = Entry {
            term: TERM,
            index,
            kind: 0,
            data,
        };
        let batch = Batch {
            entries: vec![entry.clone()],
            must_sync: true,
            ..Batch::default()
        };
        let _synced = self.wal.append(&[batch])?;
        self.apply(&entry)?;
        if index.is_multiple_of(CHECKPOINT_ENTRIES) {
            self.checkpoint(index)?;
        }
        Ok(())
    }

    fn apply(&mut self, entry: &Entry) -> Result<()> {
        let request = InternalRaftRequest::decode(entry.data.clone())?;
        let mut txn = self.backend.begin_apply(entry.index, entry.term);
        let result = self.execute(&mut txn, &request);
        // The stores have changed already, so the transaction is committed even after an error.
        txn.commit(0);
        self.keys.publish();
        result
    }

    fn execute(&mut self, txn: &mut ApplyTxn, request: &InternalRaftRequest) -> Result<()> {
        if let Some(grant) = &request.lease_grant {
            self.lessor
                .grant(txn, LeaseId(grant.id), grant.ttl, self.now_ms())?;
        }
        if let Some(put) = &request.put {
            self.keys
                .put(txn, put, |id| self.lessor.exists(LeaseId(id)))?;
            self.lessor.attach(put.key.clone(), LeaseId(put.lease));
        }
        if let Some(revoke) = &request.lease_revoke {
            let keys = self.lessor.keys(LeaseId(revoke.id)).unwrap_or_default();
            self.keys.delete_keys(txn, &keys)?;
            self.lessor.revoke(txn, LeaseId(revoke.id))?;
        }
        Ok(())
    }

    /// Frees the log up to `index`. Each step is durable before the next one relies on it.
    fn checkpoint(&mut self, index: u64) -> Result<()> {
        if let Some(flush) = self.backend.freeze() {
            flush.run()?;
        }
        // A store with raft would put its list of members into the body.
        let id = SnapshotId { term: TERM, index };
        self.snapshotter.save(&Snapshot {
            id,
            body: "".into(),
        })?;
        let snapshot = Some(SnapshotMark { term: TERM, index });
        let _synced = self.wal.append(&[Batch {
            snapshot,
            ..Batch::default()
        }])?;
        self.wal.release_to(index)?;
        self.snapshotter.release(2)?;
        Ok(())
    }

    fn next_index(&self) -> u64 {
        self.backend.applied().index + 1
    }

    fn now_ms(&self) -> u64 {
        u64::try_from(self.opened.elapsed().as_millis()).unwrap_or(u64::MAX)
    }
}
