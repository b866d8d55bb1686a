//! A store of the production code that applies requests directly. Source and copy are one each.
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::io::Read as _;
use std::path::Path;
use std::sync::Arc;

use quorate_backend::{Applied, Backend};
use quorate_core::{
    Applier, ApplyResult, ApplySettings, BboltEncoder, ClusterMember, Request, Stores, import_copy,
};
use quorate_disk::{SimDisk, replace_atomic};
use quorate_mvcc::Reader;
use quorate_proto::etcdserverpb::RangeRequest;
use quorate_shadow::{Accounts, stored_leases};
use quorate_snap::ImageReader;

const SETTINGS: ApplySettings = ApplySettings {
    min_ttl_s: 2,
    lease_checkpoint: false,
    max_learners: 1,
};

pub(super) struct Store(Applier);

impl Store {
    /// Creates a store from a snapshot, with a log that goes on after `index`, or else an empty one.
    pub(super) fn new(image: Option<(&ImageReader, u64)>) -> Self {
        let backend = Backend::open(
            Arc::new(SimDisk::new(1)),
            Path::new("/db"),
            Default::default(),
        );
        let backend = backend.expect("the disk is sound");
        if let Some((image, index)) = image {
            let applied = Applied {
                index,
                term: 1,
                digest: 0,
            };
            let own = ClusterMember {
                id: 1,
                ..ClusterMember::default()
            };
            import_copy(image, &backend, applied, own).expect("the snapshot is sound");
        }
        let mut applier = Applier::open(backend, SETTINGS).expect("the database is sound");
        applier.flush().expect("the disk is sound");
        Self(applier)
    }

    /// Applies a request. Returns the revision after a transaction, and 0 after any other.
    pub(super) fn apply(&mut self, request: &Request) -> Result<i64, String> {
        match self.0.apply_request(request).expect("the disk is sound") {
            Some(Ok(ApplyResult::Txn(txn))) => Ok(txn.revision),
            Some(Err(error)) => Err(error.to_string()),
            _ => Ok(0),
        }
    }

    pub(super) fn stores(&self) -> &Stores {
        self.0.stores()
    }

    pub(super) fn reader(&self) -> Reader {
        self.stores().kv.reader()
    }

    pub(super) fn revision(&self) -> i64 {
        self.reader().current_revision()
    }

    pub(super) fn index(&self) -> u64 {
        self.0.applied().index
    }

    /// Returns a hash of the current keys, each with its value, revisions and lease.
    pub(super) fn contents(&self) -> u64 {
        let all = RangeRequest {
            key: "\0".into(),
            range_end: "\0".into(),
            ..RangeRequest::default()
        };
        let mut hasher = DefaultHasher::new();
        self.reader()
            .range(&all)
            .expect("the disk is sound")
            .kvs
            .hash(&mut hasher);
        hasher.finish()
    }

    /// Returns the TTL of each lease.
    pub(super) fn leases(&self) -> BTreeMap<i64, i64> {
        stored_leases(&self.stores().backend).expect("the disk is sound")
    }

    /// Returns users and roles without the auth revision, which a copy does not share with its source.
    pub(super) fn accounts(&self) -> Accounts {
        let mut accounts = Accounts::of_backend(&self.stores().backend).expect("the disk is sound");
        accounts.state.revision = 0;
        accounts
    }

    pub(super) fn snapshot(&self) -> ImageReader {
        let disk = SimDisk::new(1);
        let path = Path::new("/snapshot");
        let mut bytes = Vec::new();
        let txn = self.stores().backend.read().expect("the disk is sound");
        let mut encoder = BboltEncoder::open(txn).expect("the database is sound");
        encoder
            .read_to_end(&mut bytes)
            .expect("the database is sound");
        replace_atomic(&disk, path, &bytes).expect("the disk is sound");
        ImageReader::open(&disk, path).expect("the snapshot is sound")
    }
}
