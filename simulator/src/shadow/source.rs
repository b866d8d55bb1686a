//! The source: its responses, its restores, and the states that it has had.
use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use prost::Message as _;
use quorate_mvcc::{Error, EventKind};
use quorate_proto::etcdserverpb as pb;
use quorate_proto::mvccpb::{Event, KeyValue, event::EventType};
use quorate_shadow::{AuthState, Call, Found, Probe, Reply, WatchMessage};
use quorate_snap::ImageReader;

use super::requests;
use super::store::Store;
use crate::Random;

pub(super) const CLUSTER_ID: u64 = 7;

pub(super) struct Source {
    pub(super) store: Store,
    /// Each revision that it has had, with its contents. After a restore there are several for one revision.
    pub(super) states: BTreeSet<(i64, u64)>,
    /// The auth revision at which each revision was written.
    pub(super) auth_revisions: BTreeMap<i64, u64>,
    pub(super) restores: u32,
    /// A snapshot, and its index.
    backup: Option<(ImageReader, u64)>,
}

impl Source {
    pub(super) fn new() -> Self {
        let store = Store::new(None);
        let states = BTreeSet::from([(store.revision(), store.contents())]);
        Self {
            store,
            states,
            auth_revisions: BTreeMap::new(),
            restores: 0,
            backup: None,
        }
    }

    pub(super) fn write(&mut self, random: &mut Random) {
        let revision = self.store.revision();
        // A request that fails is an entry all the same.
        let _ = self.store.apply(&requests::draw(random, revision));
        self.states
            .insert((self.store.revision(), self.store.contents()));
        if self.store.revision() > revision {
            self.auth_revisions
                .insert(self.store.revision(), self.auth_state().revision);
        }
    }

    /// Takes a backup, or returns to the one that it has. A restore from a snapshot begins a new log, and one of a volume does not.
    /// Returns true if it has returned.
    pub(super) fn back_up_or_restore(&mut self, has_new_log: bool) -> bool {
        let Some((image, index)) = self.backup.take() else {
            self.backup = Some((self.store.snapshot(), self.store.index()));
            return false;
        };
        self.store = Store::new(Some((&image, if has_new_log { 1 } else { index })));
        self.restores += 1;
        true
    }

    fn header(&self) -> pb::ResponseHeader {
        pb::ResponseHeader {
            cluster_id: CLUSTER_ID,
            revision: self.store.revision(),
            ..Default::default()
        }
    }

    fn status(&self) -> pb::StatusResponse {
        pb::StatusResponse {
            header: Some(self.header()),
            raft_index: self.store.index(),
            raft_applied_index: self.store.index(),
            ..Default::default()
        }
    }

    fn read(&self, key: Bytes, revision: i64) -> Found {
        match self.store.reader().range(&pb::RangeRequest {
            key,
            revision,
            ..Default::default()
        }) {
            Ok(found) => Found::Key(
                found
                    .kvs
                    .first()
                    .map(|kv| KeyValue::decode(&kv[..]).expect("it is sound")),
            ),
            Err(Error::Compacted) => Found::Compacted,
            Err(_) => Found::Future,
        }
    }

    pub(super) fn auth_state(&self) -> AuthState {
        let auth = &self.store.stores().auth;
        AuthState {
            revision: auth.revision().max(1),
            is_enabled: auth.is_enabled(),
        }
    }

    pub(super) fn reply(&self, call: Call) -> Reply {
        match call {
            Call::Probe {
                key,
                revision,
                compacted,
            } => Reply::Probe(Box::new(Probe {
                header: self.header(),
                status: self.status(),
                found: self.read(key, revision),
                has_compacted_revision: compacted
                    .is_some_and(|revision| self.read("k".into(), revision) != Found::Compacted),
            })),
            Call::Revision => Reply::Revision(self.header()),
            Call::Status => Reply::Status(Box::new(self.status())),
            Call::IsCompacted(revision) => {
                Reply::IsCompacted(self.read("k".into(), revision) == Found::Compacted)
            }
            Call::Lease(id) => Reply::Lease(id, self.store.leases().remove(&id).unwrap_or(0)),
            Call::Leases => Reply::Leases(self.store.leases().into_keys().collect()),
            Call::Auth => Reply::Auth(self.auth_state()),
            Call::Hash => {
                let hash = self.store.reader().hash_kv(0).expect("it is sound");
                Reply::Hash(pb::HashKvResponse {
                    header: Some(self.header()),
                    hash: hash.hash,
                    compact_revision: hash.compact_revision,
                    hash_revision: hash.hash_revision,
                })
            }
        }
    }

    /// Returns the response of a watch with the revisions from `first` on, and the revision after it.
    pub(super) fn events(&self, first: i64, rows_max: usize) -> (WatchMessage, i64) {
        let reader = self.store.reader();
        let mut message = WatchMessage {
            header: Some(self.header()),
            ..WatchMessage::default()
        };
        let Ok(revisions) = reader.history(first, i64::MAX, rows_max, usize::MAX) else {
            message.canceled = true;
            message.compact_revision = reader.compact_revision();
            return (message, first);
        };
        for event in revisions.iter().flat_map(|revision| &revision.events) {
            let kv = KeyValue::decode(event.record.clone()).expect("it is sound");
            let kv = Some(KeyValue {
                mod_revision: event.revision.main,
                ..kv
            });
            let kind = if event.kind == EventKind::Put {
                EventType::Put
            } else {
                EventType::Delete
            };
            message.events.push(
                Event {
                    r#type: kind.into(),
                    kv,
                    prev_kv: None,
                }
                .encode_to_vec()
                .into(),
            );
        }
        (
            message,
            revisions.last().map_or(first, |last| last.main + 1),
        )
    }
}
