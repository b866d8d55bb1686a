//! A store with its whole history, and with faults.
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use quorate_insight::acts::Change;
use quorate_proto::etcdserverpb::compare::TargetUnion;
use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::etcdserverpb::{Compare, RangeRequest, RangeResponse, TxnRequest};
use quorate_proto::mvccpb::KeyValue;
use quorate_undo::{FileError, Sent, Store};

pub(crate) type Keys = BTreeMap<Bytes, KeyValue>;

/// The end of an undo before its last step.
#[derive(Debug)]
pub(crate) struct Ended;

impl From<FileError> for Ended {
    fn from(error: FileError) -> Self {
        panic!("{error}")
    }
}

/// The keys and their past.
#[derive(Default)]
pub(crate) struct Data {
    pub(crate) revision: i64,
    pub(crate) keys: Keys,
    pub(crate) history: Vec<Change>,
    /// The changes that undos have made.
    pub(crate) undone: Vec<Change>,
}

/// Something that happens to a transaction.
pub(crate) enum Fault {
    None,
    /// The undo is killed, before or after the transaction is applied.
    Kill {
        is_applied: bool,
    },
    /// The database is full, so only deletions are accepted.
    NoSpace,
    Refusal,
    /// The response is lost, and the transaction is sent again.
    Repetition,
}

/// Runs before each transaction. It may write as another client.
pub(crate) type Hook = Box<dyn FnMut(&mut Data) -> Fault>;

#[derive(Default)]
pub(crate) struct Memory {
    pub(crate) data: RefCell<Data>,
    pub(crate) hook: RefCell<Option<Hook>>,
    /// Keys of which each pause deletes the last one.
    pub(crate) ending: RefCell<Vec<String>>,
}

impl Data {
    pub(crate) fn put(&mut self, key: &str, value: impl Into<Bytes>, lease: i64) {
        self.revision += 1;
        self.write(key.to_owned().into(), Some((value.into(), lease)));
    }

    pub(crate) fn delete(&mut self, key: &str) {
        if self.keys.contains_key(key.as_bytes()) {
            self.revision += 1;
            self.write(key.to_owned().into(), None);
        }
    }

    /// Returns the keys as they were at a revision.
    pub(crate) fn at(&self, revision: i64) -> Keys {
        let mut keys = Keys::new();
        for change in self
            .history
            .iter()
            .take_while(|change| change.kv.mod_revision <= revision)
        {
            replay(&mut keys, change);
        }
        keys
    }

    fn write(&mut self, key: Bytes, contents: Option<(Bytes, i64)>) -> Change {
        let previous = self.keys.get(&key).cloned();
        let mut kv = KeyValue {
            key,
            mod_revision: self.revision,
            ..KeyValue::default()
        };
        if let Some((value, lease)) = contents {
            kv.value = value;
            kv.lease = lease;
            kv.version = previous.as_ref().map_or(1, |kv| kv.version + 1);
            kv.create_revision = previous
                .as_ref()
                .map_or(self.revision, |kv| kv.create_revision);
        }
        let change = Change {
            kv,
            previous,
            ..Change::default()
        };
        replay(&mut self.keys, &change);
        self.history.push(change.clone());
        change
    }

    fn holds(&self, compare: &Compare) -> bool {
        let revision = self.keys.get(&compare.key).map_or(0, |kv| kv.mod_revision);
        compare.target_union == Some(TargetUnion::ModRevision(revision))
    }

    fn txn(&mut self, request: &TxnRequest) -> Sent {
        if !request.compare.iter().all(|compare| self.holds(compare)) {
            return Sent::Conflict;
        }
        self.revision += 1;
        for op in &request.success {
            let change = match op.request.clone().unwrap() {
                Request::RequestPut(put) => self.write(put.key, Some((put.value, put.lease))),
                Request::RequestDeleteRange(delete) => self.write(delete.key, None),
                other => panic!("{other:?}"),
            };
            self.undone.push(change);
        }
        Sent::Written(self.revision)
    }
}

pub(crate) fn replay(keys: &mut Keys, change: &Change) {
    match change.is_deletion() {
        true => keys.remove(&change.kv.key),
        false => keys.insert(change.kv.key.clone(), change.kv.clone()),
    };
}

impl Store for Memory {
    type Error = Ended;

    async fn range(&self, request: &RangeRequest) -> Result<Option<RangeResponse>, Ended> {
        let data = self.data.borrow();
        let later = data.keys.range(request.key.clone()..).map(|(_, kv)| kv);
        let is_inside = |kv: &&KeyValue| kv.key == request.key || kv.key < request.range_end;
        let mut inside = later.take_while(is_inside).cloned();
        // A server may return fewer keys than the limit.
        let kvs = inside.by_ref().take(2).collect();
        Ok(Some(RangeResponse {
            kvs,
            more: inside.next().is_some(),
            ..RangeResponse::default()
        }))
    }

    async fn txn(&self, request: &TxnRequest) -> Result<Sent, Ended> {
        let data = &mut *self.data.borrow_mut();
        let fault = self
            .hook
            .borrow_mut()
            .as_mut()
            .map_or(Fault::None, |hook| hook(data));
        let mut ops = request.success.iter();
        let has_put = ops.any(|op| matches!(op.request, Some(Request::RequestPut(_))));
        match fault {
            Fault::Kill { is_applied } => {
                if is_applied {
                    data.txn(request);
                }
                Err(Ended)
            }
            Fault::NoSpace if has_put => Err(Ended),
            Fault::Refusal if has_put => Ok(Sent::Refused("it is too large".to_owned())),
            Fault::Repetition => {
                data.txn(request);
                Ok(data.txn(request))
            }
            Fault::None | Fault::NoSpace | Fault::Refusal => Ok(data.txn(request)),
        }
    }

    /// Negative leases have ended.
    async fn has_lease(&self, id: i64) -> Result<bool, Ended> {
        Ok(id > 0)
    }

    async fn pause(&self, _: Duration) {
        if let Some(key) = self.ending.borrow_mut().pop() {
            self.data.borrow_mut().delete(&key);
        }
    }
}
