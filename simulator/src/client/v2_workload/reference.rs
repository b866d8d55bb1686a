//! The correct v2 tree after each committed entry.
use std::collections::BTreeMap;

use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::etcdserverpb::{RangeRequest, RequestOp, TxnRequest};
use quorate_v2::{Action, Event, KeyPath, MemoryTree, Operation, Write};

use crate::check::Violation;
use crate::model::{Entry, EntryKind, Model};
use crate::{CommittedEntry, World};

/// Change of the tree that a transaction stands for.
#[derive(Clone, Debug)]
pub(super) enum Intent {
    Write(Write),
    Expire(KeyPath),
}

/// The reference store decides whether a transaction succeeds. If it does, its intent must succeed in a tree in memory.
pub(super) struct Reference {
    store: Model,
    /// Intent of each transaction and its time, by tag.
    intents: Vec<(Intent, i64)>,
    tree: MemoryTree,
    /// The tree after each change, by index.
    trees: BTreeMap<u64, MemoryTree>,
    /// Event of each change by index, and true if watches see it.
    events: BTreeMap<u64, (Event, bool)>,
}

impl Reference {
    pub(super) fn new(store: Model) -> Self {
        Self {
            store,
            intents: Vec::new(),
            tree: MemoryTree::default(),
            trees: BTreeMap::new(),
            events: BTreeMap::new(),
        }
    }

    /// Records which change of the tree `txn` stands for. To recognize `txn` in the log, adds a read of a numbered key
    /// to its failure branch, which the v2 API leaves empty.
    pub(super) fn tag(&mut self, txn: &mut TxnRequest, intent: Intent, now_ns: i64) {
        let read = RangeRequest {
            key: self.intents.len().to_string().into(),
            ..RangeRequest::default()
        };
        txn.failure.push(RequestOp {
            request: Some(Request::RequestRange(read)),
        });
        self.intents.push((intent, now_ns));
    }

    /// Applies the entries that were committed since the last call.
    pub(super) fn catch_up(&mut self, world: &World) -> Result<(), Violation> {
        let known = usize::try_from(self.store.index()).unwrap_or(usize::MAX);
        let fresh = world.committed().get(known..).unwrap_or_default();
        fresh.iter().try_for_each(|entry| self.apply(entry))
    }

    /// Returns the tree at an index.
    pub(super) fn tree_at(&self, index: u64) -> MemoryTree {
        let last = self.trees.range(..=index).next_back();
        let mut tree = last.map(|(_, tree)| tree.clone()).unwrap_or_default();
        tree.index = index;
        tree
    }

    pub(super) fn event_at(&self, index: u64) -> Option<&Event> {
        self.events.get(&index).map(|(event, _)| event)
    }

    /// Returns the first event from an index on that a recursive watch of the root sees.
    pub(super) fn next_event(&self, index: u64) -> Option<&Event> {
        let mut events = self.events.range(index..).map(|(_, event)| event);
        events.find(|(_, is_seen)| *is_seen).map(|(event, _)| event)
    }

    fn apply(&mut self, committed: &CommittedEntry) -> Result<(), Violation> {
        let before = self.store.revision_at(self.store.index());
        let entry = Entry {
            index: committed.index,
            term: committed.term,
            kind: if committed.kind == 0 {
                EntryKind::Normal
            } else {
                EntryKind::ConfChange
            },
            data: committed.data.clone(),
        };
        let applied = self
            .store
            .apply(&entry)
            .map_err(|why| Violation::new("entries are requests", why))?;
        let txn = applied
            .request
            .as_ref()
            .and_then(|request| request.txn.as_ref());
        let intent = txn.and_then(tag_of).and_then(|tag| self.intents.get(tag));
        let Some((intent, now_ns)) = intent.filter(|_| applied.revision > before) else {
            return Ok(());
        };
        self.tree.index = before.unsigned_abs() - 1;
        let (event, is_refresh) = match intent {
            Intent::Write(write) => (self.tree.write(*now_ns, write).ok(), write.is_refresh),
            Intent::Expire(path) => (self.tree.expire(*now_ns, path), false),
        };
        let Some(event) = event else {
            let text = format!("entry {} succeeds, but {intent:?} must fail", entry.index);
            return Err(Violation::new(
                "v2 transactions check their conditions",
                text,
            ));
        };
        let is_seen = (!is_refresh || event.action == Action::Create)
            && !event.node.path.is_hidden_from(&KeyPath::default());
        self.trees.insert(event.index, self.tree.clone());
        self.events.insert(event.index, (event, is_seen));
        Ok(())
    }
}

/// Turns an in-order creation (`POST`) into the creation of the child named by `number`. Returns any other write
/// unchanged.
pub(super) fn with_chosen_name(write: &Write, number: u64) -> Write {
    let name = format!("/{number:020}");
    match KeyPath::parse(&[write.path.as_bytes(), name.as_bytes()].concat()) {
        Ok(path) if write.operation == Operation::CreateInOrder => Write {
            path,
            operation: Operation::Create,
            ..write.clone()
        },
        _ => write.clone(),
    }
}

/// Returns the number that `Reference::tag` has added to a transaction, if any.
fn tag_of(txn: &TxnRequest) -> Option<usize> {
    match txn.failure.first()?.request.as_ref()? {
        Request::RequestRange(read) => str::from_utf8(&read.key).ok()?.parse().ok(),
        _ => None,
    }
}
