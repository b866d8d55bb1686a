//! A store with the tree, and calls that take requests as text.
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use quorate_mvcc::quorate_backend::quorate_disk::SimDisk;
use quorate_mvcc::quorate_backend::{self, Backend};
use quorate_mvcc::{ReadLimit, Reader, Store, TxnResult, validate};
use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::etcdserverpb::{PutRequest, RequestOp, TxnRequest};
use quorate_v2::{
    Call, Error, Event, KeyPath, KeyRequest, Layout, Plan, Tree, WatchHub, WatchOutput, WatcherId,
    Write,
};

pub(crate) const SECOND: i64 = 1_000_000_000;

pub(crate) struct Member {
    backend: Backend,
    store: Store,
    applied: u64,
    pub(crate) layout: Layout,
    pub(crate) reader: Reader,
    pub(crate) hub: WatchHub,
    pub(crate) now_ns: i64,
}

pub(crate) fn path(text: &str) -> KeyPath {
    KeyPath::parse(text.as_bytes()).expect("the path is valid")
}

/// Parses `METHOD /path?query`.
pub(crate) fn request(text: &str) -> KeyRequest {
    let (method, target) = text.split_once(' ').expect("there is a method");
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    KeyRequest::parse(method, path.as_bytes(), query.as_bytes(), b"").expect("the request is valid")
}

pub(crate) fn write(text: &str) -> Write {
    match request(text).call {
        Call::Write(write) => write,
        other => panic!("{other:?} is not a write"),
    }
}

/// Returns the body of the response.
pub(crate) fn body(result: Result<Event, Error>) -> String {
    let json = result.map_or_else(|error| error.to_json(), |event| event.to_json());
    String::from_utf8(json).expect("JSON is text")
}

impl Member {
    pub(crate) fn new() -> Self {
        let disk = Arc::new(SimDisk::new(1));
        let options = quorate_backend::Options::default();
        let backend = Backend::open(disk, Path::new("db"), options).expect("the disk is empty");
        // A small log makes watches read the backend too.
        let options = quorate_mvcc::Options {
            event_log_bytes_max: 8 * 1024,
            ..quorate_mvcc::Options::default()
        };
        let (store, _) = Store::restore(&backend, options).expect("the backend is empty");
        Self {
            backend,
            reader: store.reader(),
            store,
            applied: 0,
            layout: Layout::default(),
            hub: WatchHub::default(),
            now_ns: 1_000 * SECOND,
        }
    }

    pub(crate) fn apply(&mut self, request: &TxnRequest) -> TxnResult {
        let limits = validate::Limits { txn_ops_max: 1_024 };
        validate::txn(request, &limits).expect("a v3 client could send the transaction");
        self.applied += 1;
        let mut txn = self.backend.begin_apply(self.applied, 1);
        let result = self.store.txn(&mut txn, request, |_| false);
        txn.commit(0);
        self.store.publish();
        result.expect("the transaction is valid")
    }

    pub(crate) fn compact(&mut self) {
        self.applied += 1;
        let mut txn = self.backend.begin_apply(self.applied, 1);
        let job = self.store.compact(&mut txn, self.reader.current_revision());
        txn.commit(0);
        self.store.publish();
        drop(job.expect("the revision is new"));
    }

    pub(crate) fn put_v3(&mut self, key: &str, value: &str) {
        let put = PutRequest {
            key: Bytes::from(key.to_owned()),
            value: Bytes::from(value.to_owned()),
            ..PutRequest::default()
        };
        self.apply(&TxnRequest {
            success: vec![RequestOp {
                request: Some(Request::RequestPut(put)),
            }],
            ..TxnRequest::default()
        });
    }

    pub(crate) fn read<T>(
        &self,
        read: impl FnMut(&Tree<'_>) -> Result<T, Error>,
    ) -> Result<T, Error> {
        Tree::read(&self.layout, &self.reader, read)
    }

    pub(crate) fn plan(&self, write: &Write) -> Result<(TxnRequest, Plan), Error> {
        self.read(|tree| tree.plan(self.now_ns, write, 0))
    }

    pub(crate) fn finish(&mut self, request: TxnRequest, plan: Plan) -> Option<Event> {
        plan.finish(&self.apply(&request))
            .expect("the records are valid")
    }

    /// Runs a read or a write.
    pub(crate) fn call(&mut self, text: &str) -> Result<Event, Error> {
        let request = request(text);
        if let Call::Get { path, .. } = &request.call {
            return self
                .read(|tree| tree.get(self.now_ns, path, request.is_recursive, ReadLimit::NONE));
        }
        let (request, plan) = self.plan(&write(text))?;
        Ok(self
            .finish(request, plan)
            .expect("nothing has changed since the plan"))
    }

    pub(crate) fn watch(&mut self, text: &str) -> Result<WatcherId, Error> {
        let Call::Watch(watch) = request(text).call else {
            panic!("{text} is not a watch");
        };
        Tree::read(&self.layout, &self.reader, |tree| {
            self.hub.add(tree, &watch)
        })
    }

    /// Returns the events of a watcher, and true if it has ended.
    pub(crate) fn events(&mut self, id: WatcherId) -> (Vec<Bytes>, bool) {
        while self.hub.advance(&self.layout, &self.reader) {}
        let mut events = Vec::new();
        loop {
            match self.hub.take(self.now_ns, &self.layout, &self.reader, id) {
                WatchOutput::Event(line) => events.push(line),
                output => return (events, output == WatchOutput::End),
            }
        }
    }
}
